//! Reads a shard's description of a database. Only relations that have changed since the last time are described again.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::{Arc, Mutex, PoisonError};

use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::catalog::snapshot::{DESCRIBE, Relation, Snapshot};

use crate::instance::{Instance, QueryError};

/// How many relations are remembered, for all instances and databases together.
const RELATIONS_MAX: usize = 20_000;
/// No row if the schema `quartet` has version 1.
const DATABASE: &str = "SELECT pg_catalog.current_database(), \
    pg_catalog.obj_description(pg_catalog.to_regnamespace('quartet')::pg_catalog.oid, 'pg_namespace') \
    WHERE pg_catalog.to_regproc('quartet.describe_changes') IS NOT NULL";

/// The entry of a snapshot's settings with the version of the schema `quartet`.
pub(super) const SCHEMA_VERSION: &str = "quartet.version";

/// Relations with the hashes of their descriptions, by their stamps.
type Relations = HashMap<String, Arc<(Relation, u64)>>;

/// Descriptions by address and database, the most recently used last. A stamp stands for one description, so no entry is ever wrong.
static KNOWN: Mutex<Vec<([String; 2], Arc<Relations>)>> = Mutex::new(Vec::new());

/// Waits for no lock on a user's table.
pub(crate) async fn snapshot(instance: &mut Instance) -> Result<Snapshot, QueryError> {
    read(instance, false).await
}

/// At least one, in the order of the instances. With several shards, they have the statements that must be rewritten.
pub(super) async fn snapshots(instances: &mut [&mut Instance]) -> Result<Vec<Arc<Snapshot>>, QueryError> {
    let rewriting = instances.len() > 1;
    let all = futures::future::join_all(instances.iter_mut().map(|instance| read(instance, rewriting))).await;
    all.into_iter().map(|snapshot| snapshot.map(Arc::new)).collect()
}

async fn read(instance: &mut Instance, rewriting: bool) -> Result<Snapshot, QueryError> {
    let Ok([database, version]) = <[String; 2]>::try_from(instance.query(DATABASE).await?.concat()) else {
        return Ok(Snapshot::parse(&instance.value(DESCRIBE).await?)?);
    };
    let source = [instance.target.address.clone(), database];
    let known = recall(&source);
    let stamps = known.keys().map(String::as_str).collect::<Vec<_>>().join(",");
    let sql = format!(
        "SET LOCAL quartet.rewriting = {}; \
         SELECT version, owned, description FROM quartet.describe_changes('{{{stamps}}}')",
        if rewriting { "on" } else { "off" }
    );
    let mut rows = instance.query(&sql).await?.into_iter();
    let mut snapshot = Snapshot::parse(&rows.next().and_then(|mut row| row.pop()).unwrap_or_default())?;
    snapshot.settings.insert(SCHEMA_VERSION.to_owned(), version);
    let mut current = Relations::with_capacity(rows.len());
    for row in rows {
        let [stamp, owned, text] = <[String; 3]>::try_from(row).unwrap_or_default();
        let described = match known.get(&stamp) {
            Some(described) => described.clone(),
            None => Arc::new((parse(&text)?, hash(&text))),
        };
        snapshot.relations.push(Relation { owned: owned == "t", ..described.0.clone() });
        snapshot.fingerprint = hash((snapshot.fingerprint, described.1));
        current.insert(stamp, described);
    }
    remember(source, current);
    Ok(snapshot)
}

fn parse(text: &str) -> Result<Relation, SqlError> {
    serde_json::from_str(text).map_err(|error| {
        SqlError::new(SqlState::INTERNAL_ERROR, format!("cannot read the description of a relation: {error}"))
    })
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

fn recall(source: &[String; 2]) -> Arc<Relations> {
    let known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    known.iter().find(|(it, _)| it == source).map(|(_, relations)| relations.clone()).unwrap_or_default()
}

fn remember(source: [String; 2], relations: Relations) {
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    known.retain(|(it, relations)| *it != source && !relations.is_empty());
    known.push((source, Arc::new(relations)));
    while known.len() > 1 && known.iter().map(|(_, it)| it.len()).sum::<usize>() > RELATIONS_MAX {
        known.remove(0);
    }
}
