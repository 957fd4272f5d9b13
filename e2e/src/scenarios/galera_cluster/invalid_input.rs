//! Mistakes of users are reported in a condition, and the cluster keeps working. See also `admission`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Secret, Service};
use mysql_async::prelude::Queryable;
use serde_json::json;

use crate::galera_cluster::{Cluster, READY_DEADLINE};
use crate::stage::Stage;
use crate::subject::is;

const SOON: Duration = Duration::from_secs(30);
/// Managers look for such tables every 2 minutes.
const SCAN_DEADLINE: Duration = Duration::from_secs(150);
/// With the syntax of the `mariadb` client.
const FIRST_SQL: &str = "-- restocks
DELIMITER //
CREATE PROCEDURE restock() BEGIN DELETE FROM stock; INSERT INTO stock VALUES (1); END //
/* and what they fill */
DELIMITER ;
CREATE TABLE stock (id INT PRIMARY KEY);";

/// MariaDB's error code for a repeated statement, the statements before it, and the statement itself.
const REPEATED: [(&str, &str, &str); 10] = [
    (
        "1005",
        "CREATE TABLE p (id INT PRIMARY KEY); CREATE TABLE c (p INT)",
        "ALTER TABLE c ADD CONSTRAINT f FOREIGN KEY (p) REFERENCES p (id)",
    ),
    ("1054", "CREATE TABLE r (a INT)", "ALTER TABLE r RENAME COLUMN a TO b"),
    ("1068", "CREATE TABLE k (a INT NOT NULL)", "ALTER TABLE k ADD PRIMARY KEY (a)"),
    ("1146", "CREATE TABLE o (a INT)", "RENAME TABLE o TO n"),
    ("1305", "CREATE PROCEDURE d() SELECT 1", "DROP PROCEDURE d"),
    (
        "1360",
        "CREATE TABLE t (a INT); CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET @a = 1",
        "DROP TRIGGER g",
    ),
    ("1539", "CREATE EVENT e ON SCHEDULE EVERY 1 YEAR DO SELECT 1", "DROP EVENT e"),
    ("4092", "CREATE VIEW v AS SELECT 1 AS a", "DROP VIEW v"),
    ("1050", "DO 0", "CREATE TABLE m (a INT PRIMARY KEY)"),
    ("1396", "DO 0", "CREATE USER somebody"),
];

pub(super) async fn reported(stage: Stage) -> Result<()> {
    let others = async {
        server_settings(&stage).await?;
        interrupted_sql(&stage).await?;
        wrong_secret(&stage).await?;
        dropped_by_hand(&stage).await
    };
    // `bad_sql` mostly waits for a scan.
    tokio::try_join!(Box::pin(bad_sql(&stage)), Box::pin(others)).map(drop)
}

/// Settings that the server rejects are reported and not used.
async fn server_settings(stage: &Stage) -> Result<()> {
    let spec = |config: &str| {
        json!({
            "replicas": 1, "storage": {"size": "1Gi"}, "proxy": {"replicas": 1}, "config": config,
            "writerService": {"type": "NodePort", "metadata": {"annotations": {"example.com/a": "b"}}},
        })
    };
    let cluster = Cluster::apply(stage, "config", spec("[mysqld]\r\nMax-Connections = 321\r\n")).await?;
    cluster.ready(READY_DEADLINE).await?;
    let query = "SELECT @@max_connections, CONVERT_TZ('2026-07-01 12:00:00', 'UTC', 'Europe/Berlin')";
    let settings = cluster.sql(0, query).await?;
    ensure!(settings == ["321\t2026-07-01 14:00:00"], "the server has {settings:?}");
    let service = stage.api::<Service>().get("config-writer").await?;
    let port = service.spec.and_then(|spec| spec.ports?.first()?.node_port);
    ensure!(port.is_some(), "the writer's Service has no NodePort");
    Cluster::apply(stage, "config", spec("max_conections = 321")).await?;
    cluster
        .condition_message("Accepted", "False", "SpecInvalid", &["max_conections"], READY_DEADLINE)
        .await?;
    cluster.condition("Available", "True", "Serving", READY_DEADLINE).await?;
    Cluster::apply(stage, "config", spec("max_connections = 322")).await?;
    cluster.ready(READY_DEADLINE).await?;
    let settings = cluster.sql(0, "SELECT @@max_connections").await?;
    ensure!(settings == ["322"], "the server has {settings:?}");
    cluster.delete(READY_DEADLINE).await
}

/// A member was killed after a statement of `initSql`, before it was recorded as finished. MariaDB's error for the
/// repeated statement shows that it was executed.
async fn interrupted_sql(stage: &Stage) -> Result<()> {
    let spec = |sql: &str| {
        json!({
            "replicas": 1, "storage": {"size": "1Gi"}, "proxy": {"replicas": 1},
            "databases": [{"name": "cut", "initSql": sql}],
        })
    };
    let cluster = Cluster::apply(stage, "cut", spec("DO 0")).await?;
    cluster.ready(READY_DEADLINE).await?;
    for (code, before, statement) in REPEATED {
        // The state after a member was killed just after the statement.
        let interrupted = format!(
            "USE cut; {before}; {statement}; UPDATE quartet.initialised SET finished = FALSE, \
             begun = CONCAT(SHA2('{statement}', 256), '#0 00000000') WHERE `database` = 'cut'"
        );
        cluster.sql(0, &interrupted).await.with_context(|| statement.to_owned())?;
        let again = cluster.sql(0, &format!("USE cut; {statement}")).await;
        let error = again.err().with_context(|| format!("repeating {statement} succeeded"))?;
        ensure!(format!("{error:#}").contains(code), "{statement}: expected error {code}: {error:#}");
        Cluster::apply(stage, "cut", spec(statement)).await?;
        cluster.ready(SOON).await.with_context(|| statement.to_owned())?;
    }
    // An error that does not prove the statement's execution is reported.
    let forget = "UPDATE quartet.initialised SET finished = FALSE WHERE `database` = 'cut'";
    cluster.sql(0, forget).await?;
    Cluster::apply(stage, "cut", spec("DROP VIEW nowhere")).await?;
    cluster.condition("SchemaApplied", "False", "SchemaRefused", SOON).await?;
    cluster.delete(READY_DEADLINE).await
}

/// If one SQL statement fails, the rest of the spec still takes effect, and the condition contains MariaDB's error.
async fn bad_sql(stage: &Stage) -> Result<()> {
    let spec = |sql: &str| {
        json!({
            "replicas": 1, "storage": {"size": "1Gi"}, "proxy": {"replicas": 1},
            "databases": [{"name": "good", "initSql": "CREATE TABLE t (id INT PRIMARY KEY)"}, {"name": "bad", "initSql": sql}],
        })
    };
    let cluster = Cluster::apply(stage, "sql", spec("CREATE TABEL t (id INT PRIMARY KEY)")).await?;
    let parts = ["spec.databases[1].initSql", "CREATE TABEL", "1064"];
    cluster.condition_message("SchemaApplied", "False", "SchemaRefused", &parts, READY_DEADLINE).await?;
    cluster.condition("Accepted", "True", "SpecAccepted", SOON).await?;
    let tables = cluster.sql(0, "SHOW TABLES FROM good").await?;
    ensure!(tables == ["t"], "the other database has {tables:?}");
    for (sql, error) in [
        // The server must not read files that are mounted for its manager.
        (
            "CREATE TABLE loot (line TEXT); LOAD DATA INFILE '/etc/quartet/admin/token' INTO TABLE loot",
            "1290",
        ),
        // MyISAM tables are not replicated.
        ("CREATE TABLE local (id INT PRIMARY KEY) ENGINE=MyISAM", "4165"),
    ] {
        Cluster::apply(stage, "sql", spec(sql)).await?;
        let refused = cluster.wait_status("MariaDB's error", SOON, |status| {
            let refused = is(status, "SchemaApplied", "False", "SchemaRefused")?;
            ensure!(refused.message.contains(error), "{}", refused.message);
            Ok(())
        });
        refused.await.with_context(|| sql.to_owned())?;
    }
    // Such a table is found even if that check missed it.
    let local = "CREATE TABLE IF NOT EXISTS local ENGINE=MyISAM SELECT 1 AS id";
    Cluster::apply(stage, "sql", spec(local)).await?;
    cluster
        .condition_message("Degraded", "True", "TablesNotReplicated", &["bad.local"], SCAN_DEADLINE)
        .await?;
    cluster.ready(SOON).await.map(drop)
}

/// If a user's Secret is missing or invalid, the rest of the spec and the last valid password stay in effect.
async fn wrong_secret(stage: &Stage) -> Result<()> {
    let spec = json!({
        "replicas": 1, "storage": {"size": "1Gi"}, "proxy": {"replicas": 1}, "databases": [{"name": "d"}],
        "users": [{"name": "app", "database": "d", "passwordSecretRef": {"name": "nowhere", "key": "password"}}],
    });
    let cluster = Cluster::apply(stage, "secret", spec).await?;
    cluster.condition_message("Accepted", "False", "SecretNotFound", &["nowhere"], SOON).await?;
    cluster.condition("Available", "True", "Serving", READY_DEADLINE).await?;
    let put = async |password: &str| {
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "nowhere"}, "stringData": {"password": password},
        });
        stage.apply(&secret.to_string()).await
    };
    put("here now").await?;
    cluster.ready(READY_DEADLINE).await?;
    let users = async || cluster.sql(0, "SELECT User, Priv FROM mysql.global_priv WHERE User = 'app'").await;
    let before = users().await?;
    ensure!(before.len() == 1, "the user was not created: {before:?}");
    put("two\nlines").await?;
    cluster.condition_message("Accepted", "False", "SecretInvalid", &[], SOON).await?;
    ensure!(users().await? == before, "the user has changed");
    put("here again").await?;
    cluster.ready(SOON).await.map(drop)
}

/// If users drop a database or a SQL user by hand, it is created again, with `initSql` and privileges. The generated
/// Secret of a user that was removed from the spec is deleted.
async fn dropped_by_hand(stage: &Stage) -> Result<()> {
    let spec = |users: &[&str]| {
        json!({
            "replicas": 1, "storage": {"size": "1Gi"}, "proxy": {"replicas": 1},
            "databases": [{"name": "beauty", "initSql": FIRST_SQL}],
            "users": users.iter().map(|name| json!({"name": name, "database": "beauty"})).collect::<Vec<_>>(),
        })
    };
    let cluster = Cluster::apply(stage, "dropped", spec(&["app", "my-app"])).await?;
    cluster.ready(READY_DEADLINE).await?;
    let works = async || {
        let mut conn = cluster.account().await?.connect().await?;
        conn.query_drop("CREATE TRIGGER counts BEFORE INSERT ON stock FOR EACH ROW SET NEW.id = NEW.id + 1")
            .await?;
        conn.query_drop("CALL restock()").await?;
        let stock: Vec<u32> = conn.query("SELECT id FROM stock").await?;
        ensure!(stock == [2], "the trigger and the procedure produced {stock:?}");
        conn.disconnect().await.map_err(anyhow::Error::from)
    };
    works().await?;
    let removed = "dropped-user-my-app";
    cluster.secret_value(removed, "password").await?;
    cluster.sql(0, "DROP DATABASE beauty; DROP USER app").await?;
    Cluster::apply(stage, "dropped", spec(&["app"])).await?;
    cluster.ready(SOON).await?;
    works().await.context("after they were dropped")?;
    ensure!(stage.api::<Secret>().get_opt(removed).await?.is_none(), "{removed} still exists");
    Ok(())
}
