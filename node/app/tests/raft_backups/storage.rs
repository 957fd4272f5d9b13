//! StorageCluster: files and objects come back, and the bucket has only the blocks that kept backups need.

use std::collections::BTreeMap;

use futures::TryStreamExt;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpClient;
use quartet_backup::{Folder, Restore, Target, catalog};
use quartet_client::StorageClient;
use quartet_client::journal::LongTask;
use quartet_client::storage::FileEntry;
use quartet_test_support::{Cluster, Founder, random, sized, until};
use sha2::{Digest, Sha256};
use tokio::task::JoinSet;

use super::model::{Model, Values};
use super::{
    Remote, back_up_again, choose_backup, launch, own_bucket, restore_error, restored, with_wrong_key,
};
use crate::bucket::{back_up, checked, set_restore, set_target, start_backup};
use crate::faulty_bucket::Fault;

const ROLE: &[&str] = &["storage"];
const EMPTY: u64 = 0;
/// Has several pieces in the bucket.
const LARGE: u64 = 1;

pub(super) fn objects(members: &Cluster, member: usize) -> Folder {
    Folder::open(&own_bucket(members, member % members.count())).unwrap()
}

/// Begins with `value`. Some are larger than a chunk.
pub(super) fn content(value: u64) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(value);
    let bytes = match value {
        EMPTY => return Vec::new(),
        LARGE => (8 << 20) + 12_345,
        _ if value.is_multiple_of(16) => random.usize(250_000..600_000),
        _ => random.usize(2000..5000),
    };
    let mut content = vec![0; bytes];
    random.fill(&mut content);
    content[..8].copy_from_slice(&value.to_be_bytes());
    content
}

fn value_of(name: &str, found: &[u8]) -> u64 {
    let value = found.first_chunk().map_or(EMPTY, |first| u64::from_be_bytes(*first));
    assert!(found == content(value), "{name} has content that nobody wrote");
    value
}

async fn start(count: usize, target: &Target) -> Cluster {
    let members = launch(ROLE, count, Founder::Peers, None);
    set_target(members.folder(), target);
    members.all_ready().await;
    let objects = objects(&members, 0);
    until("the bucket exists", async || objects.folders().await.ok()).await;
    members
}

/// Stores and deletes files, and overwrites and deletes a few objects again and again.
pub(super) async fn work(client: StorageClient, objects: Folder, model: Model, mut random: fastrand::Rng) {
    let (mut files, mut own) = (Vec::new(), random.u32(..));
    while model.goes_on() {
        let (value, object) = (random.u64(2..), format!("object-{own}-{}", random.u8(..4)));
        let done = match random.u8(..8) {
            0..=2 if files.len() < 10 => {
                let name = format!("file-{value}");
                let stored = model.change(&name, Some(value), client.put(&name, content(value))).await;
                files.extend(stored.map(|stored| (name, stored.file_key)));
                Some(())
            }
            0..=2 => {
                let (name, key) = files.swap_remove(random.usize(..files.len()));
                model.change(&name, None, client.delete(key)).await.map(drop)
            }
            3 => model.change(&object, None, objects.delete(vec![object.clone()])).await,
            _ => model.change(&object, Some(value), objects.put(&object, content(value))).await,
        };
        if done.is_none() {
            own = random.u32(..);
        }
    }
}

pub(super) async fn files(members: &Cluster) -> Vec<FileEntry> {
    let client = members.storage(0);
    until("a list of files", async || client.list("", None, 5000).await.ok()).await.files
}

/// Reads everything, and checks the checksums of files.
pub(super) async fn read_all(members: &Cluster) -> Values {
    let mut found = Values::new();
    let clients: Vec<_> = (0..members.count()).map(|member| members.storage(member)).collect();
    for (file, client) in files(members).await.into_iter().zip(clients.iter().cycle()) {
        let content =
            until("a file", async || client.get(file.file_key).await.ok()?.bytes().await.ok()).await;
        assert_eq!(hex::encode(Sha256::digest(&content)), file.checksum_sha256);
        found.insert(file.original_filename.clone(), value_of(&file.original_filename, &content));
    }
    let objects = objects(members, 1);
    for name in listed(&objects).await.into_keys() {
        found.insert(name.clone(), value_of(&name, &objects.get(&name).await.unwrap()));
    }
    found
}

async fn listed(folder: &Folder) -> BTreeMap<String, u64> {
    folder.list().try_collect().await.unwrap()
}

/// The blocks on a member's volume.
fn blocks(members: &Cluster, member: usize) -> usize {
    let folder =
        |part: u8| std::fs::read_dir(members.data(member).join(format!("blocks/{part:02x}"))).unwrap();
    (0..=u8::MAX).flat_map(folder).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_is_restored_with_all_copies_on_any_number_of_members() {
    let (remote, mut random) = (Remote::start("storagecluster").await, random());
    let target = remote.target("old");
    let mut old = start(3, &target).await;
    let (model, mut clients, first) = (Model::default(), JoinSet::new(), old.storage(0));
    for (name, value) in [("empty", EMPTY), ("large", LARGE)] {
        let store = async || model.change(name, Some(value), first.put(name, content(value))).await;
        until("a file is stored", store).await;
    }
    for number in 0..4 {
        clients.spawn(work(old.storage(number), objects(&old, number), model.clone(), random.fork()));
    }
    model.changes(100).await;

    remote.interrupt_backup(&mut old, random.u64(100_000..4_000_000)).await;

    let admin = old.admin(random.usize(..3));
    let (name, allowed) = model.during(back_up_again(&admin, &target)).await;
    model.changes(20).await;
    model.end(clients).await;
    drop(old);

    let restore = remote.restore(&name);
    let mut new = launch(ROLE, sized(4, 5), Founder::Operator, Some(&restore));
    remote.proxy.hold_after(random.u64(1_000_000..8_000_000));
    let chosen = choose_backup(&new, &restore).await;
    tokio::select! {
        () = remote.proxy.holds() => {}
        () = new.all_ready() => panic!("it is ready without its blocks"),
    }
    assert_eq!(new.ready_members().await, 0);
    new.start_member(random.usize(..new.count()));
    remote.proxy.release();
    new.all_ready().await;
    assert!(files(&new).await.iter().all(|file| file.replicas == 3));
    let restored = read_all(&new).await;
    allowed.check(&restored);
    drop(new);

    let again = launch(ROLE, 1, Founder::Peers, Some(&chosen));
    again.all_ready().await;
    assert_eq!(read_all(&again).await, restored);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_blocks_wait_for_the_backup_and_the_bucket_gets_each_block_once() {
    let remote = Remote::start("storagecluster").await;
    let (target, pool) = (remote.target("old"), remote.folder("old/blocks"));
    let old = start(3, &target).await;
    let (objects, admin) = (objects(&old, 0), old.admin(1));
    let write = async |values: std::ops::Range<u64>| {
        let mut written = Values::new();
        for (number, value) in values.enumerate() {
            objects.put(&format!("object-{number}"), content(value)).await.unwrap();
            written.insert(format!("object-{number}"), value);
        }
        written
    };
    let bytes = |values: &Values| values.values().map(|value| content(*value).len() as u64).sum::<u64>();
    let pool_bytes = async || listed(&pool).await.values().sum::<u64>();

    let first = write(100..140).await;
    remote.proxy.hold_after(30_000);
    let overwrite = async {
        remote.proxy.holds().await;
        let second = write(200..240).await;
        // Each member works through its deletions.
        for node in ["node-1", "node-2", "node-3"] {
            old.storage(0).recover(node).await.unwrap();
        }
        remote.proxy.release();
        second
    };
    let (name, mut second) = tokio::join!(back_up(&admin, &target), overwrite);
    assert_eq!(pool_bytes().await, bytes(&first));
    until("the deleted blocks are gone", async || (0..3).all(|it| blocks(&old, it) == 40).then_some(()))
        .await;
    let restore = remote.restore(&name.unwrap());
    let new = launch(ROLE, 1, Founder::Peers, Some(&restore));
    choose_backup(&new, &restore).await;
    new.all_ready().await;
    assert_eq!(read_all(&new).await, first);

    back_up(&admin, &target).await.unwrap();
    assert_eq!(pool_bytes().await, bytes(&first) + bytes(&second), "two backups are kept");
    let (before, third) = (bytes(&second), write(301..303).await);
    back_up(&admin, &target).await.unwrap();
    assert_eq!(pool_bytes().await, before + bytes(&third));
    let newest = catalog::list(&remote.folder("old")).await.unwrap().remove(0);
    let own: u64 = ["group-0", "marks"].iter().map(|part| newest.manifest().part_bytes(part)).sum();
    assert_eq!(newest.manifest().summary.bytes - own, bytes(&third), "only new blocks are sent");

    second.extend(third);
    pool.clear().await.unwrap();
    back_up(&admin, &target).await.unwrap();
    assert_eq!(pool_bytes().await, bytes(&second), "blocks that the bucket has lost are sent again");

    let own = Target { s3: own_bucket(&old, 2), revision: "2".into(), ..target };
    set_target(old.folder(), &own);
    let error = back_up(&admin, &own).await.unwrap_err();
    assert!(error.contains("a bucket of this cluster"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_verified_under_a_bucket_lock() {
    let remote = Remote::start("storagecluster").await;
    remote.proxy.rules().bucket_lock = true;
    let target = remote.target("old");
    let members = start(1, &target).await;
    let bucket = objects(&members, 0);
    for number in 0..220 {
        bucket.put(&number.to_string(), content(3)).await.unwrap();
    }

    let name = start_backup(&members.admin(0), &target).await;
    let verified = async || members.admin(0).checked_backups(true).await.ok()?.checks.verified.remove(&name);
    until("the backup is verified", verified).await;
    assert!(remote.proxy.count(&["PUT", "/verifying/"]) > 1, "no bookmark had to be replaced");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verification_resumes_and_a_restore_downloads_once_and_disables_lifecycle_rules() {
    const BLOCKS: usize = 150;
    let remote = Remote::start("storagecluster").await;
    let target = remote.target("old");
    let mut old = start(1, &target).await;
    let (bucket, downloads) = (objects(&old, 0), || remote.proxy.count(&["GET", "/blocks/"]));
    let put = async |number: usize| bucket.put(&number.to_string(), content(3)).await;
    futures::future::try_join_all((0..BLOCKS).map(put)).await.unwrap();
    let rules = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>\
                 </LifecycleConfiguration>";
    let lifecycle = async |members: &Cluster, method: &str, body: &str| {
        let s3 = own_bucket(members, 0);
        let key = AwsCredential { key_id: s3.access_key_id, secret_key: s3.secret_access_key, token: None };
        let request = axum::http::Request::builder().method(method).uri(s3.endpoint + "/data?lifecycle");
        let mut request = request.header("content-length", body.len()).body(body.to_owned().into()).unwrap();
        AwsAuthorizer::new(&key, "s3", &s3.region).try_authorize(&mut request, None).unwrap();
        let answer = HttpClient::new(quartet_client::http().build().unwrap()).execute(request).await.unwrap();
        String::from_utf8(answer.into_body().bytes().await.unwrap().into()).unwrap()
    };
    assert_eq!(lifecycle(&old, "PUT", rules).await, "");

    remote.proxy.rules().always = Some(("/verified".into(), Fault::Unavailable));
    let name = start_backup(&old.admin(0), &target).await;
    until("all blocks are read", async || (remote.proxy.count(&["/verified"]) > 0).then_some(())).await;
    old.start_member(0);
    remote.proxy.rules().always = None;
    let verified = async || old.admin(0).checked_backups(true).await.ok()?.checks.verified.remove(&name);
    until("the backup is verified", verified).await;
    let before = downloads();
    assert!((BLOCKS..BLOCKS + 100).contains(&before), "{before} downloads");

    let restore = remote.restore(&name);
    let new = launch(&["storage", "--health-timeout", "1m"], 3, Founder::Peers, Some(&restore));
    choose_backup(&new, &restore).await;
    new.all_ready().await;
    assert_eq!([downloads() - before, blocks(&new, 0), blocks(&new, 1), blocks(&new, 2)], [BLOCKS; 4]);
    let disabled = async |member| new.admin(member).storage_warnings().await.unwrap().disabled_rules;
    assert_eq!([disabled(0).await, disabled(2).await], [["data"]; 2]);
    assert!(lifecycle(&new, "GET", "").await.contains("<Status>Disabled<"));
    assert_eq!(lifecycle(&new, "PUT", rules).await, "");
    assert!(lifecycle(&new, "GET", "").await.contains("<Status>Enabled<"));
    until("the warning ends", async || disabled(2).await.is_empty().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_names_the_file_whose_block_is_missing_or_damaged_and_serves_nothing() {
    let remote = Remote::start("storagecluster").await;
    let (target, pool) = (remote.target("old"), remote.folder("old/blocks"));
    let old = start(1, &target).await;
    let key = old.storage(0).put("report", content(5)).await.unwrap().file_key;
    objects(&old, 0).put("other", content(6)).await.unwrap();
    let restore = remote.restore(&back_up(&old.admin(0), &target).await.unwrap());
    let piece = listed(&pool).await.into_keys().find(|name| name.starts_with(&key.to_string())).unwrap();
    pool.delete(vec![piece.clone()]).await.unwrap();

    let [new, partial] = [(); 2].map(|()| launch(ROLE, 1, Founder::Peers, Some(&restore)));
    let is_refused =
        async || (new.storage(0).list("", None, 10).await.unwrap_err().code()? == "restoring").then_some(());
    until("a refusal before the backup is chosen", is_refused).await;
    let (chosen, _) = tokio::join!(choose_backup(&new, &restore), choose_backup(&partial, &restore));
    let fails = async |members: &Cluster, words: &[&str]| {
        let (admin, first) = (members.admin(0), members.storage(0));
        let error = async || {
            // Tries again now, whatever the backoff.
            first.recover("node-1").await.ok()?;
            restore_error(&admin, words).await
        };
        until(&format!("an error with {words:?}"), error).await;
        assert_eq!(members.ready_members().await, 0);
        assert_eq!(members.storage(0).list("", None, 10).await.unwrap_err().code(), Some("restoring"));
        let s3 = quartet_client::http().build().unwrap().get(own_bucket(members, 0).endpoint + "/data/other");
        assert_eq!(s3.send().await.unwrap().status(), 503);
    };
    fails(&partial, &["report", "is missing"]).await;
    assert!(partial.storage(0).delete(key).await.unwrap());
    partial.all_ready().await;
    assert_eq!(read_all(&partial).await, [("other".to_owned(), 6)].into());

    fails(&new, &["report", "is missing"]).await;
    let mut damaged = content(5);
    damaged[random().usize(..2000)] ^= 1;
    pool.put(&piece, damaged).await.unwrap();
    fails(&new, &["report", "is damaged"]).await;
    assert!(crate::bucket::progress(&new.admin(0), LongTask::Restore).await.bytes > Some(0));
    set_restore(new.folder(), &Restore { s3: with_wrong_key(&chosen.s3), ..chosen.clone() });
    fails(&new, &["SignatureDoesNotMatch"]).await;
    pool.put(&piece, content(5)).await.unwrap();
    set_restore(new.folder(), &chosen);
    let first = new.storage(0);
    until("the block is fetched", async || first.recover("node-1").await.ok().filter(|it| it.failed == 0))
        .await;
    new.all_ready().await;
    until("its end is reported", async || {
        new.admin(0).journal().await.ok().filter(|it| it.progress.is_empty())
    })
    .await;
    assert_eq!(read_all(&new).await, [("report".to_owned(), 5), ("other".to_owned(), 6)].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn every_listed_backup_is_restored_after_faults_of_the_bucket() {
    let remote = Remote::start("storagecluster").await;
    let old = start(1, &remote.target("old")).await;
    let (mut run, objects, mut value) = (remote.run(&old), objects(&old, 0), 100);
    let change = async || {
        for name in ["overwritten".to_owned(), format!("object-{value}")] {
            value += 1;
            objects.put(&name, content(value)).await.unwrap();
        }
        read_all(&old).await
    };
    for (restore, data) in run.back_up(change).await {
        assert_eq!(read_all(&restored(&mut run, ROLE, &restore).await).await, data);
    }

    // The next backup replaces damaged blocks that it shares, and those that lack a block are not offered.
    let (pool, shared) = (remote.folder("old/blocks"), content(102));
    let mut victim = String::new();
    for name in listed(&pool).await.into_keys() {
        let found = pool.get(&name).await.unwrap();
        if found == shared {
            pool.put(&name, vec![0; shared.len()]).await.unwrap();
            victim = name;
        } else if found == content(105) {
            pool.delete(vec![name]).await.unwrap();
        }
    }
    let name = back_up(&run.member, &run.target).await.unwrap();
    let checks = checked(&run.member).await.checks;
    assert!(checks.verified.contains_key(&name) && checks.verified.len() == 2, "{checks:?}");
    assert!(checks.damaged.values().any(|why| why.starts_with("1 of its objects")), "{checks:?}");
    assert_eq!(pool.get(&victim).await.unwrap(), shared);
}
