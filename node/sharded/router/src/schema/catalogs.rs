//! Keeps the catalog of each database, and keeps the shards' guards in line with the spec.
//!
//! A transaction that changes definitions gives the catalog a new version on all shards, and statements compare it with
//! that of their plan: see `session/execute/request/attempt/mod.rs`. Its router also tells the others, which spares them that detour.
//! A check every few seconds finds changes that have not come through a router.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

use quartet_client::database::{NEW_DATABASE, PROBLEM};
use quartet_client::sharding::Settings;
use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::catalog::snapshot::Snapshot;
use quartet_plan::catalog::{Catalog, Oids};
use tokio::sync::Semaphore;

use crate::commit::{BY_ROUTER, Committer};
use crate::schema::guard::{self, Bookmarked, Effort};
use crate::shards::connection::{Result, ServerConnection, on_each};
use crate::shards::router_messages::Message;
use crate::shards::{RETRY_INTERVAL, Shards};

/// How often routers look for new databases, and for changes of known ones.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A check that finds no sign of a change describes the database only this often.
const DESCRIBE_INTERVAL: Duration = Duration::from_mins(5);
/// How long a session waits for another one that reads a catalog.
const RELOAD_WAIT: Duration = Duration::from_secs(2);
/// Alignments that run at the same time. Each holds one of the router's few connections to shard 0 while it asks for more,
/// so many of them would all wait for each other.
const ALIGNMENTS_MAX: usize = 2;
/// How long a further one waits for its turn. It would wait as long for the lock of another router.
const ALIGNMENT_WAIT: Duration = Duration::from_secs(10);
/// How often a shard is described again that has not finished the commit of the catalog's definitions.
const COMMIT_WAITS: usize = 20;

/// Deferred triggers may wait for locks, so they run before the version is locked. A transaction can be made read-only
/// after its DDL, which older servers let us undo. A router that hangs must not block the commits of all DDL. The wait for
/// other such commits is not the client's statement.
const BEFORE_RENEWAL: &str = "SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL statement_timeout = 0; \
    SELECT WHERE CASE WHEN pg_catalog.current_setting('server_version_num')::int < 160000 \
    THEN pg_catalog.set_config('transaction_read_only', NULL, true) IS NULL END; \
    SET LOCAL idle_in_transaction_session_timeout = '30s'";

/// A value that changes within seconds after any DDL, and costs the same for any number of tables. Empty if the server
/// counts nothing.
const CATALOG_WRITES: &str = "SELECT concat_ws(' ', pg_postmaster_start_time(), \
    (SELECT (oid, pg_stat_get_db_stat_reset_time(oid)) FROM pg_database WHERE datname = current_database()), \
    sum(pg_stat_get_tuples_inserted(oid) + pg_stat_get_tuples_updated(oid) + pg_stat_get_tuples_deleted(oid))) \
    FROM (SELECT oid FROM pg_class WHERE oid < 16384 AND relkind = 'r' AND relname !~ '^pg_(statistic$|largeobject)' \
      UNION ALL SELECT to_regclass('quartet.state')) AS tables HAVING current_setting('track_counts')::bool";

pub(crate) const DATABASES: &str =
    "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate AND datname !~ ' '";

pub(crate) struct Catalogs {
    shards: Arc<Shards>,
    /// The ID of this router.
    router: u64,
    known: RwLock<Known>,
    reloading: tokio::sync::Mutex<()>,
    alignments: Semaphore,
}

#[derive(Default)]
struct Known {
    catalogs: BTreeMap<String, Arc<Catalog>>,
    /// Counts changes, so that a catalog that was read before one is not kept.
    changes: u64,
    /// The last snapshot of each database and shard. The next one is made from it.
    snapshots: BTreeMap<(String, u16), Arc<Bookmarked>>,
}

/// How much of a shard's system catalog is looked at.
#[derive(Clone, Copy, PartialEq)]
enum Extent {
    RecordedChanges,
    /// Also finds what no event trigger sees, such as the index that a failed CREATE INDEX CONCURRENTLY leaves.
    Everything,
}

impl Catalogs {
    pub(crate) fn new(shards: Arc<Shards>, router: u64) -> Self {
        Self {
            shards,
            router,
            known: RwLock::default(),
            reloading: tokio::sync::Mutex::default(),
            alignments: Semaphore::new(ALIGNMENTS_MAX),
        }
    }

    fn known(&self) -> RwLockReadGuard<'_, Known> {
        self.known.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn known_mut(&self) -> RwLockWriteGuard<'_, Known> {
        self.known.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn databases(&self) -> Vec<String> {
        self.known().catalogs.keys().cloned().collect()
    }

    pub(crate) fn cached(&self, database: &str) -> Option<Arc<Catalog>> {
        self.known().catalogs.get(database).cloned()
    }

    /// A number that increases whenever the router hears of DDL, in any database.
    pub(crate) fn changes(&self) -> u64 {
        self.known().changes
    }

    pub(crate) fn forget(&self, database: &str) {
        let mut known = self.known_mut();
        known.catalogs.remove(database);
        known.changes += 1;
    }

    /// After this router has changed definitions.
    pub(crate) async fn announce_change(&self, database: &str) {
        self.forget(database);
        self.shards.broadcast(&Message::Definitions(database.to_owned(), self.router)).await;
    }

    /// After a client's DDL may have committed, and before the client is told.
    pub(crate) async fn finish_change(&self, database: &str) {
        tokio::join!(self.announce_change(database), Box::pin(guard::close_detours(&self.shards, database)));
    }

    pub(crate) async fn get(&self, database: &str) -> Result<Arc<Catalog>> {
        self.at_least(database, None).await
    }

    /// The catalog with this version or a later one, as far as shard 0 has it.
    pub(crate) async fn at_least(&self, database: &str, version: Option<u64>) -> Result<Arc<Catalog>> {
        let known =
            || self.cached(database).filter(|it| version.is_none() || it.snapshot.version() >= version);
        if let Some(catalog) = known() {
            return Ok(catalog);
        }

        // After DDL, all sessions need it at once.
        let _turn = tokio::time::timeout(RELOAD_WAIT, self.reloading.lock()).await;
        match known() {
            Some(catalog) => Ok(catalog),
            None => Box::pin(self.reload(database)).await,
        }
    }

    /// The catalog with all DDL that has been confirmed through any router. It does not wait for a primary.
    pub(crate) async fn current(&self, database: &str) -> Result<Arc<Catalog>> {
        let known = self.get(database).await?;
        if known.snapshot.version().is_none() || self.shards.topology.primary(0).is_none() {
            return Ok(known);
        }
        let version = self.version(database, 0).await?;
        self.at_least(database, version).await
    }

    async fn version(&self, database: &str, shard: u16) -> Result<Option<u64>> {
        let mut admin = self.shards.admin(database, shard).await?;
        Ok(admin.value("SELECT quartet.catalog_version()").await?.parse().ok())
    }

    /// Gives the catalog a new version in a transaction of its own.
    async fn renew(&self, database: &str) -> Result<()> {
        let mut admins = Vec::new();
        for shard in 0..self.shards.count() {
            admins.push(self.shards.admin(database, shard).await?);
        }

        let mut instances: Vec<&mut ServerConnection> = admins.iter_mut().map(|admin| &mut **admin).collect();
        on_each(&mut instances, "BEGIN").await?;
        renew_version(&mut instances).await?;
        Committer { shards: &self.shards, database }.commit(&mut instances, false).await
    }

    /// After a failover that has lost a commit, the shards may have different versions.
    async fn equalize_versions(&self, database: &str) -> Result<()> {
        let first = self.version(database, 0).await?;
        for shard in 1..self.shards.count() {
            if self.version(database, shard).await? != first {
                self.renew(database).await?;
                self.announce_change(database).await;
                break;
            }
        }
        Ok(())
    }

    /// Reads the catalog again. Sets up a database that no router has used yet.
    pub(crate) async fn reload(&self, database: &str) -> Result<Arc<Catalog>> {
        self.read(database, Extent::RecordedChanges).await
    }

    async fn read(&self, database: &str, extent: Extent) -> Result<Arc<Catalog>> {
        let (changes, settings) = (self.known().changes, self.shards.settings.borrow().clone());
        let snapshot = match self.snapshot(database, 0, extent).await {
            Ok(snapshot) if is_open(&snapshot) => {
                guard::check_shards(&self.shards, database, &snapshot).await?;
                // For example, initSql has created a table. The next check repeats a failed attempt.
                let is_due = snapshot.guarded && !snapshot.settings.contains_key(PROBLEM);
                let upgrades =
                    guard::is_outdated(&snapshot) && self.shards.topology.view.borrow().is_complete();
                if upgrades || (is_due && guard::has_pending(&snapshot, &settings)) {
                    self.align(database, &settings, Effort::Quick).await.ok();
                    self.snapshot(database, 0, extent).await?
                } else {
                    snapshot
                }
            }
            // The schema `quartet` may not exist yet.
            Err(error) if error.code() != SqlState::INVALID_SCHEMA_NAME => return Err(error),
            _ => self.open(database, &settings, extent).await?,
        };
        let placements = guard::in_effect(&snapshot, &settings);
        let is_same = |it: &Arc<Catalog>| {
            it.snapshot.fingerprint == snapshot.fingerprint && it.placements == placements
        };
        let same = self.cached(database).filter(is_same);
        let catalog = same.unwrap_or_else(|| Arc::new(Catalog::new(snapshot, placements, settings.shards)));
        let mut known = self.known_mut();
        if known.changes == changes {
            known.catalogs.insert(database.to_owned(), catalog.clone());
        }
        Ok(catalog)
    }

    /// Sets up a database that no router has used yet, or waits for the router that does.
    async fn open(&self, database: &str, settings: &Settings, extent: Extent) -> Result<Arc<Snapshot>> {
        match self.align(database, settings, Effort::Open).await {
            Ok(()) => self.snapshot(database, 0, extent).await,
            // The other router may have opened it by now, and hold the lock again while it checks rows.
            Err(error) if error.code() == SqlState::LOCK_NOT_AVAILABLE => {
                match self.snapshot(database, 0, extent).await {
                    Ok(snapshot) if is_open(&snapshot) => Ok(snapshot),
                    Err(error) if error.code() != SqlState::INVALID_SCHEMA_NAME => Err(error),
                    _ => Err(guard::not_ready().into()),
                }
            }
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn oids(&self, database: &str, catalog: &Catalog, shard: u16) -> Result<Arc<Oids>> {
        let Some(place) = catalog.oids.get(usize::from(shard)) else { return Ok(Arc::default()) };
        if let Some(oids) = place.get() {
            return Ok(oids.clone());
        }
        let oids = match shard {
            0 => Oids::default(),
            _ => Oids::new(
                &catalog.snapshot,
                &*Box::pin(self.snapshot_beside(catalog, database, shard)).await?,
            ),
        };
        Ok(place.get_or_init(|| Arc::new(oids)).clone())
    }

    /// Shard 0 commits first, so another shard may lack the catalog's newest objects for a moment.
    async fn snapshot_beside(&self, catalog: &Catalog, database: &str, shard: u16) -> Result<Arc<Snapshot>> {
        for _ in 0..COMMIT_WAITS {
            let snapshot = self.snapshot(database, shard, Extent::RecordedChanges).await?;
            if snapshot.version() >= catalog.snapshot.version()
                || self.shards.topology.primary(shard).is_none()
            {
                return Ok(snapshot);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        self.snapshot(database, shard, Extent::RecordedChanges).await
    }

    async fn snapshot(&self, database: &str, shard: u16, extent: Extent) -> Result<Arc<Snapshot>> {
        Ok(self.read_shard(database, shard, extent).await?.snapshot.clone())
    }

    /// A recent snapshot of each shard, to which a transaction adds its own changes. It waits for no lock of DDL.
    pub(crate) async fn bookmarked(&self, database: &str) -> Result<Vec<Arc<Bookmarked>>> {
        let catalog = self.cached(database);
        let mut all = Vec::new();
        for shard in 0..self.shards.count() {
            let known = self.known().snapshots.get(&(database.to_owned(), shard)).cloned();
            all.push(match (known, &catalog) {
                (Some(known), Some(catalog)) if known.snapshot.version() >= catalog.snapshot.version() => {
                    known
                }
                _ => self.read_shard(database, shard, Extent::RecordedChanges).await?,
            });
        }
        Ok(all)
    }

    async fn read_shard(&self, database: &str, shard: u16, extent: Extent) -> Result<Arc<Bookmarked>> {
        let mut admin = self.shards.reader(database, shard).await?;
        let key = (database.to_owned(), shard);
        let earlier = self.known().snapshots.get(&key).filter(|_| extent == Extent::RecordedChanges).cloned();

        let current = Arc::new(Bookmarked::read(&mut admin, earlier.as_deref()).await?);
        self.known_mut().snapshots.insert(key, current.clone());
        Ok(current)
    }

    pub(crate) async fn align(&self, database: &str, settings: &Settings, effort: Effort) -> Result<()> {
        let Ok(_turn) = tokio::time::timeout(ALIGNMENT_WAIT, self.alignments.acquire()).await else {
            let why = "the router is busy with other changes of definitions";
            return Err(SqlError::new(SqlState::LOCK_NOT_AVAILABLE, why).hint("Try again.").into());
        };

        let mut changed = false;
        let aligned = guard::align(&self.shards, database, settings, effort, &mut changed).await;
        if !changed {
            return aligned;
        }

        let renewed = if settings.shards > 1 { self.renew(database).await } else { Ok(()) };
        self.announce_change(database).await;
        aligned.and(renewed)
    }
}

/// Whether a router has set up the database for clients.
fn is_open(snapshot: &Snapshot) -> bool {
    snapshot.hash.is_some() && !snapshot.settings.contains_key(NEW_DATABASE)
}

/// The last step before the commit of a transaction that has changed definitions. `instances` are those of all shards.
///
/// Such commits take turns from here on. They wait for nothing else but the gate, so this causes no deadlock.
pub(crate) async fn renew_version(instances: &mut [&mut ServerConnection]) -> Result<()> {
    for instance in instances.iter_mut() {
        instance.keep_open = false;
    }
    on_each(instances, BEFORE_RENEWAL).await?;

    let mut version: Option<u64> = None;
    for instance in instances {
        let given = version.map_or("NULL".into(), |it| it.to_string());
        version =
            instance.value(&format!("{BY_ROUTER} SELECT quartet.renew_catalog({given})")).await?.parse().ok();
    }
    Ok(())
}

/// The last check of a database.
struct Checked {
    /// The next one is due then, or when the settings change.
    next: Instant,
    settings: Arc<Settings>,
    /// `None` if something was left to do.
    aligned: Option<Aligned>,
}

/// The state for which a database's guards were in line with the spec.
#[derive(Clone)]
struct Aligned {
    fingerprint: u64,
    terms: Vec<u64>,
    /// The value of [`CATALOG_WRITES`] before the catalog was read.
    writes: String,
    read: Instant,
}

/// Runs as long as the router.
pub(crate) async fn maintain(catalogs: &Catalogs) {
    let mut checked: BTreeMap<String, Checked> = BTreeMap::new();
    loop {
        let listed = async { catalogs.shards.admin("postgres", 0).await?.query(DATABASES).await };
        for database in listed.await.into_iter().flatten().flatten() {
            let (settings, started) = (catalogs.shards.settings.borrow().clone(), Instant::now());
            let last = checked.get(&database).filter(|last| last.settings == settings);
            if last.is_some_and(|last| started < last.next) {
                continue;
            }
            let aligned = last.and_then(|last| last.aligned.clone());
            let (aligned, pause) = match check(catalogs, &database, &settings, aligned).await {
                Ok(aligned) => (aligned, CHECK_INTERVAL),
                // Each attempt reads everything, and a migration may keep its lock for long.
                Err(error) if error.code() == SqlState::LOCK_NOT_AVAILABLE => (None, CHECK_INTERVAL),
                Err(error) => {
                    tracing::debug!(why = error.describe(), database, "cannot check the distributed tables");
                    (None, Duration::ZERO)
                }
            };
            // A check that reads large tables is repeated less often.
            let pause = pause.max(started.elapsed().saturating_sub(CHECK_INTERVAL) * 10);
            checked.insert(database, Checked { next: Instant::now() + pause, settings, aligned });
        }
        tokio::time::sleep(LIST_INTERVAL).await;
    }
}

async fn check(
    catalogs: &Catalogs,
    database: &str,
    settings: &Settings,
    aligned: Option<Aligned>,
) -> Result<Option<Aligned>> {
    let terms = catalogs.shards.terms();
    let aligned = aligned.filter(|aligned| aligned.terms == terms);
    let writes = catalogs.shards.admin(database, 0).await?.value(CATALOG_WRITES).await?;

    let is_unchanged = |aligned: &Aligned| {
        let is_cached = catalogs.cached(database).is_some_and(|it| {
            it.snapshot.fingerprint == aligned.fingerprint && !guard::is_outdated(&it.snapshot)
        });
        is_cached
            && !writes.is_empty()
            && writes == aligned.writes
            && aligned.read.elapsed() < DESCRIBE_INTERVAL
    };
    if aligned.as_ref().is_some_and(is_unchanged) {
        return Ok(aligned);
    }

    let catalog = catalogs.read(database, Extent::Everything).await?;
    let fingerprint = catalog.snapshot.fingerprint;
    if aligned.is_none_or(|aligned| aligned.fingerprint != fingerprint) {
        catalogs.align(database, settings, Effort::Thorough).await?;
        catalogs.equalize_versions(database).await?;
    }

    // A problem may be solved without a change of definitions, by deleting rows.
    let is_done = !catalog.snapshot.settings.contains_key(PROBLEM);
    Ok(is_done.then(|| Aligned { fingerprint, terms, writes, read: Instant::now() }))
}
