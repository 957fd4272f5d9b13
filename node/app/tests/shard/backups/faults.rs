//! A listed backup can be restored, whatever the bucket and the disk have done. `QUARTET_SEED` repeats the faults of a run.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;

use quartet_archive::point::Details;
use quartet_archive::store::{Checked, Store};
use quartet_archive::{Base, Stanza};
use quartet_backup::{Error, Folder, Restore, Target, catalog};
use quartet_client::admin::MemberClient;
use quartet_client::journal::LongTask;
use quartet_test_support::{random, sized, until};

use super::{KIND, begin, objects, version, waiting};
use crate::bucket::{Server, checked, set_target, start_backup};
use crate::faulty_bucket::{Fault, FaultyBucket};
use crate::shard::cluster::{Cluster, Layout};

/// Large enough for an upload in parts, and a download in pieces.
const TABLE: &str = "CREATE TABLE data (id bigint PRIMARY KEY, value bytea);
    INSERT INTO data SELECT 0, string_agg(sha512(int4send(n)), '') FROM generate_series(1, 90000) n";
const DIGEST: &str = "SELECT string_agg(id || ':' || md5(value), ' ' ORDER BY id) FROM data";

struct Setup {
    cluster: Cluster,
    server: Server,
    bucket: FaultyBucket,
    target: Target,
    /// The digest of the rows, by backup.
    taken: BTreeMap<String, String>,
}

impl Setup {
    async fn start() -> Self {
        let (server, cluster) = tokio::join!(Server::start(), Cluster::start(layout()));
        let bucket = FaultyBucket::before(&server.s3).await;
        bucket.rules().object_lock = true;
        let mut target = Target { s3: bucket.s3.clone(), ..server.target(KIND, "old") };
        target.s3.session_token = Some("first".into());
        set_target(cluster.folder.path(), &target);
        Self { cluster, server, bucket, target, taken: BTreeMap::new() }
    }

    fn admin(&self) -> MemberClient {
        self.cluster.routers[0].admin()
    }

    fn folder(&self) -> Folder {
        self.server.prefix().child("old")
    }

    async fn back_up(&mut self) -> String {
        let name = self.write_backup().await;
        checked(&self.admin()).await;
        name
    }

    /// Adds a row first. Does not wait for verification and retention.
    async fn write_backup(&mut self) -> String {
        let insert = format!("INSERT INTO data VALUES ({}, 'row')", self.taken.len() + 1);
        self.cluster.session().await.batch_execute(&insert).await.unwrap();
        let (admin, name) = (self.admin(), start_backup(&self.admin(), &self.target).await);
        self.bucket.has_recovered().await;
        let ended = async || admin.backups().await.ok()?.ended.filter(|ended| ended.name == name);
        assert_eq!(until("the backup ends", ended).await.error, None);
        self.taken.insert(name.clone(), digest(&self.cluster).await);
        name
    }

    /// Newest first.
    async fn listed(&self) -> Vec<String> {
        checked(&self.admin()).await.catalog.unwrap().backups.into_iter().map(|it| it.name).collect()
    }

    async fn names(&self, part: &str) -> Vec<String> {
        objects(&self.folder()).await.into_keys().filter(|name| name.contains(part)).collect()
    }

    async fn details(&self, name: &str) -> (Details, Stanza, Base) {
        let details =
            Details::of(catalog::open(&self.server.prefix(), name).await.unwrap().manifest()).unwrap();
        (details.clone(), details.point.shards[0].stanza.clone(), details.shards[0].clone())
    }

    async fn restore(&self, name: &str) -> Result<(), String> {
        self.has_rows_of(&self.start_restore(name).await?, name).await;
        Ok(())
    }

    async fn start_restore(&self, name: &str) -> Result<Cluster, String> {
        let restore = Restore { s3: self.bucket.s3.clone(), ..self.server.restore(KIND, name) };
        let mut new = waiting(&layout(), &restore, &version(&self.cluster).await);
        begin(&mut new, &restore).await?;
        Ok(new)
    }

    async fn has_rows_of(&self, new: &Cluster, name: &str) {
        assert_eq!(digest(new).await, self.taken[name], "{name}");
        let log = new.shards[0][0].process.output();
        assert!(!log.contains("the restore failed"), "it has started again: {log}");
    }
}

fn layout() -> Layout {
    Layout { shards: vec![1], init_sql: TABLE, ..Layout::default() }
}

async fn digest(cluster: &Cluster) -> String {
    let read = async || cluster.shards[0][0].superuser().await?.query_one(DIGEST, &[]).await.ok();
    until("the rows are read", read).await.get(0)
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn every_listed_backup_is_restored_after_seeded_faults() {
    let (mut setup, mut random) = (Setup::start().await, random());
    let faults = [&Fault::ALL[..], &[Fault::Page(200), Fault::Page(404)]].concat();
    for _ in 0..2 {
        setup.bucket.scatter(&faults, 70, &mut random);
        setup.back_up().await;
    }
    setup.write_backup().await;
    setup.bucket.scatter(&faults, 50, &mut random);
    setup.bucket.has_recovered().await;
    let (listed, checks) = (setup.listed().await, checked(&setup.admin()).await.checks);
    assert!(listed.iter().eq(setup.taken.keys().rev().take(2)), "{listed:?}");
    assert!(checks.verified.keys().rev().eq(&listed) && checks.retention_error.is_none(), "{checks:?}");
    assert_eq!(setup.names("backup.manifest.copy").await.len(), 2);
    let log = setup.cluster.routers[0].process.output();
    assert_eq!(log.matches("the verification has ended").count(), 3, "each backup is read back once");
    let start = |name| setup.start_restore(name);
    let restored = futures::future::try_join_all(listed.iter().map(String::as_str).map(start)).await.unwrap();
    setup.bucket.scatter(&faults, 50, &mut random);
    setup.bucket.has_recovered().await;
    for (new, name) in restored.iter().zip(&listed) {
        setup.has_rows_of(new, name).await;
    }
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn backups_go_on_with_a_new_token_lost_answers_and_refused_deletes() {
    let mut setup = Setup::start().await;
    let (bucket, folder) = (setup.bucket.clone(), setup.cluster.folder.path().to_owned());
    bucket.rules().refuses_deletes = true;
    let mut target = setup.target.clone();
    target.s3.session_token = Some("second".into());
    let first = setup.back_up().await;

    // Each fault lasts until its request has been repeated.
    let repeated = async |text: &str, fault| {
        let before = bucket.count(&[text]);
        bucket.rules().always = Some((text.into(), fault));
        until(text, async || (bucket.count(&[text]) > before + 2).then_some(())).await;
    };
    let disturb = async {
        repeated("partNumber=2", Fault::Unavailable).await;
        bucket.rules().expired_tokens.insert("first".into());
        set_target(&folder, &target);
        repeated("?uploadId", Fault::LateError).await;
        bucket.rules().always = None;
    };
    let (second, ()) = tokio::join!(setup.back_up(), disturb);
    let third = setup.back_up().await;
    let refused = checked(&setup.admin()).await.checks.retention_error.unwrap();
    assert!(refused.contains("AccessDenied"), "{refused}");
    assert_eq!(setup.listed().await, [&*third, &*second, &*first]);

    // Retention removes nothing while it cannot read the backups that it must keep.
    let (_, stanza, base) = setup.details(&third).await;
    let store = Store::new(&Folder::open(&target.s3).unwrap().child("old"), &stanza);
    bucket.rules().always = Some(("pgbackrest/backup/".into(), Fault::TooManyRequests));
    bucket.rules().refuses_deletes = false;
    store.keep_bases(&[base.label]).await.unwrap_err();
    assert_eq!(setup.names("backup.manifest.copy").await.len(), 3);
    bucket.rules().always = None;
    // New settings end the pause between two attempts, which has grown.
    set_target(&folder, &Target { revision: "2".into(), ..target });
    until("retention succeeds", async || {
        checked(&setup.admin()).await.checks.retention_error.is_none().then_some(())
    })
    .await;
    assert_eq!(setup.names("backup.manifest.copy").await.len(), 2);
    for name in setup.listed().await {
        setup.restore(&name).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_reported_and_the_last_clean_backup_is_restored_despite_faults() {
    let (mut setup, mut random) = (Setup::start().await, random());
    setup.target.keep = 1;
    set_target(setup.cluster.folder.path(), &setup.target);
    setup
        .cluster
        .session()
        .await
        .batch_execute("CREATE TABLE cold (id int); INSERT INTO cold VALUES (1)")
        .await
        .unwrap();
    setup.bucket.scatter(&Fault::ALL, 50, &mut random);
    let clean = setup.back_up().await;
    let instance = &setup.cluster.shards[0][0];
    let session = instance.superuser().await.unwrap();
    let path: String = session.query_one("SELECT pg_relation_filepath('cold')", &[]).await.unwrap().get(0);
    let file = std::fs::File::options().write(true).open(instance.data().join("pgdata").join(&path));
    file.unwrap().write_all_at(b"damage", 4000).unwrap();
    for _ in 0..sized(1, 3) {
        let name = setup.back_up().await;
        let why = &checked(&setup.admin()).await.checks.damaged[&name];
        assert!(why.contains("damaged pages") && why.contains(&path), "{why}");
        assert_eq!(setup.listed().await, [&*clean]);
    }
    assert!(setup.restore("latest").await.unwrap_err().contains(&clean));
    let new = setup.start_restore(&clean).await.unwrap();
    setup.bucket.scatter(&Fault::ALL, 10, &mut random);
    setup.bucket.has_recovered().await;
    setup.has_rows_of(&new, &clean).await;
    changed_and_missing_objects_are_found(&setup, &clean, &mut random).await;
}

async fn changed_and_missing_objects_are_found(setup: &Setup, name: &str, random: &mut fastrand::Rng) {
    let ((details, stanza, base), folder) = (setup.details(name).await, setup.folder());
    let (store, mark) = (Store::new(&folder, &stanza), &details.point.shards[0]);
    let (bases, mut known) = ([(base.label.clone(), mark.clone())].into(), Checked::default());
    folder.delete(setup.names("backup.manifest.copy").await).await.unwrap();
    let segment = format!("/0000000100000000{:08X}-", mark.position.0 >> 24);
    let needed = [setup.names(&format!("/{}/", base.label)).await, setup.names(&segment).await].concat();
    assert!(needed.len() >= 5, "{needed:?}");
    for object in random.choose_multiple(&needed, sized(2, needed.len())) {
        assert_eq!(store.check(&bases, &mut known).await, Ok(BTreeMap::new()));
        let content = folder.get(object).await.unwrap();
        let mut changed = content.to_vec();
        changed[random.usize(..content.len() - 8)..][..8].iter_mut().for_each(|byte| *byte ^= 0x55);
        folder.put(object, changed).await.unwrap();
        assert_eq!(
            store.verify(&base.label, mark).await,
            Err(Error::Damaged(folder.child(object).to_string()))
        );
        folder.delete(vec![object.clone()]).await.unwrap();
        assert!(
            matches!(store.check(&bases, &mut known).await.unwrap()[&base.label], Error::Missing(_)),
            "{object}"
        );
        folder.put(object, content).await.unwrap();
    }
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_without_its_objects_is_refused_and_the_next_one_is_whole() {
    let mut setup = Setup::start().await;
    let name = setup.back_up().await;
    let (_, _, base) = setup.details(&name).await;
    setup.folder().delete(setup.names(&base.label).await).await.unwrap();
    assert!(setup.restore(&name).await.unwrap_err().contains("missing"));
    let next = setup.back_up().await;
    assert_eq!(setup.listed().await, [&*next]);
    setup.restore(&next).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_backup_names_a_bucket_lock() {
    let mut setup = Setup::start().await;
    setup.bucket.rules().bucket_lock = true;
    let error = crate::bucket::back_up(&setup.admin(), &setup.target).await.unwrap_err();
    assert!(error.contains("bucket lock") && error.contains("RetentionPolicyNotMet"), "{error}");

    setup.bucket.rules().bucket_lock = false;
    let name = setup.back_up().await;
    assert_eq!(setup.listed().await, [name]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_a_restore_and_its_replay_report_their_progress() {
    let setup = Setup::start().await;
    let set_fault = |text: &str| setup.bucket.rules().always = Some((text.into(), Fault::Unavailable));

    // Only small files are bundled, so the large table is sent.
    set_fault("/bundle/");
    let name = start_backup(&setup.admin(), &setup.target).await;
    setup.cluster.shards[0][0].progress(LongTask::Backup, 1 << 20).await;
    setup.bucket.rules().always = None;
    until("the backup ends", async || setup.admin().backups().await.ok()?.ended).await;
    checked(&setup.admin()).await;
    assert!(setup.cluster.shards[0][0].journal().await.progress.is_empty());

    set_fault("/bundle/");
    let new = setup.start_restore(&name).await.unwrap();
    let restore = new.shards[0][0].progress(LongTask::Restore, 1).await;
    assert!(restore.bytes < restore.total_bytes, "{restore:?}");

    set_fault("/0000000100000000/");
    let replay = new.shards[0][0].progress(LongTask::Replay, 0).await;
    assert!(replay.bytes < replay.total_bytes, "{replay:?}");

    setup.bucket.rules().always = None;
    assert_eq!(digest(&new).await, digest(&setup.cluster).await);
    assert!(new.shards[0][0].journal().await.progress.is_empty());
}
