//! What one MariaDB accepts either gives equal members, or is refused without effect. It never costs a member.
//!
//! An ordinary user runs scripts on a member and on one plain server, which is the oracle. Most of them come from
//! MariaDB's own tests. `QUARTET_DDL_SCRIPTS` sets their number, and `QUARTET_SEED` chooses others.
//! `QUARTET_DDL_ONLY` repeats the scripts whose name has one of its texts, which are separated by commas.

mod sequences;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, OptsBuilder, Row, Value};
use quartet_client::galera::MemberState;
use quartet_security::Mode;
use quartet_test_support::{sized, until};

use super::OLD;
use super::member::{Cluster, Shape, Spec};
use super::mtr::{self, Script, is_ddl, verb};
use super::plain::Plain;

const SPEC: Spec = Spec { init_sql: "DO 1", users: &["app"], ..OLD };
/// With these, a member numbers rows like the plain server, and no event changes them.
const CONFIG: &str = "wsrep_auto_increment_control = OFF\nevent_scheduler = OFF\nwsrep_gtid_mode = ON\n";
const PLAIN_SETUP: &str = "SET GLOBAL character_set_server = utf8mb4, GLOBAL innodb_strict_mode = OFF, \
    GLOBAL system_versioning_alter_history = KEEP, GLOBAL log_bin_trust_function_creators = ON, GLOBAL sync_binlog = 0; \
    CREATE USER app IDENTIFIED BY 'old'";
const GRANTS: &str =
    "GRANT ALL ON `test%`.* TO app; GRANT ALL ON `mysqltest%`.* TO app; GRANT ALL ON `db%`.* TO app";
const DATABASES: &str = "REGEXP '^(test|mysqltest|db)'";
/// Ours, and those of MariaDB for what Galera does not support.
const REFUSALS: [u16; 3] = [1180, 1235, 4165];
const SCRIPT_TIMEOUT: Duration = Duration::from_mins(5);

/// Each follows [`TABLES`]. The cluster must refuse exactly the statements that end with `/* refused */`.
const KNOWN: [&str; 26] = [
    "CREATE VIEW v AS SELECT 1; CREATE VIEW IF NOT EXISTS v AS SELECT 2; \
     EXECUTE IMMEDIATE 'CREATE /*!50001 VIEW IF NOT EXISTS */ v AS SELECT 3'",
    "CREATE TEMPORARY TABLE scratch (id INT PRIMARY KEY); CREATE TABLE a LIKE scratch; INSERT INTO a VALUES (1)",
    "ALTER TABLE keyless ADD at DATETIME(6) NOT NULL DEFAULT NOW(6); \
     BEGIN; UPDATE keyless SET n = n + 1; INSERT INTO t (id) VALUES (9); COMMIT; ALTER TABLE t ADD SYSTEM VERSIONING",
    "SET time_zone = '+13:00'; ALTER TABLE t ADD a DATETIME DEFAULT NOW(); \
     SET time_zone = 'Australia/Lord_Howe'; ALTER TABLE t MODIFY at TIMESTAMP NULL, ADD b TIME(3) DEFAULT CURTIME(3); \
     SET time_zone = DEFAULT; CREATE EVENT e ON SCHEDULE EVERY 1 DAY DO DO 1",
    "ALTER TABLE t ADD u UUID DEFAULT UUID() /* refused */; SET @n = 7; ALTER TABLE t ADD c INT DEFAULT (@n) /* refused */; \
     CREATE EVENT e ON SCHEDULE EVERY @n DAY DO DO 1 /* refused */; ALTER TABLE t ADD c INT DEFAULT (id + 1); \
     ALTER TABLE missing ADD u UUID DEFAULT UUID(); TRUNCATE t; ALTER TABLE t ADD u UUID DEFAULT UUID()",
    "CREATE TABLE a (n INT) WITH SYSTEM VERSIONING PARTITION BY SYSTEM_TIME LIMIT 1 AUTO /* refused */; \
     ALTER TABLE t ADD s BIGINT UNSIGNED AS ROW START, ADD e BIGINT UNSIGNED AS ROW END, \
     ADD PERIOD FOR SYSTEM_TIME (s, e), ADD SYSTEM VERSIONING /* refused */; \
     CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW INSERT/*!INTO*/keyless VALUES (1) /* refused */",
    "CREATE SEQUENCE s START WITH 1 INCREMENT BY 50 NOCACHE; CREATE SEQUENCE IF NOT EXISTS s NOCACHE; DO NEXTVAL(s); \
     ALTER SEQUENCE s INCREMENT BY 2 NOCACHE; CREATE SEQUENCE cached /* refused */; CREATE SEQUENCE own INCREMENT BY 0",
    "ALTER TABLE t ADD number SERIAL; ALTER TABLE keyless ADD id SERIAL PRIMARY KEY",
    "LOCK TABLES t READ; ALTER TABLE t ADD c INT; CREATE TABLE a LIKE t; DROP TABLE keyless, t; DROP DATABASE test; \
     UNLOCK TABLES",
    "SET alter_algorithm = INSTANT; ALTER TABLE t MODIFY at CHAR(30); SET alter_algorithm = DEFAULT, innodb_strict_mode = ON; \
     CREATE TABLE a (id INT PRIMARY KEY) KEY_BLOCK_SIZE = 3",
    "SET sql_notes = OFF, max_error_count = 0; CREATE TABLE t (id INT); DROP VIEW missing",
    "EXECUTE IMMEDIATE 'ALTER TABLE t ADD c INT DEFAULT ?' USING 7; ALTER TABLE t COMMENT 'why?'; \
     EXECUTE IMMEDIATE 'CREATE TABLE a (id INT PRIMARY KEY) SELECT ? AS id' USING 4",
    "CREATE OR REPLACE TABLE t (id INT PRIMARY KEY) SELECT 1 AS id FROM keyless; CREATE TABLE t (id INT PRIMARY KEY); \
     CREATE OR REPLACE TABLE t SELECT missing FROM keyless; CREATE OR REPLACE TABLE t SELECT n FROM keyless; \
     SET autocommit = OFF; EXECUTE IMMEDIATE 'CREATE OR REPLACE TABLE t (KEY (missing)) SELECT 1'; \
     CREATE TABLE t (id INT PRIMARY KEY); CREATE OR REPLACE TABLE t (KEY (missing)) SELECT 1; \
     LOCK TABLES keyless WRITE; CREATE OR REPLACE TABLE keyless (n INT KEY) SELECT 1 AS n UNION ALL SELECT 1; UNLOCK TABLES",
    "CREATE PROCEDURE p() DO 1; ALTER PROCEDURE p COMMENT 'new' /* refused */; CREATE FUNCTION f() RETURNS INT RETURN 1; \
     EXECUTE IMMEDIATE 'ALTER FUNCTION f SQL SECURITY INVOKER' /* refused */; ALTER TABLE t DISCARD TABLESPACE /* refused */; \
     LOCK TABLES t WRITE; ALTER TABLE t DISCARD TABLESPACE /* refused */; UNLOCK TABLES; INSERT INTO t (id) VALUES (3)",
    "CREATE TEMPORARY TABLE a (id INT); RENAME TABLE a TO b; CREATE TABLE c LIKE b; \
     CREATE TEMPORARY TABLE t (id INT); DROP TABLE missing; DROP TABLE t; \
     BEGIN; INSERT INTO keyless VALUES (3); DROP TEMPORARY TABLE b; COMMIT",
    "SET div_precision_increment = 0, default_week_format = 1; \
     ALTER TABLE t ADD a CHAR(20) DEFAULT (id / 3), ADD b INT DEFAULT (WEEK(at)); \
     CREATE PROCEDURE p(n INT) EXECUTE IMMEDIATE CONCAT('SET div_precision', '_increment = ', n); CALL p(9); \
     SET STATEMENT default_week_format = 2 FOR ALTER TABLE t ADD c CHAR(20) DEFAULT (WEEK(at) / 7); \
     SET div_precision_increment = 1 + 1; ALTER TABLE t FORCE /* refused */; SET div_precision_increment = DEFAULT; \
     SET innodb_compression_default = ON; CREATE TABLE a (id INT KEY)",
    "SET old_mode = ''; CREATE TABLE a (c TEXT CHARSET utf8) /* refused */; CREATE TABLE a (c TEXT CHARSET utf8mb3); \
     SET old_mode = DEFAULT; CREATE TABLE b (c TEXT CHARSET utf8)",
    "SET NAMES koi8r; CREATE PROCEDURE `é`() DO 1 /* refused */; CREATE VIEW v (`é`) AS SELECT 1 /* refused */; \
     CREATE PROCEDURE p() DO 'é'; SET NAMES utf8mb4; CREATE PROCEDURE `é`() DO 1",
    "SET wsrep_osu_method = RSU /* refused */; SET STATEMENT wsrep_osu_method = 1 FOR DROP TABLE t /* refused */; \
     SET wsrep_osu_method = TOI; DO CAST('wsrep_OSU_method' AS INT); ALTER TABLE t ADD c INT; \
     CREATE SQL SECURITY INVOKER VIEW v AS SELECT 1; ALTER VIEW v AS SELECT 2",
    "CREATE TABLE a (n INT) WITH SYSTEM VERSIONING PARTITION BY SYSTEM_TIME LIMIT 1 PARTITIONS 3; \
     ALTER TABLE a DROP PARTITION p0 /* refused */; ALTER TABLE a ADD PARTITION PARTITIONS 1",
    "ALTER TABLE t ADD SYSTEM VERSIONING PARTITION BY SYSTEM_TIME LIMIT 1 PARTITIONS 5; UPDATE t SET at = NULL; \
     UPDATE t SET at = '2002-02-02'; DELETE FROM t WHERE id = 1; DELETE HISTORY FROM t /* refused */; \
     EXECUTE IMMEDIATE 'DELETE HISTORY FROM t BEFORE SYSTEM_TIME NOW(6)' /* refused */; \
     ALTER TABLE t PARTITION BY SYSTEM_TIME INTERVAL 1 YEAR PARTITIONS 3; DELETE HISTORY FROM t",
    "CREATE PROCEDURE p() ALTER TABLE t ADD a CHAR(20) DEFAULT (CONCAT(id / 3)); CREATE PROCEDURE idle() DO 1; \
     CREATE PROCEDURE q() EXECUTE IMMEDIATE CONCAT('SET STATEMENT div_precision_increment = ', 0, ' FOR CALL p'); \
     CALL q /* refused */; SET STATEMENT div_precision_increment = 0 FOR CALL idle; ALTER TABLE t FORCE; \
     PREPARE s FROM 'SET STATEMENT div_precision_increment = 0 FOR CALL p'; EXECUTE s /* refused */; \
     SET STATEMENT old_mode = '' FOR EXECUTE IMMEDIATE 'CREATE TABLE a (c TEXT CHARSET utf8)' /* refused */; \
     SET STATEMENT div_precision_increment = 0 FOR CALL p /* refused */; SET STATEMENT max_statement_time = 99 FOR CALL p",
    "LOCK TABLES t WRITE, keyless WRITE; ALTER TABLE t MODIFY id BIGINT AUTO_INCREMENT; ALTER IGNORE TABLE t ADD UNIQUE (at); \
     ALTER TABLE t ADD u UUID DEFAULT UUID() /* refused */; ALTER TABLE keyless ADD id SERIAL /* refused */; \
     UNLOCK TABLES; ALTER TABLE keyless ADD id SERIAL; LOCK TABLES keyless WRITE; ALTER TABLE keyless MODIFY id INT AUTO_INCREMENT",
    "LOCK TABLES t WRITE, keyless WRITE; DELETE FROM t; ALTER TABLE t ADD u UUID DEFAULT UUID(); \
     SET autocommit = OFF; INSERT INTO t (id) VALUES (1); ALTER TABLE t ADD v UUID DEFAULT UUID() /* refused */; \
     DELETE FROM keyless WHERE n = 1; ALTER TABLE keyless ADD id SERIAL; UNLOCK TABLES",
    "ALTER TABLE t ADD u UUID; ALTER TABLE t ADD COLUMN IF NOT EXISTS u UUID DEFAULT UUID(); \
     ALTER TABLE t ADD IF NOT EXISTS (a INT, `U` UUID DEFAULT UUID()), ADD b INT AFTER u; \
     ALTER TABLE t ADD IF NOT EXISTS (u UUID DEFAULT UUID(), c INT CHECK (c > 0), KEY (c), at DATETIME DEFAULT SYSDATE()); \
     ALTER TABLE t ADD IF NOT EXISTS u UUID, ALTER u SET DEFAULT UUID(); \
     ALTER TABLE t ADD IF NOT EXISTS v UUID DEFAULT UUID() /* refused */; \
     ALTER TABLE t DROP u, ADD IF NOT EXISTS u UUID DEFAULT UUID() /* refused */; \
     CREATE TABLE IF NOT EXISTS t (n INT) WITH SYSTEM VERSIONING PARTITION BY SYSTEM_TIME LIMIT 1 AUTO; \
     CREATE TABLE IF NOT EXISTS a (n INT) WITH SYSTEM VERSIONING PARTITION BY SYSTEM_TIME LIMIT 1 AUTO /* refused */",
    // The lock prevents any comparison of the rows.
    "ALTER TABLE keyless ADD UNIQUE k (n); LOCK TABLES keyless WRITE; ALTER TABLE keyless ADD IF NOT EXISTS n SERIAL; \
     ALTER TABLE keyless MODIFY IF EXISTS missing SERIAL; ALTER TABLE keyless CHANGE IF EXISTS missing id SERIAL; \
     ALTER IGNORE TABLE keyless ADD UNIQUE IF NOT EXISTS k (n); UNLOCK TABLES",
];
const TABLES: &str = "CREATE TABLE t (id INT PRIMARY KEY, at DATETIME); CREATE TABLE keyless (n INT); \
    INSERT INTO t VALUES (1, '2001-01-01'), (2, '2020-07-01'); INSERT INTO keyless VALUES (2), (1)";

#[tokio::test(flavor = "multi_thread")]
async fn ddl_gives_equal_members_or_is_refused_without_effect() {
    let number = |name, default| std::env::var(name).map_or(default, |value| value.parse().unwrap());
    let mut random = fastrand::Rng::with_seed(number("QUARTET_SEED", 1));
    let count = number("QUARTET_DDL_SCRIPTS", sized(10, 400)).try_into().unwrap();
    let only = std::env::var("QUARTET_DDL_ONLY").unwrap_or_default();
    let servers = Servers::start().await;

    let known = KNOWN.iter().enumerate().map(|(index, text)| Script {
        name: format!("known script {index}"),
        statements: TABLES.split("; ").chain(text.split("; ")).map(str::to_owned).collect(),
    });
    let mut faults = Vec::new();
    for (index, script) in known.chain(mtr::scripts(&mut random, count)).enumerate() {
        if !only.split(',').any(|part| script.name.contains(part)) {
            continue;
        }
        let member = index % 3;
        println!("{} on member {member}", script.name);
        let replay = servers.replay(&script, member, index < KNOWN.len());
        let replayed = tokio::time::timeout(SCRIPT_TIMEOUT, replay).await;
        if let Err(fault) = replayed.unwrap_or_else(|_| Err("it hangs".into())) {
            println!("FAULT: {fault}");
            faults.push(script.name);
            servers.cluster.recover().await;
        }
    }

    assert_eq!(faults, [""; 0]);
    assert_eq!(servers.cluster.expulsions(), 0);
}

type Fault = Box<dyn std::error::Error>;

struct Servers {
    cluster: Cluster,
    plain: Plain,
}

impl Servers {
    async fn start() -> Self {
        let mut cluster = Cluster::new(Shape { members: 3, sst: "rsync", tls: Mode::Off }, &SPEC).await;
        cluster.config = CONFIG;
        cluster.start_all().await;
        cluster.connect_as_manager(0).await.query_drop(GRANTS).await.unwrap();

        let plain = Plain::start();
        let mut root = plain.connect().await;
        root.query_drop(format!("{PLAIN_SETUP}; {GRANTS}; USE mysql")).await.unwrap();
        for table in ["time_zone", "time_zone_name", "time_zone_transition", "time_zone_transition_type"] {
            let zone = "SELECT Time_zone_id FROM mysql.time_zone_name WHERE Name = 'Australia/Lord_Howe'";
            let query = format!("SELECT * FROM mysql.{table} WHERE Time_zone_id = ({zone})");
            for row in rows(&mut cluster.connect_as_manager(0).await, &query).await.unwrap() {
                root.query_drop(format!("INSERT INTO {table} VALUES ({row})")).await.unwrap();
            }
        }
        Self { cluster, plain }
    }

    async fn replay(&self, script: &Script, member: usize, is_known: bool) -> Result<(), Fault> {
        let mut observers = self.observe().await?;
        let (mut client, mut oracle) = self.connect(member).await?;
        let (mut is_locked, mut is_changed) = (false, false);

        for statement in &script.statements {
            let verb = verb(statement);
            if verb == "DROP" && is_changed && !is_locked {
                compare(&mut observers).await.map_err(|fault| format!("before {statement}: {fault}"))?;
                is_changed = false;
            }

            let found = error_of(&mut client, statement).await?;
            let is_refused = found.as_ref().is_some_and(|(code, _)| REFUSALS.contains(code));
            if is_known && is_refused != statement.ends_with("/* refused */") {
                return Err(format!("{statement}: {found:?}").into());
            }
            if is_refused {
                println!("  refused: {statement}: {found:?}");
                continue;
            }

            let wanted = error_of(&mut oracle, statement).await?;
            if found.is_some() != wanted.is_some() {
                let fault = format!("{statement}: the member answers {found:?}, the plain server {wanted:?}");
                if is_ddl(statement) {
                    return Err(fault.into());
                }
                // Only DDL is tested. From here on, the plain server would be no oracle.
                println!("  {fault}");
                break;
            }
            is_changed |= verb != "DROP";
            is_locked = (is_locked && verb != "UNLOCK") || (verb == "LOCK" && found.is_none());
        }

        tokio::try_join!(client.disconnect(), oracle.disconnect())?;
        compare(&mut observers).await
    }

    /// Connects to the plain server, and then to the members. Removes what the last script has left.
    async fn observe(&self) -> Result<Vec<Conn>, Fault> {
        let mut observers = vec![self.plain.connect().await];
        for member in 0..3 {
            let serves = |report: &quartet_client::galera::MemberReport| {
                report.state == MemberState::Synced && !report.draining
            };
            until("the member keeps its clients", async || self.cluster.report(member).await.filter(serves))
                .await;
            let mut observer = self.cluster.connect_as_manager(member).await;
            observer.query_drop("SET wsrep_sync_wait = 15").await?;
            observers.push(observer);
        }

        for observer in &mut observers[..2] {
            let list =
                format!("SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME {DATABASES}");
            for database in observer.query::<String, _>(list).await? {
                observer
                    .query_drop(format!("SET foreign_key_checks = OFF; DROP DATABASE {}", quote(&database)))
                    .await?;
            }
            observer.query_drop("CREATE DATABASE test").await?;
        }
        for observer in &mut observers {
            observer.query_drop("SELECT COUNT(*) FROM mysql.db").await?;
        }
        Ok(observers)
    }

    async fn connect(&self, member: usize) -> Result<(Conn, Conn), Fault> {
        let mut client = self.cluster.connect(member, "app", SPEC.password).await?;
        client.query_drop("USE test").await?;
        let plain =
            OptsBuilder::default().ip_or_hostname("127.0.0.1").tcp_port(self.plain.port).prefer_socket(false);
        let oracle =
            Conn::new(plain.user(Some("app")).pass(Some(SPEC.password)).db_name(Some("test"))).await?;
        Ok((client, oracle))
    }
}

/// The code and the message.
async fn error_of(connection: &mut Conn, statement: &str) -> Result<Option<(u16, String)>, Fault> {
    match connection.query_drop(statement).await {
        Ok(()) => Ok(None),
        Err(Error::Server(error)) => Ok(Some((error.code, error.message))),
        Err(error) => Err(format!("{statement}: {error}").into()),
    }
}

/// The plain server runs each statement at another time, so its rows do not count.
async fn compare(observers: &mut [Conn]) -> Result<(), Fault> {
    let contents = try_join_all(observers.iter_mut().map(Contents::read)).await?;
    let [plain, first, others @ ..] = &contents[..] else { unreachable!("there are four servers") };

    let mut pairs = vec![("the plain server", &plain.definitions, &first.definitions)];
    for other in others {
        pairs.push(("another member", &other.definitions, &first.definitions));
        pairs.push(("another member", &other.details, &first.details));
    }
    for (server, theirs, ours) in pairs {
        if theirs != ours {
            let (theirs, ours) = (theirs.difference(ours).next(), ours.difference(theirs).next());
            return Err(format!("member 0 has {ours:?}, but {server} has {theirs:?}").into());
        }
    }
    Ok(())
}

#[derive(Default)]
struct Contents {
    definitions: BTreeSet<String>,
    /// Rows, and whatever else can depend on the time.
    details: BTreeSet<String>,
}

impl Contents {
    async fn read(connection: &mut Conn) -> mysql_async::Result<Self> {
        const DEFINITIONS: [&str; 5] = [
            "SCHEMA_NAME, DEFAULT_COLLATION_NAME, SCHEMA_COMMENT FROM information_schema.SCHEMATA WHERE SCHEMA_NAME",
            "TABLE_SCHEMA, TABLE_NAME, VIEW_DEFINITION, CHECK_OPTION, DEFINER, SECURITY_TYPE, ALGORITHM \
             FROM information_schema.VIEWS WHERE TABLE_SCHEMA",
            "TRIGGER_NAME, EVENT_MANIPULATION, EVENT_OBJECT_TABLE, ACTION_ORDER, ACTION_STATEMENT, ACTION_TIMING, \
             SQL_MODE, DEFINER FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA",
            "db, name, type, sql_data_access, is_deterministic, security_type, param_list, returns, body, definer, \
             sql_mode, comment, aggregate FROM mysql.proc WHERE db",
            "db, name, body, definer, interval_value, interval_field, on_completion, comment FROM mysql.event WHERE db",
        ];
        let mut contents = Self::default();
        let events =
            format!("SELECT name, execute_at, starts, ends, time_zone FROM mysql.event WHERE db {DATABASES}");
        contents.details.extend(rows(connection, &events).await?);
        for query in DEFINITIONS {
            contents.definitions.extend(rows(connection, &format!("SELECT {query} {DATABASES}")).await?);
        }

        let list = format!(
            "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_TYPE FROM information_schema.TABLES \
             WHERE TABLE_TYPE <> 'VIEW' AND TABLE_SCHEMA {DATABASES}"
        );
        for (database, name, kind) in connection.query::<(String, String, String), _>(list).await? {
            let table = format!("{}.{}", quote(&database), quote(&name));
            match contents.add_table(connection, &table, &kind).await {
                // Some tests make tables that nobody can read.
                Err(Error::Server(error)) => {
                    contents.definitions.insert(format!("{table}: error {}", error.code));
                }
                result => result?,
            }
        }
        Ok(contents)
    }

    async fn add_table(&mut self, connection: &mut Conn, table: &str, kind: &str) -> mysql_async::Result<()> {
        let created = rows(connection, &format!("SHOW CREATE TABLE {table}")).await?.concat();
        let words: Vec<&str> =
            created.split(' ').filter(|word| !word.starts_with("AUTO_INCREMENT=")).collect();
        // `CREATE TABLE … SELECT` can leave out a default that means nothing.
        let definition = format!("{table} {}", words.join(" ").replace(" DEFAULT NULL", ""));
        let has_time = definition.contains("STARTS TIMESTAMP");
        if has_time { &mut self.details } else { &mut self.definitions }.insert(definition);
        if kind == "SEQUENCE" {
            return Ok(());
        }

        // Virtual columns are not stored, and can be random.
        let columns: Vec<Row> =
            connection.query(format!("SHOW COLUMNS FROM {table} WHERE Extra NOT LIKE 'VIRTUAL%'")).await?;
        let mut names: Vec<String> =
            columns.iter().map(|column| quote(&column.get::<String, _>("Field").unwrap())).collect();
        names.push("1".into());
        let history = if kind == "SYSTEM VERSIONED" { "FOR SYSTEM_TIME ALL" } else { "" };
        let mut found =
            rows(connection, &format!("SELECT {} FROM {table} {history}", names.join(", "))).await?;
        found.sort();

        self.details
            .extend(found.iter().enumerate().map(|(index, row)| format!("{table}, row {index}: {row}")));
        Ok(())
    }
}

/// Each row as a list of literals.
async fn rows(connection: &mut Conn, query: &str) -> mysql_async::Result<Vec<String>> {
    let literals = |row: Row| {
        row.unwrap().iter().map(|value: &Value| value.as_sql(false)).collect::<Vec<_>>().join(", ")
    };
    connection.query_map(query, literals).await
}

fn quote(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}
