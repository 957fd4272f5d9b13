//! Reads a shard's description of a database. Only relations that have changed since the last time are described again.
//!
//! | reader | finds the changes |
//! |---|---|
//! | DDL, and a statement that waits for the catalog | in the records of DDL (`changes.sql` in `quartet_plan`) |
//! | the checks in the background, and all others if the records do not tell | by the stamps of all relations (`stamps.sql`), which need no records |

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use postgres_protocol::escape::escape_literal;
use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::catalog::changes::{Changes, Described, Hashes};
use quartet_plan::catalog::snapshot::{DESCRIBE, Snapshot};

use crate::shards::RETRY_INTERVAL;
use crate::shards::connection::{QueryError, Result, ServerConnection};
use crate::shards::topology::Role;

/// How many relations are remembered, for all instances and databases together. The database that was read last can have more.
const RELATIONS_MAX: usize = 20_000;
/// No row if the schema `quartet` has version 1.
const DATABASE: &str = "SELECT pg_catalog.current_database(), \
    pg_catalog.obj_description(pg_catalog.to_regnamespace('quartet')::pg_catalog.oid, 'pg_namespace') \
    WHERE pg_catalog.to_regproc('quartet.describe_changes') IS NOT NULL";
/// False before version 8, and no row without the schema.
const HAS_BOOKMARKS: &str = "SELECT pg_catalog.to_regproc('quartet.current_bookmark') IS NOT NULL \
    WHERE pg_catalog.to_regnamespace('quartet') IS NOT NULL";
/// The router's reading is not the client's statement, so it has no time limit. The rollback brings that back.
const BEGIN_READING: &str = "SAVEPOINT quartet_reading; SET LOCAL statement_timeout = 0";
const END_READING: &str = "ROLLBACK TO quartet_reading; RELEASE quartet_reading";
/// A transaction has this lock from `quartet.renew_catalog` until its commit.
const IS_RENEWING: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_locks JOIN pg_catalog.pg_database ON oid = database \
    WHERE datname = pg_catalog.current_database() AND relation = 'quartet.state'::pg_catalog.regclass \
    AND mode = 'ShareUpdateExclusiveLock' AND granted AND pid IS DISTINCT FROM pg_catalog.pg_backend_pid())";
/// In a transaction, a call of the function could use a cached body.
const VISIBLE_VERSION: &str = "SELECT pg_catalog.split_part(prosrc, ' ', 2) FROM pg_catalog.pg_proc \
    WHERE oid = 'quartet.catalog_version'::pg_catalog.regproc";

/// The entry of a snapshot's settings with the version of the schema `quartet`.
const SCHEMA_VERSION: &str = "quartet.version";

/// Relations by their stamps.
type Relations = HashMap<String, Arc<Described>>;

/// The most recently used last. A stamp stands for one description, so no entry is ever wrong.
static KNOWN: Mutex<Vec<(Origin, Arc<Relations>)>> = Mutex::new(Vec::new());

#[derive(Clone, PartialEq)]
struct Origin {
    shard: u16,
    address: String,
    database: String,
}

/// A snapshot that can be brought up to date.
pub(crate) struct Bookmarked {
    pub(crate) snapshot: Arc<Snapshot>,
    hashes: Hashes,
    /// Empty if the instance has no records of DDL.
    bookmark: String,
}

/// What a shard shows to a client's transaction with DDL.
pub(crate) struct Reading {
    pub(crate) whole: Arc<Bookmarked>,
    /// The part that was read this time. Only it has the owners for the current role, and what must be rewritten.
    pub(super) fresh: Arc<Snapshot>,
}

impl Reading {
    /// One for each shard. A shard reads everything if it has no `earlier` snapshot.
    ///
    /// All show the same commits of DDL. Half of one would look like tables with wrong guards, or without OIDs on a shard.
    pub(crate) async fn of_all(
        instances: &mut [&mut ServerConnection],
        earlier: &[Arc<Bookmarked>],
    ) -> Result<Vec<Self>> {
        let rewriting = instances.len() > 1;
        for instance in instances.iter_mut() {
            instance.queue(BEGIN_READING)?;
        }

        let readings = loop {
            let readings = instances
                .iter_mut()
                .enumerate()
                .map(|(shard, instance)| Self::of(instance, earlier.get(shard), rewriting));
            let readings: Vec<Self> =
                futures::future::join_all(readings).await.into_iter().collect::<Result<_>>()?;
            if !await_late_shard(instances, &readings).await? {
                break readings;
            }
        };

        for instance in instances {
            instance.queue(END_READING)?;
        }
        Ok(readings)
    }

    /// Whether it is from the snapshot of REPEATABLE READ, as far as the router can tell.
    pub(super) fn may_be_old(&self) -> bool {
        self.whole.bookmark.is_empty()
    }

    async fn of(
        instance: &mut ServerConnection,
        earlier: Option<&Arc<Bookmarked>>,
        rewriting: bool,
    ) -> Result<Self> {
        if let Some(earlier) = earlier
            && let Some(sql) = earlier.query_for_changes(rewriting)
            && let Some(changes) = parse_changes(&instance.value(&sql).await?)?
        {
            let fresh = Arc::new(changes.alone()?);
            return Ok(Self { whole: Arc::new(earlier.with(changes, instance.target.shard)?), fresh });
        }

        // An error would end the client's transaction.
        let bookmark = match &instance.value(HAS_BOOKMARKS).await?[..] {
            "t" => instance.value("SELECT quartet.current_bookmark()").await?,
            _ => String::new(),
        };
        let (snapshot, hashes) = read(instance, rewriting).await?;
        let fresh = Arc::new(snapshot);
        Ok(Self { whole: Arc::new(Bookmarked { snapshot: fresh.clone(), hashes, bookmark }), fresh })
    }
}

impl Bookmarked {
    /// On one of the router's own connections, outside of a transaction.
    pub(crate) async fn read(admin: &mut ServerConnection, earlier: Option<&Self>) -> Result<Self> {
        if let Some(earlier) = earlier
            && let Some(sql) = earlier.query_for_changes(false)
            && let Some(changes) = parse_changes(&ask_records(admin, &sql).await?)?
        {
            return Ok(earlier.with(changes, admin.target.shard)?);
        }

        // Asks first, because the server would log the error of a missing function.
        let bookmark = match &admin.value(HAS_BOOKMARKS).await?[..] {
            "t" => ask_records(admin, "SELECT quartet.bookmark()").await?,
            "f" => String::new(),
            _ => {
                return Err(SqlError::new(
                    SqlState::INVALID_SCHEMA_NAME,
                    "schema \"quartet\" does not exist",
                )
                .into());
            }
        };
        let (snapshot, hashes) = read(admin, false).await?;
        Ok(Self::new(snapshot, hashes, bookmark, admin.target.shard))
    }

    /// `None` if everything must be read.
    fn query_for_changes(&self, rewriting: bool) -> Option<String> {
        // Only a look at all columns shows whether `objects` are still needed.
        let has_objects = !self.snapshot.objects.is_empty();
        if self.bookmark.is_empty() || has_objects || has_old_functions(&self.snapshot) {
            return None;
        }
        let bookmark = escape_literal(&self.bookmark);
        Some(format!("{}; SELECT quartet.describe_since({bookmark}, true)", set_rewriting(rewriting)))
    }

    fn with(&self, changes: Changes, shard: u16) -> Result<Self, SqlError> {
        let bookmark = changes.bookmark.clone();
        let (mut snapshot, hashes) = changes.apply(&self.snapshot, &self.hashes)?;
        if let Some(version) = self.snapshot.settings.get(SCHEMA_VERSION) {
            snapshot.settings.insert(SCHEMA_VERSION.to_owned(), version.clone());
        }
        Ok(Self::new(snapshot, hashes, bookmark, shard))
    }

    fn new(mut snapshot: Snapshot, hashes: Hashes, bookmark: String, shard: u16) -> Self {
        // Of the other shards, only names and OIDs are used. Columns take most of the memory.
        if shard > 0 {
            for relation in &mut snapshot.relations {
                relation.columns = Vec::new();
            }
        }
        Self { snapshot: Arc::new(snapshot), hashes, bookmark }
    }
}

/// The version of the catalog that a reading in the instance's transaction would have now.
pub(crate) async fn visible_version(instance: &mut ServerConnection) -> Result<Option<u64>> {
    Ok(instance.value(VISIBLE_VERSION).await?.parse().ok())
}

/// Waits until a shard that lacked another one's DDL has committed it. Returns whether the shards must be read again.
///
/// The versions can also differ because a failover has lost a commit. The next commit of DDL makes them equal.
async fn await_late_shard(instances: &mut [&mut ServerConnection], readings: &[Reading]) -> Result<bool> {
    let newest = readings.iter().filter_map(|reading| reading.whole.snapshot.version()).max();

    for (instance, reading) in instances.iter_mut().zip(readings) {
        let version = reading.whole.snapshot.version();
        let mut may_catch_up = version.is_some() && version < newest;
        while may_catch_up {
            may_catch_up = instance.value(IS_RENEWING).await? == "t";
            if visible_version(instance).await? > version {
                return Ok(true);
            }
            if may_catch_up {
                instance.interrupts.check()?;
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
    Ok(false)
}

/// Whether the schema `quartet` is that of an earlier version.
pub(super) fn has_old_functions(snapshot: &Snapshot) -> bool {
    snapshot.settings.get(SCHEMA_VERSION).and_then(|text| text.parse().ok())
        < Some(super::new_database::VERSION)
}

/// Waits for no lock on a user's table.
pub(crate) async fn snapshot(instance: &mut ServerConnection) -> Result<Snapshot> {
    read(instance, false).await.map(|(snapshot, _)| snapshot)
}

/// At least one, in the order of the instances. With several shards, they have the statements that must be rewritten.
pub(super) async fn snapshots(instances: &mut [&mut ServerConnection]) -> Result<Vec<Arc<Snapshot>>> {
    let rewriting = instances.len() > 1;
    let all = futures::future::join_all(instances.iter_mut().map(|instance| read(instance, rewriting))).await;
    all.into_iter().map(|outcome| outcome.map(|(snapshot, _)| Arc::new(snapshot))).collect()
}

fn set_rewriting(rewriting: bool) -> &'static str {
    if rewriting { "SET LOCAL quartet.rewriting = on" } else { "SET LOCAL quartet.rewriting = off" }
}

/// `None` if everything must be read.
fn parse_changes(answer: &str) -> Result<Option<Changes>, SqlError> {
    if answer.is_empty() { Ok(None) } else { Changes::parse(answer).map(Some) }
}

/// Empty if the records of DDL cannot be used: on a replica, or on a full volume.
async fn ask_records(admin: &mut ServerConnection, sql: &str) -> Result<String> {
    if admin.target.role == Role::Replica {
        return Ok(String::new());
    }
    match admin.value(sql).await {
        Err(error @ QueryError::Postgres(_)) => {
            tracing::debug!(why = error.describe(), "reading the whole catalog");
            Ok(String::new())
        }
        answer => answer,
    }
}

async fn read(instance: &mut ServerConnection, rewriting: bool) -> Result<(Snapshot, Hashes)> {
    let Ok([database, version]) = <[String; 2]>::try_from(instance.query(DATABASE).await?.concat()) else {
        return Ok((Snapshot::parse(&instance.value(DESCRIBE).await?)?, Hashes::new()));
    };
    let origin = Origin { shard: instance.target.shard, address: instance.target.address.clone(), database };
    let known = recall(&origin);

    let stamps = known.keys().map(String::as_str).collect::<Vec<_>>().join(",");
    let sql = format!(
        "{}; SELECT version, owned, description FROM quartet.describe_changes('{{{stamps}}}')",
        set_rewriting(rewriting)
    );
    let mut rows = instance.query(&sql).await?.into_iter();
    let database = Snapshot::parse(&rows.next().and_then(|mut row| row.pop()).unwrap_or_default())?;

    let mut current = Relations::with_capacity(rows.len());
    let mut relations = Vec::with_capacity(rows.len());
    for row in rows {
        let [stamp, owned, description] = <[String; 3]>::try_from(row).unwrap_or_default();
        let described = match known.get(&stamp) {
            Some(described) => described.clone(),
            None => Arc::new(Described::parse(&description)?),
        };

        let mut own = Described::clone(&described);
        own.relation.owned = owned == "t";
        relations.push(own);
        current.insert(stamp, described);
    }
    remember(&origin, current);

    let (mut snapshot, hashes) = database.with_relations(relations);
    snapshot.settings.insert(SCHEMA_VERSION.to_owned(), version);
    Ok((snapshot, hashes))
}

fn recall(origin: &Origin) -> Arc<Relations> {
    let known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    known.iter().find(|(other, _)| other == origin).map_or_default(|(_, relations)| relations.clone())
}

fn remember(origin: &Origin, relations: Relations) {
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    known.retain(|(other, relations)| other != origin && !relations.is_empty());

    // DDL reads all shards of its database, so they must not push each other out.
    let mut count = relations.len() + known.iter().map(|(_, relations)| relations.len()).sum::<usize>();
    known.retain(|(other, relations)| {
        let stays =
            count <= RELATIONS_MAX || (other.database == origin.database && other.shard != origin.shard);
        if !stays {
            count -= relations.len();
        }
        stays
    });
    known.push((origin.clone(), Arc::new(relations)));
}
