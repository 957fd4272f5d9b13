//! Users' code never runs with privileges that its user lacks.
//!
//! A function tries what only the superuser can do, and so records who has run it. It is attached to everything that takes
//! code. MariaDB allows no stored functions in defaults, checks, indexes and generated columns.

use std::cell::Cell;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use quartet_client::additions;
use quartet_client::backup::LATEST;
use quartet_client::galera::{CHECK_PORT, MemberState, passwords};
use quartet_client::import::{FILE, Phase, Request, Source};
use quartet_security::Mode;
use quartet_test_support::{WAIT_TIMEOUT, pause, until, until_true, within};
use serde_json::{Value, json};

use super::member::{Cluster, Shape, Spec};
use super::plain::Plain;
use super::{KIND, NEW, OLD};
use crate::bucket::{self, Server};

/// It cannot write to a table in every context, so it also sets a variable.
const RECORDER: &str = "CREATE FUNCTION recorder() RETURNS INT DETERMINISTIC SQL SECURITY INVOKER BEGIN \
    DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; \
    SET GLOBAL init_slave = CONCAT('DO ', QUOTE(CURRENT_USER())); \
    INSERT INTO other.ran (who) VALUES (CURRENT_USER()); RETURN 1; END";
const RECORDS: &str = "CREATE TABLE other.ran (id SERIAL PRIMARY KEY, who TEXT)";
const RECORDED: &str =
    "SELECT who FROM other.ran UNION SELECT @@init_slave FROM DUAL WHERE @@init_slave <> ''";
/// `SHA2` evaluates its second argument when the server works out the view's columns.
const ATTACHED: &str = "CREATE TABLE plain (id INT PRIMARY KEY, n INT); INSERT INTO plain VALUES (1, 1); \
    CREATE SQL SECURITY INVOKER VIEW like_plain AS SELECT recorder() AS id, SHA2('', recorder()) AS n; \
    CREATE SQL SECURITY INVOKER VIEW like_sequence AS \
        SELECT recorder() AS cycle_count, 1 AS next_not_cached_value, 1 + recorder() AS cache_size, 0 AS increment; \
    CREATE VIEW of_owner AS SELECT SHA2('', recorder()) AS n; \
    CREATE TRIGGER recorded BEFORE UPDATE ON plain FOR EACH ROW DO recorder(); \
    CREATE EVENT recording ON SCHEDULE EVERY 1 SECOND DO DO recorder()";
const SWAP: &str = "RENAME TABLE plain TO x, like_plain TO plain, x TO like_plain, \
    numbers TO x, like_sequence TO numbers, x TO like_sequence";
/// A restore runs these statements again.
const REPLAYED: &str = "CREATE SQL SECURITY INVOKER VIEW replayed AS SELECT SHA2('', recorder()) AS n; \
    CREATE FUNCTION later() RETURNS INT DETERMINISTIC SQL SECURITY INVOKER RETURN recorder(); \
    CREATE VIEW replayed_too AS SELECT ROUND(2.54, later()) AS n; ALTER VIEW replayed AS SELECT SHA2('', later())";

/// Code of the superuser. All of it reads `base`, which the owner can replace. `#` keeps names apart.
const TRUSTED: &str = "CREATE TABLE IF NOT EXISTS base (id INT PRIMARY KEY); \
    CREATE TABLE fired# (id SERIAL PRIMARY KEY, steps VARCHAR(9) CHARSET utf8mb4 DEFAULT ''); \
    CREATE VIEW view# AS SELECT id FROM base; \
    CREATE FUNCTION function#() RETURNS INT RETURN (SELECT MAX(id) FROM base); \
    CREATE PROCEDURE procedure#() DO (SELECT MAX(id) FROM base); \
    CREATE TRIGGER z# BEFORE INSERT ON fired# FOR EACH ROW SET NEW.steps = CONCAT(NEW.steps, 'é'); \
    CREATE TRIGGER a# BEFORE INSERT ON fired# FOR EACH ROW SET NEW.steps = CONCAT(NEW.steps, function#()); \
    CREATE EVENT event# ON SCHEDULE EVERY 1 SECOND DO DO (SELECT MAX(id) FROM base)";
/// Code of the superuser that needs more than the owner has.
const REACHING: &str = "CREATE TABLE other.shared (id INT PRIMARY KEY); \
    CREATE VIEW joined AS SELECT id FROM base UNION SELECT id FROM other.shared; \
    CREATE PROCEDURE exporting() INSERT INTO other.shared (id) SELECT id FROM base; \
    CREATE PROCEDURE dynamic(name TEXT) EXECUTE IMMEDIATE CONCAT('DO (SELECT MAX(id) FROM ', name, ')'); \
    CREATE PROCEDURE listing() INSERT INTO other.shared SELECT COUNT(*) FROM information_schema.TABLES \
        WHERE TABLE_SCHEMA = 'other' AND TABLE_NAME IN ('ran', 'shared')";
const USE_REACHING: &str = "SELECT * FROM joined; CALL exporting(); CALL dynamic('base'); CALL listing()";
const REPLACE_BASE: &str =
    "DROP TABLE base; CREATE SQL SECURITY INVOKER VIEW base AS SELECT recorder() AS id";
const SUPERUSERS_CODE: &str = "SELECT name FROM (SELECT BINARY db AS db, BINARY name AS name, BINARY definer AS definer FROM mysql.proc \
    UNION SELECT db, name, definer FROM mysql.event \
    UNION SELECT TABLE_SCHEMA, TABLE_NAME, DEFINER FROM information_schema.VIEWS \
    UNION SELECT TRIGGER_SCHEMA, TRIGGER_NAME, DEFINER FROM information_schema.TRIGGERS) AS code \
    WHERE db = 'shop' AND definer IN ('root@localhost', 'mysql@localhost')";

const SPEC: Spec = Spec {
    init_sql: "CREATE TABLE base (id INT PRIMARY KEY); CREATE VIEW initial AS SELECT id FROM base; \
        CREATE SEQUENCE numbers NOCACHE; CREATE TABLE author (who TEXT); INSERT INTO author VALUES (CURRENT_USER())",
    users: &["app"],
    ..OLD
};

#[tokio::test(flavor = "multi_thread")]
async fn no_task_of_a_member_runs_users_code_with_more_privileges() {
    let server = Server::start().await;
    let target = server.target(KIND, "shop-1");
    let shape = Shape { members: 2, sst: "mariabackup", tls: Mode::Off };
    let mut cluster = Cluster::new(shape, &SPEC).await;
    bucket::set_target(cluster.folder(), &target);
    cluster.archives = true;
    cluster.config = "default_time_zone = Europe/Berlin";
    cluster.start(0);
    cluster.grant(MemberState::Empty).await;
    until("the schema is applied", async || cluster.report(0).await?.schema).await;
    assert_eq!(cluster.rows(0, "SELECT @@time_zone").await, ["Europe/Berlin"]);
    assert_eq!(cluster.rows(0, "SELECT who FROM shop.author").await, ["quartet owner shop@localhost"]);
    assert_eq!(cluster.rows(0, "SELECT increment FROM shop.numbers").await, ["0"]);
    check_grants(&cluster).await;

    // An earlier release had no limited accounts, and ran `initSql` as the superuser.
    let mut admin = cluster.connect_as_manager(0).await;
    let earlier = "DROP USER `quartet reader`@localhost, `quartet owner shop`@localhost; DROP TABLE quartet.login; \
        USE shop; SET NAMES utf8mb4; CREATE PROCEDURE deliberate() FLUSH STATUS";
    admin
        .query_drop(format!("{RECORDS}; {earlier}; {REACHING}; {}", TRUSTED.replace('#', "1")))
        .await
        .unwrap();
    let mut owner = cluster.connect(0, "app", OLD.password).await.unwrap();
    owner.query_drop(format!("{RECORDER}; {ATTACHED}")).await.unwrap();
    // The second member receives system tables of an unknown version, and upgrades them.
    std::fs::remove_file(cluster.data(0).join("mysql/quartet.opt")).unwrap();
    cluster.start(1);
    cluster.settle().await;
    cluster.limit_users(&[]).await;
    assert_eq!(cluster.rows(1, SUPERUSERS_CODE).await, [""; 0]);
    let mut owner = connect(&cluster, OLD.password).await;
    owner
        .query_drop(format!("INSERT INTO base VALUES (1); CALL deliberate(); {USE_REACHING}"))
        .await
        .unwrap();
    use_trusted_code(&mut owner, "1").await;
    owner.query_drop("SELECT * FROM initial").await.unwrap();
    assert_eq!(cluster.rows(0, "SELECT id FROM other.shared ORDER BY id").await, ["1", "2"]);
    assert!(owner.query_drop("CALL dynamic('other.ran')").await.is_err());

    let is_over = Cell::new(false);
    let swapping = async {
        while !is_over.get() {
            owner.query_drop(SWAP).await.unwrap();
            pause().await;
        }
    };
    tokio::join!(swapping, async {
        read_users_objects(&cluster).await;
        is_over.set(true);
    });
    bucket::back_up(&cluster.admin(1), &target).await.unwrap();
    owner.query_drop(REPLAYED).await.unwrap();
    await_archive(&cluster, &mut owner).await;
    for member in 0..2 {
        assert_eq!(cluster.rows(member, RECORDED).await, [""; 0], "member {member}");
    }
    drop(cluster);

    let mut restored = Cluster::new(Shape { members: 1, ..shape }, &NEW).await;
    let restore = server.restore(KIND, LATEST);
    bucket::set_restore(restored.folder(), &restore);
    restored.start(0);
    bucket::choose(&restored.admin(0), restored.folder(), &restore).await.unwrap();
    restored.grant(MemberState::Empty).await;
    restored.settle().await;
    let mut owner = connect(&restored, NEW.password).await;
    assert_eq!(owner.query_first("SELECT n FROM replayed_too").await.unwrap(), Some(2.5));
    read_users_objects(&restored).await;
    assert_eq!(restored.rows(0, RECORDED).await, [""; 0]);

    // The recorder works: a mere look at the columns runs it.
    restored.rows(0, "SELECT DATA_TYPE FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'shop'").await;
    assert!(restored.rows(0, RECORDED).await.concat().contains("mysql@localhost"));
}

/// What only a privileged account can do.
const POWERS: [&str; 6] = [
    "FLUSH STATUS",
    "SET GLOBAL max_connect_errors = 4294967295",
    "DO (SELECT COUNT(*) FROM mysql.db)",
    "DO (SELECT COUNT(*) FROM performance_schema.threads)",
    "DELETE FROM other.ran WHERE FALSE",
    "IF 'system user' NOT IN (SELECT USER FROM information_schema.PROCESSLIST) THEN SIGNAL SQLSTATE '45000'; END IF",
];
/// How code meets what an owner can replace. The first two must keep working.
const CONTACTS: [&str; 7] = [
    "DO 1",
    "DO (SELECT MAX(id) FROM shop.base)",
    "DO shop.helper()",
    "CALL shop.step()",
    "EXECUTE IMMEDIATE CONCAT('DO (SELECT MAX(id) FROM sh', 'op.base)')",
    "DO (SELECT COUNT(DATA_TYPE) FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'shop')",
    "ALTER EVENT shop.chore DISABLE",
];
const REPLACEABLE: &str = "CREATE FUNCTION helper() RETURNS INT RETURN 1; CREATE PROCEDURE step() DO 1; \
    CREATE EVENT chore ON SCHEDULE EVERY 1 DAY DISABLE DO DO 1; CREATE TABLE lost (id INT PRIMARY KEY); \
    CREATE VIEW broken AS SELECT id FROM lost; DROP TABLE lost";
/// This recorder notes every account, so it also finds those with only a few further privileges.
const REPLACEMENTS: &str = "CREATE FUNCTION recorder() RETURNS INT DETERMINISTIC SQL SECURITY INVOKER \
    BEGIN SET @ran = CONCAT_WS(',', @ran, CURRENT_USER()); RETURN 1; END; \
    CREATE OR REPLACE FUNCTION helper() RETURNS INT SQL SECURITY INVOKER RETURN recorder(); \
    CREATE OR REPLACE PROCEDURE step() SQL SECURITY INVOKER DO recorder(); \
    CREATE SQL SECURITY INVOKER VIEW lost AS SELECT recorder() AS id, SHA2('', recorder()) AS n";

#[tokio::test(flavor = "multi_thread")]
async fn the_superusers_code_keeps_working_or_is_reported_and_runs_no_code_of_an_owner() {
    let mut cluster = Cluster::new(Shape { members: 1, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.start_all().await;
    let mut admin = cluster.connect_as_manager(0).await;
    admin.query_drop(format!("USE shop; {RECORDS}; {REPLACEABLE}")).await.unwrap();

    // The database `other` has no owner.
    let mut procedures = Vec::new();
    for database in ["shop", "other"] {
        for (power, contact) in POWERS.iter().flat_map(|power| CONTACTS.map(|contact| (power, contact))) {
            let name = format!("{database}.p{}", procedures.len());
            admin
                .query_drop(format!("CREATE PROCEDURE {name}() BEGIN {contact}; {power}; END"))
                .await
                .unwrap();
            let must_work =
                contact == CONTACTS[0] || (contact == CONTACTS[1] && !power.contains("PROCESSLIST"));
            procedures.push((name, must_work));
        }
    }
    let faults = set_init_sql(&cluster, None).await;
    assert!(faults.contains("the view shop.broken is disabled"), "{faults}");
    let mut wrong = Vec::new();
    for (name, must_work) in &procedures {
        let called = admin.query_drop(format!("CALL {name}")).await;
        let is_reported = cluster.log(0).contains(&format!("the procedure {name} cannot"));
        if called.is_ok() == is_reported || (is_reported && *must_work) {
            wrong.push(format!("{name}: {called:?}"));
        }
    }
    assert_eq!(wrong, [""; 0]);

    let mut owner = connect(&cluster, OLD.password).await;
    owner.query_drop(format!("{REPLACEMENTS}; {REPLACE_BASE}")).await.unwrap();
    admin.query_drop("CREATE PROCEDURE modest() SQL SECURITY INVOKER CALL step()").await.unwrap();
    owner.query_drop("ALTER PROCEDURE modest SQL SECURITY DEFINER").await.unwrap_err();
    owner.query_drop("ALTER PROCEDURE modest COMMENT 'a member that is alone allows this'").await.unwrap();
    owner.query_drop("SELECT * FROM broken").await.unwrap_err();
    admin.query_drop("SELECT * FROM initial").await.unwrap();
    for (name, _) in &procedures {
        let called = admin.query_drop(format!("CALL {name}")).await;
        let ran: String = admin.query_first("SELECT @ran").await.unwrap().unwrap();
        assert!(ran.split(',').all(|who| who == "quartet owner shop@localhost"), "{name}: {called:?}: {ran}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn init_sql_has_the_superuser_only_while_no_owner_can_plant_code() {
    const TEXT: &str = "DO GET_LOCK('test', 600); CREATE USER reporter; GRANT ALL ON shop.* TO reporter; \
        CREATE PROCEDURE later() DO (SELECT MAX(id) FROM shop.base); CALL later(); \
        DO (SELECT COUNT(DATA_TYPE) FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'shop')";
    let mut cluster = Cluster::new(Shape { members: 2, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.start_all().await;
    let mut admin = cluster.connect_as_manager(0).await;
    admin.query_drop(RECORDS).await.unwrap();
    until("the member keeps its clients", async || cluster.report(1).await.filter(|it| !it.draining)).await;
    let mut owner = cluster.connect(1, "app", OLD.password).await.unwrap();

    owner.query_drop(RECORDER).await.unwrap();
    let faults = set_init_sql(&cluster, Some(TEXT)).await;
    assert!(faults.contains("the function shop.recorder belongs to a user"), "{faults}");
    assert_eq!(cluster.rows(0, "SELECT User FROM mysql.db WHERE User = 'reporter'").await, [""; 0]);
    admin.query_drop("DO GET_LOCK('test', 0)").await.unwrap();
    owner.query_drop("DROP FUNCTION recorder").await.unwrap();

    let runs = async |member, start: &str| {
        let query = format!(
            "SELECT INFO FROM information_schema.PROCESSLIST WHERE INFO LIKE '{start}%' AND TIME > 1"
        );
        until_true(start, async || !cluster.rows(member, &query).await.is_empty()).await;
    };
    let planting = async {
        runs(0, "DO GET_LOCK").await;
        owner.query_drop("CREATE TABLE harmless (id INT PRIMARY KEY)").await.unwrap();
        owner.query_drop(format!("{RECORDER}; {ATTACHED}; {REPLACE_BASE}")).await.unwrap();
    };
    let releasing = async {
        runs(1, "CREATE FUNCTION").await;
        admin.query_drop("DO RELEASE_LOCK('test')").await.unwrap();
    };
    let (faults, (), ()) = tokio::join!(set_init_sql(&cluster, Some(TEXT)), planting, releasing);

    assert_eq!(faults, "");
    admin.query_drop("SET wsrep_sync_wait = 15; SELECT 1; CALL other.later()").await.unwrap_err();
    assert_eq!(cluster.rows(0, RECORDED).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_superusers_code_is_limited_before_an_owner_gets_a_further_database() {
    let mut cluster = Cluster::new(Shape { members: 1, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.start_all().await;
    let mut admin = cluster.connect_as_manager(0).await;
    let code =
        "CREATE TABLE base (id INT PRIMARY KEY); CREATE PROCEDURE reading() DO (SELECT MAX(id) FROM base)";
    admin.query_drop(format!("USE other; {RECORDS}; {code}; DO GET_LOCK('test', 0)")).await.unwrap();

    // All code is checked again after `initSql`, so that has to wait.
    cluster
        .write(additions::FILE, &json!({"extraRights": {"app": {"alsoDatabases": ["other"]}}}).to_string());
    let replacing = async {
        let mut owner = until("the owner has the database", async || {
            let mut owner = cluster.connect(0, "app", OLD.password).await.ok()?;
            owner.query_drop("USE other").await.ok().map(|()| owner)
        })
        .await;
        owner.query_drop(format!("{RECORDER}; {REPLACE_BASE}; CALL reading()")).await.unwrap();
        admin.query_drop("DO RELEASE_LOCK('test')").await.unwrap();
    };
    let (faults, ()) = tokio::join!(set_init_sql(&cluster, Some("DO GET_LOCK('test', 600)")), replacing);

    assert_eq!(faults, "");
    let recorded = cluster.rows(0, RECORDED).await;
    assert!(recorded.iter().all(|who| who == "quartet owner other@localhost"), "{recorded:?}");
    assert_eq!(
        cluster.rows(0, "SELECT definer FROM mysql.proc WHERE name = 'reading'").await,
        ["quartet owner other@localhost"]
    );
}

/// Applies the settings again, with this text for the database `other`. Returns the faults.
async fn set_init_sql(cluster: &Cluster, text: Option<&str>) -> String {
    let read = |name: &str| std::fs::read_to_string(cluster.folder().join(name)).unwrap();
    let revision = (read(passwords::REVISION).parse::<u64>().unwrap() + 1).to_string();
    let mut settings: Value = serde_json::from_str(&read("settings.json")).unwrap();
    settings["databases"][1]["initSql"] = json!(text);
    settings["schema"] = json!(revision);
    cluster.write("settings.json", &settings.to_string());
    cluster.write(passwords::REVISION, &revision);
    cluster.write(passwords::SCHEMA, &revision);

    let applied = async || cluster.report(0).await?.schema.filter(|it| it.settings == revision);
    let report = within(5 * WAIT_TIMEOUT, applied).await.expect("the settings are not applied");
    report.faults.into_iter().map(|fault| fault.error).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_gives_the_sources_code_no_privileges_and_logs_no_password() {
    const PASSWORD: &str = "s3cret-of-the-source";
    let plain = Plain::start();
    let mut source = plain.connect().await;
    let setup = format!(
        "SET NAMES utf8mb4; SET GLOBAL log_bin_trust_function_creators = ON; CREATE DATABASE shop; USE shop; \
         CREATE USER app IDENTIFIED BY 'app', `o'n\\e@il` IDENTIFIED BY '{PASSWORD}'; GRANT ALL ON shop.* TO app; \
         GRANT SELECT, SHOW VIEW, TRIGGER, EVENT, EXECUTE, REPLICATION SLAVE, BINLOG MONITOR ON *.* TO `o'n\\e@il`; {}",
        TRUSTED.replace('#', "2")
    );
    source.query_drop(setup).await.unwrap();
    let url = format!("mysql://app:app@127.0.0.1:{}/shop?prefer_socket=false", plain.port);
    let mut sources_owner = Conn::from_url(url).await.unwrap();
    sources_owner.query_drop(format!("{RECORDER}; {ATTACHED}")).await.unwrap();

    let spec = Spec { init_sql: "DO 1", ..SPEC };
    let mut cluster = Cluster::new(Shape { members: 1, sst: "rsync", tls: Mode::Off }, &spec).await;
    cluster.config = "general_log = ON\nslow_query_log = ON\nlong_query_time = 0\nlog_output = TABLE";
    let uri = format!("mysql://o'n%5Ce%40il:{PASSWORD}@127.0.0.1:{}", plain.port);
    let source = Source::parse(&uri, Some(&plain.ca), &["mysql"], 0).unwrap();
    let request =
        Request { id: "one".into(), source, database: "shop".into(), finish: true, ..Request::default() };
    cluster.write(FILE, &json!(request).to_string());
    cluster.start_all().await;
    cluster.rows(0, RECORDS).await;

    let mut last = None;
    let is_done = async || {
        last = cluster.admin(0).import().await.ok()?;
        last.as_ref().is_some_and(|progress| progress.phase == Phase::Done).then_some(())
    };
    assert!(within(2 * WAIT_TIMEOUT, is_done).await.is_some(), "{last:?}");
    assert_eq!(cluster.rows(0, SUPERUSERS_CODE).await, [""; 0]);
    use_trusted_code(&mut connect(&cluster, OLD.password).await, "2").await;
    assert_eq!(cluster.rows(0, RECORDED).await, [""; 0]);

    let logged = "SELECT BINARY argument FROM mysql.general_log UNION SELECT sql_text FROM mysql.slow_log";
    let logged = cluster.rows(0, logged).await.concat() + &cluster.log(0);
    assert!(logged.contains("CHANGE MASTER"));
    for secret in [PASSWORD, "IDENTIFIED BY"] {
        assert!(!logged.contains(secret), "{secret} is logged");
    }
    check_grants(&cluster).await;
}

/// All privileges that the manager gives to others than the superusers and `users`, and all code of its own.
async fn check_grants(cluster: &Cluster) {
    let granted = "SELECT BINARY CONCAT_WS(' ', GRANTEE, target, GROUP_CONCAT(PRIVILEGE_TYPE ORDER BY PRIVILEGE_TYPE)) FROM ( \
        SELECT GRANTEE, '*' AS target, PRIVILEGE_TYPE FROM information_schema.USER_PRIVILEGES WHERE PRIVILEGE_TYPE <> 'USAGE' \
        UNION SELECT GRANTEE, TABLE_SCHEMA, 'some' FROM information_schema.SCHEMA_PRIVILEGES \
        UNION SELECT GRANTEE, TABLE_NAME, PRIVILEGE_TYPE FROM information_schema.TABLE_PRIVILEGES \
        UNION SELECT GRANTEE, COLUMN_NAME, PRIVILEGE_TYPE FROM information_schema.COLUMN_PRIVILEGES \
        UNION SELECT BINARY User, BINARY Routine_name, BINARY Proc_priv FROM mysql.procs_priv \
        UNION SELECT BINARY User, BINARY Role, 'role' FROM mysql.roles_mapping) AS privileges \
        WHERE GRANTEE NOT IN ('''root''@''localhost''', '''mysql''@''localhost''', '''mariadb.sys''@''localhost''') \
        GROUP BY GRANTEE, target ORDER BY 1";
    assert_eq!(
        cluster.rows(0, granted).await,
        [
            "'app'@'%' shop some",
            "'quartet owner shop'@'localhost' own_initialised DELETE,INSERT,SELECT,UPDATE",
            "'quartet owner shop'@'localhost' own_statements DELETE,INSERT,SELECT,UPDATE",
            "'quartet owner shop'@'localhost' shop some",
            "'quartet reader'@'localhost' * CONNECTION ADMIN,EVENT,SELECT,SHOW VIEW,TRIGGER",
        ]
    );

    let code = "SELECT BINARY name FROM mysql.proc WHERE db = 'quartet' UNION SELECT name FROM mysql.event WHERE db = 'quartet' \
        UNION SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = 'quartet' \
        UNION SELECT TABLE_NAME FROM information_schema.VIEWS WHERE TABLE_SCHEMA = 'quartet' ORDER BY 1";
    assert_eq!(cluster.rows(0, code).await, ["own_initialised", "own_statements"]);
    assert_eq!(cluster.rows(0, "SELECT `database` FROM quartet.own_initialised").await, [""; 0]);

    let password = cluster.rows(0, "SELECT password FROM quartet.login").await.concat();
    for user in ["quartet reader", "quartet owner shop"] {
        assert!(cluster.connect(0, user, &password).await.is_err(), "{user} logs in over the network");
    }
}

/// Replaces what the code of [`TRUSTED`] reads, and runs that code.
async fn use_trusted_code(owner: &mut Conn, number: &str) {
    let calls = "SELECT * FROM view#; DO function#(); CALL procedure#(); INSERT INTO fired# () VALUES ()";
    owner.query_drop(format!("SET NAMES utf8mb4; {REPLACE_BASE}")).await.unwrap();
    owner.query_drop(calls.replace('#', number)).await.unwrap();

    let steps: Vec<String> = owner.query(format!("SELECT steps FROM fired{number}")).await.unwrap();
    assert_eq!(steps, ["é1"], "the triggers have kept their order and their text");
}

/// Returns when the last member has read sizes, sequences and rows.
async fn read_users_objects(cluster: &Cluster) {
    let member = cluster.addresses.len() - 1;
    let has_sizes = async || cluster.get(member, "/metrics").await.contains("{database=\"shop\"}");
    until_true("the sizes are measured", has_sizes).await;

    let client = quartet_client::http().build().unwrap();
    let token = std::fs::read_to_string(cluster.folder().join("token")).unwrap();
    let url = format!("http://{}:{CHECK_PORT}", cluster.addresses[member]);
    let mut tables_read = 0;
    for name in ["plain", "like_plain"].repeat(20) {
        let sequences = client.get(format!("{url}/sequences")).bearer_auth(&token).send().await.unwrap();
        sequences.bytes().await.unwrap();

        let chunk = json!({"table": {"database": "shop", "name": name}, "after": [], "rows": 9});
        let checksums = client.post(format!("{url}/checksums")).bearer_auth(&token).json(&chunk);
        tables_read += u32::from(checksums.send().await.unwrap().status().is_success());
    }
    assert!(tables_read > 0);
}

/// Returns when a restore would have all that was written before. The second point from now has its cut after that.
async fn await_archive(cluster: &Cluster, owner: &mut Conn) {
    let mut time = jiff::Timestamp::now();
    for _ in 0..2 {
        let later = async || {
            owner.query_drop("INSERT INTO fired1 () VALUES ()").await.unwrap();
            let mut newest = None;
            for member in 0..cluster.addresses.len() {
                newest = newest.max(cluster.admin(member).backups().await.ok()?.archive.until);
            }
            newest.filter(|until| *until > time + jiff::SignedDuration::from_secs(1))
        };
        time = until("the writes can be restored", later).await;
    }
}

async fn connect(cluster: &Cluster, password: &str) -> Conn {
    until("the member keeps its clients", async || cluster.report(0).await.filter(|it| !it.draining)).await;
    cluster.connect(0, "app", password).await.unwrap()
}
