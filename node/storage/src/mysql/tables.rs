//! The tables in MySQL, and the statements that write them.

use jiff::Timestamp;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Transaction, TxOpts, Value};
use quartet_client::recovery::supersedes;
use quartet_client::storage::{NodeStatus, node_name};
use serde::Serialize;
use uuid::Uuid;

use super::CopyError;
use crate::names::{self, queue_item, timestamp};
use crate::naming::is_object_block;
use crate::naming::message::Records;

/// Created first, so that it shows who owns the other tables.
const POSITION: (&str, &str) = (
    "quartet_position",
    "id TINYINT PRIMARY KEY, cluster CHAR(36) NOT NULL, step BIGINT UNSIGNED NOT NULL, log_index BIGINT UNSIGNED,
     scan_after VARBINARY(16), updated_at DATETIME(3)",
);
const TABLES: [(&str, &str); 4] = [
    (
        "nodes",
        "node_id VARCHAR(16) PRIMARY KEY, role VARCHAR(16) NOT NULL, status VARCHAR(16) NOT NULL, zone VARCHAR(255),
         last_heartbeat DATETIME(3), free_bytes BIGINT UNSIGNED NOT NULL, total_bytes BIGINT UNSIGNED NOT NULL",
    ),
    (
        "files",
        "file_key CHAR(36) PRIMARY KEY, bucket VARCHAR(63), original_filename VARCHAR(1024) NOT NULL,
         size_bytes BIGINT UNSIGNED NOT NULL, checksum_sha256 CHAR(64), content_type VARCHAR(255),
         copies TINYINT UNSIGNED NOT NULL, created_at DATETIME(3) NOT NULL, KEY (original_filename(191))",
    ),
    ("file_locations", "file_key CHAR(36), node_id VARCHAR(16), PRIMARY KEY (file_key, node_id)"),
    (
        "replication_queue",
        "file_key CHAR(36), node_id VARCHAR(16), source_node_id VARCHAR(16), status VARCHAR(16) NOT NULL,
         retry_count INT UNSIGNED NOT NULL, created_at DATETIME(3) NOT NULL, last_attempt DATETIME(3),
         error_message TEXT, PRIMARY KEY (file_key, node_id)",
    ),
];
/// Rows or keys in one statement.
const STATEMENT_ROWS: usize = 250;

#[derive(Clone, Debug)]
pub(super) struct Position {
    /// Counts transactions.
    pub(super) step: u64,
    /// The tables have all changes up to this log index.
    pub(super) index: Option<u64>,
    /// Files after this key are still to be copied.
    pub(super) scan_after: Option<Vec<u8>>,
}

/// One transaction.
pub(super) struct Step {
    pub(super) position: Position,
    pub(super) changes: Option<Records>,
    /// All files after a key, up to the last one of the page.
    pub(super) page: Option<(Vec<u8>, Records)>,
    pub(super) nodes: Vec<NodeStatus>,
}

/// Selects the database, and creates what is missing.
pub(super) async fn prepare(connection: &mut Conn, database: &str, cluster: Uuid) -> Result<(), CopyError> {
    let database = format!("`{}`", database.replace('`', "``"));
    if connection.query_drop(format!("USE {database}")).await.is_err() {
        connection.query_drop(format!("CREATE DATABASE IF NOT EXISTS {database}")).await?;
        connection.query_drop(format!("USE {database}")).await?;
    }
    let existing: Vec<String> = connection.query("SHOW TABLES").await?;
    let exists = |(name, _): &(&str, &str)| existing.iter().any(|known| known == name);
    let create = |(name, columns): &(&str, &str)| {
        format!(
            "CREATE TABLE IF NOT EXISTS {name} ({columns}) ENGINE InnoDB CHARSET utf8mb4 COLLATE utf8mb4_bin"
        )
    };
    if !exists(&POSITION) {
        if let Some((name, _)) = TABLES.into_iter().find(exists) {
            return Err(CopyError::Occupied(name.to_owned()));
        }
        connection.query_drop(create(&POSITION)).await?;
    }
    let claim = "INSERT IGNORE INTO quartet_position (id, cluster, step) VALUES (1, ?, 0)";
    connection.exec_drop(claim, (cluster.to_string(),)).await?;
    let owner: Option<String> = connection.query_first("SELECT cluster FROM quartet_position").await?;
    if let Some(other) = owner.filter(|owner| *owner != cluster.to_string()) {
        if !other.parse().is_ok_and(|other| supersedes(cluster, other)) {
            return Err(CopyError::OtherCluster(other));
        }
        // The tables may have changes that the recovery has lost, so all files are copied again.
        let inherit =
            "UPDATE quartet_position SET cluster = ?, step = step + 1, log_index = NULL WHERE cluster = ?";
        connection.exec_drop(inherit, (cluster.to_string(), other)).await?;
    }
    for table in TABLES.iter().filter(|table| !exists(table)) {
        connection.query_drop("UPDATE quartet_position SET step = step + 1, log_index = NULL").await?;
        connection.query_drop(create(table)).await?;
    }
    Ok(())
}

pub(super) async fn position(connection: &mut Conn) -> Result<Position, CopyError> {
    let row = connection.query_first("SELECT step, log_index, scan_after FROM quartet_position").await?;
    let (step, index, scan_after) =
        row.and_then(|row| mysql_async::from_row_opt(row).ok()).ok_or(CopyError::Overtaken)?;
    Ok(Position { step, index, scan_after })
}

pub(super) async fn write(
    connection: &mut Conn,
    Step { position, changes, page, nodes }: Step,
) -> Result<(), CopyError> {
    let mut transaction = connection.start_transaction(TxOpts::default()).await?;
    let Position { step, index, scan_after } = position;
    let advance = "UPDATE quartet_position SET step = ?, log_index = ?, scan_after = ?, updated_at = UTC_TIMESTAMP(3) WHERE step = ?";
    transaction.exec_drop(advance, (step, index, scan_after, step - 1)).await?;
    if transaction.affected_rows() != 1 {
        return Err(CopyError::Overtaken);
    }
    let by_file = TABLES[1..].iter().map(|(name, _)| name);
    if let Some(changes) = changes {
        let keys: Vec<_> = changes
            .files
            .iter()
            .map(|file| &file.key)
            .chain(&changes.gone)
            .map(|key| key_text(key))
            .collect();
        for table in by_file.clone() {
            for keys in keys.chunks(STATEMENT_ROWS) {
                transaction
                    .exec_drop(
                        format!("DELETE FROM {table} WHERE file_key IN {}", list(keys.len())),
                        keys.to_vec(),
                    )
                    .await?;
            }
        }
        insert_records(&mut transaction, changes).await?;
    }
    if let Some((after, page)) = page {
        let range =
            (key_text(&after), if page.more { key_text(&page.last) } else { Uuid::max().to_string() });
        for table in by_file {
            transaction
                .exec_drop(format!("DELETE FROM {table} WHERE file_key > ? AND file_key <= ?"), range.clone())
                .await?;
        }
        insert_records(&mut transaction, page).await?;
    }
    transaction.query_drop("DELETE FROM nodes").await?;
    let nodes = nodes.into_iter().map(|it| {
        [
            it.id.into(),
            word(it.role),
            word(it.status),
            it.zone.into(),
            time(it.last_heartbeat),
            it.free_bytes.into(),
            it.total_bytes.into(),
        ]
    });
    insert(&mut transaction, "nodes", nodes.collect()).await?;
    Ok(transaction.commit().await?)
}

async fn insert_records(transaction: &mut Transaction<'_>, records: Records) -> Result<(), CopyError> {
    let (mut files, mut locations) = (Vec::new(), Vec::new());
    for file in records.files {
        let file = names::file(file)?;
        let key = || Value::from(file.key.to_string());
        let object = file.name.split_once('/').filter(|_| is_object_block(file.key));
        let unless_empty = |text: &str| Some(text).filter(|text| !text.is_empty()).into();
        locations.extend(file.held.iter().map(|node| [key(), node_name(node).into()]));
        files.push([
            key(),
            object.map(|(bucket, _)| bucket).into(),
            object.map_or(file.name.as_str(), |(_, key)| key).into(),
            file.size_bytes.into(),
            unless_empty(&file.checksum()),
            unless_empty(&file.content_type),
            file.copies.into(),
            time(Some(timestamp(file.created_ms))),
        ]);
    }
    let rows = records.rows.into_iter().map(queue_item).map(|item| {
        [
            item.file_key.to_string().into(),
            item.node.into(),
            item.source_node.into(),
            word(item.status),
            item.retry_count.into(),
            time(Some(item.created_at)),
            time(item.last_attempt),
            item.error_message.into(),
        ]
    });
    insert(transaction, "files", files).await?;
    insert(transaction, "file_locations", locations).await?;
    insert(transaction, "replication_queue", rows.collect()).await
}

/// A later row replaces an earlier one with the same key.
async fn insert<const N: usize>(
    transaction: &mut Transaction<'_>,
    table: &str,
    rows: Vec<[Value; N]>,
) -> Result<(), CopyError> {
    for rows in rows.chunks(STATEMENT_ROWS) {
        let statement = format!("REPLACE INTO {table} VALUES {}", vec![list(N); rows.len()].join(","));
        transaction.exec_drop(statement, rows.concat()).await?;
    }
    Ok(())
}

fn list(values: usize) -> String {
    format!("({})", vec!["?"; values].join(","))
}

/// Sorts like the bytes. An empty key stays empty.
fn key_text(key: &[u8]) -> String {
    Uuid::from_slice(key).map_or_default(|key| key.to_string())
}

/// A value of an enum as HTTP shows it.
fn word(value: impl Serialize) -> Value {
    serde_json::to_value(value).ok().and_then(|word| word.as_str().map(str::to_owned)).into()
}

/// The time as a value for MySQL, in UTC.
fn time(time: Option<Timestamp>) -> Value {
    time.map(|time| time.strftime("%Y-%m-%d %H:%M:%S%.3f").to_string()).into()
}
