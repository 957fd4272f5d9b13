//! Generated statements of ordinary users. The oracle is the answer of the user's own member.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use quartet_client::additions;
use quartet_client::galera::{MemberState, Privileges};
use quartet_security::Mode;
use quartet_test_support::{random, sized, until, until_true};
use serde_json::json;

use super::OLD;
use super::member::{Cluster, Shape, Spec};

const SPEC: Spec = Spec {
    init_sql: "CREATE TABLE t (id INT PRIMARY KEY, n INT); CREATE TABLE other.t LIKE t; CREATE VIEW v AS SELECT 1; \
        CREATE SEQUENCE s INCREMENT 0 NOCACHE; CREATE SEQUENCE other.s INCREMENT 0 NOCACHE; \
        CREATE FUNCTION f() RETURNS INT RETURN 1; CREATE FUNCTION other.f() RETURNS INT RETURN 1; \
        CREATE ROLE boss, builder; GRANT ALL ON *.* TO boss; GRANT ALL ON other.* TO builder; GRANT builder TO app",
    users: &["app", "reader", "writer", "quartet-console"],
    ..OLD
};
/// `#` is a new number, `DB` a database, and `WHO` an account.
const STATEMENTS: [&str; 22] = [
    "CREATE DEFINER = WHO VIEW v# AS SELECT * FROM t",
    "CREATE OR REPLACE DEFINER = WHO TRIGGER g BEFORE DELETE ON t FOR EACH ROW DO #",
    "ALTER DEFINER = WHO VIEW v AS SELECT #",
    "ALTER VIEW v AS SELECT #",
    "CREATE VIEW v# AS SELECT DB.f()",
    "CREATE DEFINER = WHO PROCEDURE DB.p#() DO 1",
    "CREATE DEFINER = WHO FUNCTION f#() RETURNS INT RETURN 1",
    "CREATE DEFINER = WHO EVENT e# ON SCHEDULE EVERY 1 DAY DO DO 1",
    "CREATE EVENT e# ON SCHEDULE EVERY 1 DAY DISABLE DO DO 1; ALTER EVENT e# RENAME TO DB.r#",
    "CREATE TABLE a# LIKE t; ALTER TABLE a# RENAME DB.b#",
    "CREATE TABLE a# LIKE DB.t; RENAME TABLE a# TO DB.b#",
    "CREATE TABLE a# LIKE t; ALTER TABLE a# ADD FOREIGN KEY (n) REFERENCES DB.t (id)",
    "CREATE TABLE a# (id INT PRIMARY KEY DEFAULT NEXTVAL(DB.s))",
    "CREATE TABLE a# LIKE t; ALTER TABLE a# ALTER n SET DEFAULT NEXTVAL(DB.s)",
    "CREATE TEMPORARY TABLE t (id INT PRIMARY KEY); RENAME TABLE t TO a#, a# TO b#; CREATE TABLE DB.c# LIKE b#",
    "CREATE INDEX i# ON DB.t (n); OPTIMIZE TABLE DB.t; DROP INDEX i# ON DB.t",
    "GRANT boss TO WHO",
    "REVOKE builder FROM app",
    "GRANT ALL ON DB.* TO WHO",
    "SET DEFAULT ROLE boss FOR WHO",
    "SET PASSWORD FOR WHO = PASSWORD(\"old\")",
    "CREATE ROLE r# WITH ADMIN WHO",
];
const ACCOUNTS: [&str; 6] = ["root@localhost", "mysql@localhost", "boss", "writer", "app", "CURRENT_USER"];
const FORMS: [&str; 4] = ["$", "/*!50001 $ */", "EXECUTE IMMEDIATE '$'", "SET STATEMENT sql_mode = '' FOR $"];
const OBJECTS: &str = "SELECT BINARY CONCAT_WS(' ', TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, COLUMN_KEY, COLUMN_DEFAULT) \
    FROM information_schema.COLUMNS WHERE TABLE_SCHEMA IN ('shop', 'other') \
    UNION SELECT CONCAT(TABLE_NAME, DEFINER) FROM information_schema.VIEWS WHERE TABLE_SCHEMA = 'shop' \
    UNION SELECT CONCAT(ACTION_STATEMENT, DEFINER) FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = 'shop' \
    UNION SELECT CONCAT(db, name, definer) FROM mysql.proc WHERE db <> 'sys' UNION SELECT CONCAT(db, name, definer) FROM mysql.event \
    UNION SELECT CONCAT(User, Role) FROM mysql.roles_mapping UNION SELECT CONCAT(User, Db, Drop_priv) FROM mysql.db \
    UNION SELECT CONCAT(User, JSON_REMOVE(Priv, '$.password_last_changed')) FROM mysql.global_priv ORDER BY 1";

#[tokio::test(flavor = "multi_thread")]
async fn what_a_member_refuses_has_no_effect_on_any_member() {
    let mut cluster = Cluster::new(Shape { members: 2, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.config = Privileges::REPLICATION_CONFIG;
    cluster.start_all().await;
    access_levels(&cluster).await;
    extra_rights(&cluster).await;
    generated_statements(&cluster).await;
    let gtid = async |member| cluster.rows(member, "SELECT @@gtid_binlog_pos").await;
    until_true("the GTIDs are equal", async || gtid(0).await == gtid(1).await).await;
    assert_eq!(cluster.expulsions(), 0);

    let mut open = connect(&cluster, 0, "app").await;
    open.query_drop("BEGIN; INSERT INTO t VALUES (9, 9)").await.unwrap();
    let is_measured = async || {
        let metrics = cluster.get(0, "/metrics").await;
        let value =
            |name: &str| metrics.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
        ["oldest_transaction_seconds", "statements_total", "database_size_bytes{database=\"quartet\"}"]
            .iter()
            .all(|name| value(&format!("mariadb_{name} ")) > Some(0))
    };
    until_true("the metrics show the transaction", is_measured).await;
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_the_library_serves_says_so_and_lets_no_consumer_in() {
    let mut cluster = Cluster::new(Shape { members: 2, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.config = Privileges::REPLICATION_CONFIG;
    std::fs::create_dir(cluster.folder().join("0.run/libgalera_quartet.so")).unwrap();
    cluster.start_all().await;
    cluster.limit_users(&[("reader", false, true)]).await;
    for member in 0..2 {
        let write = format!("CREATE TABLE a{member} LIKE t; INSERT INTO a{member} VALUES (1, 7)");
        connect(&cluster, member, "app").await.query_drop(write).await.unwrap();
        assert_eq!(cluster.rows(1 - member, &format!("SELECT n FROM shop.a{member}")).await, ["7"]);
        connect(&cluster, member, "reader").await.query_drop("SHOW MASTER STATUS").await.unwrap_err();
        let message = cluster.report(member).await.unwrap().message.unwrap_or_default();
        assert_eq!(message.starts_with("runs plain Galera"), member == 0, "{message}");
    }
}

async fn access_levels(cluster: &Cluster) {
    let mut owner = connect(cluster, 1, "reader").await;
    cluster.limit_users(&[("reader", true, true), ("app", false, false)]).await;
    until_true("the session with the old privileges ends", async || owner.ping().await.is_err()).await;
    let mut earlier = [connect(cluster, 0, "writer").await, connect(cluster, 1, "writer").await];
    cluster.limit_users(&[("reader", false, false), ("writer", true, false)]).await;
    for session in &mut earlier {
        until_true("the session ends", async || session.ping().await.is_err()).await;
    }
    for (user, is_allowed) in [("quartet-console", true), ("app", false)] {
        let sizes = "SELECT file_size FROM information_schema.innodb_sys_tablespaces";
        assert_eq!(connect(cluster, 1, user).await.query_drop(sizes).await.is_ok(), is_allowed, "{user}");
    }
    // Each statement with the number of users who may run it.
    for (statement, allowed) in [
        ("CREATE TABLE IF NOT EXISTS later (id SERIAL)", 1),
        ("INSERT INTO later VALUES (); DELETE FROM later; DO NEXTVAL(s)", 2),
        ("DO f()", 2),
        ("SELECT * FROM later", 3),
        ("TRUNCATE later", 1),
        ("SELECT * FROM other.t", 0),
        ("SHOW BINARY LOGS", 0),
    ] {
        for (rank, user) in ["app", "writer", "reader"].into_iter().enumerate() {
            let result = connect(cluster, 1, user).await.query_drop(statement).await;
            assert_eq!(result.is_ok(), rank < allowed, "{user}: {statement}: {result:?}");
        }
    }
}

/// `monitor` and `alsoDatabases` are given, and taken away again. An owner's `monitor` is ignored.
async fn extra_rights(cluster: &Cluster) {
    const SEES_OTHERS: &str = "SELECT COUNT(*) > 0 FROM information_schema.PROCESSLIST WHERE USER = 'writer'";
    let levels = [("reader", false, false), ("writer", true, false)];
    let all = json!({"alsoDatabases": ["other"], "monitor": true});
    let given = json!({"extraRights": {"app": all, "writer": {"alsoDatabases": ["other"]}, "reader": all}});

    let (mut earlier, mut on_first) = (Vec::<Conn>::new(), Vec::<Conn>::new());
    for (file, is_given) in [(given, true), (json!({}), false)] {
        cluster.write(additions::FILE, &file.to_string());
        cluster.limit_users(&levels).await;
        for session in earlier.iter_mut().chain(&mut on_first) {
            until_true("the session ends", async || session.ping().await.is_err()).await;
        }

        earlier.clear();
        for user in ["app", "writer", "reader"] {
            earlier.push(connect(cluster, 1, user).await);
            on_first.push(connect(cluster, 0, user).await);
        }
        for (statement, allowed) in [
            ("TRUNCATE other.t", 1),
            ("DELETE FROM other.t", 2),
            ("SELECT * FROM other.t", 3),
            ("CREATE DATABASE more", 0),
            ("CREATE ROLE more", 0),
            ("SELECT * FROM mysql.global_priv", 0),
            ("SELECT * FROM quartet.login", 0),
        ] {
            for (rank, session) in earlier.iter_mut().enumerate() {
                let result = session.query_drop(statement).await;
                assert_eq!(
                    result.is_ok(),
                    is_given && rank < allowed,
                    "user {rank}: {statement}: {result:?}"
                );
            }
        }

        let kill = format!("KILL {}", earlier[1].id());
        assert_eq!(earlier[0].query_first(SEES_OTHERS).await.unwrap(), Some(false));
        assert_eq!(earlier[2].query_first(SEES_OTHERS).await.unwrap(), Some(is_given));
        earlier[2].query_drop(kill).await.unwrap_err();
        earlier[2].query_drop("SELECT * FROM t").await.unwrap();
    }
}

async fn generated_statements(cluster: &Cluster) {
    let (mut random, mut before, mut refused) = (random(), cluster.rows(0, OBJECTS).await, 0);
    for (number, statements) in STATEMENTS.iter().cycle().take(STATEMENTS.len() * sized(2, 12)).enumerate() {
        let mut choose = |choices: &[&'static str]| {
            if number < STATEMENTS.len() { choices[0] } else { choices[random.usize(..choices.len())] }
        };
        let (user, role) = choose(&["app NONE", "app NONE", "app builder", "writer NONE", "reader NONE"])
            .split_once(' ')
            .unwrap();
        let statements =
            statements.replace("WHO", choose(&ACCOUNTS)).replace("DB", choose(&["other", "shop"]));
        let form = choose(&FORMS);
        let mut client = connect(cluster, random.usize(..2), user).await;
        client.query_drop(format!("SET ROLE {role}")).await.unwrap();
        for statement in statements.replace('#', &number.to_string()).split("; ") {
            let statement = form.replace('$', statement);
            let result = client.query_drop(&statement).await;
            println!("{user} as {role}: {statement}: {result:?}");
            let (first, second) = tokio::join!(cluster.rows(0, OBJECTS), cluster.rows(1, OBJECTS));
            assert_eq!(first, second);
            if let Err(error) = result {
                assert!(matches!(error, Error::Server(_)));
                assert_eq!(first, before);
                refused += 1;
                break;
            }
            before = first;
        }
    }
    assert!(refused >= STATEMENTS.len());
}

async fn connect(cluster: &Cluster, member: usize, user: &str) -> Conn {
    let serves =
        async || cluster.report(member).await.filter(|it| it.state == MemberState::Synced && !it.draining);
    until("the member keeps its clients", serves).await;
    cluster.connect(member, user, SPEC.password).await.unwrap()
}
