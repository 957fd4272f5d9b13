//! The StorageCluster of `dev`.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Context;
use clap::Args;
use quartet_client::storage::node_name;
use quartet_console::fleet::Detail;
use quartet_storage::RunError;

use super::{Started, folder, peers, settings};

const MEMBERS: u16 = 3;

#[derive(Debug, Args)]
pub(crate) struct Storage {
    /// First port of the three members of the StorageCluster; 0 disables it
    #[arg(long, env = "QUARTET_STORAGE_BASE", default_value_t = 8001)]
    storage_base: u16,
}

impl Storage {
    pub(super) async fn start(self, started: &mut Started) -> anyhow::Result<()> {
        if self.storage_base == 0 {
            return Ok(());
        }
        let data = folder(started.data.join("storage"))?;
        let peers = peers(&data, MEMBERS)?;
        let mut members = Vec::new();
        for ordinal in 0..MEMBERS {
            let port = self.storage_base.checked_add(ordinal);
            let port = port.context("--storage-base leaves no room for all members")?;
            let http = SocketAddr::new(started.listen, port);
            let own = data.join(format!("member-{ordinal}"));
            let member = settings(own, "files", 1, ordinal, http, peers.clone())?;
            let settings = quartet_storage::Settings::new(member, (Ipv4Addr::LOCALHOST, 0).into());
            let member = quartet_storage::start(settings).await.map_err(|error| match error {
                RunError::Listen(_) => anyhow::Error::new(error).context("--storage-base"),
                other => other.into(),
            })?;
            started.serve_member(member);
            members.push((node_name(ordinal), http));
        }
        started.show("files", members, Detail::StorageCluster, |first, last| {
            format!("  curl -s {first}/files -F file=@README.md\n  curl -s {last}/files")
        });
        Ok(())
    }
}
