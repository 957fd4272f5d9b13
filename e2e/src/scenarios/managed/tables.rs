//! Tables of a ShardedDatabase with every distribution and every type of key, and numbered rows for them.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::sharded_database::Cluster;

struct Table {
    name: &'static str,
    key_type: &'static str,
    /// The keys that the write with this number inserts, in one statement.
    keys: fn(i64) -> Vec<String>,
}

const REFERENCE: &str = "copied";
const TABLES: [Table; 7] = [
    Table { name: "by_number", key_type: "bigint", keys: |n| vec![n.to_string(), (-n).to_string()] },
    Table { name: "by_text", key_type: "text", keys: |n| vec![format!("clé {n}")] },
    Table { name: "by_uuid", key_type: "uuid", keys: |n| vec![format!("{n:032x}")] },
    Table { name: "by_range", key_type: "integer", keys: |n| vec![(n * (1 - n % 2 * 2)).to_string()] },
    Table { name: "by_list", key_type: "text", keys: |n| vec![format!("region-{}", n % 3)] },
    Table { name: REFERENCE, key_type: "bigint", keys: |n| vec![n.to_string()] },
    Table { name: "unsharded", key_type: "bigint", keys: |n| vec![n.to_string()] },
];

pub(super) fn spec() -> Value {
    let create = TABLES.map(|Table { name, key_type, .. }| {
        format!("CREATE TABLE {name} (key {key_type}, number bigint, PRIMARY KEY (key, number));")
    });
    let list =
        json!([{"shard": 0, "values": ["region-0", "region-1"]}, {"shard": 1, "values": ["region-2"]}]);
    json!({
        "shards": 2, "replicasPerShard": 1, "storage": {"size": "1Gi"},
        "databases": [{"name": "app", "initSql": create.join("\n")}],
        "sharding": [
            {"table": "by_number", "column": "key", "hash": {}},
            {"table": "by_text", "column": "key", "hash": {}},
            {"table": "by_uuid", "column": "key", "hash": {}},
            {"table": "by_range", "column": "key", "range": [{"shard": 0, "to": 0}, {"shard": 1, "from": 0}]},
            {"table": "by_list", "column": "key", "list": list},
        ],
        "referenceTables": [REFERENCE],
        "users": [{"name": "app", "database": "app"}],
    })
}

fn table_of(number: i64) -> &'static Table {
    &TABLES[usize::try_from(number).unwrap_or(0) % TABLES.len()]
}

pub(super) fn insert(number: i64) -> String {
    let table = table_of(number);
    let rows: Vec<_> = (table.keys)(number).iter().map(|key| format!("('{key}', {number})")).collect();
    format!("INSERT INTO {} (key, number) VALUES {}", table.name, rows.join(", "))
}

/// Every row of these writes is found by its key, which asks only one shard. Every shard has rows of each sharded
/// table, and the same rows of the reference table.
pub(super) async fn check(cluster: &Cluster, acknowledged: &BTreeSet<i64>) -> Result<()> {
    let mut client = cluster.client(&cluster.name).await?;
    for &number in acknowledged {
        let Table { name, keys, .. } = table_of(number);
        for key in keys(number) {
            let select = format!("SELECT number FROM {name} WHERE key = '{key}' AND number = {number}");
            let found = client.rows(&select).await?;
            ensure!(found == [number.to_string()], "{select} returns {found:?}");
        }
    }
    let all_copies = format!("SELECT number FROM {REFERENCE} ORDER BY number");
    let copies = client.rows(&all_copies).await?;
    for shard in 0..2 {
        let mut client = cluster.client(&format!("{}-shard-{shard}", cluster.name)).await?;
        ensure!(client.rows(&all_copies).await? == copies, "shard {shard} has other rows in {REFERENCE}");
        for Table { name, .. } in TABLES.iter().filter(|table| table.name.starts_with("by_")) {
            let any = client.rows(&format!("SELECT 1 FROM {name} LIMIT 1")).await?;
            ensure!(!any.is_empty(), "shard {shard} has no rows of {name}");
        }
    }
    // The write after one to `by_list` goes to the reference table.
    let join = format!("SELECT l.number FROM by_list l JOIN {REFERENCE} r ON r.number = l.number + 1");
    let joined: BTreeSet<_> = client.rows(&join).await?.into_iter().collect();
    let pairs =
        acknowledged.iter().filter(|n| table_of(**n).name == "by_list" && acknowledged.contains(&(*n + 1)));
    let pairs: BTreeSet<_> = pairs.map(i64::to_string).collect();
    ensure!(!pairs.is_empty() && pairs.is_subset(&joined), "{join} lacks some of {pairs:?}");
    Ok(())
}
