//! Benchmarks of GaleraCluster: the cost of the proxy, replication, TLS and the archive for inserts, and the time without
//! acknowledged writes after servers are killed.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, SslOpts};
use serde_json::{Value, json};

use super::rates::{self, Length, Peer as _, Plan, seconds};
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

const TABLES: [&str; 4] = ["inserts", "tls", "archive", "outages"];
const IMAGES: &str = "QUARTET_BENCH_IMAGES";
const PLAN: Plan = Plan { operation: "insert", clients: &[1, 16], rounds: 5, length: Length::USUAL };
/// The cluster with `tls.required`.
const SECURED: &str = "secured";

const TABLE: &str = "CREATE TABLE IF NOT EXISTS inserts (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, value CHAR(100) NOT NULL)";
const INSERT: &str = "INSERT INTO inserts (value) VALUES (REPEAT('x', 100))";
/// Number of rounds, each with both kinds of kills.
const KILLS: usize = 10;

const SINGLE: &str = "single";
/// `$1` is the configuration file, `$2` the initial SQL.
const START_SINGLE: &str = "mkdir -p /run/mysqld/files
echo \"$1\" > /run/mysqld/my.cnf
echo \"$2\" > /run/mysqld/first.sql
mariadb-install-db --no-defaults --datadir=/data/mysql --skip-test-db > /dev/null
exec mariadbd --defaults-file=/run/mysqld/my.cnf --wsrep-on=OFF --init-file=/run/mysqld/first.sql";

pub(super) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    let wanted = settings::selected(settings::TABLES, &TABLES)?;
    let images = settings::value(IMAGES).unwrap_or_else(|| "release".to_owned());
    let options = match images.as_str() {
        "release" => Up::released(),
        "test" => Up::default(),
        _ => bail!("{IMAGES} must be release or test"),
    };
    let test_cluster = up::bring_up(paths, progress, &options).await?;
    let stage = Stage::create(test_cluster.client, "bench-galeracluster", test_cluster.images).await?;
    let secured = async {
        let mut spec = Cluster::spec(MEMBERS);
        spec["tls"] = json!({"enabled": true, "required": true});
        if wanted.contains(&"tls") {
            Cluster::create(&stage, SECURED, spec).await.map(Some)
        } else {
            Ok(None)
        }
    };
    let plain = Cluster::create(&stage, NAME, Cluster::spec(MEMBERS));
    let (cluster, secured) = tokio::try_join!(Box::pin(plain), Box::pin(secured))?;
    let mut result = json!({"images": images});
    if let Some(secured) = secured {
        let rows =
            async { Ok((with_and_without_tls(&cluster, &secured, progress).await?, "done".to_owned())) };
        result["tls"] = progress.step("inserts per second, with and without TLS", Box::pin(rows)).await?;
        if wanted != ["tls"] {
            secured.delete_with_pods(RECOVERY_DEADLINE).await?;
        }
    }
    if wanted.contains(&"archive") {
        let rows = async { Ok((with_and_without_archive(&cluster, progress).await?, "done".to_owned())) };
        result["archive"] =
            progress.step("inserts per second, with and without the archive", Box::pin(rows)).await?;
    }
    if wanted.contains(&"inserts") {
        let rows = async {
            Ok((rates::compare(&servers(&cluster).await?, &PLAN, progress).await?, "done".to_owned()))
        };
        result["inserts"] =
            progress.step("inserts per second, compared with MariaDB without Galera", Box::pin(rows)).await?;
    }
    if wanted.contains(&"outages") {
        let times = async { Ok((kills(cluster, progress).await?, "done".to_owned())) };
        result["outages"] = progress.step("servers killed under load", Box::pin(times)).await?;
        result["kills"] = json!(KILLS);
    }
    stage.clear().await?;
    Ok(result)
}

/// A measured system.
struct Server {
    name: &'static str,
    account: Account,
    tls: Option<SslOpts>,
    /// All containers that take part in an insert, for their CPU time.
    containers: Vec<String>,
}

impl rates::Peer for Server {
    type Client = Conn;

    fn name(&self) -> &str {
        self.name
    }

    async fn client(&self, _: usize) -> Result<Conn> {
        let Account { host, port, user, password, database } = &self.account;
        let options = OptsBuilder::default().ip_or_hostname(host).tcp_port(*port).prefer_socket(false);
        let options = options.user(Some(user)).pass(Some(password)).db_name(Some(database));
        let connecting = tokio::time::timeout(SOON, Conn::new(options.ssl_opts(self.tls.clone())));
        Ok(connecting.await.context("connecting timed out")??)
    }

    fn cpu_seconds(&self) -> Result<f64> {
        processor::of_containers(&self.containers)
    }
}

impl rates::Client for Conn {
    async fn operate(&mut self) -> Result<()> {
        Ok(self.exec_drop(INSERT, ()).await?)
    }
}

/// Two equal clusters, each through its proxy. The client verifies the certificate and its name.
async fn with_and_without_tls(plain: &Cluster, secured: &Cluster, progress: &Progress) -> Result<Value> {
    let ca = secured.secret_value(&format!("{SECURED}-ca"), "ca.crt").await?;
    let tls = SslOpts::default()
        .with_root_certs(vec![ca.into_bytes().into()])
        .with_disable_built_in_roots(true)
        // This machine cannot resolve the Service's name.
        .with_danger_tls_hostname_override(Some(format!("{SECURED}-writer.{}.svc", secured.stage.namespace)));
    let servers =
        [proxied("without TLS", plain, None).await?, proxied("with TLS", secured, Some(tls)).await?];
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

/// The writer's Service, with the table.
async fn proxied(name: &'static str, cluster: &Cluster, tls: Option<SslOpts>) -> Result<Server> {
    let containers = containers(&[cluster.member_pods().await?, cluster.proxy_pods().await?].concat())?;
    let server = Server { name, account: cluster.writer_account().await?, tls, containers };
    let mut client = until(&format!("a connection {name}"), SOON, async || server.client(0).await).await?;
    let cipher: Option<(String, String)> =
        client.query_first("SHOW SESSION STATUS LIKE 'Ssl_cipher'").await?;
    let cipher = cipher.unwrap_or_default().1;
    ensure!(cipher.is_empty() == server.tls.is_none(), "a connection {name} has the cipher \"{cipher}\"");
    client.query_drop(TABLE).await?;
    Ok(server)
}

/// The same member with and without the proxy, and a server without replication.
async fn servers(cluster: &Cluster) -> Result<[Server; 3]> {
    let proxied = proxied("through the proxy", cluster, None).await?;
    let writer = cluster.target(writer(&proxied.account).await?).await?;
    let single = single(&cluster.stage, &writer.pod, &proxied.account).await?;
    let at = |pod: &Target| Account { host: pod.address.clone(), ..proxied.account.clone() };
    let (direct, alone) = (at(&writer), at(&single));
    alone.connect().await?.query_drop(TABLE).await?;
    let members = containers(&cluster.member_pods().await?)?;
    Ok([
        proxied,
        Server { name: "to the member", account: direct, tls: None, containers: members },
        Server { name: "without Galera", account: alone, tls: None, containers: vec![single.container_id] },
    ])
}

fn containers(pods: &[Pod]) -> Result<Vec<String>> {
    pods.iter().map(|pod| Ok(Target::of(pod)?.container_id)).collect()
}

/// The member to which the writer's Service leads.
async fn writer(account: &Account) -> Result<u16> {
    let name: Option<String> = account.connect().await?.query_first("SELECT @@wsrep_node_name").await?;
    let ordinal = name.as_deref().and_then(|name| name.rsplit_once('-')?.1.parse().ok());
    ordinal.with_context(|| format!("{name:?} is not a member"))
}

/// Starts MariaDB without Galera, with the member's image, settings and resources and a volume of the same class.
async fn single(stage: &Stage, member: &str, account: &Account) -> Result<Target> {
    let settings = stage.exec(member, &["grep", "-v", "^wsrep_", "/run/mysqld/my.cnf"]).await?;
    let Account { user, password, database, .. } = account;
    let first = format!(
        "CREATE DATABASE {database};\nCREATE USER {user} IDENTIFIED BY '{password}';\nGRANT ALL ON {database}.* TO {user};"
    );
    let like = serde_json::to_value(stage.api::<Pod>().get(member).await?.spec)?;
    let server = &like["containers"][0];
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": SINGLE},
        "spec": {
            "terminationGracePeriodSeconds": 0,
            "securityContext": like["securityContext"],
            "containers": [{
                "name": "mariadb", "image": server["image"], "resources": server["resources"],
                "securityContext": server["securityContext"],
                "command": ["bash", "-euc", START_SINGLE, SINGLE, settings, first],
                "volumeMounts": [
                    {"name": "data", "mountPath": "/data"}, {"name": "run", "mountPath": "/run/mysqld"},
                    {"name": "tmp", "mountPath": "/tmp"},
                ],
            }],
            "volumes": [
                {"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}},
                {"name": "run", "emptyDir": {}}, {"name": "tmp", "emptyDir": {}},
            ],
        },
    });
    stage.apply(&pod.to_string()).await?;
    let target = stage.wait_pod(SINGLE, None, RECOVERY_DEADLINE).await?;
    let account = Account { host: target.address.clone(), ..account.clone() };
    until("a connection to the single server", SOON, async || Ok(account.connect().await?)).await?;
    Ok(target)
}

/// Measures the longest time without an acknowledged write, with the scenarios' load on the writer's Service.
async fn kills(cluster: Cluster, progress: &Progress) -> Result<Value> {
    let account = cluster.writer_account().await?;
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
