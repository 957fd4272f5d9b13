//! Members with real files and connections on the loopback interface.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::{MemberId, Role};
use quartet_test_support::{free_port, loopback, until};
use tempfile::TempDir;
use tokio::time::{Instant, timeout};

use super::*;
use crate::engine::{GroupChange, MemberCommand, Report};
use crate::journal::Journal;
use crate::wire::Failure;

mod backups;
mod hanging;
mod versions;

const GROUPS: u16 = 2;
const LONG: Duration = Duration::from_mins(1);
const SHORT: Duration = Duration::from_secs(1);

struct Member {
    settings: RuntimeSettings,
    handle: Handle,
    running: Running,
}

impl Member {
    async fn start(settings: RuntimeSettings) -> Self {
        let (handle, running) = start(settings.clone(), |_| Journal::default()).await.unwrap();
        Self { settings, handle, running }
    }

    async fn kill(self) -> RuntimeSettings {
        self.running.kill().await;
        // A process that another test is starting shares all open files until it runs its program.
        let free = until("the data directory is free", async || lock(&self.settings.data).ok()).await;
        flock(&free, FlockOperation::Unlock).unwrap();
        self.settings
    }

    fn id(&self) -> MemberId {
        self.handle.identity().id
    }

    async fn append(&self, group: u16, word: &str) -> Result<Bytes, Failure> {
        self.handle.execute(GroupId(group), Bytes::copy_from_slice(word.as_bytes()), None, SHORT).await
    }

    async fn words(&self, group: u16) -> Result<Vec<String>, Failure> {
        let answer = self.handle.query(GroupId(group), Bytes::new(), SHORT).await?;
        Ok(String::from_utf8_lossy(&answer).split_terminator(',').map(str::to_owned).collect())
    }

    async fn leads(&self, group: u16) -> bool {
        self.handle
            .report()
            .await
            .groups
            .iter()
            .any(|found| found.group.0 == group && found.role == Role::Leader)
    }
}

fn cluster_settings(members: u16, data: &Path) -> Vec<RuntimeSettings> {
    let addresses: Vec<SocketAddr> = (0..members).map(|_| loopback(free_port())).collect();
    let peers: BTreeMap<u16, String> = (0..).zip(addresses.iter().map(ToString::to_string)).collect();
    let engine =
        EngineSettings { groups: GROUPS, tick: Duration::from_millis(20), ..EngineSettings::default() };
    let each = (0..members).zip(addresses).map(|(ordinal, listen)| RuntimeSettings {
        security: Security::default(),
        name: "test".to_owned(),
        ordinal,
        data: data.join(ordinal.to_string()),
        listen,
        peers: Some(peers.clone()),
        engine: engine.clone(),
        store: Some(StoreSettings { segment_bytes: 1 << 16, segments_kept: 4, reserve_bytes: 0 }),
    });
    each.collect()
}

async fn start_all(settings: impl IntoIterator<Item = RuntimeSettings>) -> Vec<Member> {
    let mut members = Vec::new();
    for settings in settings {
        members.push(Member::start(settings).await);
    }
    members
}

async fn serves(member: &Member) {
    for group in 0..GROUPS {
        until("every member answers", || async { member.words(group).await.ok() }).await;
    }
}

async fn leader(members: &[Member], group: u16) -> &Member {
    until("there is a leader", || async {
        for member in members {
            if member.leads(group).await {
                return Some(member);
            }
        }
        None
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_create_a_cluster_and_acknowledged_data_survives_restarts() {
    let data = TempDir::new().unwrap();
    let mut members = start_all(cluster_settings(3, data.path())).await;
    let mut acknowledged = Vec::new();
    for run in 0..3 {
        for member in &members {
            serves(member).await;
            let word = format!("{run}-by-{}", member.settings.ordinal);
            for group in 0..GROUPS {
                // `Unavailable` means that the command was not applied, so it can be repeated.
                until("the command is executed", || async {
                    match member.append(group, &word).await {
                        Ok(answer) => Some(answer),
                        Err(Failure::Unavailable) => None,
                        Err(failure) => panic!("{failure}"),
                    }
                })
                .await;
            }
            acknowledged.push(word);
        }
        let mut settings = Vec::new();
        for member in members {
            settings.push(member.kill().await);
        }
        members = start_all(settings).await;
    }
    for member in &members {
        serves(member).await;
        for group in 0..GROUPS {
            assert_eq!(member.words(group).await.unwrap(), acknowledged);
        }
    }
    let counted = members[0].handle.counted();
    assert!(counted.fsync.count > 0 && counted.batches >= counted.fsync.count, "{counted:?}");
    for member in members {
        timeout(LONG, member.running.stop()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_member_creates_no_cluster_and_rejoins_as_a_learner_and_then_a_voter() {
    let data = TempDir::new().unwrap();
    let mut settings = cluster_settings(3, data.path());
    // So that the wiped member receives a snapshot in chunks over the bulk connection.
    for settings in &mut settings {
        settings.engine.snapshot_after_bytes = 1000;
        settings.engine.keep_entries = 0;
        settings.engine.chunk_bytes = 32;
    }
    let mut members = start_all(settings).await;
    for member in &members {
        serves(member).await;
    }
    let cluster = members[1].handle.identity().cluster;
    for group in 0..GROUPS {
        for _ in 0..30 {
            until("the word is appended", || async { members[1].append(group, "before").await.ok() }).await;
        }
    }
    for (member, group) in members.iter().flat_map(|member| (0..GROUPS).map(move |group| (member, group))) {
        until("a snapshot is on disk", || async { snapshot_on_disk(member, group).then_some(()) }).await;
    }
    // The lowest ordinal creates clusters.
    let old = members[0].id();
    let settings = members.remove(0).kill().await;
    std::fs::remove_dir_all(&settings.data).unwrap();
    let wiped = Member::start(settings).await;
    assert_ne!(wiped.id(), old);
    for member in &members {
        serves(member).await;
    }
    assert_eq!(wiped.handle.report().await.cluster, None);

    let listed = |member: &Member| (member.id(), member.settings.listen.to_string());
    let rest: Vec<_> = members.iter().map(listed).collect();
    let all = [rest.clone(), vec![listed(&wiped)]].concat();
    for group in 0..GROUPS {
        change(&members, group, rest.clone(), vec![listed(&wiped)]).await;
        change(&members, group, all.clone(), Vec::new()).await;
    }
    serves(&wiped).await;
    assert_eq!(wiped.handle.report().await.cluster, cluster);
    for group in 0..GROUPS {
        let words = wiped.words(group).await.unwrap();
        assert!(words.len() >= 30 && words.iter().all(|word| word == "before"), "{words:?}");
    }
    // It is a voter: two members including it are a quorum.
    members.remove(1).kill().await;
    for group in 0..GROUPS {
        until("two of three are a quorum", || async { wiped.append(group, "after").await.ok() }).await;
    }
}

fn snapshot_on_disk(member: &Member, group: u16) -> bool {
    let names = std::fs::read_dir(&member.settings.data).unwrap().map(|file| file.unwrap().file_name());
    names.into_iter().any(|name| name.to_string_lossy().starts_with(&format!("snapshot-{group:05}-")))
}

/// Changes the members, and waits until the change is committed and the learners have the whole log.
async fn change(
    members: &[Member],
    group: u16,
    voters: Vec<(MemberId, String)>,
    learners: Vec<(MemberId, String)>,
) {
    until("the members have changed", || async {
        let leader = leader(members, group).await;
        let report: Report = leader.handle.report().await;
        let found = report.groups.iter().find(|found| found.group.0 == group)?;
        let has = |ids: &[(MemberId, String)], set: &std::collections::BTreeSet<MemberId>| {
            ids.len() == set.len() && ids.iter().all(|(id, _)| set.contains(id))
        };
        let now = &found.configuration;
        if found.configuration_committed
            && has(&voters, &now.voters)
            && has(&learners, &now.learners)
            && !now.is_joint()
        {
            let caught_up = |id: &MemberId| {
                found.progress.iter().any(|(of, progress)| of == id && progress.matched >= found.committed)
            };
            return learners.iter().all(|(id, _)| caught_up(id)).then_some(());
        }
        let wanted = GroupChange {
            group: GroupId(group),
            expected: found.configuration_index,
            voters: voters.clone(),
            learners: learners.clone(),
        };
        let command = MemberCommand::Change { cluster: report.cluster?, groups: vec![wanted] };
        // Refused while another change is in progress. Then it is repeated.
        let _ = leader.handle.command(command).await;
        None
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_is_used_by_one_process_and_one_member() {
    let data = TempDir::new().unwrap();
    let settings = cluster_settings(1, data.path()).remove(0);
    let member = Member::start(settings.clone()).await;
    serves(&member).await;
    let other = RuntimeSettings { listen: loopback(free_port()), ..settings.clone() };
    let again = start(other.clone(), |_| Journal::default()).await.err().unwrap();
    assert!(matches!(again, StartError::InUse { .. }), "{again}");
    member.kill().await;
    let peers = Some(BTreeMap::from([(4, other.listen.to_string())]));
    let foreign =
        start(RuntimeSettings { ordinal: 4, peers, ..other }, |_| Journal::default()).await.err().unwrap();
    assert!(matches!(foreign, StartError::OtherOrdinal { found: 0, wanted: 4, .. }), "{foreign}");
    let unlisted =
        start(RuntimeSettings { ordinal: 4, ..settings }, |_| Journal::default()).await.err().unwrap();
    assert!(matches!(unlisted, StartError::NotListed { ordinal: 4 }), "{unlisted}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_member_reports_the_damage_and_is_empty_after_a_reset() {
    let data = TempDir::new().unwrap();
    let settings = cluster_settings(1, data.path()).remove(0);
    let member = Member::start(settings).await;
    serves(&member).await;
    let old = member.id();
    // Managed from now on, so that it does not create a cluster again.
    let settings = RuntimeSettings { peers: None, ..member.kill().await };
    let name = "identity";
    let mut bytes = std::fs::read(settings.data.join(name)).unwrap();
    bytes[30] ^= 1;
    std::fs::write(settings.data.join(name), bytes).unwrap();

    let member = Member::start(settings).await;
    let report = member.handle.report().await;
    assert!(report.damage.is_some_and(|why| why.contains(name)));
    let other = new_identity(9);
    let address = member.settings.listen.to_string();
    assert!(
        transport::identify(&address, &Security::default(), &other, GROUPS).await.is_err(),
        "it must not look like an empty member"
    );
    assert_eq!(member.append(0, "no").await, Err(Failure::Unavailable));
    assert!(member.handle.reset(old.incarnation).await.is_err(), "its incarnation is unknown");
    member.handle.reset(0).await.unwrap();
    assert!(transport::identify(&address, &Security::default(), &other, GROUPS).await.is_ok());
    let report = member.handle.report().await;
    assert_eq!((report.damage, report.cluster), (None, None));
    assert_ne!(report.id, old);
    let found =
        |cluster| MemberCommand::Found { cluster, members: vec![(report.id, "127.0.0.1:1".to_owned())] };
    member.handle.command(found(7)).await.unwrap();
    serves(&member).await;
    assert!(member.words(0).await.unwrap().is_empty());
    // Reset it again while it is running. The new identity must survive a restart.
    member.handle.reset(report.id.incarnation).await.unwrap();
    let third = member.id();
    let member = Member::start(member.kill().await).await;
    assert_eq!((member.id(), member.handle.identity().cluster), (third, None));
}

/// The other members notice that its connections are closed and new ones are refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_process_ends_is_replaced_before_the_election_timeout() {
    let data = TempDir::new().unwrap();
    let mut settings = cluster_settings(3, data.path());
    for each in &mut settings {
        each.engine.raft.election_ticks = 250;
    }
    let mut members = start_all(settings).await;
    for member in &members {
        serves(member).await;
    }
    let leader = leader(&members, 0).await.id();
    let place = members.iter().position(|member| member.id() == leader).unwrap();
    let leader = members.remove(place);

    // The followers get a timeout of an hour, much longer than the test waits.
    for _ in 0..members.len() {
        let mut settings = members.remove(0).kill().await;
        settings.engine.raft.election_ticks = 180_000;
        let follower = Member::start(settings).await;
        until("the follower answers", || async { follower.words(0).await.ok() }).await;
        members.push(follower);
    }

    assert!(leader.leads(0).await);
    leader.kill().await;
    until("there is another leader", || async { members[0].append(0, "after").await.ok() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_requests_time_out_and_can_be_cancelled() {
    let data = TempDir::new().unwrap();
    let mut members = start_all(cluster_settings(3, data.path())).await;
    for member in &members {
        serves(member).await;
    }
    members.remove(2).kill().await;
    members.remove(1).kill().await;
    let member = &members[0];
    let answer = timeout(LONG, member.append(0, "never")).await.expect("the request is answered in time");
    assert!(matches!(answer, Err(Failure::Unavailable | Failure::Unknown)), "{answer:?}");
    let waits = member.handle.execute(GroupId(0), Bytes::from_static(b"dropped"), None, LONG);
    assert!(timeout(Duration::from_millis(50), waits).await.is_err());
    timeout(LONG, members.remove(0).running.stop()).await.expect("the member stops");
}

const DATA_OF_CHILD: &str = "QUARTET_TEST_DATA_OF_CHILD";

#[test]
fn a_disk_error_ends_the_process() {
    use std::os::unix::process::ExitStatusExt;

    if let Some(data) = std::env::var_os(DATA_OF_CHILD) {
        return run_on_failing_disk(Path::new(&data));
    }
    let data = TempDir::new().unwrap();
    let name = "runtime::tests::a_disk_error_ends_the_process";
    let child = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", name, "--nocapture"])
        .env(DATA_OF_CHILD, data.path())
        .output()
        .unwrap();
    assert_eq!(child.status.signal(), Some(6), "SIGABRT: {child:?}");
    assert!(String::from_utf8_lossy(&child.stderr).contains("the disk failed"), "{child:?}");
}

/// Runs in the child process. Returns only if the member survives the error.
fn run_on_failing_disk(data: &Path) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let settings = RuntimeSettings { peers: None, ..cluster_settings(1, data).remove(0) };
        let disk = RealDisk::open(&settings.data).unwrap();
        let volume = open(&settings, disk).unwrap();
        std::fs::remove_dir_all(&settings.data).unwrap();
        let listener = TcpListener::bind(settings.listen).await.unwrap();
        let (handle, _running) = launch(settings, volume, listener, |_| Journal::default()).unwrap();
        let _ = handle.execute(GroupId(0), Bytes::new(), None, LONG).await;
    });
}
