//! State that Galera does not keep equal on all members. The members ask each other for it.

mod consumers;
pub(crate) mod ddl;
pub(crate) mod events;
pub(crate) mod gap;
pub(crate) mod majority;
pub(crate) mod origin;
pub(crate) mod sequences;
pub(crate) mod table_names;
pub(crate) mod votes;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::routing::{get, post};
use axum::{Json, Router};
use quartet_client::galera::MemberState;
use quartet_serve::body::{self, Body};
use quartet_serve::{Refusal, token};
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::Options;
use crate::error::chain;
use crate::member::Published;
use crate::peers::requests::{Failure, PeerClient};
use crate::schema::privileges::Revocations;
use crate::server::sql::{Sql, WRITE_TIMEOUT};
use crate::volume::Volume;
use ddl::outcome::{self, Outcomes};
use ddl::{history, rows};

const TICK: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const SEQUENCES_INTERVAL: Duration = Duration::from_secs(5);
/// With many tables, the search for sequences is slow. It is followed by a pause of this many times its duration.
const SEQUENCES_PAUSE: u32 = 20;
const SEQUENCES_PAUSE_MAX: Duration = Duration::from_mins(1);

/// Access to this member's server and to the other members.
#[derive(Clone)]
pub(crate) struct Unreplicated {
    pub(crate) options: Arc<Options>,
    pub(crate) sql: Sql,
    pub(crate) volume: Arc<Volume>,
    pub(crate) client: PeerClient,
    pub(crate) published: watch::Receiver<Arc<Published>>,
    pub(crate) outcomes: Outcomes,
}

impl Unreplicated {
    pub(crate) fn router(&self) -> Router {
        let (sql, own) = (self.sql.clone(), self.clone());
        let (volume, for_gap) = (Arc::clone(&self.volume), Arc::clone(&self.volume));
        let (for_ddl, for_point) = (self.clone(), self.clone());
        let applied = |body: Body| async move { answer(for_ddl.await_applied(body::read(body)?).await) };
        let (for_outcome, for_rows) = (self.clone(), self.clone());
        let outcome =
            |body: Body| async move { Ok::<_, Refusal>(Json(for_outcome.outcome(body::read(body)?).await)) };
        let rows = |body: Body| async move { answer(for_rows.all_rows(&body::read(body)?).await) };
        let (for_history, for_names) = (self.clone(), self.clone());
        let partitions =
            |body: Body| async move { answer(for_history.history_partitions(&body::read(body)?).await) };
        let routes = Router::new()
            .route(outcome::PATH, post(outcome))
            .route(history::PATH, post(partitions))
            .route(rows::PATH, post(rows))
            .route(majority::PATH, post(applied))
            .route(origin::PATH, get(|| async move { answer(for_point.own_point().await) }))
            .route(gap::PATH, get(|| async move { answer(gap::required(&for_gap)) }))
            .route(events::PATH, get(|| async move { answer(events::read(&sql).await) }))
            .route(sequences::PATH, get(|| async move { answer(own.own_reservations().await) }))
            .route(table_names::PATH, get(|| async move { answer(for_names.table_names_of_primary()) }))
            .route(votes::PATH, get(|| async move { answer(votes::last_skipped(&volume)) }));
        token::required(routes, self.options.admin_token_file.clone())
    }

    /// Never ends.
    pub(crate) async fn run(self, library: UnixListener) {
        tokio::join!(
            self.answer_library(library),
            self.keep_events(),
            self.keep_sequences(),
            self.keep_gaps(),
            self.keep_sessions()
        );
    }

    /// The writer assigns events all the time, and each member once before it starts its scheduler.
    async fn keep_events(&self) {
        let (mut started, mut warning) = (None, Warning::default());
        loop {
            let own = self.next_tick().await;
            let is_start = started != Some(own.peer.run);
            if (is_start || own.member.writes)
                && warning.is_ok("assign events", self.assign_events(is_start).await)
            {
                started = Some(own.peer.run);
            }
        }
    }

    async fn keep_sequences(&self) {
        let (mut ahead, mut warning) = (Vec::new(), Warning::default());
        loop {
            self.next_tick().await;
            let start = Instant::now();
            warning.is_ok("check sequences", self.check_sequences(&mut ahead).await);
            sleep((SEQUENCES_PAUSE * start.elapsed()).clamp(SEQUENCES_INTERVAL, SEQUENCES_PAUSE_MAX)).await;
        }
    }

    async fn keep_gaps(&self) {
        let mut warning = Warning::default();
        loop {
            self.next_tick().await;
            warning.is_ok("make a gap in the archive", self.make_required_gap().await);
        }
    }

    async fn keep_sessions(&self) {
        let (mut revocations, mut warning) = (Revocations::from_now(), Warning::default());
        let mut checked = None;
        loop {
            // Each revocation is a transaction.
            let position = self.next_tick().await.peer.position;
            if position.is_some() && position == checked {
                continue;
            }

            let done = revocations.disconnect_users(&self.sql).await;
            if warning.is_ok("check the privileges of sessions", done.map_err(Failure::from)) {
                checked = position;
            }
        }
    }

    /// Waits for the next tick at which this member is Synced.
    async fn next_tick(&self) -> Arc<Published> {
        loop {
            sleep(TICK).await;
            let own = Arc::clone(&self.published.borrow());
            if own.member.state == MemberState::Synced {
                return own;
            }
        }
    }
}

fn answer<T>(read: Result<T, impl Into<Failure>>) -> Result<Json<T>, Refusal> {
    read.map(Json).map_err(|error| Refusal::unavailable("unreadable", chain(&*error.into())))
}

/// Logs an error once, however often it repeats.
#[derive(Default)]
struct Warning(Option<String>);

impl Warning {
    fn is_ok(&mut self, action: &str, result: Result<(), Failure>) -> bool {
        let error = result.err().map(|error| chain(&*error));
        if error.is_some() && error != self.0 {
            tracing::warn!(error, "cannot {action}, retrying");
        }
        self.0 = error;
        self.0.is_none()
    }
}
