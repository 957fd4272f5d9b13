//! `keepFor`, and a bucket with a [policy](crate::bucket_policy).

use quartet_client::queue::Publish;
use quartet_test_support::{Cluster, Founder, until};

use super::storage::{content, objects, read_all};
use super::sync::{self, drain, once};
use super::{choose_backup, launch};
use crate::bucket::{Server, back_up, set_restore};
use crate::bucket_policy::{StrictBucket, expire_all, listed, set_options};

/// `change` is called before each of three backups. Returns a cluster that is restored from the first.
async fn restore_first(
    bucket: &StrictBucket,
    kind: &str,
    role: &[&str],
    change: impl AsyncFn(&Cluster, u64),
) -> Cluster {
    let (old, extended) = (launch(role, 1, Founder::Peers, None), bucket.target(kind));
    set_options(old.folder(), &extended);
    old.all_ready().await;
    let mut names = Vec::new();
    for value in 2..5 {
        change(&old, value).await;
        names.insert(0, back_up(&old.admin(0), &extended.target).await.unwrap());
    }
    assert_eq!(listed(&old.admin(0)).await, names);

    let mut new = Cluster::stopped(role, 1, Founder::Peers);
    std::fs::copy(old.s3_settings(), new.s3_settings()).unwrap();
    let restore = bucket.prepare_restore(new.folder(), kind, &names[2]);
    set_restore(new.folder(), &restore);
    new.manage();
    new.start_all();
    choose_backup(&new, &restore).await;
    new.all_ready().await;

    expire_all(&old.admin(0), old.folder(), extended).await;
    new
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_kept_for_a_time_in_a_bucket_with_a_policy() {
    let server = Server::start().await;
    let bucket = StrictBucket::before(&server).await;
    let change = async |old: &Cluster, value: u64| {
        let publish = Publish::one("q0", format!("q0-{value}"));
        once(&old.sync(0), async |client| client.publish(&publish).await).await;
    };

    let new = Box::pin(restore_first(&bucket, "synccluster", sync::ROLE, change)).await;
    assert_eq!(drain(&new).await, [("q0-2".to_owned(), 0)].into());
    bucket.assert_all_allowed(&["/group-0/", "/manifest.json", "/verified", "POST /?delete"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_are_kept_for_a_time_in_a_bucket_with_a_policy() {
    let server = Server::start().await;
    let bucket = StrictBucket::before(&server).await;
    let change = async |old: &Cluster, value: u64| {
        let objects = objects(old, 0);
        until("the object is written", async || objects.put("report", content(value)).await.ok()).await;
    };

    let new = Box::pin(restore_first(&bucket, "storagecluster", &["storage"], change)).await;
    assert_eq!(read_all(&new).await, [("report".to_owned(), 2)].into());
    bucket.assert_all_allowed(&["PUT /prod/old/blocks/", "GET /prod/old/blocks/", "POST /?delete"]);
}
