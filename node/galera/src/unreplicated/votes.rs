//! Galera's votes on statements that fail. Members whose result differs from that of the majority get a full copy.
//!
//! If a statement fails on most members, Galera leaves it out of later incremental transfers (IST). Yet it can have had
//! an effect, as `DROP USER existing, missing` has. A member that was away then needs a full copy too. The
//! library reports such statements (`ddl/outcome.rs`). With plain Galera, each failure in the log counts as one.
//!
//! A joiner asks the others for the last such statement twice: before it starts its server, and before it accepts clients.
//! Its IST also covers the time in between.

use std::sync::Arc;
use std::time::Duration;

use quartet_client::galera::Position;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::majority::UNCONFIRMED;
use super::{READ_TIMEOUT, TICK, Unreplicated};
use crate::decide::Join;
use crate::peers::requests::{Failure, PeerClient};
use crate::server::status::Status;
pub(super) use crate::server::votes::error_codes;
use crate::volume::{Volume, VolumeError};

pub(super) const PATH: &str = "/votes";
const FILE: &str = "skipped.json";
const JOIN_FILE: &str = "unchecked-join.json";
/// A member that does not answer must not delay a start. The others know the same votes.
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The group removes a silent member in less time.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

/// Stays on the volume until the second check, because the data's own position may pass a skipped statement.
#[derive(Serialize, Deserialize)]
struct UncheckedJoin {
    /// No statement was skipped up to this position.
    from: Position,
    is_full_copy: bool,
}

type Answers = Vec<Result<Option<Position>, Failure>>;

pub(crate) fn note_skipped(volume: &Volume, position: Position) -> Result<(), VolumeError> {
    volume.write(FILE, &position)
}

pub(super) fn last_skipped(volume: &Volume) -> Result<Option<Position>, VolumeError> {
    volume.read(FILE)
}

/// Asks for a full copy if an IST would skip a statement, or keep one that the others have refused.
pub(crate) async fn before_join(client: &PeerClient, volume: &Volume, join: &mut Join) {
    if volume.data().join(UNCONFIRMED).try_exists().unwrap_or(true) {
        tracing::warn!(
            "this member has unconfirmed DDL, or could not apply a transaction; requesting a full copy"
        );
        join.from = None;
    }

    let answers: Answers = client.get_from_all(PATH, JOIN_TIMEOUT).await;
    let interrupted = volume.read::<UncheckedJoin>(JOIN_FILE).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the record of the last join; requesting a full copy");
        join.from = None;
        None
    });
    let is_same_history = |from: &Position| join.from.is_none_or(|own| own.cluster == from.cluster);
    let checked = interrupted.map(|earlier| earlier.from).filter(is_same_history).or(join.from);
    let recorded = if let Some(from) = checked {
        if is_missed(&answers, from) {
            join.from = None;
        }
        volume.write(JOIN_FILE, &UncheckedJoin { from, is_full_copy: join.from.is_none() })
    } else {
        forget_join(volume)
    };
    // A member with a full volume must still start.
    if let Err(error) = recorded {
        tracing::warn!(%error, "cannot record the join");
    }
}

/// Fails if the server must start again, because its IST may have skipped a statement.
pub(crate) async fn after_join(client: &PeerClient, volume: &Volume) -> Result<(), Failure> {
    let Some(join) = volume.read::<UncheckedJoin>(JOIN_FILE)? else { return Ok(()) };
    if join.is_full_copy {
        return Ok(forget_join(volume)?);
    }

    let answers: Answers = client.get_from_all(PATH, READ_TIMEOUT).await;
    if is_missed(&answers, join.from) {
        return Err("a statement has failed while this member was joining".into());
    }
    // This may be the only member that is left, so it serves without an answer. Its next start repeats the check.
    if answers.iter().any(Result::is_ok) {
        forget_join(volume)?;
    }
    Ok(())
}

pub(crate) fn forget_join(volume: &Volume) -> Result<(), VolumeError> {
    volume.remove(JOIN_FILE)
}

/// Whether another member knows of a statement after `from` that an IST skips.
fn is_missed(answers: &Answers, from: Position) -> bool {
    let mut known = answers.iter().flatten().flatten();
    let missed = known.find(|skipped| skipped.cluster == from.cluster && skipped.seqno > from.seqno);
    if let Some(skipped) = missed {
        tracing::warn!(%skipped, "this member has missed a statement that it cannot repeat; requesting a full copy");
    }
    missed.is_some()
}

impl Unreplicated {
    /// Members that have not reached this position will ask for a full copy. Returns whether that is recorded.
    pub(super) async fn require_copies(&self, position: Position) -> bool {
        let volume = Arc::clone(&self.volume);
        let noting = move || {
            note_skipped(&volume, position)
                .inspect_err(|error| tracing::warn!(%error, "cannot record a statement"))
        };
        matches!(tokio::task::spawn_blocking(noting).await, Ok(Ok(())))
    }

    /// Delays this member's vote while the group changes, or has a dead member. Galera 26.4 forgets a vote that arrives
    /// while a new group exchanges its states, and all writes then wait for it.
    pub(super) async fn await_stable_group(&self) {
        let waiting = async {
            while !self.is_group_stable().await {
                sleep(TICK).await;
            }
        };
        let _ = timeout(CHANGE_TIMEOUT, waiting).await;

        // The new group exchanges its states a moment after it has formed.
        if self.published.borrow().status.as_ref().is_some_and(Status::has_new_group) {
            sleep(TICK).await;
        }
    }

    async fn is_group_stable(&self) -> bool {
        let Some(status) = self.published.borrow().status.clone() else { return true };
        let peers = self.client.peers.now();
        let running =
            peers.iter().filter(|peer| peer.report.as_ref().is_some_and(|report| report.server_runs));

        // The last report of a member outlives it for a moment.
        let mut alive = 1;
        for address in running.filter_map(|peer| peer.address).collect::<Vec<_>>() {
            let answer = timeout(TICK, self.client.get::<Option<Position>>(address, PATH)).await;
            alive += usize::from(matches!(answer, Ok(Ok(_))));
        }
        !status.is_forming_group() && status.number("cluster_weight") <= Some(alive)
    }
}
