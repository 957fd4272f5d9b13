//! Answers the operator at once, and uses the bucket in the background.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::extract::{Query, State};
use axum::routing::get;
use axum::{Json, Router};
use jiff::Timestamp;
use quartet_client::backup::holes::Holes;
use quartet_client::backup::{Ended, PATH, Report, RestoreReport, Start, parse_name};
use quartet_client::journal::LongTask;
use quartet_serve::Refusal;
use quartet_serve::body::{self, Body};
use serde::Deserialize;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::checker::{Board, Checker, LIST_INTERVAL, RETRY_INTERVAL};
use crate::connection::is_same_place;
use crate::holes::HoleFinder;
use crate::{Backups, Chosen, Error, Folder, Restore, Source, Target, Writer, catalog};

/// Longer than the repetitions of one request.
const STALL_TIMEOUT: Duration = Duration::from_mins(10);
/// How long the end of a backup waits for its verification or its removal.
const END_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
struct Agent {
    backups: Backups,
    source: Arc<dyn Source>,
    known: Arc<Mutex<Known>>,
    /// See [`Checker::turn`].
    turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Known {
    running: Option<String>,
    ended: Option<Ended>,
    checking: Option<Checking>,
    searching: Option<Searching>,
    choice: Choice,
}

/// Dropping it stops the checker.
struct Checking {
    target: Target,
    board: watch::Sender<Board>,
    task: JoinSet<()>,
}

/// Dropping it stops the search for holes.
struct Searching {
    target: Target,
    holes: watch::Receiver<Holes>,
    task: JoinSet<()>,
}

/// What was found in the bucket with these settings.
#[derive(Default)]
struct Choice {
    settings: Option<Restore>,
    value: Option<Chosen>,
    error: Option<String>,
    /// None while it is being read.
    again: Option<Instant>,
}

/// See [`quartet_client::admin::MemberClient::checked_backups`].
#[derive(Deserialize)]
struct Role {
    checks: Option<bool>,
}

pub(crate) fn routes<S: Clone + Send + Sync + 'static>(
    backups: Backups,
    source: Arc<dyn Source>,
) -> Router<S> {
    Router::new().route(PATH, get(report).post(start)).with_state(Agent {
        backups,
        source,
        known: Arc::default(),
        turn: Arc::default(),
    })
}

async fn report(State(agent): State<Agent>, Query(role): Query<Role>) -> Json<Report> {
    let archive = agent.source.archive();
    let mut known = agent.known();
    let mut report =
        Report { running: known.running.clone(), ended: known.ended.clone(), archive, ..Report::default() };
    let target = agent.backups.target();
    report.revision = target.as_ref().map(|target| target.revision.clone());
    let target = target.filter(|_| role.checks != Some(false) || known.running.is_some());
    match target.map(|target| agent.checker(&mut known, target)) {
        None => known.checking = None,
        Some(Err(error)) => report.error = Some(error.to_string()),
        Some(Ok(board)) => board.send_modify(|board| {
            if role.checks == Some(true) && !std::mem::replace(&mut board.is_chosen, true) {
                board.ask();
            }
            (report.catalog, report.checks) = (board.catalog.clone(), board.checks.clone());
            report.error = board.error.clone().or_else(|| agent.backups.retry());
        }),
    }
    report.holes = agent.holes(&mut known);
    if let Some(restore) = agent.backups.restore() {
        let mut answer = RestoreReport { revision: restore.revision.clone(), ..RestoreReport::default() };
        if restore.chosen.is_some() {
            answer.error = agent.backups.restore_error();
        } else {
            if known.choice.begin(&restore) {
                tokio::spawn(agent.clone().choose(restore));
            }
            (answer.found, answer.error) = (known.choice.value.clone(), known.choice.error.clone());
        }
        answer.error = answer.error.or_else(|| agent.backups.retry());
        report.restore = Some(answer);
    }
    Json(report)
}

async fn start(State(agent): State<Agent>, body: Body) -> Result<(), Refusal> {
    let Start { name } = body::read(body)?;
    let is_own = |target: &Target| parse_name(&name).is_some_and(|(cluster, _)| cluster == target.cluster);
    let Some(target) = agent.backups.target().filter(is_own) else {
        return Err(Refusal::conflict(
            "no_target",
            format!("this member has no settings for a backup {name}"),
            true,
        ));
    };
    let mut known = agent.known();
    match &known.running {
        _ if known.ended.as_ref().is_some_and(|ended| ended.name == name) => {}
        Some(running) if *running == name => {}
        Some(running) => return Err(Refusal::conflict("busy", format!("{running} is still running"), true)),
        None => {
            known.running = Some(name.clone());
            tokio::spawn(agent.clone().run(target, name));
        }
    }
    Ok(())
}

impl Agent {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run(self, target: Target, name: String) {
        tracing::info!(name, "starting a backup");
        let mut settings = self.backups.clone();
        let removed = async {
            while settings.target().is_some() {
                settings.changed().await;
            }
        };
        let result = tokio::select! {
            result = self.back_up(&target, &name) => result,
            () = removed => Err(Error::new("backups were turned off")),
        };
        let error = result.err().map(|error| error.to_string());
        tracing::info!(name, error, "the backup has ended");
        let mut known = self.known();
        (known.running, known.ended) = (None, Some(Ended { name, error }));
    }

    async fn back_up(&self, target: &Target, name: &str) -> Result<(), Error> {
        let turn = self.turn.lock().await;
        let cluster = self.cluster(target)?;
        if self.source.watches_progress() {
            write(&*self.source, &cluster, &target.kind, name).await?;
        } else {
            let task = self.backups.journal().begin(LongTask::Backup, None);
            write(&*self.source, &cluster.counting(&task), &target.kind, name).await?;
        }
        drop(turn);
        let Some(target) = self.backups.target() else { return Ok(()) };
        let mut board = {
            let board = self.checker(&mut self.known(), target)?;
            board.send_modify(Board::ask);
            board.subscribe()
        };
        // The report of its end lists it, and a small backup as verified. An error means that the settings have changed.
        let _ = board.wait_for(|board| board.answered == board.asked).await;
        let _ = timeout(END_TIMEOUT, board.wait_for(|board| !board.checks.is_busy)).await;
        Ok(())
    }

    fn cluster(&self, target: &Target) -> Result<Folder, Error> {
        Ok(self.backups.open(&target.s3)?.child(&target.cluster))
    }

    /// Starts one unless it runs. It goes on with a new key, and ends when the settings name another folder.
    fn checker(&self, known: &mut Known, target: Target) -> Result<watch::Sender<Board>, Error> {
        if let Some(running) = known.checking.as_mut().filter(|it| is_same_folder(&it.target, &target))
            && running.task.try_join_next().is_none()
        {
            return Ok(running.board.clone());
        }
        known.checking = None;
        let Self { backups, source, turn, .. } = self.clone();
        let (cluster, paced) = (self.cluster(&target)?, self.cluster(&target)?.paced());
        let (board, mut task) = (watch::Sender::new(Board::default()), JoinSet::new());
        let checker = Checker { backups, source, cluster, paced, board: board.clone(), turn };
        task.spawn(until_moved(self.backups.clone(), target.clone(), checker.run()));
        known.checking = Some(Checking { target, board: board.clone(), task });
        Ok(board)
    }

    /// Starts or stops the search for holes, and returns what it has found.
    fn holes(&self, known: &mut Known) -> Holes {
        let is_checker = known.checking.as_ref().is_some_and(|checking| checking.board.borrow().is_chosen);
        let Some((target, interval)) = self.backups.target().zip(self.source.walk_interval(is_checker))
        else {
            known.searching = None;
            return Holes::default();
        };
        if let Some(running) = known.searching.as_mut().filter(|it| is_same_folder(&it.target, &target))
            && running.task.try_join_next().is_none()
        {
            return running.holes.borrow().clone();
        }

        known.searching = None;
        // The checker reports this error.
        let Ok(cluster) = self.cluster(&target) else { return Holes::default() };
        let pending = Holes { is_pending: true, ..Holes::default() };
        let (report, holes) = watch::channel(pending.clone());
        let finder = HoleFinder::new(Arc::clone(&self.source), cluster);
        let mut task = JoinSet::new();
        task.spawn(until_moved(self.backups.clone(), target.clone(), finder.run(interval, report)));
        known.searching = Some(Searching { target, holes, task });
        pending
    }

    async fn choose(self, wanted: Restore) {
        let chosen = async {
            let backup = catalog::find(&self.backups.open_restore(&wanted.s3)?, &wanted).await?;
            let point = self.source.choose(&backup, &wanted).await?;
            Ok(Chosen { backup: backup.manifest().summary.name.clone(), point, at: Timestamp::now() })
        };
        let chosen = chosen.await;
        self.known().choice.end(&wanted, chosen);
    }
}

pub(crate) async fn write(
    source: &dyn Source,
    cluster: &Folder,
    kind: &str,
    name: &str,
) -> Result<(), Error> {
    let mut writer = Writer::begin(cluster.clone(), kind, name).await?;
    let written = tokio::select! {
        written = source.back_up(&mut writer) => written,
        () = cluster.stalled(STALL_TIMEOUT), if !source.watches_progress() => {
            Err(Error::new(format!("it has made no progress for {} minutes", STALL_TIMEOUT.as_secs() / 60)))
        }
    };
    if written.is_err() {
        // What remains is removed after the next complete backup.
        let _ = timeout(END_TIMEOUT, cluster.child(name).clear()).await;
    }
    writer.complete(written?).await.map(drop)
}

/// Ends the work when the settings name another folder than `target`.
async fn until_moved(mut settings: Backups, target: Target, work: impl Future<Output = ()>) {
    let moved = async {
        while settings.target().is_some_and(|now| is_same_folder(&now, &target)) {
            settings.changed().await;
        }
    };
    tokio::select! {
        biased;
        () = moved => {}
        () = work => {}
    }
}

fn is_same_folder(one: &Target, other: &Target) -> bool {
    is_same_place(&one.s3, &other.s3) && one.cluster == other.cluster
}

impl Choice {
    /// Whether the caller has to read it now.
    fn begin(&mut self, settings: &Restore) -> bool {
        if self.settings.as_ref() != Some(settings) {
            *self = Self { settings: Some(settings.clone()), ..Self::default() };
            return true;
        }
        self.again.take_if(|again| *again <= Instant::now()).is_some()
    }

    fn end(&mut self, settings: &Restore, result: Result<Chosen, Error>) {
        if self.settings.as_ref() == Some(settings) {
            self.again = Some(Instant::now() + if result.is_ok() { LIST_INTERVAL } else { RETRY_INTERVAL });
            self.error = result.as_ref().err().map(ToString::to_string);
            self.value = result.ok().or(self.value.take());
        }
    }
}
