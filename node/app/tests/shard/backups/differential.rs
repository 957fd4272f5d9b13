//! `fullEvery`, on two shards. `QUARTET_SEED` repeats the steps of a run.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quartet_archive::point::Details;
use quartet_backup::{Folder, Manifest, Target, catalog};
use quartet_client::additions::{self, Additions};
use quartet_client::admin::MemberClient;
use quartet_test_support::{random, sized, until};
use serde_json::json;
use tokio_postgres::Client;

use super::{KIND, begin, objects, version, waiting};
use crate::bucket::{Server, checked, set_target, start_backup, write};
use crate::bucket_policy::listed;
use crate::faulty_bucket::{Fault, FaultyBucket};
use crate::shard::cluster::{Cluster, Layout, connect_as};

const TABLES: usize = 10;
const WEEK: Duration = Duration::from_hours(168);

struct Setup {
    cluster: Cluster,
    server: Server,
    bucket: FaultyBucket,
    target: Target,
    version: String,
    /// The checksums of the rows, by backup.
    taken: BTreeMap<String, Vec<String>>,
}

impl Setup {
    /// `instances`: of shard 0. Each table has one row on each shard.
    async fn start(instances: usize, keep: u16, row_bytes: usize) -> Self {
        let (server, cluster) = tokio::join!(Server::start(), Cluster::start(layout(instances)));
        let bucket = FaultyBucket::before(&server.s3).await;
        let target = Target { s3: bucket.s3.clone(), keep, ..server.target(KIND, "old") };
        let version = version(&cluster).await;
        let mut setup = Self { cluster, server, bucket, target, version, taken: BTreeMap::new() };

        let session = setup.cluster.session().await;
        for table in 0..TABLES {
            session
                .batch_execute(&format!("CREATE TABLE t{table} (id bigint PRIMARY KEY, value bytea)"))
                .await
                .unwrap();
            session.batch_execute(&format!("INSERT INTO t{table} (id) VALUES (0), (1)")).await.unwrap();
            setup.change(table, row_bytes).await;
        }
        // Otherwise autovacuum would change the files later.
        session.batch_execute("VACUUM ANALYZE").await.unwrap();

        setup.set_full_every(WEEK);
        setup
    }

    fn set_full_every(&mut self, period: Duration) {
        let mut settings = Additions::default();
        settings.full_every_seconds = Some(period.as_secs());
        write(&self.cluster.folder.path().join(additions::FILE), &json!(settings));

        self.target.revision.push('1');
        set_target(self.cluster.folder.path(), &self.target);
    }

    fn admin(&self) -> MemberClient {
        self.cluster.routers[0].admin()
    }

    fn folder(&self) -> Folder {
        self.server.prefix().child("old")
    }

    /// Writes values that cannot be compressed.
    async fn change(&self, table: usize, row_bytes: usize) {
        let session = self.cluster.session().await;
        let mut value = vec![0_u8; row_bytes];
        for id in 0..2 {
            fastrand::Rng::new().fill(&mut value);
            session
                .execute(&format!("UPDATE t{table} SET value = $1 WHERE id = {id}"), &[&value])
                .await
                .unwrap();
        }
    }

    async fn begin_backup(&mut self) -> String {
        let rows = checksums(&self.cluster.session().await).await;
        let name = start_backup(&self.admin(), &self.target).await;
        self.taken.insert(name.clone(), rows);
        name
    }

    async fn error_of(&self, name: &str) -> Option<String> {
        let admin = self.admin();
        let ended = async || admin.backups().await.ok()?.ended.filter(|ended| ended.name == name);
        until("the backup ends", ended).await.error
    }

    /// Returns its name. `base`: what the member must report for it.
    async fn back_up(&mut self, base: Option<&str>) -> String {
        let name = self.begin_backup().await;
        self.bucket.has_recovered().await;
        assert_eq!(self.error_of(&name).await, None);

        let checks = checked(&self.admin()).await.checks;
        assert!(checks.verified.contains_key(&name) && checks.base_of(&name) == base, "{name}: {checks:?}");
        name
    }

    async fn manifest(&self, name: &str) -> Manifest {
        catalog::open(&self.server.prefix(), name).await.unwrap().manifest().clone()
    }

    /// The sizes of the objects that pgBackRest has written for this backup.
    async fn objects_of(&self, name: &str) -> BTreeMap<String, u64> {
        let details = Details::of(&self.manifest(name).await).unwrap();
        let shards = details.point.stanzas().zip(&details.shards);
        let folders: Vec<_> =
            shards.map(|(stanza, base)| format!("/{}/{}/", stanza.as_str(), base.label)).collect();

        let mut found = objects(&self.folder()).await;
        found.retain(|object, _| folders.iter().any(|folder| object.contains(folder)));
        found
    }

    async fn largest_object_of(&self, name: &str) -> String {
        self.objects_of(name).await.into_iter().max_by_key(|(_, bytes)| *bytes).unwrap().0
    }

    /// Also compares the rows.
    async fn restore(&self, name: &str) -> Result<(), String> {
        let restore = self.server.restore(KIND, name);
        let mut new = waiting(&layout(1), &restore, &self.version);
        begin(&mut new, &restore).await?;

        let session = until("it is restored", async || connect_as("app", "new", &new.ports()).await).await;
        assert_eq!(checksums(&session).await, self.taken[name], "{name}");
        Ok(())
    }

    async fn fail_over(&mut self) {
        let lost = self.cluster.fail_over(0).await;
        self.cluster.shards[0][lost].start();
        self.cluster.streaming().await;
    }

    /// Leaves an unfinished backup in the bucket.
    async fn fail_over_during_a_backup(&mut self) {
        let uploads = |bucket: &FaultyBucket| bucket.count(&["PUT", "/shard-0-", "/bundle/"]);
        let before = uploads(&self.bucket);
        self.bucket.rules().always = Some(("/backup_label".into(), Fault::Unavailable));
        let name = self.begin_backup().await;
        until("files are sent", async || (uploads(&self.bucket) > before).then_some(())).await;

        self.fail_over().await;
        self.bucket.rules().always = None;
        assert!(self.error_of(&name).await.is_some());
    }
}

fn layout(instances: usize) -> Layout {
    let range = json!([{"shard": 0, "to": 1}, {"shard": 1, "from": 1}]);
    let tables =
        (0..TABLES).map(|table| json!({"table": format!("t{table}"), "column": "id", "range": range}));
    Layout {
        shards: vec![instances, 1],
        tables: serde_json::from_value(tables.collect()).unwrap(),
        ..Layout::default()
    }
}

async fn checksums(session: &Client) -> Vec<String> {
    let mut all = Vec::new();
    for table in 0..TABLES {
        let rows =
            session.query(&format!("SELECT md5(value), id FROM t{table} ORDER BY id"), &[]).await.unwrap();
        all.extend(rows.iter().map(|row| row.get::<_, String>(0)));
    }
    assert_eq!(all.len(), 2 * TABLES);
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenth_of_the_tables_takes_under_a_quarter_of_the_bytes() {
    // Too large for a bundle. The other tests have bundled tables.
    let row_bytes = 2 << 20;
    let mut setup = Setup::start(1, 1, row_bytes).await;
    let full = setup.back_up(None).await;
    setup.change(3, row_bytes).await;
    let differential = setup.back_up(Some(&full)).await;

    let all: u64 = setup.objects_of(&full).await.values().sum();
    let changed: u64 = setup.objects_of(&differential).await.values().sum();
    let manifest = setup.manifest(&differential).await;
    println!("{changed} of {all} bytes");
    assert!(changed < all / 4 && (changed / 2..changed).contains(&manifest.summary.bytes), "{manifest:?}");
    assert!(manifest.details.get("shards").is_none(), "version 0.5.0 would read it, and remove its base");

    assert_eq!(listed(&setup.admin()).await, [&*differential, &*full]);
    setup.restore(&differential).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_to_a_base_unlists_those_that_need_it_and_the_next_backup_is_full() {
    let mut setup = Setup::start(1, 9, 64).await;
    let folder = setup.folder();

    let first = setup.back_up(None).await;
    setup.change(0, 64).await;
    let of_first = setup.back_up(Some(&first)).await;
    let deleted = setup.largest_object_of(&first).await;
    let saved = folder.get(&deleted).await.unwrap();
    folder.delete(vec![deleted.clone()]).await.unwrap();
    assert!(setup.restore(&of_first).await.unwrap_err().contains(&deleted));

    let second = setup.back_up(None).await;
    let of_second = setup.back_up(Some(&second)).await;
    assert_eq!(listed(&setup.admin()).await, [&*of_second, &*second]);

    // The first base is repaired, and one bit of the second changes.
    folder.put(&deleted, saved).await.unwrap();
    let overwritten = setup.largest_object_of(&second).await;
    let mut content = folder.get(&overwritten).await.unwrap().to_vec();
    content[1000] ^= 1;
    folder.put(&overwritten, content).await.unwrap();

    let third = setup.back_up(None).await;
    assert_eq!(listed(&setup.admin()).await, [&*third, &*of_first, &*first]);
    let why = &checked(&setup.admin()).await.checks.damaged[&of_second];
    assert!(why.contains(&second) && why.contains(&overwritten), "{why}");
    setup.restore(&of_first).await.unwrap();
}

/// What happens before a backup.
#[derive(Clone, Copy, Debug)]
enum Step {
    BucketErrors,
    RefusedDeletes,
    FullIsDue,
    Failover,
    FailoverDuringBackup,
}

#[tokio::test(flavor = "multi_thread")]
async fn every_listed_backup_is_restored_after_a_seeded_order_of_faults() {
    let began = Instant::now();
    let mut random = random();
    let mut setup = Setup::start(2, random.u16(1..=sized(2, 4)), 4096).await;
    let mut steps = [Step::BucketErrors, Step::RefusedDeletes, Step::FullIsDue].repeat(sized(1, 2));
    steps.extend(random.choose_multiple([Step::Failover, Step::FailoverDuringBackup], sized(1, 2)));
    random.shuffle(&mut steps);
    // The last backup is differential, and its retention succeeds.
    steps.push(Step::BucketErrors);
    println!("keep {}: {steps:?}", setup.target.keep);

    let mut full = vec![setup.back_up(None).await];
    for step in steps {
        println!("{:.0?}: {step:?}", began.elapsed());
        setup.change(random.usize(..TABLES), 4096).await;
        match step {
            Step::BucketErrors => setup.bucket.scatter(&Fault::ALL, 80, &mut random),
            Step::RefusedDeletes => setup.bucket.rules().refuses_deletes = true,
            Step::FullIsDue => setup.set_full_every(Duration::from_secs(1)),
            Step::Failover => setup.fail_over().await,
            Step::FailoverDuringBackup => setup.fail_over_during_a_backup().await,
        }
        if matches!(step, Step::BucketErrors | Step::RefusedDeletes) {
            setup.back_up(full.last().map(String::as_str)).await;
        } else {
            full.push(setup.back_up(None).await);
        }
        setup.bucket.rules().refuses_deletes = false;
        // New settings restart the archiving of WAL.
        if matches!(step, Step::FullIsDue) {
            setup.set_full_every(WEEK);
        }
    }

    let kept = listed(&setup.admin()).await;
    assert!(full.iter().rev().take(2).all(|name| kept.contains(name)), "{kept:?}");
    assert!(kept.len() <= usize::from(setup.target.keep) + 2, "{kept:?}");
    let stored = objects(&setup.folder()).await;
    assert_eq!(stored.keys().filter(|object| object.ends_with("/backup.manifest")).count(), 2 * kept.len());

    // A restore needs only the bucket.
    setup.cluster.routers.clear();
    setup.cluster.shards.clear();
    for name in kept {
        println!("{:.0?}: restoring {name}", began.elapsed());
        setup.restore(&name).await.unwrap();
    }
}
