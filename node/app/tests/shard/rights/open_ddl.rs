//! Users and privileges that the managers add while an owner's transaction with DDL is open.

use quartet_client::rights::Access::{Owner, ReadOnly, ReadWrite};
use quartet_test_support::until_true;
use tokio_postgres::Client;

use super::{OWNER, READER, WRITER, postponed_grants, two_shards};
use crate::shard::cluster::Cluster;
use crate::shard::users::{session, set_users};

const SECRETS: &str = "CREATE TABLE secrets (id int PRIMARY KEY); CREATE VIEW detour AS TABLE secrets";

async fn may_read(user: &Client, relation: &str) -> bool {
    user.query_one(&format!("SELECT has_table_privilege('{relation}', 'SELECT')"), &[]).await.unwrap().get(0)
}

/// A cluster whose only user is the owner, and its session.
async fn without_levels() -> (Cluster, Client) {
    let mut cluster = two_shards();
    set_users(&cluster, &[(OWNER, Owner)]);
    cluster.start_all().await;
    let owner = session(&cluster, OWNER).await;
    owner.batch_execute(SECRETS).await.unwrap();
    (cluster, owner)
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_added_beside_a_migration_that_creates_and_fills_tables() {
    let (cluster, owner) = without_levels().await;
    let migration = "BEGIN; CREATE TABLE copied (id int REFERENCES secrets); INSERT INTO copied TABLE secrets; \
        CREATE INDEX ON copied (id); CREATE VIEW shown AS TABLE copied";

    // The first foreign key changes the table's row in pg_class, so that PostgreSQL itself would hold up a GRANT.
    owner.batch_execute("CREATE TABLE earlier (id int REFERENCES secrets)").await.unwrap();
    owner.batch_execute(migration).await.unwrap();
    set_users(&cluster, &[(OWNER, Owner), (READER, ReadOnly)]);
    let reader = session(&cluster, READER).await;
    reader.batch_execute("TABLE secrets; TABLE detour").await.unwrap();
    owner.batch_execute("COMMIT").await.unwrap();
    until_true("the new view can be read", async || may_read(&reader, "shown").await).await;

    // A privilege that must wait holds up no other level.
    owner.batch_execute("REVOKE ALL ON detour FROM \"readOnly:app\"").await.unwrap();
    owner.batch_execute("BEGIN; CREATE TABLE more ()").await.unwrap();
    set_users(&cluster, &[(OWNER, Owner), (READER, ReadOnly), (WRITER, ReadWrite)]);
    session(&cluster, WRITER).await.batch_execute("DELETE FROM detour").await.unwrap();
    owner.batch_execute("COMMIT").await.unwrap();
    until_true("the privilege is back", async || may_read(&reader, "detour").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_user_of_a_level_waits_for_a_transaction_that_makes_a_view_unsafe() {
    let (cluster, owner) = without_levels().await;
    let equal_for_all = "ALTER TABLE secrets ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; \
        CREATE POLICY few ON secrets USING (id < 10)";
    owner.batch_execute(equal_for_all).await.unwrap();

    // It changes no row of pg_class, so PostgreSQL itself holds up no GRANT.
    owner.batch_execute("BEGIN; CREATE POLICY everything ON secrets TO app USING (true)").await.unwrap();
    set_users(&cluster, &[(OWNER, Owner), (READER, ReadOnly)]);
    until_true("the manager says why it waits", async || {
        cluster.shards[0][0].process.output().contains("an open transaction has altered public.secrets")
    })
    .await;
    owner.batch_execute("COMMIT").await.unwrap();

    let reader = session(&cluster, READER).await;
    assert!(!may_read(&reader, "detour").await);
    assert!(may_read(&reader, "secrets").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_privilege_is_granted_beside_an_open_transaction_that_enables_row_security() {
    let mut cluster = two_shards();
    cluster.start_all().await;
    let owner = session(&cluster, OWNER).await;
    // The manager grants to its level last.
    let writer = session(&cluster, WRITER).await;
    let revoke = async |relations: &str| {
        let sql = format!("REVOKE ALL ON {relations} FROM \"readOnly:app\", \"readWrite:app\"");
        owner.batch_execute(&sql).await.unwrap();
    };

    owner.batch_execute(&format!("{SECRETS}; CREATE TABLE other ()")).await.unwrap();
    revoke("other").await;
    until_true("the manager has begun its pause", async || may_read(&writer, "other").await).await;

    revoke("detour, other").await;
    owner.batch_execute("BEGIN; ALTER TABLE secrets ENABLE ROW LEVEL SECURITY").await.unwrap();
    let before = postponed_grants(&cluster);
    until_true("the manager has tried to grant the view to both levels", async || {
        postponed_grants(&cluster) > before + 1 || may_read(&writer, "detour").await
    })
    .await;
    owner.batch_execute("COMMIT").await.unwrap();

    assert!(!may_read(&writer, "detour").await);
    until_true("the harmless privilege is back", async || may_read(&writer, "other").await).await;
    assert!(!may_read(&writer, "detour").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_levels_lose_a_view_that_a_repeatable_read_transaction_has_not_seen() {
    let mut cluster = two_shards();
    cluster.start_all().await;
    let (owner, other) = (session(&cluster, OWNER).await, session(&cluster, OWNER).await);
    let reader = session(&cluster, READER).await;
    owner.batch_execute(SECRETS).await.unwrap();

    owner.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE secrets").await.unwrap();
    other.batch_execute("CREATE VIEW later AS TABLE secrets").await.unwrap();
    assert!(may_read(&reader, "later").await);
    owner.batch_execute("ALTER TABLE secrets ENABLE ROW LEVEL SECURITY; COMMIT").await.unwrap();

    assert!(!may_read(&reader, "detour").await);
    until_true("the view is closed", async || !may_read(&reader, "later").await).await;
}
