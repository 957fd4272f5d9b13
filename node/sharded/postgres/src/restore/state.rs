//! What a restore has recorded on the volume, and why it does not advance.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use quartet_archive::Base;
use quartet_archive::standby::{Follower, FollowerReport, Goal, PATH, Round};
use quartet_backup::{Chosen, Error};
use quartet_serve::Refusal;
use quartet_serve::body::{self, Body};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::blocking;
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
        Ok(Self { options, record, writing: Arc::default(), problems: Arc::default() })
    }

    /// The route on which routers read and advance a standby's goal. It belongs on the authenticated port.
    pub(crate) fn route(&self) -> Router {
        Router::new()
            .route(PATH, get(report).post(apply).layer(body::limit(ROUND_BYTES_MAX)))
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

async fn report(State(state): State<RestoreState>) -> Json<FollowerReport> {
    let backups = &state.options.backups;
    Json(FollowerReport {
        follower: state.record().ok().filter(|record| record.is_standby).map(|record| record.follower),
        problem: backups.restore_error().or_else(|| backups.retry()),
    })
}

async fn apply(State(state): State<RestoreState>, body: Body) -> Result<Json<FollowerReport>, Refusal> {
    let round: Round = body::read(body)?;
    let shard = state.options.shard as usize;
    let applied = state.change(move |record| record.follower.apply(shard, &round)).await;

    let mut answer = report(State(state)).await;
    if let Err(error) = applied {
        answer.problem = Some(error.to_string());
    }
    Ok(answer)
}
