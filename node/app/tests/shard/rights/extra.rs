//! `monitor` and `alsoDatabases`.

use quartet_client::rights::Access::{self, Granted, Owner, ReadOnly, ReadWrite};
use quartet_client::rights::ExtraRights;
use quartet_test_support::{random, sized, until, until_true};
use serde_json::json;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};

use super::{MONITOR, OWNER, READER, WRITER, catalog, superuser, texts, two_shards, with_monitor};
use crate::shard::cluster::{Cluster, Layout, connect_as};
use crate::shard::instance::Instance;
use crate::shard::moves::operator::Move;
use crate::shard::users::{edit, session, set_rights, set_users};

const USERS: [&str; 3] = [OWNER, WRITER, READER];
const SECOND: &str = "test_app";
const TABLE: &str = "CREATE TABLE data (id bigint PRIMARY KEY)";
/// Statements for all shards, each with the levels that may run it.
const STATEMENTS: [(&str, &[Access]); 4] = [
    ("SELECT count(*) FROM data", &[Owner, ReadWrite, ReadOnly]),
    ("DELETE FROM data", &[Owner, ReadWrite]),
    ("COMMENT ON TABLE data IS ''", &[Owner]),
    ("CREATE SCHEMA more; DROP SCHEMA more", &[Owner]),
];
const IS_MONITOR: &str = "SELECT pg_has_role(session_user, 'pg_signal_backend', 'MEMBER')::text";

/// A user's level, whether it also has the second database, and whether it is a monitor.
type User = (Access, bool, bool);

fn set(cluster: &Cluster, users: [User; 3]) {
    let user = |(name, (level, has_both, is_monitor)): (_, User)| {
        let also = if has_both { vec![SECOND.to_owned()] } else { Vec::new() };
        (name, level, ExtraRights::new("app", &also, is_monitor))
    };
    set_rights(cluster, &USERS.into_iter().zip(users).map(user).collect::<Vec<_>>());
}

fn with_second_database(users: [User; 3]) -> Cluster {
    let cluster = two_shards();
    for shard in 0..2 {
        edit(&cluster, &format!("database-{shard}.json"), |settings| {
            settings["databases"].as_array_mut().unwrap().push(json!({"name": SECOND, "initSql": TABLE}));
        });
    }
    set(&cluster, users);
    cluster
}

async fn connect(cluster: &Cluster, user: &str, database: &str) -> Result<Client, tokio_postgres::Error> {
    let uri = format!("postgresql://{user}:secret@127.0.0.1:{}/{database}", cluster.ports()[0]);
    let (client, connection) = tokio_postgres::connect(&uri, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Whether a new session can do exactly what the level allows. None: the user does not have this database.
async fn fits(cluster: &Cluster, user: &str, database: &str, level: Option<Access>) -> bool {
    let is_denied = |error: &tokio_postgres::Error| error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE);
    let session = match connect(cluster, user, database).await {
        Ok(session) => session,
        Err(error) => return level.is_none() && is_denied(&error),
    };

    for (sql, allowed) in STATEMENTS {
        let result = session.batch_execute(sql).await;
        let may = level.is_some_and(|level| allowed.contains(&level));
        if result.as_ref().map_or_else(|error| may || !is_denied(error), |()| !may) {
            println!(
                "{user} in {database}: {sql}: {:?}",
                result.map_err(|error| error.as_db_error().map(ToString::to_string))
            );
            return false;
        }
    }
    true
}

async fn check(cluster: &Cluster, users: [User; 3]) {
    println!("{users:?}");
    for (user, (level, has_both, is_monitor)) in USERS.into_iter().zip(users) {
        for (database, level) in [("app", Some(level)), (SECOND, has_both.then_some(level))] {
            let what = format!("{user} is {level:?} in {database}");
            until_true(&what, async || fits(cluster, user, database, level).await).await;
        }

        for instance in cluster.shards.iter().flatten() {
            until_true(&format!("{user} is a monitor: {is_monitor}"), async || {
                let Some(session) = connect_as(user, "secret", &[instance.port]).await else { return false };
                session
                    .query_one(IS_MONITOR, &[])
                    .await
                    .is_ok_and(|row| row.get::<_, String>(0) == is_monitor.to_string())
            })
            .await;
        }
    }

    for instance in cluster.shards.iter().flatten() {
        assert_eq!(catalog::unlisted(&superuser(instance).await).await, [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn users_have_exactly_their_databases_after_any_change_and_a_move() {
    let first = [(Owner, true, false), (Owner, true, false), (ReadOnly, true, true)];
    let mut cluster = with_second_database(first);
    cluster.start_all().await;
    check(&cluster, first).await;

    let mut random = random();
    let drawn = (0..sized(3, 30)).map(|_| {
        let owners_have_both = random.bool();
        [(); 3].map(|()| match [Owner, ReadWrite, ReadOnly, Granted][random.usize(..4)] {
            Owner => (Owner, owners_have_both, false),
            level => (level, random.bool(), random.bool()),
        })
    });
    let chosen = [
        [(ReadWrite, true, true), (Owner, true, false), (Owner, true, false)],
        [(Granted, false, true), (Owner, false, false), (Owner, false, false)],
        [(Owner, true, false), (Granted, true, true), (ReadWrite, false, false)],
    ];
    for users in chosen.into_iter().chain(drawn.collect::<Vec<_>>()).chain([first]) {
        set(&cluster, users);
        check(&cluster, users).await;
    }

    let layout = json!({"shards": 1, "sharding": [], "referenceTables": []});
    assert!(Move::ask(&mut cluster, 1, layout).create().end(false).await);
    check(&cluster, first).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_database_leaves_sessions_and_grants_and_a_removed_one_ends_the_sessions() {
    let narrow = [(Owner, true, false), (Granted, false, false), (ReadOnly, false, false)];
    let mut cluster = with_second_database(narrow);
    cluster.start_all().await;
    let (owner, reader) = (session(&cluster, OWNER).await, session(&cluster, READER).await);
    owner.batch_execute("GRANT DELETE ON data TO cdc, \"second-user\"").await.unwrap();
    let refused = connect(&cluster, READER, SECOND).await.err().unwrap();
    assert!(refused.as_db_error().unwrap().hint().unwrap().contains("alsoDatabases"));

    reader.batch_execute("BEGIN; TABLE data").await.unwrap();
    set(&cluster, [(Owner, true, false), (Granted, true, false), (ReadOnly, true, true)]);
    let mut open = Vec::new();
    for (user, sql) in [(OWNER, "TABLE data"), (WRITER, "SELECT"), (READER, "TABLE data")] {
        open.push(
            until("the user has the second database", async || {
                let session = connect(&cluster, user, SECOND).await.ok()?;
                session.batch_execute(&format!("BEGIN; {sql}")).await.ok().map(|()| session)
            })
            .await,
        );
    }
    reader.batch_execute("COMMIT").await.unwrap();

    owner.batch_execute("BEGIN; TABLE data").await.unwrap();
    set(&cluster, [(Owner, false, false), narrow[1], narrow[2]]);
    for session in open {
        until_true("the session ends", async || session.batch_execute("SELECT").await.is_err()).await;
    }
    for user in USERS {
        until_true("it has lost the database", async || fits(&cluster, user, SECOND, None).await).await;
        let deletes = async || session(&cluster, user).await.batch_execute("DELETE FROM data").await.ok();
        until("it has kept its privileges", deletes).await;
    }
    owner.batch_execute("TABLE data; COMMIT").await.unwrap();

    for (sql, hint) in [("CREATE DATABASE more", Some(true)), ("CREATE ROLE more", None)] {
        let refused = owner.batch_execute(sql).await.unwrap_err();
        assert_eq!(refused.as_db_error().unwrap().hint().map(|it| it.contains("alsoDatabases")), hint);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_owner_who_gets_another_database_loses_the_first() {
    let both = [(Owner, true, false), (Owner, true, false), (ReadOnly, false, false)];
    let mut cluster = with_second_database(both);
    cluster.start_all().await;
    check(&cluster, both).await;

    for shard in 0..2 {
        edit(&cluster, &format!("database-{shard}.json"), |settings| {
            settings["databases"].as_array_mut().unwrap().push(json!({"name": "third", "initSql": TABLE}));
            settings["users"].as_array_mut().unwrap().retain(|user| user["name"] == OWNER);
            settings["users"].as_array_mut().unwrap().push(json!({"name": WRITER, "database": "third"}));
        });
    }
    for (database, level) in [("third", Some(Owner)), ("app", None), (SECOND, None)] {
        until_true(database, async || fits(&cluster, WRITER, database, level).await).await;
    }
}

/// Sets the owners, each with its `database` and then its `alsoDatabases`. Adds a database named `step`.
fn set_owners(cluster: &Cluster, step: &str, owners: &[(&str, &[&str])]) {
    let entries = owners.iter().flat_map(|(name, databases)| {
        databases.iter().map(move |database| json!({"name": name, "database": database}))
    });
    let entries: Vec<_> = entries.collect();
    for shard in 0..cluster.shards.len() {
        edit(cluster, &format!("database-{shard}.json"), |settings| {
            settings["users"] = json!(entries);
            settings["databases"].as_array_mut().unwrap().push(json!({"name": step}));
        });
    }
}

/// The last database is created when all others are done.
async fn until_applied(cluster: &Cluster, step: &str) {
    let created = format!("SELECT datname::text FROM pg_database WHERE datname = '{step}'");
    for instance in cluster.shards.iter().flatten() {
        let admin = superuser(instance).await;
        until(step, async || texts(&admin, &created).await.pop()).await;
    }
}

/// Those of `app`, [`SECOND`] and `third` whose table the user can read.
async fn readable(cluster: &Cluster, user: &str) -> Vec<&'static str> {
    let mut found = Vec::new();
    for database in ["app", SECOND, "third"] {
        let may_read = until("the query is answered or denied", async || {
            let read = async { connect(cluster, user, database).await?.batch_execute("TABLE data").await };
            match read.await {
                Ok(()) => Some(true),
                Err(error) => (error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE)).then_some(false),
            }
        });
        found.extend(may_read.await.then_some(database));
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_database_stays_with_its_owner_and_a_further_one_does_not() {
    let mut cluster = with_second_database([(Owner, false, false); 3]);
    set_users(&cluster, &[(OWNER, Owner), (WRITER, Owner)]);
    for shard in 0..2 {
        edit(&cluster, &format!("database-{shard}.json"), |settings| {
            settings["databases"].as_array_mut().unwrap().push(json!({"name": "third", "initSql": TABLE}));
            settings["users"] = json!([
                {"name": OWNER, "database": "app"},
                {"name": OWNER, "database": SECOND},
                {"name": WRITER, "database": "third"},
            ]);
        });
    }
    cluster.start_all().await;

    // The databases that the two owners list, and those that they can then read.
    let steps: [[&[&str]; 4]; 9] = [
        [&["app", SECOND], &["third"], &["app", SECOND], &["third"]],
        [&["app"], &["third"], &["app"], &["third"]],
        // A first owner keeps its tables, and a later one its membership.
        [&["app"], &["app"], &["app"], &["app", "third"]],
        [&["app"], &["third"], &["app"], &["app", "third"]],
        // That membership must not lead to a further database.
        [&["app", SECOND], &["third"], &["app", SECOND], &["third"]],
        [&["app", SECOND], &["app", SECOND], &["app", SECOND], &["app", SECOND, "third"]],
        [&[SECOND], &["third"], &["app", SECOND], &["third"]],
        // It has become an owner's own database, and then a further one again.
        [&["app"], &["third"], &["app", SECOND], &["third"]],
        [&["app", SECOND], &["third"], &["app", SECOND], &["third"]],
    ];
    for (step, [first, later, of_first, of_later]) in steps.into_iter().enumerate() {
        let step = format!("step_{step}");
        set_owners(&cluster, &step, &[(OWNER, first), (WRITER, later)]);
        until_applied(&cluster, &step).await;
        assert_eq!(readable(&cluster, OWNER).await, of_first, "{step}");
        assert_eq!(readable(&cluster, WRITER).await, of_later, "{step}");
    }

    // A manager that never saw the entry takes the database, also from a user who is removed and returns.
    for instance in cluster.shards.iter_mut().flatten() {
        instance.kill();
    }
    set_owners(&cluster, "absent", &[(WRITER, &["third"])]);
    cluster.shards.iter_mut().flatten().for_each(Instance::start);
    until_applied(&cluster, "absent").await;

    set_owners(&cluster, "returned", &[(OWNER, &["third"]), (WRITER, &["third"])]);
    until_applied(&cluster, "returned").await;
    assert_eq!(readable(&cluster, OWNER).await, ["app", "third"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_monitor_ends_the_queries_of_users_on_every_shard_and_none_of_the_superuser() {
    let mut cluster = two_shards();
    with_monitor(&cluster, true);
    cluster.start_all().await;
    let monitor = session(&cluster, MONITOR).await;
    let reader = session(&cluster, READER).await;
    session(&cluster, OWNER).await.batch_execute("INSERT INTO data VALUES (1), (101)").await.unwrap();

    for (shard, key, function) in
        [(0, 1, "cancel"), (1, 101, "cancel"), (0, 1, "terminate"), (1, 101, "terminate")]
    {
        let owner = session(&cluster, OWNER).await;
        let slow = format!("SELECT pg_sleep(600) FROM data WHERE id = {key}");
        let ending = async {
            let find = format!(
                "SELECT pid::text FROM quartet.activity WHERE shard = {shard} AND usename = 'app' \
                AND wait_event = 'PgSleep' AND query LIKE '%FROM data%'"
            );
            let pid = until("the monitor sees the query", async || texts(&monitor, &find).await.pop()).await;
            assert_eq!(texts(&reader, &find).await, [""; 0]);

            let end = format!(
                "SELECT pg_{function}_backend(pid) FROM quartet.activity WHERE shard = {shard} AND pid = {pid}"
            );
            let refused = reader.batch_execute(&end).await.unwrap_err();
            assert_eq!(refused.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE));
            monitor.batch_execute(&end).await.unwrap();
        };
        let (ended, ()) = tokio::join!(owner.batch_execute(&slow), ending);
        let expected = if function == "cancel" { SqlState::QUERY_CANCELED } else { SqlState::ADMIN_SHUTDOWN };
        assert_eq!(ended.unwrap_err().code(), Some(&expected));
    }

    for sql in [
        "SELECT pg_terminate_backend(pid) FROM quartet.activity WHERE shard = 0 AND usename = 'quartet'",
        "SELECT pg_cancel_backend(pid) FROM quartet.activity WHERE shard = 1 AND usename = 'quartet'",
        "SELECT rolpassword FROM pg_authid",
        "SELECT subconninfo FROM pg_subscription",
        "SELECT current_setting('primary_conninfo')",
        "SELECT pg_read_file('postgresql.conf')",
        "SET ROLE quartet",
        "SET ROLE app",
        "GRANT \"quartet monitor\" TO app",
        "DELETE FROM data",
    ] {
        let refused = monitor.batch_execute(sql).await.unwrap_err();
        assert_eq!(refused.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE), "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_monitor_keeps_no_session_with_the_role_also_on_a_replica() {
    let mut cluster = Cluster::new(&Layout::default());
    with_monitor(&cluster, true);
    cluster.start_all().await;
    let replica = superuser(&cluster.shards[0][1 - cluster.primary(0).await]).await;

    for is_removed in [false, true] {
        with_monitor(&cluster, true);
        let mut sessions = Vec::new();
        for port in [cluster.ports()[0], cluster.shards[0][0].port, cluster.shards[0][1].port] {
            sessions.push(
                until("the monitor has its role", async || {
                    let session = connect_as(MONITOR, "secret", &[port]).await?;
                    session.batch_execute("BEGIN; SET ROLE pg_read_all_stats").await.ok().map(|()| session)
                })
                .await,
            );
        }

        // The replica's manager notices only the loss of a role that it has seen.
        let now = texts(&replica, "SELECT now()::text").await.remove(0);
        let checks = format!(
            "SELECT state FROM pg_stat_activity WHERE query ^@ 'SELECT pg_get_userbyid(member)' AND query_start > '{now}'"
        );
        until_true("the manager has seen the role", async || texts(&replica, &checks).await == ["idle"])
            .await;

        if is_removed {
            set_users(&cluster, &[(OWNER, Owner)]);
        } else {
            with_monitor(&cluster, false);
        }
        for session in sessions {
            until_true("the session ends", async || session.batch_execute("SELECT").await.is_err()).await;
        }
    }
}
