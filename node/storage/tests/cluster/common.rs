//! A cluster in this process, on loopback.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use futures::StreamExt;
use quartet_client::StorageClient;
use quartet_client::admin::{Address, AdminClient, MemberClient, MemberReport, Peer};
use quartet_client::recovery::{Recover, successor};
use quartet_client::storage::admin::StorageReport;
use quartet_client::storage::{QueueStatus, StoredFile};
use quartet_storage::Settings;
use quartet_test_support::{free_port, loopback, until_true};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use uuid::Uuid;

const TIMEOUT: Duration = Duration::from_mins(2);
const TOKEN: &str = "token";

/// Changes the settings of a member before it starts.
type Change = Box<dyn Fn(u16, &mut Settings) + Send + Sync>;

pub(crate) struct Cluster {
    data: tempfile::TempDir,
    peers: BTreeMap<u16, String>,
    http: Vec<SocketAddr>,
    admin: Vec<SocketAddr>,
    members: Vec<Option<Member>>,
    pub(crate) reserve_bytes: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) copies: Option<u32>,
    pub(crate) sweep_after: Duration,
    pub(crate) change: Change,
}

struct Member {
    stops: watch::Sender<u32>,
    serving: JoinHandle<()>,
}

impl Cluster {
    pub(crate) async fn start() -> Self {
        Self::stopped(3).started().await
    }

    pub(crate) async fn started(mut self) -> Self {
        for node in (0..).take(self.members.len()) {
            self.start_node(node).await;
        }
        self.all_ready().await;
        self
    }

    /// A cluster whose members do not run yet.
    pub(crate) fn stopped(members: u16) -> Self {
        let [http, listen, admin] =
            [(); 3].map(|()| (0..members).map(|_| loopback(free_port())).collect::<Vec<_>>());
        Self {
            data: quartet_test_support::server_folder(),
            peers: (0..).zip(listen.iter().map(ToString::to_string)).collect(),
            http,
            admin,
            change: Box::new(|_, _| {}),
            members: (0..members).map(|_| None).collect(),
            reserve_bytes: 0,
            memory_bytes: 1 << 30,
            copies: None,
            sweep_after: Duration::from_hours(1),
        }
    }

    pub(crate) fn folder(&self, node: u16) -> PathBuf {
        self.data.path().join(node.to_string())
    }

    /// The path of a member's copy.
    pub(crate) fn block(&self, node: u16, key: Uuid) -> PathBuf {
        let name = key.to_string();
        self.folder(node).join("blocks").join(&name[name.len() - 2..]).join(name)
    }

    pub(crate) async fn start_node(&mut self, node: u16) {
        let place = usize::from(node);
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        std::fs::create_dir_all(self.folder(node)).unwrap();
        let token_file = self.data.path().join("token");
        std::fs::write(&token_file, TOKEN).unwrap();
        let member = quartet_member::Settings {
            backups: None,
            security: quartet_security::Security::default(),
            cluster: "files".into(),
            ordinal: node,
            data: self.folder(node),
            http: self.http[place],
            listen: self.peers[&node].parse().unwrap(),
            peers: Some(self.peers.clone()),
            admin: Some(quartet_member::AdminSettings { listen: self.admin[place], token_file }),
            groups: 1,
            drain_timeout: Duration::from_secs(5),
            quiet: Duration::ZERO,
        };
        let usual = Settings::new(member, any);
        let mut settings = Settings {
            copies: self.copies.unwrap_or(usual.copies),
            memory_bytes: self.memory_bytes,
            sweep_after: self.sweep_after,
            reserve_bytes: Some(self.reserve_bytes),
            ..usual
        };
        (self.change)(node, &mut settings);
        let running = quartet_storage::start(settings).await.unwrap();
        let (stops, stop) = watch::channel(0);
        let serving = tokio::spawn(async move { running.serve_until(stop).await.unwrap() });
        self.members[place] = Some(Member { stops, serving });
    }

    pub(crate) async fn stop_node(&mut self, node: u16) {
        let member = self.members[usize::from(node)].take().unwrap();
        member.stops.send_replace(1);
        member.serving.await.unwrap();
    }

    pub(crate) fn admin(&self, node: u16) -> MemberClient {
        AdminClient::new(TIMEOUT).unwrap().member(self.admin[usize::from(node)], TOKEN)
    }

    /// The address of a member's port for Raft.
    pub(crate) fn address(&self, peer: Peer) -> Address {
        Address { peer, address: self.peers[&peer.ordinal].clone() }
    }

    /// Continues the cluster from this member alone.
    pub(crate) async fn recover(&self, ordinal: u16) {
        let admin = self.admin(ordinal);
        until_true("the recovery is accepted", async || {
            let MemberReport { cluster, incarnation, groups, .. } = admin.report().await.unwrap();
            let member = self.address(Peer { ordinal, incarnation });
            let (cluster, last_indexes) = (successor(cluster.unwrap(), 1), vec![(0, groups[0].last_index)]);
            admin.recover(&Recover { operation: cluster, cluster, member, last_indexes }).await.is_ok()
        })
        .await;
    }

    pub(crate) fn url(&self, node: u16) -> String {
        format!("http://{}", self.http[usize::from(node)])
    }

    pub(crate) fn client(&self, node: u16) -> StorageClient {
        StorageClient::new(&self.url(node)).unwrap()
    }

    pub(crate) async fn ready(&self, node: u16) {
        let client = self.client(node);
        until_true("the member is ready", async || client.is_ready().await.unwrap_or(false)).await;
    }

    pub(crate) async fn all_ready(&self) {
        for node in (0..).take(self.members.len()) {
            if self.members[usize::from(node)].is_some() {
                self.ready(node).await;
            }
        }
    }

    pub(crate) async fn put(&self, node: u16, name: &str, content: &[u8]) -> StoredFile {
        self.client(node).put(name, content.to_vec()).await.unwrap()
    }

    pub(crate) async fn get(&self, node: u16, key: Uuid) -> Vec<u8> {
        self.client(node).get(key).await.unwrap().bytes().await.unwrap().to_vec()
    }

    /// Waits for a report of the leader that meets the condition.
    pub(crate) async fn leader(
        &self,
        what: &str,
        holds: impl Fn(&StorageReport) -> bool,
    ) -> (MemberClient, MemberReport) {
        let (client, mut found) = (AdminClient::new(TIMEOUT).unwrap(), None);
        until_true(what, async || {
            for member in self.admin.iter().map(|address| client.member(*address, TOKEN)) {
                let report = member.report().await.ok().filter(|it| it.storage.as_ref().is_some_and(&holds));
                found = found.take().or(report.map(|report| (member, report)));
            }
            found.is_some()
        })
        .await;
        found.unwrap()
    }

    /// Waits until all members hold copies, and these are where they belong.
    pub(crate) async fn settled(&self, members: usize) -> StorageReport {
        let is_settled = |it: &StorageReport| {
            it.upgraded
                && it.holders.len() == members
                && !it.rebalancing
                && it.queued + it.under_replicated == 0
        };
        self.leader("the copies are where they belong", is_settled).await.1.storage.unwrap()
    }

    /// Stores files with different contents, which are their names.
    pub(crate) async fn put_many(&self, count: usize) -> Vec<StoredFile> {
        let client = self.client(0);
        let puts = (0..count)
            .map(|number| format!("file {number}"))
            .map(async |name| client.put(&name, name.clone()).await.unwrap());
        futures::stream::iter(puts).buffer_unordered(32).collect().await
    }

    /// Waits until the replication queue is empty.
    pub(crate) async fn all_copied(&self, node: u16) {
        let client = self.client(node);
        let open = async |status| client.replication_queue(Some(status)).await.map_or(1, |queue| queue.total);
        until_true("all copies are made", async || {
            open(QueueStatus::Pending).await + open(QueueStatus::Failed).await == 0
        })
        .await;
    }
}

/// A member aborts the process if its directory disappears, so the members end first.
impl Drop for Cluster {
    fn drop(&mut self) {
        for Member { serving, .. } in self.members.drain(..).flatten() {
            serving.abort();
            let _cancelled = tokio::task::block_in_place(|| futures::executor::block_on(serving));
        }

        // The members' own tasks end only with the test. A file that they create during the removal would make it fail.
        let out_of_reach = quartet_test_support::server_folder();
        let _moved = std::fs::rename(self.data.path(), out_of_reach.path());
    }
}

/// Content that differs between chunks, so that swapped chunks are detected.
pub(crate) fn content(length: usize) -> Vec<u8> {
    (0..length).map(|n| u8::try_from((n * 7 + n / 251) % 256).unwrap()).collect()
}
