//! Moves the data to a new generation of shards by logical replication, and switches once.
//!
//! One router is the *driver*. It has a lease from the topology, which also stores the phase. So another router can go on.
//!
//! | phase | the driver | the next driver |
//! |---|---|---|
//! | `Checking`, `Creating` | looks for obstacles, and waits for the new instances | starts again |
//! | `Preparing` | *freezes* the schema, copies it, and subscribes each new shard to its rows | starts again |
//! | `Copying` | waits for the rows, and builds the indexes | continues |
//! | `Comparing` | *holds* all sessions, takes snapshots of both sides, lets the sessions go on, and compares | repeats it |
//! | `Switching` | holds again, *fences* the old shards, and waits until the new replicas have all writes | removes the fence, and repeats it |
//! | `Switched`, `Finishing` | opens the new shards, and cleans them up | repeats it |
//!
//! Recording `Switched` is the decision. Before it, a new primary on either side may lack rows: the topology then marks the move
//! as *broken*, and it starts again.
//!
//! | file | |
//! |---|---|
//! | `mod` | every router: follows the generation that serves |
//! | `hold` | every router: holds its sessions when the driver asks for it |
//! | `driver` | one router: the order of the steps, and what follows a failure |
//! | `check`, `rules`, `refused_code`, `schema`, `publications`, `streams`, `bulk`, `catch_up`, `compare`, `unlogged`, `switch` | the steps |
//! | `database`, `run`, `waiting` | the tables of a database on both sides; the driver's lease and connections; waiting for clients |
//! | `supervisor`, `progress` | for imports too: the health of the copy; the end of a phase that has stalled |
//! | `roles`, `user_code`, `views` | for imports too: who runs users' code, and with which settings; materialized views |
//! | `programs`, `restore`, `definers`, `subscriptions`, `extensions` | other parts of the steps that an import uses, too |
//! | `preview` | reports what a move would do |
//! | `import` | fills a new database from a server outside |

mod bulk;
mod catch_up;
mod check;
mod compare;
mod database;
mod definers;
mod driver;
mod extensions;
mod hold;
mod import;
mod preview;
mod programs;
mod progress;
mod publications;
mod refused_code;
mod restore;
mod roles;
mod rules;
mod run;
mod schema;
mod streams;
mod subscriptions;
mod supervisor;
mod switch;
mod unlogged;
mod user_code;
mod views;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quartet_client::database::PROBLEM;
use quartet_client::moves::{Report, Tables};
use quartet_client::sharding::Settings;
use quartet_topology::client::{Access, TopologyClient, TopologyError};
use quartet_topology::moves::Moves;
use quartet_topology::view::{Shard, View};
use quartet_topology::{Seen, follow_all};
use tokio::sync::watch;

use crate::schema::catalogs::DATABASES;
use crate::server::inputs::{Inputs, Requests};
use crate::server::{Options, Router};
use crate::session::Shared;
use crate::shards::Shards;
use crate::shards::connection::QueryError;

/// The operator waits a little longer than this for a report.
const REPORT_WITHIN: Duration = Duration::from_millis(1500);
/// A connection that hangs keeps the tables out of the reports for this long.
const TABLES_TIMEOUT: Duration = Duration::from_secs(30);

/// The tables that are not distributed, and may have rows.
const FILLED: &str = "SELECT DISTINCT coalesce(pg_partition_root(oid)::oid, oid) FROM pg_class WHERE oid >= 16384 AND relkind = 'r' \
    AND NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = pg_class.oid AND conname = 'quartet_shard') AND pg_relation_size(oid) > 0";

/// A router that follows the topology through moves.
pub struct Mover {
    pub router: Arc<Router>,
    options: Options,
    inputs: watch::Receiver<Inputs>,
    requests: watch::Receiver<Requests>,
    preview: watch::Sender<Option<quartet_client::preview::Report>>,
    import: watch::Sender<Option<quartet_client::import::Progress>>,
    /// What the import's last review has found.
    import_differences: watch::Sender<Option<Vec<quartet_client::import::Difference>>>,
    /// The generation whose switch has exceeded `moves.maxPause`, and when it first did.
    slow_switch: watch::Sender<Option<(u32, Instant)>>,
    client: TopologyClient,
    /// The topology's last answer. It shows a switch only after the router has followed it.
    seen: watch::Sender<Seen>,
    reading_tables: Arc<tokio::sync::Mutex<()>>,
}

/// The shards of one generation, and what keeps them up to date.
struct Generation {
    shards: Arc<Shards>,
    settings: watch::Sender<Arc<Settings>>,
    view: watch::Sender<View>,
}

impl Generation {
    fn new(options: &Options, number: u32, settings: Arc<Settings>) -> Self {
        let settings = watch::Sender::new(settings);
        let view = watch::Sender::default();
        Self { shards: options.shards(number, settings.subscribe(), view.subscribe()), settings, view }
    }

    fn update(&self, seen: &Seen) {
        self.view.send_replace(seen.view(self.shards.generation));
    }

    /// Marks the primaries as replaced, so that all waits for these shards end.
    fn retire(&self) {
        let replaced = Shard { term: u64::MAX, ..Shard::default() };
        self.view.send_replace(View { shards: vec![replaced; self.shards.count().into()] });
    }
}

impl Mover {
    /// Works until the sender of `inputs` is dropped. `drives`: whether this router may drive a move.
    pub fn start(
        options: Options,
        inputs: watch::Receiver<Inputs>,
        drives: bool,
    ) -> Result<Arc<Self>, TopologyError> {
        Self::start_with(options, inputs, watch::channel(Requests::default()).1, drives)
    }

    /// Like [`Self::start`], with options for moves, and with imports.
    pub fn start_with(
        options: Options,
        inputs: watch::Receiver<Inputs>,
        requests: watch::Receiver<Requests>,
        drives: bool,
    ) -> Result<Arc<Self>, TopologyError> {
        let Inputs { settings, generations, .. } = inputs.borrow().clone();
        let first = Generation::new(&options, generations.generation, settings);
        let router = Router::of(first.shards.clone(), &options);
        let client = TopologyClient::with_security(options.security.clone())?;
        router.shared().awaits_import.store(requests.borrow().import.is_some(), Ordering::Relaxed);
        let access = watch::Sender::new(inputs.borrow().access.clone());
        router.shared().slot_records.copy_to(client.clone(), access.subscribe());

        let (seen, preview, import, import_differences, slow_switch) = Default::default();
        let mover = Arc::new(Self {
            router,
            options,
            inputs,
            requests,
            preview,
            import,
            import_differences,
            slow_switch,
            client,
            seen,
            reading_tables: Arc::default(),
        });

        let own = mover.clone();
        tokio::spawn(async move {
            let mut tasks = tokio::task::JoinSet::new();
            tasks.spawn(own.clone().hold_sessions());
            tasks.spawn(own.clone().run_previews());
            tasks.spawn(own.clone().run_imports());
            if drives {
                tasks.spawn(own.clone().drive());
            }
            own.follow(first, access).await;
        });
        Ok(mover)
    }

    /// The state of the move, for the operator. None until the topology has answered.
    pub async fn report(&self) -> Option<Report> {
        self.seen.borrow().asked?;
        let Moves { serving, generation, progress, .. } = self.moves();
        let shared = self.router.shared();

        let mut report = Report { serving, generation, progress, tables: None };
        if shared.shards.generation == serving && !self.moves().may_hold() {
            report.tables =
                tokio::time::timeout(REPORT_WITHIN, self.read_tables(shared)).await.ok().flatten();
        }
        Some(report)
    }

    /// Continues when the report stops waiting. It may be setting up a new database, which would be rolled back, and the
    /// server would log a lost connection.
    async fn read_tables(&self, shared: Arc<Shared>) -> Option<Tables> {
        let turn = self.reading_tables.clone().lock_owned().await;
        let reading = tokio::spawn(async move {
            let _turn = turn;
            tokio::time::timeout(TABLES_TIMEOUT, tables(&shared)).await.ok()?.ok()
        });
        reading.await.ok()?
    }

    /// The primaries and replicas of the shards that serve.
    pub fn view(&self) -> watch::Receiver<View> {
        self.router.shards().topology.view.clone()
    }

    fn moves(&self) -> Moves {
        self.seen.borrow().moves.clone()
    }

    async fn follow(&self, mut current: Generation, access: watch::Sender<Access>) {
        let mut files = self.inputs.clone();
        let mut answers = follow_all(self.client.clone(), access.subscribe());
        loop {
            let seen = answers.borrow_and_update().clone();
            let inputs = files.borrow_and_update().clone();
            let serving =
                seen.moves.serving.max(inputs.generations.generation).max(current.shards.generation);
            let settings = inputs.settings_of(serving);

            if serving == current.shards.generation {
                current.update(&seen);
                if let Some(settings) = settings {
                    current.settings.send_replace(settings);
                }
            } else {
                current.retire();
                if let Some(settings) = settings {
                    tracing::info!(
                        generation = serving,
                        shards = settings.shards,
                        "routing to the new shards"
                    );
                    current = Generation::new(&self.options, serving, settings);
                    current.update(&seen);
                    self.router.switch_to(current.shards.clone());
                }
            }

            access.send_replace(inputs.access);
            self.seen.send_replace(seen);

            let changed = tokio::select! {
                changed = answers.changed() => changed,
                changed = files.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }
}

async fn tables(shared: &Shared) -> Result<Tables, QueryError> {
    let mut tables = Tables::default();
    let settings = shared.shards.settings.borrow().clone();
    let databases = shared.shards.admin("postgres", 0).await?.query(DATABASES).await?;
    for database in databases.concat() {
        let catalog = shared.catalogs.get(&database).await?;
        let distributed = catalog.placements.keys().filter_map(|oid| catalog.snapshot.relation(*oid));
        tables.distributed.extend(distributed.map(|table| table.name.clone()));

        let filled = match settings.shards {
            1 => continue,
            _ => shared.shards.admin(&database, 0).await?.query(FILLED).await?.concat(),
        };
        let filled = filled.iter().filter_map(|oid| catalog.snapshot.relation(oid.parse().ok()?));
        tables.unplaced.extend(
            filled
                .filter(|relation| relation.table && !catalog.placements.contains_key(&relation.oid))
                .map(|relation| relation.name.clone()),
        );

        let Some(problems) = catalog.snapshot.settings.get(PROBLEM) else { continue };
        let pending =
            crate::schema::guard::pending(&catalog.snapshot, &settings).map(|(table, _)| table.name.clone());
        tables.unplaced.extend(pending.filter(|name| problems.contains(&format!("\"{name}\""))));
    }
    Ok(tables)
}
