//! Hanging disks.

use super::*;
use crate::disk::MemoryDisk;

/// Stops hanging when dropped, because a member waits for its disk before it stops.
struct Disks(Vec<MemoryDisk>);

impl Disks {
    fn hang(&self, hang: bool) {
        self.0.iter().for_each(|disk| disk.hang(hang));
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        self.hang(false);
    }
}

/// Starts three members with simulated disks.
async fn start_on_disks(data: &Path, set: impl Fn(&mut EngineSettings)) -> (Vec<Member>, Disks) {
    let (mut disks, mut members) = (Disks(Vec::new()), Vec::new());
    for mut settings in cluster_settings(3, data) {
        set(&mut settings.engine);
        std::fs::create_dir_all(&settings.data).unwrap();
        let disk = MemoryDisk::new(1 << 30);
        disks.0.push(disk.clone());
        let volume = open(&settings, disk).unwrap();
        let listener = TcpListener::bind(settings.listen).await.unwrap();
        let (handle, running) = launch(settings.clone(), volume, listener, |_| Journal::default()).unwrap();
        members.push(Member { settings, handle, running });
    }
    for member in &members {
        serves(member).await;
    }
    (members, disks)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_disk_stalls_cause_no_election_and_block_no_queries() {
    let data = TempDir::new().unwrap();
    let (members, disks) = start_on_disks(data.path(), |engine| engine.raft.election_ticks = 50).await;
    let leader = leader(&members, 0).await;
    let engine = &leader.settings.engine;
    let stall = 3 * engine.tick * engine.raft.election_ticks;
    let term = async || leader.handle.report().await.groups[0].term;
    let before = term().await;
    disks.hang(true);
    let command = leader.append(0, "late");
    let start = Instant::now();
    let queries = async {
        while start.elapsed() < stall {
            for member in &members {
                assert_eq!(member.words(0).await, Ok(vec![]));
            }
        }
        disks.hang(false);
    };
    tokio::join!(command, queries).1;
    assert!(leader.leads(0).await);
    assert_eq!(term().await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_hanging_disk_steps_down_and_recovers() {
    let data = TempDir::new().unwrap();
    let patience = Duration::from_secs(6);
    let (members, disks) = start_on_disks(data.path(), |engine| engine.disk_patience = patience).await;
    let hung = usize::from(leader(&members, 0).await.settings.ordinal);
    disks.0[hung].hang(true);
    // Several batches, all waiting for its disk. The other members have them.
    for _ in 0..100 {
        members[hung].append(0, "held").await.unwrap();
    }
    until("it reports the problem and has stepped down", || async {
        let report = members[hung].handle.report().await;
        let leads = report.groups.iter().any(|group| group.role == Role::Leader);
        (report.trouble?.contains("disk") && !leads).then_some(())
    })
    .await;
    let refused = timeout(SHORT / 2, members[hung].append(0, "refused")).await.expect("an immediate answer");
    assert_eq!(refused, Err(Failure::Unavailable));
    let other = &members[(hung + 1) % 3];
    until("there is another leader", || async { other.append(0, "meanwhile").await.ok() }).await;

    disks.0[hung].hang(false);
    serves(&members[hung]).await;
    assert_eq!(members[hung].handle.report().await.trouble, None);
    let words = members[hung].words(0).await.unwrap();
    assert_eq!(words.iter().filter(|word| *word == "held").count(), 100);
    assert!(words.iter().any(|word| word == "meanwhile"), "{words:?}");
    assert!(!words.iter().any(|word| word == "refused"), "{words:?}");
}
