//! What a restore has recorded on the volume, and why it does not advance.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use axum::extract::{Query, State};
use axum::routing::get;
use axum::{Json, Router};
use quartet_archive::Base;
use quartet_archive::standby::{Follower, FollowerReport, Goal, PATH, Round, Survey};
use quartet_backup::{Chosen, Error};
use quartet_client::database::Lsn;
use quartet_serve::Refusal;
use quartet_serve::body::{self, Body};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::blocking;
use super::catch_up::CatchingUp;
use super::rebuild::Heard;
use crate::run::Options;
use crate::volume::{VolumeError, read_state, write_state};

/// Stays after a promotion, because other shards may not have heard of it yet.
const FILE: &str = "manager/restore.json";
/// A round has two points, each with the distribution of all tables.
const ROUND_BYTES_MAX: usize = 4 << 20;
const ADVICE: &str = "This standby keeps its data. To follow the source again, create a second standby";

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct RestoreState {
    pub(super) options: Arc<Options>,
    /// Changes only after the file has.
    record: watch::Sender<Option<Record>>,
    writing: Arc<Mutex<()>>,
    problems: Arc<Mutex<BTreeMap<Part, String>>>,
    pub(super) heard: watch::Sender<Heard>,
    pub(super) catching_up: CatchingUp,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    pub(super) chosen: Chosen,
    pub(super) base: Base,
    pub(super) is_standby: bool,
    /// The base backup is complete, and PostgreSQL may have changed it.
    pub(super) is_copied: bool,
    pub(super) follower: Follower,
    /// See [`FollowerReport::left_behind`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) left_behind: Option<String>,
    /// The replay stops after the commit that begins here, and not at a restore point of the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_commit: Option<Lsn>,
}

/// These run, and fail, side by side.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Replay,
    Download,
}

impl RestoreState {
    pub(crate) fn open(options: Arc<Options>) -> Result<Self, VolumeError> {
        let record = watch::Sender::new(read_state(&options.data.join(FILE))?);
        Ok(Self {
            options,
            record,
            writing: Arc::default(),
            problems: Arc::default(),
            heard: watch::Sender::new(Heard::Nothing),
            catching_up: CatchingUp::default(),
        })
    }

    /// The route on which routers read and advance a standby's goal. It belongs on the authenticated port.
    pub(crate) fn route(&self) -> Router {
        Router::new()
            .route(PATH, get(survey).post(apply).layer(body::limit(ROUND_BYTES_MAX)))
            .with_state(self.clone())
    }

    pub(crate) fn is_standby(&self) -> bool {
        self.record.borrow().as_ref().is_some_and(|record| record.is_standby)
    }

    pub(super) fn record(&self) -> Result<Record, Error> {
        self.record.borrow().clone().ok_or_else(|| Error::new("the restore has not begun"))
    }

    pub(super) fn goal(&self) -> Result<Goal, Error> {
        Ok(self.record()?.follower.goal)
    }

    pub(super) async fn until_goal_differs(&self, known: Option<&Goal>) {
        let differs = |record: &Option<Record>| record.as_ref().map(|record| &record.follower.goal) != known;
        let _ = self.record.subscribe().wait_for(differs).await;
    }

    pub(super) async fn replace(&self, record: Record) -> Result<(), Error> {
        self.save(|saved| *saved = Some(record)).await
    }

    /// Has no effect before the restore has begun.
    pub(super) async fn change(
        &self,
        change: impl FnOnce(&mut Record) + Send + 'static,
    ) -> Result<(), Error> {
        self.save(|saved| saved.as_mut().map_or((), change)).await
    }

    pub(super) fn set_problem(&self, part: Part, error: Option<Error>) {
        let mut problems = self.problems.lock().unwrap_or_else(PoisonError::into_inner);
        match error {
            None => problems.remove(&part),
            Some(error) if self.is_standby() && !matches!(error, Error::Failed(_)) => {
                problems.insert(part, format!("{error}. {ADVICE}"))
            }
            Some(error) => problems.insert(part, error.to_string()),
        };
        self.options.backups.set_restore_error(problems.values().next().cloned());
    }

    async fn save(&self, change: impl FnOnce(&mut Option<Record>) + Send + 'static) -> Result<(), Error> {
        let state = self.clone();
        blocking(move || {
            let _writing = state.writing.lock().unwrap_or_else(PoisonError::into_inner);
            let mut record = state.record.borrow().clone();
            change(&mut record);
            if record != *state.record.borrow() {
                write_state(&state.options.data.join(FILE), &record).map_err(io::Error::other)?;
                state.record.send_replace(record);
            }
            Ok(())
        })
        .await
    }
}

impl Record {
    /// Nothing is copied yet.
    pub(super) fn new(chosen: Chosen, base: Base, follower: Follower, is_standby: bool) -> Self {
        Self { chosen, base, is_standby, is_copied: false, follower, left_behind: None, last_commit: None }
    }

    fn apply(&mut self, shard: usize, round: Round) {
        let was_final = self.follower.goal.is_final;
        self.follower.apply(shard, &round);
        if self.follower.goal.is_final && !was_final {
            self.left_behind = round.left_behind;
        }
    }
}

fn report(state: &RestoreState) -> FollowerReport {
    let backups = &state.options.backups;
    let record = state.record().ok().filter(|record| record.is_standby);
    FollowerReport {
        left_behind: record.as_ref().and_then(|record| record.left_behind.clone()),
        follower: record.map(|record| record.follower),
        problem: backups.restore_error().or_else(|| backups.retry()),
        catch_up: Some(state.catching_up.report(backups.longest_wait())),
    }
}

async fn survey(State(state): State<RestoreState>, Query(survey): Query<Survey>) -> Json<FollowerReport> {
    state.heard.send_modify(|heard| heard.add_survey(survey));
    Json(report(&state))
}

async fn apply(State(state): State<RestoreState>, body: Body) -> Result<Json<FollowerReport>, Refusal> {
    let round: Round = body::read(body)?;
    let shard = state.options.shard as usize;
    state.heard.send_replace(Heard::of(&round));
    if round.catch_up {
        state.catching_up.begin();
    }
    let applied = state.change(move |record| record.apply(shard, round)).await;

    let mut answer = report(&state);
    if let Err(error) = applied {
        answer.problem = Some(error.to_string());
    }
    Ok(Json(answer))
}
