//! Benchmarks of GaleraCluster: the cost of the proxy, replication, the defaults and the archive for inserts, DDL beside plain
//! Galera, and the time without acknowledged writes after servers are killed.

mod peers;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, SslOpts};
use serde_json::{Value, json};

use super::rates::{self, Length, Peer as _, Plan, Run, seconds};
use super::{processor, settings};
use crate::args::Up;
use crate::faults::target::Target;
use crate::galera_cluster::Cluster;
use crate::galera_cluster::stand::{self, LoadedCluster, MEMBERS, NAME, RECOVERY_DEADLINE, SOON, Victims};
use crate::load::bank::{Account, Options};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::scenarios::backup::{Bucket, steps};
use crate::stage::Stage;
use crate::up;
use crate::wait::until;

const TABLES: [&str; 5] = ["inserts", "ddl", "defaults", "archive", "outages"];
/// Those of the tables `inserts` and `ddl`.
const SYSTEMS: [&str; 4] = ["proxy", "member", "plain-galera", "single"];
const IMAGES: &str = "QUARTET_BENCH_IMAGES";
const PLAN: Plan = Plan { operation: "insert", clients: &[1, 16], rounds: 5, length: Length::USUAL };
/// The cluster without TLS between its members, like the compared servers.
const UNENCRYPTED: &str = "unencrypted";

const TABLE: &str = "CREATE TABLE IF NOT EXISTS inserts (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, value CHAR(100) NOT NULL)";
const INSERT: &str = "INSERT INTO inserts (value) VALUES (REPEAT('x', 100))";
const DDL: [&str; 3] = [
    "CREATE TABLE altered (id INT PRIMARY KEY, value CHAR(100) NOT NULL)",
    "ALTER TABLE altered ADD COLUMN added INT",
    "DROP TABLE altered",
];
const DDL_PLAN: Plan =
    Plan { operation: "create_alter_drop", clients: &[1], rounds: 3, length: Length::USUAL };
/// Number of rounds, each with both kinds of kills.
const KILLS: usize = 10;

pub(super) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    let wanted = settings::selected(settings::TABLES, &TABLES)?;
    let systems = settings::selected(settings::SYSTEMS, &SYSTEMS)?;
    let images = settings::value(IMAGES).unwrap_or_else(|| "release".to_owned());
    let options = match images.as_str() {
        "release" => Up::released(),
        "test" => Up::default(),
        _ => bail!("{IMAGES} must be release or test"),
    };
    let test_cluster = up::bring_up(paths, progress, &options).await?;
    let stage = Stage::create(test_cluster.client, "bench-galeracluster", test_cluster.images).await?;
    let mut result = json!({"images": images});
    let wants_any = |tables: &[&str]| tables.iter().any(|table| wanted.contains(table));

    let mut unencrypted = None;
    if wants_any(&["inserts", "ddl", "defaults"]) {
        let mut spec = Cluster::spec(MEMBERS);
        spec["tls"] = json!({"enabled": false});
        unencrypted = Some(Box::pin(Cluster::create(&stage, UNENCRYPTED, spec)).await?);
    }
    if let Some(cluster) = unencrypted.as_ref().filter(|_| wants_any(&["inserts", "ddl"])) {
        let started = async { Ok((servers(cluster, &systems).await?, "done".to_owned())) };
        let mut servers = progress.step("the compared servers", Box::pin(started)).await?;
        for (table, work, plan) in [("inserts", Work::Insert, PLAN), ("ddl", Work::Ddl, DDL_PLAN)] {
            if wanted.contains(&table) {
                for server in &mut servers {
                    server.work = work;
                }
                let rows =
                    async { Ok((rates::compare(&servers, &plan, progress).await?, "done".to_owned())) };
                result[table] = progress.step(table, Box::pin(rows)).await?;
            }
        }
        peers::remove(&stage).await?;
    }

    if wants_any(&["defaults", "archive", "outages"]) {
        let cluster = Box::pin(Cluster::create(&stage, NAME, Cluster::spec(MEMBERS))).await?;
        if let Some(unencrypted) = unencrypted {
            if wanted.contains(&"defaults") {
                let rows =
                    async { Ok((defaults(&cluster, &unencrypted, progress).await?, "done".to_owned())) };
                result["defaults"] =
                    progress.step("inserts per second, by port and TLS", Box::pin(rows)).await?;
            }
            unencrypted.delete_with_pods(RECOVERY_DEADLINE).await?;
        }
        if wanted.contains(&"archive") {
            let rows = async { Ok((with_and_without_archive(&cluster, progress).await?, "done".to_owned())) };
            result["archive"] =
                progress.step("inserts per second, with and without the archive", Box::pin(rows)).await?;
        }
        if wanted.contains(&"outages") {
            let times = async { Ok((kills(cluster, progress).await?, "done".to_owned())) };
            result["outages"] = progress.step("servers killed under load", Box::pin(times)).await?;
            result["kills"] = json!(KILLS);
        }
    }
    stage.clear().await?;
    Ok(result)
}

#[derive(Clone, Copy)]
enum Work {
    Insert,
    Ddl,
}

/// A measured system.
struct Server {
    name: &'static str,
    account: Account,
    tls: Option<SslOpts>,
    /// All containers that take part in an insert, for their CPU time.
    containers: Vec<String>,
    /// The size of its Galera cluster, or 0.
    members: u16,
    work: Work,
}

impl Server {
    /// Without a proxy. The client connects to the first of the pods.
    fn direct(name: &'static str, account: &Account, pods: &[Target], members: u16) -> Self {
        let account = Account { host: pods[0].address.clone(), ..account.clone() };
        let containers = pods.iter().map(|pod| pod.container_id.clone()).collect();
        Self { name, account, tls: None, containers, members, work: Work::Insert }
    }
}

struct Client {
    connection: Conn,
    work: Work,
}

impl rates::Peer for Server {
    type Client = Client;

    fn name(&self) -> &str {
        self.name
    }

    async fn client(&self, _: usize) -> Result<Client> {
        let Account { host, port, user, password, database, .. } = &self.account;
        let options = OptsBuilder::default().ip_or_hostname(host).tcp_port(*port).prefer_socket(false);
        let options = options.user(Some(user)).pass(Some(password)).db_name(Some(database));
        let connecting = tokio::time::timeout(SOON, Conn::new(options.ssl_opts(self.tls.clone())));
        Ok(Client { connection: connecting.await.context("connecting timed out")??, work: self.work })
    }

    fn cpu_seconds(&self) -> Result<f64> {
        processor::of_containers(&self.containers)
    }

    /// A cluster that has lost a member does less work.
    async fn measure(&self, clients: usize, length: Length) -> Result<Run> {
        let run = rates::run(self, clients, length).await?;
        let size = status(&mut self.client(0).await?.connection, "wsrep_cluster_size").await?;
        ensure!(
            size.parse::<u16>().unwrap_or(0) == self.members,
            "it has {size} of {} members",
            self.members
        );
        Ok(run)
    }
}

impl rates::Client for Client {
    async fn operate(&mut self) -> Result<()> {
        match self.work {
            Work::Insert => self.connection.exec_drop(INSERT, ()).await?,
            Work::Ddl => {
                for statement in DDL {
                    self.connection.query_drop(statement).await.context(statement)?;
                }
            }
        }
        Ok(())
    }
}

/// Empty if the server has no such variable.
async fn status(connection: &mut Conn, variable: &str) -> Result<String> {
    let row: Option<(String, String)> =
        connection.query_first(format!("SHOW STATUS LIKE '{variable}'")).await?;
    Ok(row.unwrap_or_default().1)
}

/// The defaults beside each other choice. The client with TLS verifies the certificate and its name.
async fn defaults(cluster: &Cluster, unencrypted: &Cluster, progress: &Progress) -> Result<Value> {
    let ca = cluster.secret_value(&format!("{NAME}-ca"), "ca.crt").await?;
    let tls = SslOpts::default()
        .with_root_certs(vec![ca.into_bytes().into()])
        .with_disable_built_in_roots(true)
        // This machine cannot resolve the Service's name.
        .with_danger_tls_hostname_override(Some(format!("{NAME}.{}.svc", cluster.stage.namespace)));
    let account = cluster.balanced_account().await?;

    let servers = [
        proxied("defaults", cluster, None).await?,
        Server { account, ..proxied("balanced", cluster, None).await? },
        proxied("clients with TLS", cluster, Some(tls)).await?,
        proxied("members without TLS", unencrypted, None).await?,
    ];
    rates::compare(&servers, &Plan { rounds: 3, ..PLAN }, progress).await
}

/// Compares it with an equal cluster that sends its binary log to a bucket.
async fn with_and_without_archive(plain: &Cluster, progress: &Progress) -> Result<Value> {
    let (bucket, storage) = Bucket::beside(&plain.stage, false).await?;
    bucket.publish(&plain.stage).await?;
    let mut spec = Cluster::spec(MEMBERS);
    spec["backup"] = json!({"s3": bucket.s3()});
    let archived = Cluster::create(&plain.stage, "archived", spec).await?;
    steps::back_up(&archived).await?;
    ensure!(archived.sql(0, "SELECT @@log_bin").await? == ["1"], "the cluster has no binary log");
    let servers = [
        proxied("without the archive", plain, None).await?,
        proxied("with the archive", &archived, None).await?,
    ];
    let rows = rates::compare(&servers, &PLAN, progress).await?;
    archived.delete_with_pods(RECOVERY_DEADLINE).await?;
    storage.stage.clear().await?;
    Ok(rows)
}

/// The default port, with the table.
async fn proxied(name: &'static str, cluster: &Cluster, tls: Option<SslOpts>) -> Result<Server> {
    let containers = containers(&[cluster.member_pods().await?, cluster.proxy_pods().await?].concat())?;
    let account = cluster.account().await?;
    let server = Server { name, account, tls, containers, members: MEMBERS, work: Work::Insert };
    let connect = async || Ok(server.client(0).await?.connection);
    let mut client = until(&format!("a connection {name}"), SOON, connect).await?;
    let cipher = status(&mut client, "Ssl_cipher").await?;
    ensure!(cipher.is_empty() == server.tls.is_none(), "a connection {name} has the cipher \"{cipher}\"");
    client.query_drop(TABLE).await?;
    Ok(server)
}

/// The same member with and without the proxy, plain Galera, and a server without replication.
async fn servers(cluster: &Cluster, systems: &[&str]) -> Result<Vec<Server>> {
    let proxied = proxied("through the proxy", cluster, None).await?;
    let (account, writer) = (proxied.account.clone(), writer(&proxied.account).await?);
    let mut members = Vec::new();
    for offset in 0..MEMBERS {
        members.push(cluster.target((writer + offset) % MEMBERS).await?);
    }

    let mut servers = Vec::new();
    if systems.contains(&"proxy") {
        servers.push(proxied);
    }
    if systems.contains(&"member") {
        servers.push(Server::direct("to the member", &account, &members, MEMBERS));
    }
    if systems.contains(&"plain-galera") {
        let pods = peers::plain_galera(&cluster.stage, &members, &account).await?;
        servers.push(Server::direct("plain Galera", &account, &pods, MEMBERS));
    }
    if systems.contains(&"single") {
        let pod = peers::single(&cluster.stage, &members[0], &account).await?;
        servers.push(Server::direct("without Galera", &account, &[pod], 0));
    }
    Ok(servers)
}

fn containers(pods: &[Pod]) -> Result<Vec<String>> {
    pods.iter().map(|pod| Ok(Target::of(pod)?.container_id)).collect()
}

/// The member to which the default port leads.
async fn writer(account: &Account) -> Result<u16> {
    let name: Option<String> = account.connect().await?.query_first("SELECT @@wsrep_node_name").await?;
    let ordinal = name.as_deref().and_then(|name| name.rsplit_once('-')?.1.parse().ok());
    ordinal.with_context(|| format!("{name:?} is not a member"))
}

/// Measures the longest time without an acknowledged write, with the scenarios' load on the default port.
async fn kills(cluster: Cluster, progress: &Progress) -> Result<Value> {
    let account = cluster.account().await?;
    let load = stand::load(&cluster, &account, Options::default()).await?;
    let test = LoadedCluster { cluster, load };
    let (mut of_writer, mut of_all) = (Vec::new(), Vec::new());
    for _ in 0..KILLS {
        let one = outage(&test, [writer(&account).await?]).await?;
        let all = outage(&test, 0..MEMBERS).await?;
        progress.note(&format!(
            "no writes for {one:.2?} after killing the writer, and for {all:.2?} after killing all servers"
        ));
        of_writer.push(one);
        of_all.push(all);
    }
    test.finish().await?;
    Ok(json!({"writer": seconds(&of_writer), "all": seconds(&of_all)}))
}

async fn outage(test: &LoadedCluster, killed: impl IntoIterator<Item = u16>) -> Result<Duration> {
    let since = Instant::now();
    test.kill(Victims::Servers, killed).await?;
    test.wait_recovered().await?;
    Ok(test.load.with_report(|report| report.longest_outage(since, Instant::now())))
}
