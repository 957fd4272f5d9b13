//! The database of the expected plans. Each table has the columns `k` (its key), `a` and `b`.
//!
//! | relation | |
//! |---|---|
//! | `orders`, `items`, `tickets` | sharded: keys below 10 on shard 0, below 20 on 1, others on 2. `tickets.k` is an identity |
//! | `events` | sharded by hash |
//! | `countries`, `home` | a reference table, an unsharded table |
//! | `recent` | a view of `orders` |

use std::sync::Arc;

use serde_json::{Value, json};

use crate::Schema;
use crate::catalog::Catalog;
use crate::catalog::snapshot::Snapshot;

const FUNCTIONS: [(&str, &str); 4] = [
    ("twice", "SELECT 2 * $1"),
    ("total", "WITH orders AS (TABLE orders) SELECT sum(a) FROM orders"),
    ("numbered", "SELECT nextval('numbers')"),
    ("run", "BEGIN EXECUTE $1; END"),
];

pub(super) fn schema() -> Schema {
    let names = ["orders", "items", "tickets", "events", "countries", "home", "recent"];
    let description = json!({
        "hash": "md5", "guarded": true, "settings": {}, "timed": [], "types": [], "arrays": {},
        "relations": (1..).zip(names).map(|(oid, name)| relation(oid, name)).collect::<Vec<_>>(),
        "functions": FUNCTIONS.map(|(name, body)| json!({"name": name, "body": body, "result": 20})),
        "opaque": [{"name": "compiled", "interpreted": false}],
        "implied": [["###", "numbered"]],
    });
    let snapshot = Arc::new(Snapshot::parse(&description.to_string()).unwrap());
    Catalog::new(snapshot.clone(), snapshot.stored(), 3).schema
}

fn relation(oid: u32, name: &str) -> Value {
    let sharded = |method| Some(json!({"key": "integer", "shards": 3, "method": method}));
    let sharding = match name {
        "home" | "recent" => None,
        "countries" => Some(Value::Null),
        "events" => sharded(json!({"hash": "md5"})),
        _ => sharded(
            json!({"range": [{"shard": 0, "to": 10}, {"shard": 1, "from": 10, "to": 20}, {"shard": 2, "from": 20}]}),
        ),
    };
    let comment = sharding.map(|sharding| json!({"sharding": sharding, "misplaced": false}).to_string());
    let columns = [(1, "k"), (2, "a"), (3, "b")].map(|(number, column)| {
        let identity = (name, column) == ("tickets", "k");
        json!({
            "number": number, "name": column, "oid": 20, "base": "bigint", "exact": true, "deterministic": true,
            "generated": false, "domain": false, "identity": identity, "default": identity.then_some("nextval('numbers')"),
        })
    });
    let read = (name == "recent")
        .then(|| json!({"part": "read", "name": "orders", "function": false, "volatile": false}));
    json!({
        "oid": oid, "name": name, "path": name, "table": read.is_none(), "view": read.is_some(), "uses": read.as_slice(),
        "columns": columns, "primary": [1], "guard": comment.map(|it| json!({"comment": it, "column": 1, "validated": true})),
        "owned": true, "secured": false, "forced": false, "parents": [], "triggers": [], "policies": [], "unique": [], "foreign": [],
    })
}
