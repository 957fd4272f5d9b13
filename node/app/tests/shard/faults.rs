//! Random sequences of faults under transfers between two shards, one with one replica and one with two.
//!
//! `QUARTET_FAULTS` sets the number of faults: 12 by default, 60 in the long tier. `QUARTET_SEED` gives another sequence.
//! Each message to or from PostgreSQL takes 1 ms, as between zones.

use std::time::{Duration, Instant};

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use quartet_test_support::{Link, Signal, loopback, sized};

use super::bank::{self, Bank};
use super::cluster::Cluster;
use super::instance::OVERLAPPING_FAULTS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Kill,
    KillServer,
    /// SIGTERM, and SIGKILL if it has not ended when the fault does.
    Restart,
    Pause,
    PauseManager,
    PauseServer,
    Switchover,
    /// A primary sends no WAL, a replica receives none.
    StallReplication,
    KillRouter,
    PauseRouter,
}

const KINDS: [Kind; 12] = [
    Kind::Kill,
    Kind::Kill,
    Kind::KillServer,
    Kind::Restart,
    Kind::Pause,
    Kind::PauseManager,
    Kind::PauseServer,
    Kind::Switchover,
    Kind::StallReplication,
    Kind::StallReplication,
    Kind::KillRouter,
    Kind::PauseRouter,
];

#[derive(Clone, Copy, Debug)]
struct Fault {
    kind: Kind,
    /// Counted from the primary. For a router, its number.
    place: usize,
    lasts: Duration,
    /// The next fault starts after this time, whether or not this one has ended.
    next_after: Duration,
}

/// Several faults in a row. They hit one shard, or both in turn.
fn burst() -> impl Strategy<Value = (Vec<Fault>, Vec<usize>)> {
    // Many are shorter than a lease, and many longer than a failover.
    let time = |longest: u64| prop_oneof![0..400_u64, 0..longest].prop_map(Duration::from_millis);
    let place = prop_oneof![Just(0), 0..3_usize];
    let fault =
        (prop::sample::select(&KINDS[..]), place, (0..6000_u64).prop_map(Duration::from_millis), time(4000))
            .prop_map(|(kind, place, lasts, next_after)| Fault {
                kind,
                place: if kind == Kind::Switchover { 0 } else { place },
                lasts,
                next_after,
            });
    (prop::collection::vec(fault, 2..=6), prop::sample::select(vec![vec![0], vec![1], vec![1], vec![0, 1]]))
}

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a whole number, not {text:?}")))
}

#[tokio::test(flavor = "multi_thread")]
async fn random_faults_lose_no_transfer_and_tear_none() {
    let seed = variable("QUARTET_SEED").unwrap_or(1);
    let wanted = variable("QUARTET_FAULTS").unwrap_or(sized(12, 60));
    println!("QUARTET_SEED={seed}");
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let mut runner = TestRunner::new_with_rng(Config::default(), random);

    let mut link = Link::default();
    link.set_delay(Duration::from_millis(1));
    let mut cluster = Cluster::new(&bank::layout(if seed % 2 == 1 { [2, 3] } else { [3, 2] }));
    for instance in cluster.shards.iter_mut().flatten() {
        instance.expected_copies = OVERLAPPING_FAULTS;
        instance.advertised = link.to(loopback(instance.port)).await.port();
    }
    cluster.start_all().await;

    let bank = Bank::open(&cluster).await;
    let (began, mut count) = (Instant::now(), 0);
    lose_host(&mut cluster, &bank, usize::from(seed % 4 > 1)).await;
    while count < wanted {
        let (faults, shards) = burst().new_tree(&mut runner).unwrap().current();
        count += faults.len() as u64;
        inject(&mut cluster, &faults, &shards).await;
        let ended = Instant::now();
        // Replicas may still be rewinding when the next faults start.
        bank.goes_on().await;
        bank::nothing_stays_in_doubt(&cluster).await;
        println!("{count} faults: transfers go on and nothing is in doubt after {:.1?}", ended.elapsed());
    }
    cluster.streaming().await;
    bank.audit(&cluster).await;
    println!("{count} faults in {:.0?}", began.elapsed());
}

/// A primary stays silent until no client waits for it any more.
async fn lose_host(cluster: &mut Cluster, bank: &Bank, shard: usize) {
    cluster.streaming().await;
    let primary = cluster.primary(shard).await;
    start(cluster, Kind::Pause, shard, primary).await;
    bank.all_are_answered().await;
    bank.goes_on().await;
    end(cluster, Kind::Pause, shard, primary);
}

/// Returns when all faults have ended.
async fn inject(cluster: &mut Cluster, faults: &[Fault], shards: &[usize]) {
    // The time, the fault's index, and whether it ends.
    let (mut events, mut at) = (Vec::new(), tokio::time::Instant::now());
    for (index, fault) in faults.iter().enumerate() {
        events.extend([(at, index, false), (at + fault.lasts, index, true)]);
        at += fault.next_after;
    }
    events.sort();
    let (mut victims, mut primaries) = (vec![0; faults.len()], [0; 2]);
    for (at, index, ends) in events {
        tokio::time::sleep_until(at).await;
        let (Fault { kind, place, lasts, .. }, shard) = (faults[index], shards[index % shards.len()]);
        if ends {
            end(cluster, kind, shard, victims[index]);
            continue;
        }
        let overview = tokio::time::timeout(Duration::from_millis(500), cluster.overview(shard)).await;
        if let Some(primary) = overview.ok().flatten().and_then(|shard| shard.primary) {
            primaries[shard] = primary as usize;
        }
        let now = jiff::Timestamp::now().strftime("%T%.3f");
        if matches!(kind, Kind::KillRouter | Kind::PauseRouter) {
            victims[index] = place;
            println!("{now} {kind:?} {place} for {lasts:.1?}");
        } else {
            let (primary, victim) =
                (primaries[shard], (primaries[shard] + place) % cluster.shards[shard].len());
            victims[index] = victim;
            println!("{now} {kind:?} {shard}-{victim} for {lasts:.1?}; the primary is {shard}-{primary}");
        }
        start(cluster, kind, shard, victims[index]).await;
    }
}

async fn start(cluster: &mut Cluster, kind: Kind, shard: usize, victim: usize) {
    let instances = &mut cluster.shards[shard];
    match kind {
        Kind::Kill => instances[victim].kill(),
        Kind::KillServer => instances[victim].kill_server(),
        Kind::Restart => instances[victim].process.signal(Signal::TERM),
        Kind::Pause => {
            instances[victim].process.signal(Signal::STOP);
            instances[victim].signal_server(Signal::STOP, "");
        }
        Kind::PauseManager => instances[victim].process.signal(Signal::STOP),
        Kind::PauseServer => _ = instances[victim].signal_server(Signal::STOP, ""),
        Kind::Switchover => _ = tokio::time::timeout(Duration::from_secs(1), instances[victim].drain()).await,
        Kind::StallReplication => {
            instances[victim].signal_server(Signal::STOP, "walreceiver");
            instances[victim].signal_server(Signal::STOP, "walsender");
        }
        Kind::KillRouter => cluster.routers[victim].process.kill(),
        Kind::PauseRouter => cluster.routers[victim].process.signal(Signal::STOP),
    }
}

fn end(cluster: &mut Cluster, kind: Kind, shard: usize, victim: usize) {
    let instances = &mut cluster.shards[shard];
    match kind {
        Kind::Kill | Kind::Restart => instances[victim].start(),
        Kind::Pause | Kind::PauseManager | Kind::PauseServer | Kind::StallReplication => {
            instances[victim].signal_server(Signal::CONT, "");
            instances[victim].process.signal(Signal::CONT);
        }
        Kind::KillServer | Kind::Switchover => {}
        Kind::KillRouter => cluster.routers[victim].process.start(),
        Kind::PauseRouter => cluster.routers[victim].process.signal(Signal::CONT),
    }
}
