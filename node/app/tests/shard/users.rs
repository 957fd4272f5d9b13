//! Access levels, through random changes of the spec and after a restore.

use quartet_client::additions::{self, Additions};
use quartet_client::rights::Access::{self, Owner, ReadOnly, ReadWrite};
use quartet_client::rights::{ExtraRights, UserAccess};
use quartet_test_support::{random, sized, until, until_true};
use serde_json::{Value, json};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::cluster::{Cluster, Layout, connect_as};

const USERS: [&str; 3] = ["app", "second-user", "cdc"];
pub(super) const TABLES: &str = "CREATE TABLE data (id bigserial PRIMARY KEY, n int); \
    CREATE SCHEMA other; CREATE TABLE other.notes (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY); CREATE VIEW other.seen AS TABLE other.notes";
/// Statements, each with the levels that may run it.
const STATEMENTS: [(&str, &[Access]); 15] = [
    ("SELECT count(*) FROM data a JOIN data b ON a.n = b.id, other.seen", &[Owner, ReadWrite, ReadOnly]),
    ("SELECT last_value FROM data_id_seq", &[Owner, ReadWrite, ReadOnly]),
    ("INSERT INTO data (n) VALUES (1), (2), (3)", &[Owner, ReadWrite]),
    ("UPDATE data SET n = n + 1", &[Owner, ReadWrite]),
    ("DELETE FROM data WHERE n > 3", &[Owner, ReadWrite]),
    ("INSERT INTO other.notes DEFAULT VALUES", &[Owner, ReadWrite]),
    ("INSERT INTO quartet.decisions (id) VALUES (gen_random_uuid())", &[Owner, ReadWrite]),
    ("TRUNCATE other.notes", &[Owner]),
    ("ALTER TABLE data ALTER n SET DEFAULT 1", &[Owner]),
    ("CREATE TABLE more (); DROP TABLE more", &[Owner]),
    ("CREATE TABLE other.more (); DROP TABLE other.more", &[Owner]),
    ("CREATE SCHEMA more; DROP SCHEMA more", &[Owner]),
    ("CREATE PUBLICATION more FOR TABLE data; DROP PUBLICATION more", &[Owner]),
    ("SELECT rolpassword FROM pg_authid", &[]),
    ("SET ROLE quartet", &[]),
];

/// Changes a JSON file of the members.
pub(super) fn edit(cluster: &Cluster, name: &str, change: impl FnOnce(&mut Value)) {
    let file = cluster.folder.path().join(name);
    let mut value = std::fs::read(&file).map_or(Value::Null, |text| serde_json::from_slice(&text).unwrap());
    change(&mut value);
    std::fs::write(file.with_extension("new"), value.to_string()).unwrap();
    std::fs::rename(file.with_extension("new"), file).unwrap();
}

pub(super) fn set_levels(cluster: &Cluster, levels: [Access; 3]) {
    let users: Vec<_> = USERS.into_iter().zip(levels).collect();
    set_users(cluster, &users);
}

pub(super) fn set_users(cluster: &Cluster, users: &[(&str, Access)]) {
    let plain: Vec<_> = users.iter().map(|&(name, level)| (name, level, ExtraRights::default())).collect();
    set_rights(cluster, &plain);
}

/// Writes the files as the operator does. All have the password `secret`, and `cdc` is a replication user.
pub(super) fn set_rights(cluster: &Cluster, users: &[(&str, Access, ExtraRights)]) {
    for (name, ..) in users {
        let password = cluster.folder.path().join("passwords").join(name);
        std::fs::write(password.with_extension("new"), "secret").unwrap();
        std::fs::rename(password.with_extension("new"), password).unwrap();
    }

    let mut added = Additions::default();
    for (name, level, extra) in users {
        added.add_user(name, UserAccess::new("app", *level, *name == "cdc"));
        added.add_extra_rights(name, extra.clone());
    }
    edit(cluster, &format!("passwords/{}", additions::FILE), |all| {
        for field in ["users", "extraRights"] {
            all[field] = json!(added)[field].take();
        }
    });

    let owners = || users.iter().filter(|(_, level, _)| *level == Owner);
    edit(cluster, "sharding.json", |settings| settings["users"] = owners().map(|(name, ..)| *name).collect());
    for shard in 0..cluster.shards.len() {
        let entries = owners().flat_map(|(name, _, extra)| {
            extra
                .databases("app")
                .into_iter()
                .map(move |database| json!({"name": name, "database": database}))
        });
        edit(cluster, &format!("database-{shard}.json"), |settings| settings["users"] = entries.collect());
    }
}

pub(super) async fn session(cluster: &Cluster, user: &str) -> Client {
    until("the user can log in", async || connect_as(user, "secret", &cluster.ports()).await).await
}

/// Rights may take a moment to arrive, but a new session never has more than its level.
pub(super) async fn check_levels(cluster: &Cluster, levels: [Access; 3]) {
    for (user, level) in USERS.into_iter().zip(levels) {
        until_true(&format!("{user} is {level:?}"), async || {
            let (session, mut fits) = (session(cluster, user).await, true);
            for (sql, allowed) in STATEMENTS {
                match session.batch_execute(sql).await {
                    Ok(()) => assert!(allowed.contains(&level), "{user} is {level:?}, and has run {sql}"),
                    Err(error)
                        if !allowed.contains(&level)
                            && error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {}
                    Err(error) => {
                        println!("{user}: {sql}: {:?}", error.as_db_error().map(ToString::to_string));
                        fits = false;
                    }
                }
            }
            fits
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn users_have_exactly_their_levels_after_any_change() {
    let tables = serde_json::from_value(json!([{"table": "data", "column": "id", "hash": {}}])).unwrap();
    let mut cluster =
        Cluster::new(&Layout { shards: vec![1, 1], init_sql: "SELECT", tables, ..Layout::default() });
    set_levels(&cluster, [Owner, Owner, ReadOnly]);
    cluster.start_all().await;
    let early = session(&cluster, USERS[1]).await;
    early.batch_execute(TABLES).await.unwrap();
    session(&cluster, "cdc").await.batch_execute(STATEMENTS[0].0).await.unwrap();
    let own_grants = "GRANT ALL ON data TO SESSION_USER; GRANT ALL ON SCHEMA other TO SESSION_USER";
    early.batch_execute(own_grants).await.unwrap();
    early.batch_execute("BEGIN; DELETE FROM data").await.unwrap();

    let mut random = random();
    let drawn = (0..sized(1, 20)).map(|_| [(); 3].map(|()| [Owner, ReadWrite, ReadOnly][random.usize(..3)]));
    let up_and_down =
        [[ReadWrite, ReadOnly, ReadOnly], [ReadOnly, Owner, ReadWrite], [ReadOnly, ReadOnly, ReadWrite]];
    for levels in up_and_down.into_iter().chain(drawn) {
        println!("{levels:?}");
        set_levels(&cluster, levels);
        check_levels(&cluster, levels).await;
        assert!(early.batch_execute("DELETE FROM data").await.is_err(), "a session has kept its rights");
    }
    let elsewhere =
        format!("host=127.0.0.1 port={} user=cdc password=secret dbname=postgres", cluster.ports()[0]);
    let refused = tokio_postgres::connect(&elsewhere, tokio_postgres::NoTls).await.err().unwrap();
    assert_eq!(refused.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE));
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_has_the_levels_of_the_new_spec_and_no_old_change_stream() {
    use super::backups::{KIND, begin, version, waiting};
    use super::streams::{create_slot, is_lost};
    use crate::bucket::{Server, back_up, set_target};

    let layout = || Layout { shards: vec![1], init_sql: TABLES, ..Layout::default() };
    let (server, old) = tokio::join!(Server::start(), Cluster::start(layout()));
    set_levels(&old, [Owner, ReadWrite, ReadOnly]);
    create_slot(&old, "events").await;
    let (target, restore) = (server.target(KIND, "old"), server.restore(KIND, "latest"));
    set_target(old.folder.path(), &target);
    back_up(&old.routers[0].admin(), &target).await.unwrap();
    let mut new = waiting(&layout(), &restore, &version(&old).await);
    drop(old);
    set_levels(&new, [ReadOnly, Owner, ReadOnly]);
    begin(&mut new, &restore).await.unwrap();
    check_levels(&new, [ReadOnly, Owner, ReadOnly]).await;
    is_lost(&new, "events").await;
}
