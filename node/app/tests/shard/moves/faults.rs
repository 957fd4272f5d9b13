//! Each move ends on the old shards or on the new ones, with every confirmed write.

use quartet_backup::Restore;
use quartet_client::moves::{Phase, SHARD_IDS};
use quartet_test_support::{Signal, random, until};
use quartet_topology::moves::Moves;
use serde_json::json;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::settings::{DEFAULTS, OLD_DEFAULTS};
use super::{Bank, Cluster, Layout, Move, Oracle, first, shards};
use crate::bucket::{Server, back_up, set_target};
use crate::shard::backups::{KIND, archive, begin, next_point, version, waiting};
use crate::shard::cluster::connect_as;
use crate::shard::space::Small;

/// The phases, each with whether sessions are held.
const STEPS: [(Phase, bool); 6] = [
    (Phase::Preparing, false),
    (Phase::Copying, false),
    (Phase::Comparing, true),
    (Phase::Switching, true),
    (Phase::Switched, true),
    (Phase::Finishing, false),
];

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillDriver,
    PauseDriver,
    OldPrimary,
    NewPrimary,
    NewServer,
    LoseTopology,
}

const FAULTS: [Fault; 6] = [
    Fault::KillDriver,
    Fault::PauseDriver,
    Fault::OldPrimary,
    Fault::NewPrimary,
    Fault::NewServer,
    Fault::LoseTopology,
];

impl Move<'_> {
    async fn reach(&self, step: (Phase, bool)) -> Moves {
        let moves = self
            .until(|it| (it.progress.phase, it.held) >= step || it.progress.phase <= Phase::Blocked)
            .await;
        assert!(moves.progress.phase > Phase::Blocked, "{moves:?}");
        moves
    }

    async fn suffer(&mut self, fault: Fault, step: (Phase, bool), rng: &mut fastrand::Rng) {
        let old = until("the topology answers", async || self.cluster.all_shards().await).await.serving;
        let moves = self.reach(step).await;
        println!("{fault:?} in {:?}, held: {}", moves.progress.phase, moves.held);
        let claim = format!("driving the move epoch={}", moves.epoch);
        let driver = self
            .cluster
            .routers
            .iter()
            .position(|it| it.process.output().lines().any(|line| line.ends_with(&claim)))
            .unwrap_or(0);
        match fault {
            Fault::KillDriver => {
                self.cluster.routers[driver].process.kill();
                self.cluster.routers[driver].process.start();
            }
            Fault::PauseDriver => {
                self.cluster.routers[driver].process.signal(Signal::STOP);
                self.until(|it| it.epoch > moves.epoch || !it.is_under_way()).await;
                self.cluster.routers[driver].process.signal(Signal::CONT);
            }
            Fault::LoseTopology => {
                self.cluster.routers.iter_mut().for_each(|router| router.process.kill());
                for (id, router) in self.cluster.routers.iter_mut().enumerate() {
                    std::fs::remove_dir_all(self.cluster.folder.path().join(format!("router-{id}"))).unwrap();
                    router.process.start();
                }
            }
            Fault::OldPrimary | Fault::NewPrimary | Fault::NewServer => {
                let is_old = matches!(fault, Fault::OldPrimary) && old != self.generation;
                let (generation, count) =
                    if is_old { (old, self.cluster.shards.len()) } else { (self.generation, self.new.len()) };
                let shard = rng.usize(..count);
                let id = generation * SHARD_IDS + u32::try_from(shard).unwrap();
                let state = async |cluster: &Cluster| cluster.all_shards().await?.shards.get(&id).cloned();
                let (term, primary) = until("there is a primary", async || {
                    state(self.cluster).await.and_then(|it| Some((it.term, it.primary? as usize)))
                })
                .await;
                if matches!(fault, Fault::NewServer) {
                    return self.new[shard][primary].kill_server();
                }
                for instance in &mut self.side(is_old)[shard] {
                    instance.expected_copies = crate::shard::instance::OVERLAPPING_FAULTS;
                }
                self.side(is_old)[shard][primary].kill();
                until("its lease ends", async || {
                    state(self.cluster).await.is_none_or(|it| it.term != term).then_some(())
                })
                .await;
                self.side(is_old)[shard][primary].start();
            }
        }
    }

    fn side(&mut self, is_old: bool) -> &mut [Vec<crate::shard::instance::Instance>] {
        if is_old { &mut self.cluster.shards } else { &mut self.new }
    }
}

/// One move for each list of faults. `cancels`: half of the moves, after their faults.
async fn run(schedules: Vec<Vec<(Fault, (Phase, bool))>>, cancels: bool) {
    let (mut cluster, mut rng) = (Cluster::start(first(3)).await, random());
    let (bank, oracle) = (Bank::open(&cluster).await, Oracle::start(&cluster).await);
    for (generation, schedule) in (1..).zip(schedules) {
        let count = if cluster.shards.len() == 2 { [1, 3][rng.usize(..2)] } else { 2 };
        let mut moving = Move::ask(&mut cluster, generation, shards(count)).create();
        for (fault, step) in schedule {
            moving.suffer(fault, step, &mut rng).await;
        }
        let cancels = cancels && rng.bool();
        if cancels {
            moving.cancel();
        }
        println!("to {count} shards: {}", if moving.end(cancels).await { "done" } else { "canceled" });
        bank.goes_on().await;
    }
    oracle.audit(&cluster).await;
    bank.audit(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_fault_at_each_step() {
    run(FAULTS.map(|fault| STEPS.map(|step| (fault, step)).into()).into(), false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn random_faults_and_cancellations() {
    let mut rng = random();
    let mut schedule = || {
        let mut faults = [(); 2].map(|()| (rng.choice(FAULTS).unwrap(), rng.choice(STEPS).unwrap()));
        faults.sort_by_key(|(_, step)| *step);
        faults.into()
    };
    run((0..5).map(|_| schedule()).collect(), true).await;
}

/// Returns a move that has copied all rows, and a session that keeps it from going on.
async fn copied(cluster: &mut Cluster, generation: u32) -> (Move<'_>, Client) {
    let rule = json!({"table": "data", "column": "id", "range": [{"shard": 0, "from": 0, "to": 10}, {"shard": 1, "from": 10}]});
    // The first session sets up the database.
    cluster.session().await.batch_execute("SELECT FROM data LIMIT 1").await.unwrap();
    let open = super::operator::hold_back(cluster).await;
    let moving =
        Move::ask(cluster, generation, json!({"shards": 2, "sharding": [rule], "referenceTables": []}));
    let moving = moving.create();
    moving.reach((Phase::Comparing, false)).await;
    (moving, open)
}

fn single() -> Layout {
    Layout {
        shards: vec![1],
        init_sql: "CREATE TABLE data (id bigint PRIMARY KEY); INSERT INTO data VALUES (1), (11)",
        ..Layout::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_would_lose_a_row_fails() {
    let mut cluster = Cluster::start(single()).await;

    for (generation, why) in
        (1..).zip(["public.data in app (2 rows before, 1 after)", "cannot receive or store"])
    {
        let (moving, open) = copied(&mut cluster, generation).await;
        let new = moving.new[1][0].superuser().await.unwrap();
        let session = moving.cluster.session().await;
        for refused in [
            "TRUNCATE data",
            "ALTER TABLE data ADD more int",
            "DO 'BEGIN DROP TABLE data CASCADE; END'",
            "CREATE INDEX CONCURRENTLY ON data (id)",
        ] {
            assert_eq!(
                session.batch_execute(refused).await.unwrap_err().code(),
                Some(&SqlState::OBJECT_IN_USE),
                "{refused}"
            );
        }
        session
            .batch_execute("CREATE TEMP TABLE own (id serial PRIMARY KEY); TRUNCATE own; DROP TABLE own")
            .await
            .unwrap();
        let (client, damage) = if generation == 1 {
            (&new, "DELETE FROM data")
        } else {
            (&session, "INSERT INTO data VALUES (-1)")
        };
        client.batch_execute(damage).await.unwrap();
        drop(open);
        let message = moving
            .until(|it| it.progress.phase == Phase::Failed || !it.is_under_way())
            .await
            .progress
            .message;
        assert!(message.contains(why), "{message}");
        until("DDL works again", async || {
            session.batch_execute("COMMENT ON TABLE data IS 'free'").await.ok()
        })
        .await;
        moving.cancel();
        assert!(!moving.end(true).await);
    }
    assert_eq!(cluster.rows(0, 0).await, [-1, 1, 11].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_falls_behind_gives_up_before_a_small_volume_is_full() {
    let mut small = Small::start(1).await;
    small.run("INSERT INTO data SELECT n, repeat('x', 1000) FROM generate_series(1, 2000) AS n").await;
    let (moving, _open) = copied(&mut small.cluster, 1).await;
    let stalled = moving.new[1][0].superuser().await.unwrap();
    stalled.batch_execute("BEGIN; LOCK data").await.unwrap();
    let (session, old) = (moving.cluster.session().await, &moving.cluster.shards[0][0]);
    let is_written = "SELECT pg_current_wal_lsn() - '0/0' > 700e6";
    // More WAL than the volume holds.
    while !session.query_one(is_written, &[]).await.unwrap().get::<_, bool>(0) {
        for sql in ["UPDATE data SET value = repeat(md5(value), 31)", "VACUUM data"] {
            session.batch_execute(sql).await.unwrap();
        }
    }
    let message = moving.until(|it| it.progress.phase == Phase::Failed).await.progress.message;
    assert!(message.contains("spec.storage.size"), "{message}");
    assert!(!old.process.output().contains("No space left"));
    moving.cancel();
    assert!(!moving.end(true).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn times_during_and_after_a_move_can_be_restored() {
    let (server, mut cluster) = tokio::join!(Server::start(), Cluster::start(single()));
    let (target, version) = (server.target(KIND, "old"), version(&cluster).await);
    cluster.shards[0][0].superuser().await.unwrap().batch_execute(OLD_DEFAULTS).await.unwrap();
    set_target(cluster.folder.path(), &target);
    back_up(&cluster.routers[0].admin(), &target).await.unwrap();
    let (moving, open) = copied(&mut cluster, 1).await;
    let during = next_point(moving.cluster).await;
    drop(open);
    assert!(moving.end(false).await);
    cluster.session().await.batch_execute("INSERT INTO data VALUES (12)").await.unwrap();
    until("a new backup is wanted", async || archive(&cluster).await.needs_backup_after).await;
    back_up(&cluster.routers[0].admin(), &target).await.unwrap();
    let settings: quartet_client::sharding::Settings =
        serde_json::from_slice(&std::fs::read(cluster.folder.path().join("sharding.json")).unwrap()).unwrap();
    drop(cluster);
    for (time, layout, rows) in [
        (Some(during), single(), 2),
        (None, Layout { shards: vec![1, 1], tables: settings.tables, ..single() }, 3),
    ] {
        let restore = Restore { time, ..server.restore(KIND, "latest") };
        let mut new = waiting(&layout, &restore, &version);
        begin(&mut new, &restore).await.unwrap();
        let client = until("it is restored", async || connect_as("app", "new", &new.ports()).await).await;
        assert_eq!(client.query("TABLE data", &[]).await.unwrap().len(), rows);
        assert_eq!(client.query_one(DEFAULTS, &[]).await.unwrap().get::<_, &str>(0), "pg_catalog.simple");
        client.batch_execute("ALTER TABLE data ADD more int; TRUNCATE data").await.unwrap();
    }
}
