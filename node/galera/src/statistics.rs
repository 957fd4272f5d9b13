//! MariaDB's usual statistics as metrics. They are read in the background, so that a request for metrics runs no SQL.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mysql_async::prelude::{FromRow, Queryable};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::schema::accounts::Account;
use crate::server::sql::{Sql, disconnect, within};

const INTERVAL: Duration = Duration::from_secs(5);
/// A query is followed by a pause of at least this many times its duration. That for the sizes opens all tables.
const PAUSE: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_mins(10);
/// Longer than `max_statement_time`, so that the server gives up first.
const TIMEOUT: Duration = Duration::from_secs(70);

const VALUES: &str = "SELECT LOWER(VARIABLE_NAME), VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS \
    UNION ALL SELECT 'max_connections', @@max_connections \
    UNION ALL SELECT 'oldest', IFNULL(TIMESTAMPDIFF(SECOND, MIN(trx_started), NOW()), 0) FROM information_schema.INNODB_TRX \
    UNION ALL SELECT 'longest_wait', GREATEST( \
    (SELECT IFNULL(TIMESTAMPDIFF(SECOND, MIN(trx_wait_started), NOW()), 0) FROM information_schema.INNODB_TRX), \
    (SELECT IFNULL(MAX(TIME), 0) FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for%lock')) \
    UNION ALL SELECT 'table_waits', COUNT(*) FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for%lock'";
/// For each database: its size, and the largest used fraction of an `AUTO_INCREMENT` column.
const DATABASES: &str = "SELECT t.TABLE_SCHEMA, IFNULL(SUM(DATA_LENGTH + INDEX_LENGTH), 0), \
    IFNULL(MAX(AUTO_INCREMENT / POW(2, bits)), 0) FROM information_schema.TABLES t \
    LEFT JOIN (SELECT DISTINCT BINARY TABLE_SCHEMA AS db, BINARY TABLE_NAME AS name, (COLUMN_TYPE LIKE '%unsigned%') + \
    ELT(FIELD(DATA_TYPE, 'tinyint', 'smallint', 'mediumint', 'int', 'bigint'), 7, 15, 23, 31, 63) AS bits \
    FROM information_schema.COLUMNS WHERE EXTRA LIKE '%auto_increment%' \
    AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')) c \
    ON db = BINARY t.TABLE_SCHEMA AND name = BINARY t.TABLE_NAME \
    WHERE t.TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema') GROUP BY 1 ORDER BY 2 DESC";
const DATABASES_MAX: usize = 100;

/// The name in [`VALUES`], the metric without `mariadb_`, and its help.
const GAUGES: [(&str, &str, &str); 11] = [
    ("threads_connected", "connections", "Open connections"),
    ("max_connections", "connections_max", "The limit of connections"),
    ("threads_running", "connections_active", "Connections that run a statement"),
    ("innodb_row_lock_current_waits", "row_lock_waiters", "Statements that wait for a row"),
    ("table_waits", "table_lock_waiters", "Statements that wait for a table or its definition"),
    ("longest_wait", "longest_lock_wait_seconds", "The longest current wait for a row or a table"),
    ("oldest", "oldest_transaction_seconds", "Age of the oldest open transaction"),
    ("innodb_history_list_length", "history_length", "Transactions whose old rows are not purged yet"),
    ("innodb_checkpoint_age", "checkpoint_age_bytes", "Redo log written since the last checkpoint"),
    ("innodb_checkpoint_max_age", "checkpoint_age_max_bytes", "Writes wait when the checkpoint is this old"),
    ("slaves_connected", "consumers", "Replicas and other consumers of the binary log"),
];
const COUNTERS: [(&str, &str, &str); 9] = [
    ("questions", "statements", "Statements of clients"),
    ("slow_queries", "slow_statements", "Statements that took longer than long_query_time"),
    ("com_commit", "commits", "COMMIT statements"),
    ("com_rollback", "rollbacks", "ROLLBACK statements"),
    ("innodb_deadlocks", "deadlocks", "Deadlocks on this member"),
    ("innodb_row_lock_waits", "row_lock_waits", "Waits for a row"),
    ("aborted_connects", "failed_connections", "Attempts to connect that failed"),
    ("innodb_buffer_pool_read_requests", "page_requests", "Pages requested from the buffer pool"),
    ("innodb_buffer_pool_reads", "page_reads", "Requested pages that were read from disk"),
];

/// A part is None while the server does not answer. Its metrics are then missing.
#[derive(Default)]
pub(crate) struct Samples {
    values: Option<BTreeMap<String, String>>,
    databases: Option<Vec<(String, i64, f64)>>,
}

/// Never ends.
pub(crate) async fn collect(sql: Sql, samples: watch::Sender<Samples>) {
    let values = |rows: Option<Vec<(String, String)>>| {
        samples.send_modify(|it| it.values = rows.map(BTreeMap::from_iter));
    };
    let databases = |rows| samples.send_modify(|it| it.databases = rows);
    tokio::join!(
        repeat(&sql, None, VALUES, INTERVAL, values),
        repeat(&sql, Some(Account::Reader), DATABASES, PAUSE_MAX, databases)
    );
}

/// `account`: None is the superuser.
async fn repeat<T: FromRow + Send + 'static>(
    sql: &Sql,
    account: Option<Account<'_>>,
    query: &str,
    pause_max: Duration,
    store: impl Fn(Option<Vec<T>>),
) {
    loop {
        let start = Instant::now();
        let rows = read(sql, account, query).await;
        let pause = if rows.as_ref().is_some_and(|rows| !rows.is_empty()) { PAUSE } else { 1 };
        store(rows);
        sleep((pause * start.elapsed()).clamp(INTERVAL, pause_max)).await;
    }
}

async fn read<T: FromRow + Send + 'static>(
    sql: &Sql,
    account: Option<Account<'_>>,
    query: &str,
) -> Option<Vec<T>> {
    let mut connection = match account {
        Some(account) => account.connect(sql).await.ok()?,
        None => sql.connect().await.ok()?,
    };
    let query = format!("SET STATEMENT max_statement_time = 60, time_zone = 'SYSTEM' FOR {query}");
    let rows = within(TIMEOUT, connection.query_map(query, T::from_row_opt)).await;
    disconnect(connection).await;
    Some(rows.ok()?.into_iter().flatten().collect())
}

impl Samples {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let value = |name: &str| self.values.as_ref()?.get(name)?.parse::<i64>().ok();
        for (source, name, help) in GAUGES {
            if let Some(value) = value(source) {
                registry.register(format!("mariadb_{name}"), help, ConstGauge::new(value));
            }
        }
        for (source, name, help) in COUNTERS {
            if let Some(value) = value(source) {
                registry.register(format!("mariadb_{name}"), help, ConstCounter::new(value.unsigned_abs()));
            }
        }
        let Some(databases) = &self.databases else { return };
        let sizes = Family::<[(&'static str, String); 1], Gauge>::default();
        for (name, bytes, _) in databases.iter().take(DATABASES_MAX) {
            // The encoder does not escape labels.
            sizes.get_or_create(&[("database", name.replace(['\\', '"', '\n'], "_"))]).inc_by(*bytes);
        }
        registry.register("mariadb_database_size_bytes", "Estimated size of tables and indexes", sizes);
        let used = ConstGauge::new(databases.iter().map(|(.., used)| *used).fold(0.0, f64::max));
        registry.register(
            "mariadb_auto_increment_used_ratio",
            "Used fraction of the fullest AUTO_INCREMENT column",
            used,
        );
    }
}
