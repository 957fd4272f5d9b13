//! Backups of all shards together. The managers of the primaries copy the data; routers make the points to restore to.
//!
//! Routers do not coordinate: each one makes a point when the newest in the bucket is old enough.

mod archives;
mod differential;
mod point;
mod source;
mod standby;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use quartet_archive::point::{Details, Point};
use quartet_archive::store::Checked;
use quartet_archive::{Stanza, location};
use quartet_backup::{Backups, Error, Folder, Reader, Target, catalog};
use quartet_client::backup::standby::StandbyReport;
use quartet_security::MemberHttp;
use quartet_topology::client::{Access, TopologyClient, TopologyError};
use tokio::sync::watch;

use crate::server::Router;
use crate::server::inputs::Inputs;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const WAITING_INTERVAL: Duration = Duration::from_secs(15);
const STANDBY_INTERVAL: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A point between backups is given up if no WAL is archived for this time.
const POINT_RETRY_PERIOD: Duration = Duration::from_mins(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct BackupOptions {
    pub backups: Backups,
    /// Between two points.
    pub interval: Duration,
    /// The major version of the instances' PostgreSQL. A backup of another one is refused.
    pub version: Option<String>,
    pub ordinal: u16,
    pub access: watch::Receiver<Access>,
}

/// Cheap to clone.
#[derive(Clone)]
pub struct BackupCoordinator {
    router: Arc<Router>,
    options: BackupOptions,
    inputs: Option<watch::Receiver<Inputs>>,
    topology: TopologyClient,
    http: MemberHttp,
    state: Arc<Mutex<State>>,
    /// Something has expired, and is not due for removal yet.
    has_more_to_prune: Arc<AtomicBool>,
    standby: watch::Sender<StandbyReport>,
}

#[derive(Default)]
struct State {
    location: String,
    /// Those of the newest backup.
    stanzas: Vec<Stanza>,
    /// A shard has started another stanza since then, at this time.
    gap: Option<(usize, Timestamp)>,
    /// The latest time that the newest point can restore.
    until: Option<Timestamp>,
    /// When there last was a recent point. None without a backup.
    checked: Option<Instant>,
    error: Option<String>,
    bases: BTreeMap<Stanza, Checked>,
}

impl BackupCoordinator {
    /// If the database is being restored, the router refuses clients until [`Self::run`] has seen all shards.
    pub fn new(router: Arc<Router>, options: BackupOptions) -> Result<Self, TopologyError> {
        router.shared().restoring.store(is_restoring(&options.backups), Ordering::Relaxed);
        let security = router.shards().topology.security.clone();
        let topology = TopologyClient::with_security(security.clone())?;
        let http =
            MemberHttp::new(security, |http| http.timeout(REQUEST_TIMEOUT)).map_err(TopologyError::Client)?;
        Ok(Self {
            router,
            options,
            inputs: None,
            topology,
            http,
            state: Arc::default(),
            has_more_to_prune: Arc::default(),
            standby: watch::Sender::default(),
        })
    }

    /// Their version of PostgreSQL replaces that of the options.
    #[must_use]
    pub fn following(self, inputs: watch::Receiver<Inputs>) -> Self {
        Self { inputs: Some(inputs), ..self }
    }

    /// Runs as long as the router. `makes_points`: some of the routers are enough for that.
    pub async fn run(self, makes_points: bool) {
        self.wait_for_restore(makes_points).await;
        if !makes_points {
            return;
        }
        let mut backups = self.options.backups.clone();
        loop {
            let Some(target) = backups.target() else {
                *self.state() = State::default();
                backups.changed().await;
                continue;
            };
            let outcome = self.make_due_point(&target).await;
            let error = outcome.as_ref().err().map(ToString::to_string);
            if error.is_some() && self.state().error != error {
                tracing::warn!(error, "cannot make a restore point");
            }
            self.state().error = error;
            let pause = outcome.unwrap_or(RETRY_INTERVAL).min(self.interval());
            let _ = tokio::time::timeout(pause, backups.changed()).await;
        }
    }

    /// Passes the errors of the instances on to the operator. `runs_rounds`: those of a standby.
    async fn wait_for_restore(&self, runs_rounds: bool) {
        let (backups, shards) = (&self.options.backups, self.router.shards().settings.borrow().shards);
        let has_all = || (0..shards).all(|shard| self.router.shards().topology.primary(shard).is_some());
        while is_restoring(backups) && !has_all() {
            if let Some(standby) = backups.standby() {
                if runs_rounds {
                    self.run_standby_round(standby.promote).await;
                }
                tokio::time::sleep(STANDBY_INTERVAL).await;
                continue;
            }

            let access = self.options.access.borrow().clone();
            if let Ok(overview) = self.topology.overview(&access).await {
                let mut reports =
                    overview.shards.values().flat_map(|shard| &shard.instances).map(|it| &it.report);
                let failed = reports.find(|report| !report.restore_error.is_empty());
                backups
                    .set_restore_error(failed.map(|it| format!("shard {}: {}", it.shard, it.restore_error)));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let until = self.standby().until;
        self.standby.send_replace(StandbyReport {
            until,
            is_promoted: has_all(),
            ..StandbyReport::default()
        });
        backups.set_restore_error(None);
        self.router.shared().restoring.store(false, Ordering::Relaxed);
    }

    /// Returns the time until the next check.
    async fn make_due_point(&self, target: &Target) -> Result<Duration, Error> {
        if self.state().location != location(target) {
            *self.state() = State { location: location(target), ..State::default() };
        }
        let cluster = self.options.backups.open_briefly(&target.s3)?.child(&target.cluster);
        // Also before the first success, so that a router that starts during an outage reports it.
        self.state().checked.get_or_insert_with(Instant::now);
        let archives = self.archives(&location(target)).await?;
        let stanzas: Vec<Stanza> = archives.iter().map(|it| it.end.stanza.clone()).collect();
        if self.state().stanzas != stanzas && !self.find_backup(&cluster, &stanzas).await? {
            return Ok(WAITING_INTERVAL);
        }
        let newest = Point::newest(&cluster).await?.filter(|point| point.stanzas().eq(&stanzas));
        let age = |point: &Point| Timestamp::now().duration_since(point.at).unsigned_abs();
        let point = match newest {
            Some(point) if age(&point) < self.interval() => point,
            last => {
                let point = self.make_point(&archives, last, POINT_RETRY_PERIOD).await?;
                point.store(&cluster).await?;
                point
            }
        };
        let mut state = self.state();
        (state.gap, state.until, state.checked) =
            (None, Some(point.restorable_until()), Some(Instant::now()));
        Ok(self.interval().saturating_sub(age(&point)))
    }

    /// Whether the newest backup has these stanzas. Otherwise no point could be reached from it.
    async fn find_backup(&self, cluster: &Folder, stanzas: &[Stanza]) -> Result<bool, Error> {
        let backup = newest_backup(cluster).await?;
        let mut state = self.state();
        let Some(manifest) = backup.as_ref().map(Reader::manifest) else {
            state.checked = None;
            return Ok(false);
        };
        state.stanzas = Details::of(manifest)?.point.stanzas().cloned().collect();
        let newest = stanzas.iter().filter(|it| !state.stanzas.contains(it)).max_by_key(|it| it.created());
        state.gap = newest.map(|it| (it.shard(), it.created().max(manifest.summary.completed_at)));
        Ok(state.gap.is_none())
    }

    /// Longer on the other routers, so that usually only the first one makes points.
    fn interval(&self) -> Duration {
        self.options.interval + self.options.interval * u32::from(self.options.ordinal) / 25
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_restoring(backups: &Backups) -> bool {
    backups.restore().is_some() || backups.standby().is_some()
}

/// Also one with damaged pages: it can be restored by its name, and the next would have them, too.
async fn newest_backup(cluster: &Folder) -> Result<Option<Reader>, Error> {
    for name in catalog::names(cluster).await? {
        match Reader::open(cluster.clone(), &name).await {
            Err(Error::Missing(_) | Error::Damaged(_) | Error::Unusable(_)) => {}
            backup => return backup.map(Some),
        }
    }
    Ok(None)
}
