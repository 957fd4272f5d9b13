//! A ShardedDatabase: shards, and the routers that elect their primaries.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use quartet_client::admin::GroupRole;
use quartet_client::status::RaftStatus;
pub(crate) use quartet_test_support::sharded::Layout;
use quartet_test_support::sharded::{PASSWORD, Router, TOKEN};
use quartet_test_support::{Place, WAIT_TIMEOUT, until, within};
use quartet_topology::client::{Access, TopologyClient};
use quartet_topology::message::{InstanceOverview, ShardOverview};
use tempfile::TempDir;
use tokio_postgres::{Client, Config, NoTls};

use super::instance::Instance;
use super::writer::Writer;

pub(crate) struct Cluster {
    /// The instances of each shard.
    pub(crate) shards: Vec<Vec<Instance>>,
    pub(crate) routers: Vec<Router>,
    access: Access,
    pub(crate) client: TopologyClient,
    pub(crate) folder: TempDir,
}

impl Cluster {
    /// Returns when all replicas are streaming.
    pub(crate) async fn start(layout: Layout) -> Self {
        let mut cluster = Self::new(&layout);
        cluster.start_all().await;
        cluster
    }

    /// Starts no process yet.
    pub(crate) fn new(layout: &Layout) -> Self {
        let folder = tempfile::tempdir().unwrap();
        // PostgreSQL runs as another user, which needs access.
        std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755)).unwrap();

        let (routers, managers) = layout.prepare(&Place::of_test(folder.path()));
        let shards =
            managers.into_iter().map(|shard| shard.into_iter().map(Instance::of).collect()).collect();
        let members = routers.iter().map(|router| router.http.clone()).collect();
        let access = Access { members, token: TOKEN.into() };
        Self { shards, routers, access, client: TopologyClient::new().unwrap(), folder }
    }

    pub(crate) async fn start_all(&mut self) {
        self.routers.iter_mut().for_each(|router| router.process.start());
        self.shards.iter_mut().flatten().for_each(Instance::start);
        self.streaming().await;
        for shard in 0..self.shards.len() {
            let done = "SELECT WHERE current_setting('quartet.initialised', true) = 'true'";
            let primary = &self.shards[shard][self.primary(shard).await];
            until("initSql has run", async || primary.superuser().await?.query_one(done, &[]).await.ok())
                .await;
        }
    }

    /// The routers' ports for PostgreSQL clients.
    pub(crate) fn ports(&self) -> Vec<u16> {
        self.routers.iter().map(|router| router.port).collect()
    }

    /// A session through the first router that runs.
    pub(crate) async fn session(&self) -> Client {
        until("a router accepts a connection", async || connect(&self.ports()).await).await
    }

    pub(crate) async fn writer(&self) -> Writer {
        let writer = Writer::start(self.ports());
        writer.goes_on().await;
        writer
    }

    /// Simulates the loss of a pod and its volume.
    pub(crate) async fn wipe(&mut self, shard: usize, ordinal: usize) {
        self.shards[shard][ordinal].kill();
        let gone = |shard: &ShardOverview| (!shard.instances[ordinal].streaming).then_some(());
        self.until(shard, "a killed instance streams", gone).await;
        std::fs::remove_dir_all(self.shards[shard][ordinal].data()).unwrap();
    }

    /// None while the topology does not answer.
    pub(crate) async fn overview(&self, shard: usize) -> Option<ShardOverview> {
        let all = self.all_shards().await?;
        all.of(all.serving).find(|(number, _)| *number as usize == shard).map(|(_, shard)| shard.clone())
    }

    /// The shards of all generations.
    pub(crate) async fn all_shards(&self) -> Option<quartet_topology::message::Overview> {
        self.client.overview(&self.access).await.ok()
    }

    /// `what` describes the failure.
    pub(crate) async fn until<T>(
        &self,
        shard: usize,
        what: &str,
        seen: impl Fn(&ShardOverview) -> Option<T>,
    ) -> T {
        let Some(found) = within(WAIT_TIMEOUT, async || seen(&self.overview(shard).await?)).await else {
            panic!("shard {shard}: {what}: {:?}", self.overview(shard).await)
        };
        found
    }

    /// Kills the leader of the topology, without a handover.
    pub(crate) async fn lose_leader(&mut self) {
        for router in &mut self.routers {
            let answer = quartet_client::http()
                .build()
                .unwrap()
                .get(format!("http://{}/raft/status", router.http))
                .send()
                .await
                .unwrap();
            if answer.json::<RaftStatus>().await.unwrap().groups[0].role == GroupRole::Leader {
                router.process.kill();
                return;
            }
        }
        panic!("the topology has no leader");
    }

    pub(crate) async fn term(&self, shard: usize) -> u64 {
        self.until(shard, "there is no shard", |shard| Some(shard.term)).await
    }

    pub(crate) async fn primary(&self, shard: usize) -> usize {
        self.until(shard, "there is no primary", |shard| shard.primary).await as usize
    }

    /// Waits until another instance than `old` is the primary, and returns it.
    pub(crate) async fn successor(&self, shard: usize, old: usize) -> usize {
        self.until(shard, "no failover", |shard| shard.primary.filter(|new| *new as usize != old)).await
            as usize
    }

    /// Kills the primary and waits for its successor. Returns the killed instance.
    pub(crate) async fn fail_over(&mut self, shard: usize) -> usize {
        let old = self.primary(shard).await;
        self.shards[shard][old].kill();
        self.successor(shard, old).await;
        old
    }

    /// Waits until every shard has a primary and all other instances are streaming from it.
    pub(crate) async fn streaming(&self) {
        for (number, instances) in self.shards.iter().enumerate() {
            let joined = |instance: &&InstanceOverview| instance.streaming && instance.report.promotable;
            let streams = |shard: &ShardOverview| {
                let all = shard.instances.iter().filter(joined).count() + 1 == instances.len();
                let waits =
                    instances.len() > 1 && shard.instances.iter().any(|instance| instance.report.sync);
                let covered = shard.synced || !waits;
                (shard.primary.is_some() && all && covered).then_some(())
            };
            self.until(number, "not all instances join", streams).await;
        }
    }

    /// The keys in the table `data` of one instance.
    pub(crate) async fn rows(&self, shard: usize, ordinal: usize) -> BTreeSet<i64> {
        let read = async |ordinal: usize| -> Option<BTreeSet<i64>> {
            let client = self.shards[shard][ordinal].superuser().await?;
            Some(client.query("SELECT id FROM data", &[]).await.ok()?.iter().map(|row| row.get(0)).collect())
        };
        // A standby applies the last write with a small delay.
        until("the standby shows all rows", async || {
            let count = read(self.primary(shard).await).await?.len();
            read(ordinal).await.filter(|rows| rows.len() == count)
        })
        .await
    }
}

/// Keeps the logs of a failed test.
impl Drop for Cluster {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(self.folder.path().file_name().unwrap());
        let _ = std::fs::create_dir_all(&kept);
        // The folder also has the logs of shards that a move has replaced.
        let files = std::fs::read_dir(self.folder.path()).into_iter().flatten().flatten();
        for log in files.filter(|it| it.file_name().to_string_lossy().starts_with("log-")) {
            let _ = std::fs::copy(log.path(), kept.join(log.file_name()));
        }
        println!("the logs are in {}", kept.display());
    }
}

/// Connects as `app` to the first port that accepts connections.
pub(crate) async fn connect(ports: &[u16]) -> Option<Client> {
    connect_as("app", PASSWORD, ports).await
}

pub(crate) async fn connect_as(user: &str, password: &str, ports: &[u16]) -> Option<Client> {
    for port in ports {
        let mut config = Config::new();
        config.user(user).password(password).dbname("app").host("127.0.0.1").port(*port);
        // A paused process accepts the connection, but does not answer.
        let connected = tokio::time::timeout(Duration::from_secs(5), config.connect(NoTls)).await;
        if let Ok(Ok((client, connection))) = connected {
            tokio::spawn(connection);
            return Some(client);
        }
    }
    None
}
