//! Turns on new rules of the state machine when every member supports them. An older member would elect differently.

use std::time::Duration;

use prost::Message;
use quartet_member::{CommonVersion, Shell};

use crate::message::{Command, Kind};
use crate::service::{GROUP, TIMEOUT};

/// From this level on, the topology reads [`Report::stopping`](crate::message::Report::stopping).
pub(crate) const STOPS_LEVEL: u32 = 1;
/// From this level on, the topology keeps the records of [slots](crate::slots).
pub(crate) const SLOTS_LEVEL: u32 = 2;
/// Each level, with the first wire version that supports it.
const LEVELS: [(u32, u16); 2] = [(STOPS_LEVEL, 9), (SLOTS_LEVEL, 11)];
const POLL: Duration = Duration::from_millis(500);

/// Returns when this member has logged the last level. Only the leader does, but any member may become the leader.
pub(crate) async fn raise(shell: &Shell) {
    let mut common = CommonVersion::default();
    let mut logged = 0;
    while LEVELS.iter().any(|(level, _)| *level > logged) {
        tokio::time::sleep(POLL).await;
        let (report, versions) = (shell.report().await, shell.versions());
        let Some(group) = report.groups.first() else { continue };
        let oldest = common.observe(report.id, group.configuration.members(), &versions);
        let Some(&(level, _)) = LEVELS.iter().rfind(|(_, version)| oldest >= *version) else { continue };

        if level > logged && shell.leads(GROUP) {
            let command = Command { kind: Some(Kind::Level(level)) }.encode_to_vec().into();
            if shell.execute(GROUP, command, None, TIMEOUT).await.is_ok() {
                logged = level;
            }
        }
    }
}
