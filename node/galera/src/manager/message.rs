//! The status message: why the member is in its state.

use std::fmt;
use std::time::Instant;

use quartet_client::galera::MemberState;

use super::Manager;
use super::state::State;
use crate::decide::Waiting;
use crate::server::provider;

const AHEAD: &str = "this member has transactions that the cluster does not have, so its data is kept";
/// How a user can replace data that Quartet does not overwrite.
const REPLACE: &str = "if it is not needed, set the reclaim policy of its PersistentVolume to Retain, and \
     delete this member's volume claim and pod: the member then receives a copy of the others' data";
const TORN: &str =
    "its server was killed during a DDL statement, so this member needs a copy of another member's data";
const CATCHES_UP: &str = "this member becomes the writer when it has applied all earlier transactions";

/// The last error of a server or step.
#[derive(Debug)]
pub(super) enum LastError {
    /// The server could not join, because it has transactions that the cluster lacks.
    Ahead,
    Other(String),
}

impl fmt::Display for LastError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ahead => write!(f, "{AHEAD}; {REPLACE}"),
            Self::Other(why) => f.write_str(why),
        }
    }
}

impl Manager {
    pub(super) fn message(&self, now: Instant, state: MemberState, silent: Option<String>) -> Option<String> {
        let data = match &self.state {
            State::Unusable { why, .. } => Some(why.clone()),
            State::Stopped { torn: true, .. } => Some(TORN.to_owned()),
            State::Stopped { doubt, .. } => doubt.clone(),
            _ => None,
        };
        let waiting = match self.waiting {
            Waiting::Permission
                if matches!(state, MemberState::Waiting | MemberState::NonPrimary) && silent.is_none() =>
            {
                Some("no reachable member is part of a Primary component".to_owned())
            }
            Waiting::ForeignData(cluster) => {
                Some(format!("this data does not belong to the cluster {cluster} and is kept; {REPLACE}"))
            }
            Waiting::NewerData(begun) => Some(format!(
                "the cluster {} was continued from {} (spec.recovery.bootstrapFrom), and this data is newer. It is \
                 kept; {REPLACE}",
                begun.history, begun.position
            )),
            Waiting::UnconfirmedHistory(history) => {
                Some(format!("waiting for the operator to confirm the new history {history}"))
            }
            Waiting::SteppedOver => {
                Some("waiting for the operator: the cluster was continued without this member".to_owned())
            }
            Waiting::Removal => {
                Some("waiting for the Primary component to remove this member's previous server".to_owned())
            }
            Waiting::Donor => Some(
                "waiting for a member of the Primary component to report its address and position".to_owned(),
            ),
            _ => None,
        };
        // A member that a backup has paused counts as Synced.
        let wait = self.wait_message(now).filter(|_| state != MemberState::Synced).map(str::to_owned);
        // Errors of an earlier start are over once the server serves clients, but `Ahead` holds until it has joined.
        let serves = state.is_primary();
        let last_error = self
            .last_error
            .as_ref()
            .filter(|error| !serves || matches!(error, LastError::Ahead))
            .map(ToString::to_string);
        // The operator looks for this at the beginning.
        let plain = (serves && provider::is_missing(&self.options)).then(|| provider::MISSING.to_owned());
        let catches_up = self.writer.report(now).catches_up.then(|| CATCHES_UP.to_owned());
        let parts = [plain, data, waiting, wait, catches_up, last_error, silent, self.upgrade_error.clone()];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use quartet_client::galera::BegunFrom;
    use uuid::Uuid;

    use super::*;
    use crate::decide::view::Phase;
    use crate::manager::fixture::{Fixture, at};
    use crate::manager::last_component::LastComponent;

    fn stopped(torn: bool) -> State {
        State::Stopped { position: at(9), doubt: None, torn, last_component: LastComponent::unread() }
    }

    #[tokio::test]
    async fn data_with_an_interrupted_ddl_statement_is_reported_and_cannot_be_continued() {
        let mut it = Fixture::new();
        it.manager.state = stopped(true);
        let member = it.manager.to_publish(Instant::now()).member;
        assert_eq!((member.state, member.position, member.torn), (MemberState::Waiting, Some(at(9)), true));
        assert!(member.message.unwrap().contains("during a DDL statement"));
        assert_eq!(it.manager.phase(Instant::now()), Phase::Unusable(Some(at(9))));
    }

    #[tokio::test]
    async fn the_message_for_foreign_or_newer_data_says_what_to_do() {
        let mut it = Fixture::new();
        let begun = BegunFrom { history: Uuid::from_u128(8), position: at(5) };
        for waiting in [Waiting::ForeignData(begun.history), Waiting::NewerData(begun)] {
            it.manager.state = stopped(false);
            it.manager.waiting = waiting;
            let message = it.manager.to_publish(Instant::now()).member.message.unwrap();
            assert!(message.contains(&begun.history.to_string()) && message.contains("if it is not needed"));
            assert_eq!(message.contains(&at(5).to_string()), matches!(waiting, Waiting::NewerData(_)));
        }
    }
}
