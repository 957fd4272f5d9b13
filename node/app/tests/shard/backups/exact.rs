//! A database with one shard is restored to the exact time. `QUARTET_SEED` repeats the choices of a run.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use jiff::{SignedDuration, Timestamp};
use quartet_backup::{Restore, Target};
use quartet_client::backup::LATEST;
use quartet_test_support::{pause, random, sized, until, until_true};
use tokio::task::JoinSet;

use super::{KIND, archive, begin, next_point, rows, version, waiting};
use crate::bucket::{Server, back_up, set_target};
use crate::shard::cluster::{Cluster, Layout, connect};
use crate::shard::elections::switch_over;
use crate::shard::logs::time_of_drop;

const SESSIONS: usize = 3;
const NEXT_SEGMENT: &str = "SELECT pg_logical_emit_message(true, '', ''), pg_switch_wal()";

/// Changes a cluster before its instances start.
type Prepare = fn(&mut Cluster);

/// A primary and its replica, after their first backup.
struct Source {
    cluster: Cluster,
    backups: Backups,
}

struct Backups {
    server: Server,
    target: Target,
    version: String,
    prepare: Prepare,
}

impl Source {
    async fn start(prepare: Prepare) -> Self {
        let mut cluster = Cluster::new(&Layout::default());
        prepare(&mut cluster);
        let (server, ()) = tokio::join!(Server::start(), cluster.start_all());
        let target = server.target(KIND, "old");
        set_target(cluster.folder.path(), &target);
        back_up(&cluster.routers[0].admin(), &target).await.unwrap();

        let version = version(&cluster).await;
        Self { cluster, backups: Backups { server, target, version, prepare } }
    }
}

impl Backups {
    async fn restore(&self, time: Timestamp, instances: usize) -> Result<Cluster, String> {
        let restore = Restore { time: Some(time), ..self.server.restore(KIND, LATEST) };
        let mut new =
            waiting(&Layout { shards: vec![instances], ..Layout::default() }, &restore, &self.version);
        (self.prepare)(&mut new);
        assert_eq!(begin(&mut new, &restore).await?.point, Some(time.to_string()));
        Ok(new)
    }
}

async fn as_superuser(cluster: &Cluster, statement: &str) {
    let primary = &cluster.shards[0][cluster.primary(0).await];
    let session = until("the primary answers", async || primary.superuser().await).await;
    session.batch_execute(statement).await.unwrap();
}

/// The index of a write is the key of its row.
type Writes = Arc<Mutex<Vec<Write>>>;

#[derive(Clone, Copy, Debug)]
struct Write {
    began: Timestamp,
    confirmed: Option<Timestamp>,
}

async fn keep_writing(ports: Vec<u16>, writes: Writes) {
    loop {
        let Some(session) = connect(&ports).await else {
            pause().await;
            continue;
        };
        loop {
            let id = {
                let mut writes = writes.lock().unwrap();
                writes.push(Write { began: Timestamp::now(), confirmed: None });
                writes.len() - 1
            };
            if session.batch_execute(&format!("INSERT INTO data VALUES ({id})")).await.is_err() {
                break;
            }
            writes.lock().unwrap()[id].confirmed = Some(Timestamp::now());
        }
    }
}

/// Waits for further confirmed writes and a point after them.
async fn write_for_a_while(cluster: &Cluster, writes: &Writes) {
    let confirmed = || writes.lock().unwrap().iter().filter(|write| write.confirmed.is_some()).count();
    let before = confirmed();
    until_true("rows are written", async || confirmed() > before + 100).await;
    next_point(cluster).await;
}

async fn restore_random_times(prepare: Prepare) {
    let mut random = random();
    let mut source = Source::start(prepare).await;
    let writes = Writes::default();
    let mut sessions = JoinSet::new();
    for _ in 0..SESSIONS {
        sessions.spawn(keep_writing(source.cluster.ports(), Arc::clone(&writes)));
    }

    write_for_a_while(&source.cluster, &writes).await;
    source.cluster.fail_over(0).await;
    let first_after_failover = writes.lock().unwrap().len();
    write_for_a_while(&source.cluster, &writes).await;
    sessions.shutdown().await;

    // The second of these points repeats the first.
    next_point(&source.cluster).await;
    let report = archive(&source.cluster).await;
    assert_eq!(report.needs_backup_after, None);
    let Source { cluster, backups } = source;
    drop(cluster);

    let writes = writes.lock().unwrap().clone();
    let mut times = vec![report.until.unwrap()];
    for _ in 0..sized(1, 4) {
        for range in [0..first_after_failover, first_after_failover..writes.len()] {
            times.push(writes[random.usize(range)].began + SignedDuration::from_micros(random.i64(0..5000)));
        }
    }
    for time in times {
        let restored: BTreeSet<_> =
            rows(&backups.restore(time, 1).await.unwrap()).await.into_iter().collect();
        println!("{time}: {} of {} rows", restored.len(), writes.len());
        for (id, write) in (0..).zip(&writes) {
            if restored.contains(&id) {
                assert!(write.began <= time, "the restore to {time} has {write:?}");
            } else {
                assert!(write.confirmed.is_none_or(|at| at >= time), "the restore to {time} lacks {write:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_random_time_has_all_that_was_confirmed_before_it_and_nothing_later() {
    restore_random_times(|_| {}).await;
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn random_times_are_exact_with_postgresql_17() {
    use std::process::Command;

    use quartet_test_support::{Process, installed};

    restore_random_times(|cluster| {
        for (ordinal, instance) in cluster.shards[0].iter_mut().enumerate() {
            let manager = &instance.process.command;
            let mut command = Command::new("unshare");
            command
                .args(["--mount", "sh", "-c", r#"mount --bind "$0" /usr/bin/pgbackrest && exec "$@""#])
                .arg(installed::newer_pgbackrest())
                .arg(manager.get_program())
                .args(manager.get_args())
                .envs(manager.get_envs().filter_map(|(name, value)| Some((name, value?))))
                .env("QUARTET_POSTGRES_BIN", installed::postgres("17.10"));
            instance.process =
                Process::logged(command, cluster.folder.path().join(format!("log-0-{ordinal}")));
        }
    })
    .await;
}

/// The restore points are as far apart as they can be.
#[tokio::test(flavor = "multi_thread")]
async fn much_wal_a_failover_and_later_drops_between_two_points_change_nothing() {
    let mut source = Source::start(|cluster| {
        cluster.routers[0].process.command.env("QUARTET_RESTORE_POINT_INTERVAL", "1m");
    })
    .await;
    let insert = async |cluster: &Cluster, id: i64| {
        let statement = format!("INSERT INTO data VALUES ({id}) ON CONFLICT DO NOTHING");
        until("a row is written", async || cluster.session().await.batch_execute(&statement).await.ok())
            .await;
    };

    // The message is one record that fills several segments.
    as_superuser(&source.cluster, "CREATE DATABASE other").await;
    for _ in 0..3 {
        as_superuser(&source.cluster, NEXT_SEGMENT).await;
    }
    as_superuser(&source.cluster, "SELECT pg_logical_emit_message(true, '', repeat('x', 50 << 20))").await;
    insert(&source.cluster, 1).await;
    let before_drop = Timestamp::now();
    as_superuser(&source.cluster, "DROP DATABASE other WITH (FORCE)").await;
    as_superuser(&source.cluster, NEXT_SEGMENT).await;

    // The timeline ends in the segment of these rows.
    insert(&source.cluster, 2).await;
    let before_failover = Timestamp::now();
    insert(&source.cluster, 3).await;
    source.cluster.fail_over(0).await;
    insert(&source.cluster, 4).await;
    source.cluster.session().await.batch_execute("DROP TABLE data").await.unwrap();
    let logged = time_of_drop(&source.cluster, "public.data").await;

    let Source { cluster, backups } = source;
    back_up(&cluster.routers[0].admin(), &backups.target).await.unwrap();
    drop(cluster);

    assert_eq!(rows(&backups.restore(logged, 1).await.unwrap()).await, [1, 2, 3, 4]);

    let new = backups.restore(before_drop, 1).await.unwrap();
    assert_eq!(rows(&new).await, [1]);
    as_superuser(&new, "CREATE DATABASE copy TEMPLATE other").await;
    drop(new);

    // The new history serves for a replica, a switchover and an archive.
    let new = backups.restore(before_failover, 2).await.unwrap();
    let target = backups.server.target(KIND, "new");
    set_target(new.folder.path(), &target);
    new.streaming().await;
    back_up(&new.routers[0].admin(), &target).await.unwrap();
    switch_over(&new).await;
    new.streaming().await;
    assert_eq!(rows(&new).await, [1, 2]);
    back_up(&new.routers[0].admin(), &target).await.unwrap();
    assert_eq!(archive(&new).await.needs_backup_after, None);
}
