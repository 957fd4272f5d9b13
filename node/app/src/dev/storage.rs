//! The StorageCluster of `dev`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

use anyhow::{Context, bail};
use clap::Args;
use futures::FutureExt;
use quartet_client::storage::node_name;
use quartet_client::storage::s3::{REGION, S3Hosts, S3Key, S3Public, S3Settings};
use quartet_console::fleet::{Detail, S3Login};
use quartet_storage::{RunError, S3};
use tokio::sync::watch;

use super::{Started, folder, local, peers, settings};

const MEMBERS: u16 = 3;
const S3_BASE: u16 = 9001;
const S3_KEY: &str = "quartet";
const S3_SECRET: &str = "quartet-dev";

#[derive(Debug, Args)]
pub(crate) struct Storage {
    /// First port of the three members of the StorageCluster; 0 disables it
    #[arg(long, env = "QUARTET_STORAGE_BASE", default_value_t = 8001)]
    storage_base: u16,
    /// First port of their S3, with the key quartet and the secret quartet-dev; 0 disables it [default: 9001]
    #[arg(long, env = "QUARTET_S3_BASE")]
    s3_base: Option<u16>,
}

impl Storage {
    pub(super) async fn start(self, started: &mut Started) -> anyhow::Result<()> {
        if self.storage_base == 0 {
            return Ok(());
        }
        let data = folder(started.data.join("storage"))?;
        let peers = peers(&data, MEMBERS)?;
        let (mut members, s3) = (Vec::new(), self.s3_addresses(started.listen)?);
        let key = S3Key {
            access_key_id: S3_KEY.into(),
            secret_access_key: S3_SECRET.into(),
            buckets: None,
            read_only: false,
        };
        let (_, keys) = watch::channel(S3Settings { buckets: Vec::new(), keys: vec![key] });
        let domains = vec!["localhost".to_owned(), "s3.localhost".to_owned()];
        let (_, hosts) = watch::channel(S3Hosts { domains, namespace: None });
        let (_, public) = watch::channel(S3Public { buckets: Vec::new(), publishers: vec![S3_KEY.into()] });
        for ordinal in 0..MEMBERS {
            let port = self.storage_base.checked_add(ordinal);
            let port = port.context("--storage-base leaves no room for all members")?;
            let http = SocketAddr::new(started.listen, port);
            let own = data.join(format!("member-{ordinal}"));
            let member = settings(own, "files", 1, ordinal, http, peers.clone())?;
            let settings = quartet_storage::Settings {
                s3: s3.get(usize::from(ordinal)).map(|listen| S3::new(*listen, keys.clone())),
                ..quartet_storage::Settings::new(member, (Ipv4Addr::LOCALHOST, 0).into())
            };
            let member = quartet_storage::start_with_public(settings, hosts.clone(), public.clone()).await;
            let member = member.map_err(|error| match error {
                RunError::Listen(_) => anyhow::Error::new(error).context("--storage-base"),
                other => other.into(),
            })?;
            started.serve_member(member);
            members.push((node_name(ordinal), http));
        }
        started.show("files", members, Detail::StorageCluster, |first, last| {
            format!("  curl -s {first}/files -F file=@README.md\n  curl -s {last}/files")
        });
        if let Some(first) = s3.first() {
            show_s3(started, local(*first));
        }
        Ok(())
    }

    /// Empty without S3.
    fn s3_addresses(&self, listen: IpAddr) -> anyhow::Result<Vec<SocketAddr>> {
        let base = self.s3_base.unwrap_or(S3_BASE);
        let ports: Option<Vec<u16>> = (0..MEMBERS).map(|ordinal| base.checked_add(ordinal)).collect();
        let ports =
            ports.context("--s3-base leaves no room for all members")?.into_iter().filter(|_| base != 0);
        let addresses: Vec<_> = ports.map(|port| SocketAddr::new(listen, port)).collect();
        match addresses.iter().find_map(|address| Some((address, TcpListener::bind(address).err()?))) {
            None => Ok(addresses),
            Some((address, error)) if self.s3_base.is_some() => {
                bail!("--s3-base: cannot listen on {address}: {error}")
            }
            Some((address, error)) => {
                eprintln!(
                    "Starting without S3: cannot listen on {address}: {error}. --s3-base chooses other ports."
                );
                Ok(Vec::new())
            }
        }
    }
}

fn show_s3(started: &mut Started, address: SocketAddr) {
    let login = S3Login {
        is_https: false,
        address: address.to_string(),
        access_key_id: S3_KEY.into(),
        secret_access_key: S3_SECRET.into(),
    };
    if let Some(shown) = started.shown.last_mut() {
        shown.s3 = Some(login);
    }
    let text = format!(
        "S3 of the StorageCluster:\n  export AWS_ENDPOINT_URL=http://{address} AWS_REGION={REGION} \
         AWS_ACCESS_KEY_ID={S3_KEY} AWS_SECRET_ACCESS_KEY={S3_SECRET}\n  aws s3 mb s3://demo && aws s3 cp README.md s3://demo"
    );
    started.ready.push(std::future::ready(Ok(text)).boxed());
}
