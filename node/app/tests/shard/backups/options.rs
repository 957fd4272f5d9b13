//! `keepFor`, and a bucket with a [policy](crate::bucket_policy).

use quartet_backup::Restore;
use quartet_client::backup::LATEST;
use quartet_test_support::until;

use super::{KIND, begin, next_point, version, waiting};
use crate::bucket::{Server, back_up, set_restore};
use crate::bucket_policy::{StrictBucket, expire_all, listed, set_options};
use crate::shard::cluster::{Cluster, Layout};

/// Large enough for an upload in parts.
const TABLE: &str = "CREATE TABLE data (id bigint PRIMARY KEY, value bytea);
    INSERT INTO data SELECT 0, string_agg(sha512(int4send(n)), '') FROM generate_series(1, 90000) n";

#[tokio::test(flavor = "multi_thread")]
async fn wal_is_kept_for_a_time_in_a_bucket_with_a_policy() {
    let layout = || Layout { shards: vec![1], init_sql: TABLE, ..Layout::default() };
    let (server, old) = tokio::join!(Server::start(), Cluster::start(layout()));
    let bucket = StrictBucket::before(&server).await;
    let (extended, admin) = (bucket.target(KIND), old.routers[0].admin());
    set_options(old.folder.path(), &extended);

    let first = back_up(&admin, &extended.target).await.unwrap();
    old.session().await.batch_execute("INSERT INTO data VALUES (1, 'before')").await.unwrap();
    let time = next_point(&old).await;
    old.session().await.batch_execute("INSERT INTO data VALUES (2, 'after')").await.unwrap();
    let second = back_up(&admin, &extended.target).await.unwrap();
    assert_eq!(listed(&admin).await, [second, first.clone()]);

    let mut new = waiting(&layout(), &server.restore(KIND, "none"), &version(&old).await);
    let restore = bucket.prepare_restore(new.folder.path(), KIND, LATEST);
    let restore = Restore { revision: "2".into(), time: Some(time), ..restore };
    set_restore(new.folder.path(), &restore);
    assert_eq!(begin(&mut new, &restore).await.unwrap().backup, first);
    let query =
        "SELECT array_agg(id ORDER BY id) FROM data WHERE NOT pg_is_in_recovery() HAVING count(*) > 0";
    let read = async || new.shards[0][0].superuser().await?.query_one(query, &[]).await.ok();
    assert_eq!(until("the rows are read", read).await.get::<_, Vec<i64>>(0), [0, 1]);

    expire_all(&admin, old.folder.path(), extended).await;
    bucket.assert_all_allowed(&[
        "PUT /prod/old/pgbackrest/archive/",
        "PUT /prod/old/points/",
        "PUT /prod/old/shards/",
        "?uploads",
        "partNumber=2",
        "POST /?delete",
    ]);
}
