//! Backups with pgBackRest into a StorageCluster, and restores into new clusters.

mod archive;
mod differential;
mod exact;
mod faults;
mod options;
mod resume;
mod standby;
#[cfg(feature = "long")]
mod timeouts;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::TryStreamExt;
use jiff::Timestamp;
use quartet_archive::point::Details;
use quartet_backup::{Archive, Chosen, Folder, Restore, Target, catalog};
use quartet_client::backup::{BACKUP_FILE, RESTORE_FILE};
use quartet_client::database::InstanceState;
use quartet_security::Mode;
use quartet_test_support::certificates::Certificates;
use quartet_test_support::{MEMBERS, Signal, until, within};

use super::bank::{self, Bank};
use super::cluster::{Cluster, Layout, connect, connect_as};
use super::instance::Instance;
use super::space::Small;
use crate::bucket::{Server, back_up, checked, choose, set_restore, set_target, start_backup};

pub(super) const KIND: &str = "shardeddatabase";

pub(super) async fn archive(cluster: &Cluster) -> Archive {
    until("the router answers", async || cluster.routers[0].admin().backups().await.ok()).await.archive
}

/// Waits for a point that has all writes so far.
pub(super) async fn next_point(cluster: &Cluster) -> Timestamp {
    let mut last = Timestamp::now();
    // The first may have been begun earlier.
    for _ in 0..2 {
        last = until("there is a new point", async || archive(cluster).await.until.filter(|it| *it > last))
            .await;
    }
    last
}

async fn objects(folder: &Folder) -> BTreeMap<String, u64> {
    until("the bucket answers", async || folder.list().try_collect().await.ok()).await
}

/// Starts a new cluster, which waits for the choice of a backup.
pub(super) fn waiting(layout: &Layout, restore: &Restore, version: &str) -> Cluster {
    let mut cluster = Cluster::new(layout);
    set_restore(cluster.folder.path(), restore);
    std::fs::write(cluster.folder.path().join("passwords/app"), "new").unwrap();
    cluster.routers[0].process.command.env("QUARTET_POSTGRES_VERSION", version);
    cluster.routers[0].process.start();
    cluster
}

pub(super) async fn begin(cluster: &mut Cluster, restore: &Restore) -> Result<Chosen, String> {
    let chosen = choose(&cluster.routers[0].admin(), cluster.folder.path(), restore).await?;
    cluster.shards.iter_mut().flatten().for_each(Instance::start);
    Ok(chosen)
}

pub(super) async fn version(cluster: &Cluster) -> String {
    let major = "SELECT (current_setting('server_version_num')::int / 10000)::text";
    cluster.session().await.query_one(major, &[]).await.unwrap().get(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn transfers_add_up_at_a_chosen_time_after_a_failover() {
    let (server, mut old) = tokio::join!(Server::start(), Cluster::start(bank::layout([1, 2])));
    let (mut bank, version) = (Bank::open(&old).await, version(&old).await);
    let target = server.target(KIND, "old");
    set_target(old.folder.path(), &target);
    let name = back_up(&old.routers[0].admin(), &target).await.unwrap();
    let lost = old.primary(1).await;
    old.shards[1][lost].kill();
    old.successor(1, lost).await;
    bank.goes_on().await;
    let (written, time) = (Timestamp::now(), next_point(&old).await);
    bank.goes_on().await;
    bank.close().await;
    until("there is a later point", async || archive(&old).await.until.filter(|it| *it > time)).await;
    assert_eq!(archive(&old).await.needs_backup_after, None);
    drop(old);

    let restore = Restore { time: Some(time), ..server.restore(KIND, "latest") };
    let layout = || Layout { routers: 1, init_sql: "SELECT 1 / 0", ..bank::layout([2, 1]) };
    for (other, version, why) in [
        (layout(), "9", "spec.version must be"),
        (Layout { shards: vec![1; 3], ..layout() }, &version, "spec.shards must be 2"),
        (Layout { tables: Vec::new(), ..layout() }, &version, "spec.sharding must contain"),
    ] {
        let refused = begin(&mut waiting(&other, &restore, version), &restore).await.unwrap_err();
        assert!(refused.contains(why), "{refused}");
    }
    let before = objects(&server.prefix().child("old")).await;
    let mut new = waiting(&layout(), &restore, &version);
    let target = server.target(KIND, "new");
    set_target(new.folder.path(), &target);
    assert_eq!(begin(&mut new, &restore).await.unwrap().backup, name);
    for (shard, file) in [(0, "restore/base"), (1, "restore/standby.signal")] {
        let instance = &mut new.shards[shard][0];
        let has_begun = || instance.data().join(file).exists() || instance.data().join("pgdata").exists();
        until("the restore has begun", async || has_begun().then_some(())).await;
        instance.kill();
        instance.start();
    }
    let client = until("the new password works", async || connect_as("app", "new", &new.ports()).await).await;
    client.query_one("SELECT sum(balance) FROM accounts", &[]).await.unwrap();
    assert!(connect(&[new.ports()[0], new.shards[0][0].port]).await.is_none(), "the old password works");
    new.streaming().await;
    let backup = catalog::open(&server.prefix(), &name).await.unwrap();
    let point = Details::of(backup.manifest()).unwrap().point(&backup, time).await.unwrap();
    assert!(point.began > written && point.shards[1].timeline == 2, "{point:?}");
    bank.audit_restored(&new, point.began, time).await;
    assert_eq!(new.shards[0][0].report().await.unwrap().schema_error, None, "initSql has run again");
    let own = server.prefix().child("new");
    until("it archives to its own folder", async || own.get("shards/1.json").await.ok()).await;
    assert_eq!(objects(&server.prefix().child("old")).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_waits_for_the_first_checkpoint_of_a_new_primary() {
    let (server, mut cluster) = tokio::join!(Server::start(), Cluster::start(Layout::default()));
    let router = cluster.routers[0].admin();
    let target = server.target(KIND, "old");
    set_target(cluster.folder.path(), &target);
    back_up(&router, &target).await.unwrap();

    let old = cluster.primary(0).await;
    assert!(cluster.shards[0][1 - old].signal_server(Signal::STOP, "checkpointer"));
    cluster.fail_over(0).await;
    let new = &cluster.shards[0][1 - old];
    let session = until("the new primary answers", async || new.superuser().await).await;

    let delay_checkpoint = async {
        let sql = "SELECT FROM pg_stat_activity WHERE application_name = 'pgBackRest [backup]'";
        let has_started = async || session.query(sql, &[]).await.unwrap().pop();
        // If it did not wait, pgBackRest would start well within this time.
        within(Duration::from_secs(8), has_started).await;
        assert!(new.signal_server(Signal::CONT, "checkpointer"));
    };
    let (backup, ()) = tokio::join!(back_up(&router, &target), delay_checkpoint);
    assert_eq!(backup.err(), None);
}

/// One instance on a small volume, whose bucket has TLS.
struct Setup {
    small: Small,
    server: Server,
    target: Target,
    version: String,
}

impl Setup {
    async fn start() -> Self {
        let (mut server, small) = tokio::join!(Server::start(), Small::start(1));
        let tls = Certificates::new(small.cluster.folder.path(), Mode::Required);
        server.cluster.set_variable("QUARTET_TLS", &tls.folder);
        (server.s3.endpoint, server.s3.ca) = (server.s3.endpoint.replace("http:", "https:"), Some(tls.ca()));
        let (target, version) = (server.target(KIND, "old"), version(&small.cluster).await);
        let mut setup = Self { small, server, target, version };
        setup.stop_bucket();
        setup.start_bucket().await;
        set_target(setup.small.cluster.folder.path(), &setup.target);
        setup
    }

    fn stop_bucket(&mut self) {
        (0..MEMBERS).for_each(|member| self.server.cluster.kill(member));
    }

    async fn start_bucket(&mut self) {
        self.server.cluster.start_all();
        self.server.cluster.all_ready().await;
    }

    async fn insert(&self, id: i64) {
        self.small.run(&format!("INSERT INTO data VALUES ({id}) ON CONFLICT DO NOTHING")).await;
    }

    async fn back_up(&self) -> String {
        back_up(&self.small.cluster.routers[0].admin(), &self.target).await.unwrap()
    }

    async fn names(&self, part: &str) -> Vec<String> {
        objects(&self.folder()).await.into_keys().filter(|name| name.contains(part)).collect()
    }

    fn folder(&self) -> Folder {
        self.server.prefix().child("old")
    }

    async fn restore(&self, backup: &str) -> Cluster {
        let restore = self.server.restore(KIND, backup);
        let mut new = waiting(&Layout { shards: vec![1], ..Layout::default() }, &restore, &self.version);
        begin(&mut new, &restore).await.unwrap();
        new
    }

    /// The restore fails while the object is missing or damaged, and goes on when it is back.
    async fn restore_without(&self, object: &str, damaged: bool, why: &str) -> Cluster {
        let content = self.folder().get(object).await.unwrap();
        if damaged {
            let mut changed = content.to_vec();
            changed[content.len() / 2..][..64].iter_mut().for_each(|byte| *byte ^= 0x55);
            self.folder().put(object, changed).await.unwrap();
        } else {
            self.folder().delete(vec![object.into()]).await.unwrap();
        }
        let new = self.restore("latest").await;
        let error = async || new.routers[0].admin().backups().await.ok()?.restore?.error;
        let error = until("the restore fails", error).await;
        println!("{error}");
        assert!(error.contains(why), "{error}");
        assert!(connect_as("app", "new", &new.ports()).await.is_none());
        assert_eq!(new.shards[0][0].report().await.unwrap().state, InstanceState::Initialising);
        self.folder().put(object, content).await.unwrap();
        new
    }

    /// Writes more WAL than the volume can hold.
    async fn outlast_the_bucket(&mut self) {
        self.stop_bucket();
        until("the outage is reported", async || archive(&self.small.cluster).await.problem).await;
        let primary = self.small.primary().await;
        for _ in 0..40 {
            primary.batch_execute("SELECT pg_switch_wal(); CHECKPOINT").await.unwrap();
        }
        self.insert(3).await;
        let last = archive(&self.small.cluster).await.until;
        self.start_bucket().await;
        let gap =
            async || Some(archive(&self.small.cluster).await).filter(|it| it.needs_backup_after.is_some());
        let gap = until("a new backup is wanted", gap).await;
        assert!(gap.until == last && gap.problem.as_ref().unwrap().contains("missing"), "{gap:?}");
    }

    async fn die_during_a_backup(&mut self) {
        let cluster = &mut self.small.cluster;
        let admin = cluster.routers[0].admin();
        let name = start_backup(&admin, &self.target).await;
        until("pgBackRest runs", async || {
            cluster.shards[0][0].signal_server(Signal::CONT, "--type=full").then_some(())
        })
        .await;
        cluster.shards[0][0].start();
        let ended =
            until("the backup ends", async || admin.backups().await.ok()?.ended.filter(|it| it.name == name));
        assert!(ended.await.error.is_some());
        assert!(catalog::open(&self.server.prefix(), &name).await.is_err());
    }
}

async fn rows(cluster: &Cluster) -> Vec<i64> {
    cluster.rows(0, 0).await.into_iter().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_wal_is_reported_and_never_skipped() {
    let mut setup = Setup::start().await;
    setup.insert(1).await;
    setup.back_up().await;
    setup.insert(2).await;
    next_point(&setup.small.cluster).await;
    let segments = setup.names("/0000000100000000/").await;
    setup.outlast_the_bucket().await;
    assert_eq!(rows(&setup.restore_without(segments.last().unwrap(), false, "missing").await).await, [1, 2]);
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn damage_stops_a_restore_and_retention_removes_old_stanzas() {
    let mut setup = Setup::start().await;
    setup.insert(1).await;
    let first = setup.back_up().await;
    setup.insert(2).await;
    next_point(&setup.small.cluster).await;
    let segments = setup.names("/0000000100000000/").await;
    setup.outlast_the_bucket().await;
    assert_eq!(rows(&setup.restore(&first).await).await, [1]);
    let bundle = setup.names("/bundle/1").await.remove(0);
    for (object, why) in [(segments.last().unwrap(), "WAL"), (&bundle, "restore failed")] {
        assert_eq!(rows(&setup.restore_without(object, true, why).await).await, [1, 2]);
    }

    setup.die_during_a_backup().await;
    setup.back_up().await;
    next_point(&setup.small.cluster).await;
    let idle = setup.names("/archive/").await;
    next_point(&setup.small.cluster).await;
    assert_eq!(setup.names("/archive/").await, idle);
    assert_eq!(archive(&setup.small.cluster).await.problem, None);
    assert_eq!(setup.names("archive.info.copy").await.len(), 2, "the first backup is still kept");
    let kept = setup.back_up().await;
    setup.insert(4).await;
    setup.back_up().await;
    archive::backdate_expiry(&setup.folder(), 60).await;
    archive::run_retention(&setup.small.cluster.routers[0].admin()).await;
    assert_eq!(setup.names("archive.info.copy").await.len(), 1);
    assert_eq!(setup.names("backup.manifest.copy").await.len(), 2);
    assert!(setup.names("/0000000100000000/").await.iter().all(|segment| !idle.contains(segment)));

    let mut new = setup.restore(&kept).await;
    assert_eq!(rows(&new).await, [1, 2, 3]);
    new.shards[0][0].superuser().await.unwrap().batch_execute("DELETE FROM data WHERE id = 1").await.unwrap();
    assert!(new.folder.path().join(RESTORE_FILE).exists());
    new.shards[0][0].start();
    assert_eq!(rows(&new).await, [2, 3], "it has restored again");
    let target = setup.server.target(KIND, "new");
    set_target(new.folder.path(), &target);
    back_up(&new.routers[0].admin(), &target).await.unwrap();
    assert_eq!(checked(&new.routers[0].admin()).await.checks.verified.len(), 1);

    std::fs::remove_file(setup.small.cluster.folder.path().join(BACKUP_FILE)).unwrap();
    let primary = setup.small.primary().await;
    let slots =
        async || primary.query("SELECT FROM pg_replication_slots", &[]).await.ok().filter(Vec::is_empty);
    until("no WAL is kept for the bucket", slots).await;
}
