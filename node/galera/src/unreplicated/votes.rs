//! Galera's votes on statements that fail. Members whose result differs from that of the majority get a full copy.
//!
//! If a statement fails on most members, Galera leaves it out of later incremental transfers (IST). Yet it can have had
//! an effect, as `DROP USER existing, missing` has. A member that was away then needs a full copy too. The
//! library reports such statements (`ddl/outcome.rs`). With plain Galera, each failure in the log counts as one.

use std::sync::Arc;
use std::time::Duration;

use quartet_client::galera::Position;

use super::majority::UNCONFIRMED;
use super::{READ_TIMEOUT, Unreplicated};
use crate::decide::Join;
use crate::peers::requests::{Failure, PeerClient};
use crate::server::config::IGNORED_ERRORS;
use crate::volume::{Volume, VolumeError};

pub(super) const PATH: &str = "/votes";
const FILE: &str = "skipped.json";
/// A member that does not answer must not delay a start. The others know the same votes.
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Errors that only a client's session gets, never a replay: `LOCK TABLES`, `KILL` and `max_statement_time`.
const OF_SESSION: [u16; 4] = [1099, 1100, 1317, 1969];
const CODE: &str = "Error_code:";
/// The last line of the message with the result of a vote, if success has won.
const SUCCESS_WINS: &str = "Winner: 0000000000000000";

/// What the votes in a server's log mean.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Votes {
    /// The last statement that failed.
    pub(crate) skipped: Option<Position>,
    /// The last failure, if a replay could repeat it.
    failed: Option<Position>,
    /// The last such failure of a change that the cluster has kept.
    pub(crate) split: Option<Position>,
}

impl Votes {
    /// Reads `Member 1(NAME) initiates vote on UUID:SEQNO,HASH: MESSAGE, Error_code: 1032;`. DDL has no message.
    pub(crate) fn read(&mut self, text: &str) -> Option<()> {
        if let Some(late) =
            text.strip_prefix("Outdated vote ").filter(|vote| !vote.starts_with("0000000000000000"))
        {
            // A member that had fallen behind has failed where the others had succeeded.
            self.split = Some(late.split_once(" for ")?.1.parse().ok()?);
        }
        let (position, rest) =
            text.strip_prefix("Member ")?.split_once(" initiates vote on ")?.1.split_once(',')?;
        let (position, error) = (position.parse().ok()?, rest.split_once(':')?.1);
        let has_message = !error.split(CODE).next()?.trim().is_empty();
        let codes = error_codes(error);
        let is_of_session = codes.iter().any(|code| OF_SESSION.contains(code));
        self.failed = Some(position).filter(|_| !is_of_session || self.failed == Some(position));
        if has_message && !codes.is_empty() {
            // Rows have always succeeded on their own member.
            self.split = Some(position);
        } else {
            self.skipped = Some(position);
        }
        Some(())
    }

    /// Reads any line. A client can forge a success, which causes only an unneeded backup.
    pub(crate) fn read_result(&mut self, line: &str) {
        if line == SUCCESS_WINS {
            self.split = self.failed.or(self.split);
        }
    }
}

/// The codes of a statement's error and warnings, from the text of a vote.
pub(super) fn error_codes(vote: &str) -> Vec<u16> {
    vote.split(CODE).skip(1).filter_map(|part| part.split(';').next()?.trim().parse().ok()).collect()
}

pub(crate) fn note_skipped(volume: &Volume, position: Position) -> Result<(), VolumeError> {
    volume.write(FILE, &position)
}

pub(super) fn last_skipped(volume: &Volume) -> Result<Option<Position>, VolumeError> {
    volume.read(FILE)
}

/// Asks for a full copy if an IST would skip a statement, or keep one that the others have refused. Returns a further
/// argument for the server.
pub(crate) async fn before_join(client: &PeerClient, volume: &Volume, join: &mut Join) -> Option<String> {
    if volume.data().join(UNCONFIRMED).try_exists().unwrap_or(true) {
        tracing::warn!(
            "this member has unconfirmed DDL, or could not apply a transaction; requesting a full copy"
        );
        join.from = None;
    }
    let answers = client.get_from_all::<Option<Position>>(PATH, JOIN_TIMEOUT).await;
    let is_missed = |skipped: &&Position| {
        join.from.is_some_and(|own| own.cluster == skipped.cluster && own.seqno < skipped.seqno)
    };
    if let Some(skipped) = answers.iter().flatten().flatten().flatten().find(is_missed) {
        tracing::warn!(%skipped, "this member has missed a statement that it cannot repeat; requesting a full copy");
        join.from = None;
    }
    // Members of an earlier release ignore all errors. They would outvote this one after each statement that fails.
    answers
        .iter()
        .any(|answer| matches!(answer, Ok(None)))
        .then(|| "--wsrep-ignore-apply-errors=7".to_owned())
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

    pub(super) async fn can_all_vote(&self) -> bool {
        let answers = self.client.get_from_all::<Option<Position>>(PATH, READ_TIMEOUT).await;
        let size = self.published.borrow().member.server.as_ref().map(|server| server.cluster_size as usize);
        size == Some(1 + answers.iter().flatten().flatten().count())
    }

    pub(super) async fn start_voting(&self) -> Result<(), Failure> {
        Ok(self
            .sql
            .execute(READ_TIMEOUT, &format!("SET GLOBAL wsrep_ignore_apply_errors = {IGNORED_ERRORS}"))
            .await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn votes_on_statements_differ_from_those_on_rows() {
        for (error, is_skipped, has_other_rows) in [
            ("Error_code: 1091; Error_code: 1396;", true, false),
            ("(null)", true, false),
            ("Can't find record in 't', Error_code: 1032;", false, true),
        ] {
            let mut votes = Votes::default();
            votes.read(&format!(
                "Member 0(a) initiates vote on {}:233,ed215d2e22bce6bc:  {error}",
                uuid::Uuid::max()
            ));
            assert_eq!(
                (votes.skipped.is_some(), votes.split.is_some()),
                (is_skipped, has_other_rows),
                "{error}"
            );
        }
    }
}
