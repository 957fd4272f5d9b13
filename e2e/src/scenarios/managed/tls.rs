//! TLS for running resources of all kinds, with the clients' own tools and a capture of the pods' traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use kube::api::DeleteParams;
use serde_json::json;

use super::all_kinds::{AllKinds, Data, READY_DEADLINE};
use crate::command::Command;
use crate::faults::target::Target;
use crate::faults::volume::VolumeDir;
use crate::machine::packages;
use crate::paths::Paths;
use crate::stage::Stage;
use crate::told::Told;
use crate::wait::until;

const NAMES: [&str; 4] = ["demo", "files", "shop", "store"];

pub(super) async fn turned_on(stage: Stage) -> Result<()> {
    let paths = Paths::find()?;
    packages::install(&paths, packages::TLS_TOOLS).await?;
    let all = AllKinds::apply(&stage, &json!({"tls": {"enabled": false}})).await?;
    let clients = Clients { all: all.clone(), folder: paths.output().join("tls") };
    std::fs::create_dir_all(&clients.folder)?;
    let mut data = Data::fill(&all).await?;
    let seen = clients.captured(clients.write_markers(false)).await?;
    ensure!(seen == NAMES, "without TLS, the capture has only the markers of {seen:?}");

    let change = async |spec| {
        let started = Instant::now();
        all.change(&spec).await?;
        all.ready().await?;
        println!("    {spec} after {:.0?}", started.elapsed());
        anyhow::Ok(())
    };
    let before = containers(&stage).await?;
    data.write_during(change(json!({"tls": {"enabled": true}}))).await?;
    let encrypted = containers(&stage).await?;
    let restarted: Vec<_> = before.keys().filter(|pod| encrypted.get(*pod) != before.get(*pod)).collect();
    ensure!(restarted == ["shop-0", "shop-1", "shop-2"], "{restarted:?} were restarted");
    data.write_during(replace_authorities(&all)).await?;
    ensure!(containers(&stage).await? == encrypted, "the new CA has restarted a pod");

    let seen = clients.captured(Box::pin(clients.write_and_transfer())).await?;
    ensure!(seen.is_empty(), "the capture has the markers of {seen:?}");
    data.check().await?;
    only_members_join_galera(&all).await?;

    change(json!({"tls": {"required": true}})).await?;
    for name in NAMES {
        clients.write_marker(name, true).await?;
        let Err(refusal) = clients.write_marker(name, false).await else {
            bail!("{name} accepts a plain client")
        };
        let refusal = format!("{refusal:#}");
        ensure!(
            ["403", "requires TLS", "Access denied", "insecure"].iter().any(|it| refusal.contains(it)),
            "{refusal}"
        );
    }
    change(json!({"tls": {"enabled": false, "required": false}})).await?;
    clients.write_markers(false).await
}

/// The ID of each pod's container.
async fn containers(stage: &Stage) -> Result<BTreeMap<String, String>> {
    stage.pods("").await?.iter().map(|pod| Ok((pod.name_any(), Target::of(pod)?.container_id))).collect()
}

async fn replace_authorities(all: &AllKinds) -> Result<()> {
    let replace = async |name: &str| {
        let ca = async || all.sync.secret_value(&format!("{name}-ca"), "ca.crt").await;
        let old = ca().await?;
        all.sync.stage.api::<Secret>().delete(&format!("{name}-ca-key"), &DeleteParams::default()).await?;
        until(&format!("the old CA of {name} to be dropped"), READY_DEADLINE, async || {
            ensure!(!ca().await?.contains(&old), "it is still trusted");
            Ok(())
        })
        .await
    };
    try_join_all(NAMES.map(replace)).await?;
    all.ready().await
}

/// Galera greets every connection that it accepts.
async fn only_members_join_galera(all: &AllKinds) -> Result<()> {
    let mut other = String::new();
    for key in ["tls.crt", "tls.key"] {
        other += &all.sync.secret_value("demo-admin", key).await?;
    }
    let script = r#"echo "$1" > /tmp/other.pem; timeout 2 socat -u "$2" stdio 2> /dev/null | wc -c"#;
    for (address, is_greeted) in [
        ("OPENSSL:127.0.0.1:4567,verify=0,cert=/run/mysqld/member.pem", true),
        ("OPENSSL:127.0.0.1:4567,verify=0,cert=/tmp/other.pem", false),
        ("OPENSSL:127.0.0.1:4567,verify=0", false),
        ("TCP:127.0.0.1:4567", false),
    ] {
        let bytes = all.sync.stage.exec("shop-0", &["bash", "-c", script, "--", &other, address]).await?;
        ensure!((bytes.trim() != "0") == is_greeted, "{address} has received {bytes} bytes");
    }
    Ok(())
}

struct Clients {
    all: AllKinds,
    folder: PathBuf,
}

fn marker(name: &str) -> String {
    format!("marker_of_{name}")
}

impl Clients {
    fn stage(&self) -> &Stage {
        &self.all.sync.stage
    }

    async fn write_markers(&self, tls: bool) -> Result<()> {
        for name in NAMES {
            until(&format!("a write to {name}"), READY_DEADLINE, async || self.write_marker(name, tls).await)
                .await?;
        }
        Ok(())
    }

    /// Through the resource's Service, and with its name in the certificate.
    async fn write_marker(&self, name: &str, tls: bool) -> Result<()> {
        let value = async |secret: &str, key: &str| self.all.sync.secret_value(secret, key).await;
        let (address, marker) = (self.stage().service_address(name).await?, marker(name));
        let (host, ca) = (format!("{name}.{}.svc", self.stage().namespace), self.folder.join(name));
        if tls {
            let secret = match name {
                "shop" => "shop-user-app".to_owned(),
                "store" => "store-app".to_owned(),
                _ => format!("{name}-ca"),
            };
            std::fs::write(&ca, value(&secret, "ca.crt").await?)?;
        }
        let (ca, scheme) = (ca.display().to_string(), if tls { "https" } else { "http" });
        let token = self.stage().credentials(name).await?.token.unwrap_or_default();
        let curl = |port: u16, path: &str, body: &str| {
            let resolve = format!("{host}:{port}:{address}");
            let curl =
                Command::new("curl").args(["-fsS", "--noproxy", "*", "--resolve", &resolve, "--json", body]);
            curl.args(["--oauth2-bearer", &token])
                .args(tls.then_some(["--cacert", &ca]).into_iter().flatten())
                .arg(format!("{scheme}://{host}:{port}{path}"))
        };
        let table = format!("t{}", uuid::Uuid::new_v4().simple());
        let sql = format!(
            "CREATE TABLE {table} (t varchar(50) PRIMARY KEY); INSERT INTO {table} VALUES ('{marker}')"
        );
        let command = match name {
            "demo" => curl(8100, "/queue/publish", &json!({"queue": "markers", "body": marker}).to_string()),
            "files" => curl(8080, "/files?filename=marked", &marker),
            "store" => {
                let mode = if tls { format!("verify-full sslrootcert={ca}") } else { "disable".to_owned() };
                let login = format!("host={host} hostaddr={address} user=app dbname=app sslmode={mode}");
                Command::new("psql")
                    .env("PGPASSWORD", value("store-app", "password").await?)
                    .args(["-Xc", &sql, &login])
            }
            _ => {
                // This client cannot be given an address for a name.
                let hosts = self.folder.join("hosts");
                std::fs::write(&hosts, format!("{address} {host}\n"))?;
                let verify = [format!("--ssl-ca={ca}"), "--ssl-verify-server-cert".to_owned()];
                Command::new("unshare")
                    .args(["-m", "sh", "-c", "mount --bind \"$0\" /etc/hosts && exec mariadb \"$@\""])
                    .arg(hosts)
                    .env("MYSQL_PWD", value("shop-user-app", "password").await?)
                    .args(["-h", &host, "-u", "app", "-e", &sql, &value("shop-user-app", "database").await?])
                    .args(if tls { verify.to_vec() } else { vec!["--skip-ssl".to_owned()] })
            }
        };
        Ok(command.text().await.map(drop)?)
    }

    /// A member of MariaDB receives what it has missed, and then a member of each kind receives everything.
    async fn write_and_transfer(&self) -> Result<()> {
        let (stage, pods) = (self.stage(), self.stage().api::<Pod>());
        let old = stage.target("shop-1").await?;
        pods.delete("shop-1", &DeleteParams::default()).await?;
        until("shop-1 to be replaced", READY_DEADLINE, async || {
            self.write_marker("shop", true).await.ok();
            ensure!(stage.target("shop-1").await?.uid != old.uid, "the old pod exists");
            Ok(())
        })
        .await?;
        stage.wait_pod("shop-1", Some(&old), READY_DEADLINE).await?;
        ensure!(stage.log("shop-1").await?.contains("IST received"), "shop-1 has not received an IST");
        self.write_markers(true).await?;
        let wipe = async |pod: &str| {
            let target = stage.target(pod).await?;
            let volume = VolumeDir::find(&stage.client, &stage.namespace, &format!("data-{pod}")).await?;
            volume.wipe_in_use(&target).await?;
            stage.wait_pod(pod, Some(&target), READY_DEADLINE).await
        };
        let primary = self.all.sharded.status().await?.shards.first().and_then(|shard| shard.primary.clone());
        let replica =
            if primary.context("no primary")?.ends_with('0') { "store-shard-0-1" } else { "store-shard-0-0" };
        try_join_all(["demo-2", "files-2", "shop-2", replica].map(wipe)).await?;
        self.all.ready().await?;
        self.all.sync.tells(Told::Event("FullCopy"), &["demo-2"]).await?;
        self.all.storage.tells(Told::Event("FullCopy"), &["files-2"]).await?;
        self.all.galera.tells_of_kill("shop-2").await?;
        self.all.sharded.tells_of_kill(replica).await?;
        self.all
            .storage
            .condition("FullyReplicated", "True", "AllCopiesStored", READY_DEADLINE)
            .await
            .map(drop)
    }

    /// The resources whose markers are in the packets of the hosts' pods while `work` runs.
    async fn captured(&self, work: impl Future<Output = Result<()>>) -> Result<Vec<&'static str>> {
        let pods = self.stage().pods("").await?;
        let hosts: BTreeSet<_> = pods.iter().filter_map(|pod| pod.spec.as_ref()?.node_name.clone()).collect();
        let file = |host: &str| self.folder.join(format!("{host}.pcap"));
        let capture = async |host: &String| {
            let process =
                Command::new("docker").args(["inspect", "-f", "{{.State.Pid}}", host]).text().await?;
            let tcpdump =
                ["tcpdump", "-i", "any", "-B", "65536", "-Z", "root", "--immediate-mode", "-U", "-w"];
            let command =
                Command::new("nsenter").args(["-n", "-t", process.trim()]).args(tcpdump).arg(file(host));
            command
                .arg("tcp and not host 127.0.0.1 and not port 6443")
                .deadline(READY_DEADLINE * 2)
                .text()
                .await?;
            anyhow::Ok(())
        };
        // Heartbeats never stop, so they show that the capture runs.
        let grows = async || {
            for host in &hosts {
                let size = || std::fs::metadata(file(host)).map_or(0, |it| it.len());
                let before = size();
                until("packets", READY_DEADLINE, async || {
                    (size() > before + 20_000).then_some(()).context("none")
                })
                .await?;
            }
            anyhow::Ok(())
        };
        for host in &hosts {
            std::fs::remove_file(file(host)).ok();
        }
        tokio::select! {
            ended = try_join_all(hosts.iter().map(capture)) => bail!("tcpdump has ended: {ended:?}"),
            done = async { grows().await?; work.await?; grows().await } => done?,
        }
        let mut seen = Vec::new();
        for name in NAMES {
            if Command::new("grep")
                .args(["-qaF", &marker(name)])
                .args(hosts.iter().map(|host| file(host)))
                .succeeds()
                .await
            {
                seen.push(name);
            }
        }
        Ok(seen)
    }
}
