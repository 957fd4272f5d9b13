//! Change streams: a consumer gets every change, or an error.

mod kept;
#[cfg(feature = "long")]
mod long;

use std::collections::BTreeSet;
use std::process::Command;

use quartet_client::database::Mode;
use quartet_client::rights::Access::{Owner, ReadOnly};
use quartet_test_support::{Server, free_ports, until, until_true};

use super::cluster::{Cluster, Layout};
use super::elections::{insert, switch_over};
use super::instance::Instance;
use super::users::{session, set_levels};

const GAP: &str = "cannot continue without a gap";

fn login(cluster: &Cluster) -> String {
    format!("host=127.0.0.1 port={} user=cdc password=secret dbname=app", cluster.ports()[0])
}

/// The output, or the error.
fn psql(login: &str, command: &str) -> Result<String, String> {
    let output = Command::new("psql").args(["-XAt", "-d", login, "-c", command]).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn replicate(cluster: &Cluster, command: &str) -> Result<String, String> {
    psql(&format!("{} replication=database", login(cluster)), command)
}

pub(super) async fn create_slot(cluster: &Cluster, name: &str) {
    session(cluster, "cdc").await;
    replicate(cluster, &format!("CREATE_REPLICATION_SLOT {name} LOGICAL pgoutput")).unwrap();
}

/// Checks that a consumer cannot just create its slot again.
pub(super) async fn is_lost(cluster: &Cluster, name: &str) {
    let create = format!("CREATE_REPLICATION_SLOT {name} LOGICAL pgoutput");
    until_true("the slot is refused", async || replicate(cluster, &create).unwrap_err().contains(GAP)).await;
}

async fn publish(cluster: &Cluster) {
    set_levels(cluster, [Owner, ReadOnly, ReadOnly]);
    cluster.session().await.batch_execute("CREATE PUBLICATION changes FOR TABLE data").await.unwrap();
    session(cluster, "cdc").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_gets_all_rows_until_another_primary_makes_it_fail() {
    let (cluster, subscriber) = (Cluster::start(Layout::default()).await, Server::postgres());
    let there =
        |sql: &str| psql(&format!("host=127.0.0.1 port={} user=postgres", subscriber.port), sql).unwrap();
    let rows = || there("TABLE data").lines().map(|id| id.parse().unwrap()).collect::<BTreeSet<i64>>();
    publish(&cluster).await;
    insert(&cluster.session().await, 0..10).await;
    there("ALTER SYSTEM SET wal_retrieve_retry_interval = '500ms'");
    there("SELECT pg_reload_conf(); CREATE TABLE data (id bigint PRIMARY KEY)");
    there(&format!("CREATE SUBSCRIPTION events CONNECTION '{}' PUBLICATION changes", login(&cluster)));
    insert(&cluster.session().await, 10..20).await;
    until_true("the first rows arrive", async || rows() == (0..20).collect()).await;

    for (options, command, why) in [
        ("replication=database user=app", "IDENTIFY_SYSTEM", "permission denied"),
        ("replication=database dbname=postgres", "IDENTIFY_SYSTEM", "permission denied"),
        ("replication=database", "DELETE FROM data", "permission denied"),
        ("replication=true", "IDENTIFY_SYSTEM", "only logical"),
        ("replication=database", "BASE_BACKUP", "only logical"),
    ] {
        let error = psql(&format!("{} {options}", login(&cluster)), command).unwrap_err();
        assert!(error.contains(why), "{options}: {error}");
    }

    let old = cluster.primary(0).await;
    cluster.shards[0][old].kill_server();
    let last = "INSERT INTO data VALUES (20) ON CONFLICT DO NOTHING";
    until("the primary is back", async || cluster.session().await.batch_execute(last).await.ok()).await;
    until_true("the stream continues", async || rows() == (0..=20).collect()).await;
    cluster.streaming().await;
    switch_over(&cluster).await;
    insert(&cluster.session().await, 21..25).await;
    // The router does not see this, and PostgreSQL alone would skip the last rows.
    psql(&login(&cluster), "SELECT pg_create_logical_replication_slot('events', 'pgoutput')").unwrap();
    insert(&cluster.session().await, 25..30).await;
    let known = subscriber.process.output().len();
    until_true("the subscriber gets the error", async || subscriber.process.output()[known..].contains(GAP))
        .await;
    assert_eq!(rows(), (0..=20).collect());
    is_lost(&cluster, "events").await;

    there("DROP SUBSCRIPTION events");
    create_slot(&cluster, "events").await;
    assert!(replicate(&cluster, "START_REPLICATION SLOT events LOGICAL 0/1").unwrap_err().contains(GAP));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_is_refused_after_a_failover_that_has_lost_its_record_on_shard_0() {
    let mut cluster = Cluster::start(Layout { mode: Mode::Async, ..Layout::default() }).await;
    publish(&cluster).await;
    let old = cluster.primary(0).await;
    let new = 1 - old;
    let has =
        async |instance: &Instance, query: &str| instance.superuser().await?.query_one(query, &[]).await.ok();
    let user = "SELECT FROM pg_roles WHERE rolname = 'cdc'";
    until("the replica has the user", async || has(&cluster.shards[0][new], user).await).await;
    until("the topology keeps records", async || cluster.all_shards().await.filter(|all| all.level >= 2))
        .await;

    cluster.shards[0][new].kill();
    create_slot(&cluster, "events").await;
    cluster.shards[0][old].kill();
    cluster.shards[0][new].start();
    cluster.until(0, "no failover", |shard| shard.primary.filter(|primary| *primary as usize == new)).await;

    let record = "SELECT FROM pg_db_role_setting WHERE setrole = to_regrole('\"replication:slots\"')";
    until("shard 0 has the record again", async || has(&cluster.shards[0][new], record).await).await;
    is_lost(&cluster, "events").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_the_last_release_still_decide_whether_a_stream_continues() {
    let cluster = Cluster::start(Layout { shards: vec![1], ..Layout::default() }).await;
    publish(&cluster).await;
    psql(&login(&cluster), "SELECT pg_create_logical_replication_slot('current', 'test_decoding')").unwrap();
    let released = "DO $$ BEGIN CREATE ROLE \"replication:slots\"; \
        EXECUTE (SELECT string_agg(format('ALTER ROLE \"replication:slots\" SET slot.n%s = %L', \
            md5('0 app ' || slot), system_identifier || '-' || timeline || ' 0/0'), '; ') \
        FROM pg_control_system(), (VALUES ('current', '00000001'), ('lost', '00000007')) AS slots (slot, timeline)); END $$";
    cluster.shards[0][0].superuser().await.unwrap().batch_execute(released).await.unwrap();

    // The router admits the command, and only the plugin refuses its option.
    let error = replicate(&cluster, "START_REPLICATION SLOT current LOGICAL 0/0 (unknown)").unwrap_err();
    assert!(error.contains("option \"unknown\""), "{error}");
    is_lost(&cluster, "lost").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_copy_of_a_table_has_all_rows_or_fails() {
    let tables =
        serde_json::from_value(serde_json::json!([{"table": "data", "column": "id", "hash": {}}])).unwrap();
    let mut cluster = Cluster::new(&Layout { shards: vec![1, 1], tables, ..Layout::default() });
    let base = free_ports(16).windows(2).find(|pair| pair[1] == pair[0] + 1).unwrap()[0];
    cluster.routers[0].process.command.arg(format!("--shard-base={base}"));
    set_levels(&cluster, [Owner, ReadOnly, ReadOnly]);
    cluster.start_all().await;
    let owner = cluster.session().await;
    let tables = "INSERT INTO data SELECT generate_series(1, 9); ALTER TABLE data ENABLE ROW LEVEL SECURITY; \
        CREATE TABLE unsharded (id int); INSERT INTO unsharded VALUES (7)";
    owner.batch_execute(tables).await.unwrap();
    session(&cluster, "cdc").await;

    for (port, unsharded) in [(base, "7\n"), (base + 1, "")] {
        let login = format!("{} port={port} replication=database", login(&cluster));
        let copies = ["BEGIN", "COPY public.unsharded (id) TO STDOUT", "COPY public.data (id) TO STDOUT"];
        let arguments = copies.iter().flat_map(|sql| ["-c", sql]);
        let output = Command::new("psql").args(["-XAtq", "-d", &login]).args(arguments).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(errors.contains("row-level security policy for table \"data\""), "{errors}");
        assert_eq!(String::from_utf8(output.stdout).unwrap(), unsharded);

        let error = psql(&login, "CREATE PUBLICATION dbz_publication FOR ALL TABLES;").unwrap_err();
        assert!(error.contains("publication.autocreate.mode"), "{error}");
    }

    for what in ["ALL TABLES", "TABLE data, TABLES IN SCHEMA public"] {
        let error = owner.batch_execute(&format!("CREATE PUBLICATION changes FOR {what}")).await.unwrap_err();
        let error = error.as_db_error().unwrap();
        assert!(error.code().code() == "42501" && error.message().contains("FOR TABLE"), "{error}");
    }
}
