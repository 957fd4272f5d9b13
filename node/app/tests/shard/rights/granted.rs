//! The level `granted`, and settings that a member does not know.

use quartet_client::additions;
use quartet_client::rights::Access::{Granted, Owner, ReadOnly, ReadWrite};
use quartet_test_support::{until, until_true};
use tokio_postgres::Client;

use super::{GRANTED, OWNER, superuser};
use crate::shard::cluster::{Cluster, Layout, connect_as};
use crate::shard::users::{edit, session, set_users};

const TABLES: &str = "CREATE TABLE data (id int); CREATE TABLE by_name (); CREATE TABLE by_group ()";

async fn readable(session: &Client) -> Vec<&'static str> {
    let mut tables = Vec::new();
    for table in ["data", "by_name", "by_group"] {
        if session.batch_execute(&format!("TABLE {table}")).await.is_ok() {
            tables.push(table);
        }
    }
    tables
}

#[tokio::test(flavor = "multi_thread")]
async fn a_granted_user_keeps_what_sql_gave_and_nothing_of_an_earlier_level() {
    let cluster = Cluster::start(Layout { shards: vec![1], init_sql: TABLES, ..Layout::default() }).await;
    let instance = &cluster.shards[0][0];
    let server = superuser(instance).await;
    let imported = "CREATE ROLE readers; CREATE ROLE web IN ROLE readers; GRANT SELECT ON by_group TO readers; \
        GRANT SELECT ON by_name TO web; CREATE VIEW public.own AS SELECT; ALTER VIEW own OWNER TO web";
    server.batch_execute(imported).await.unwrap();

    set_users(&cluster, &[(OWNER, Owner), (GRANTED, Granted)]);
    let web = session(&cluster, GRANTED).await;
    assert_eq!(readable(&web).await, ["by_name", "by_group"]);
    web.batch_execute("DROP VIEW own").await.unwrap();

    let as_second_owner = [(OWNER, Owner), (GRANTED, Owner)];
    let as_only_owner = [(OWNER, ReadOnly), (GRANTED, Owner)];
    for earlier in [[(OWNER, Owner), (GRANTED, ReadWrite)], as_second_owner, as_only_owner] {
        set_users(&cluster, &earlier);
        let before = until("the earlier level is in effect", async || {
            let web = session(&cluster, GRANTED).await;
            let is_owner = web.batch_execute("COMMENT ON TABLE data IS ''").await.is_ok();
            let writes = web.batch_execute("DELETE FROM data").await.is_ok();
            (writes && is_owner == (earlier[1].1 == Owner)).then_some(web)
        })
        .await;
        let has_owned = earlier == as_only_owner;
        if has_owned {
            let owner = "SELECT FROM pg_database WHERE datname = 'app' AND datdba = 'web'::regrole";
            until("it owns the database", async || server.query_one(owner, &[]).await.ok()).await;
        } else {
            server.batch_execute("GRANT SELECT ON by_name TO web").await.unwrap();
        }

        set_users(&cluster, &[(OWNER, Owner), (GRANTED, Granted)]);
        let expected = if has_owned { &[][..] } else { &["by_name"][..] };
        assert_eq!(readable(&session(&cluster, GRANTED).await).await, expected, "{earlier:?}");
        assert!(before.batch_execute("TABLE data").await.is_err(), "a session has kept its rights");
    }

    let file = format!("passwords/{}", additions::FILE);
    edit(&cluster, &file, |all| {
        all["users"][GRANTED]["validUntil"] = "2020-01-01".into();
        all["future"] = true.into();
    });
    assert!(connect_as(GRANTED, "secret", &cluster.ports()).await.is_none());
    until_true("the instance refuses it", async || {
        connect_as(GRANTED, "secret", &[instance.port]).await.is_none()
    })
    .await;
    session(&cluster, OWNER).await;
    let mut unknown = cluster.routers[0].admin().about().await.unwrap().unknown_settings;
    unknown.sort();
    assert_eq!(unknown, ["future", "users.web.validUntil"]);

    set_users(&cluster, &[(OWNER, Owner), (GRANTED, Granted)]);
    session(&cluster, GRANTED).await;
}
