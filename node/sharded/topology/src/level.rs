//! Turns on new rules of the state machine when every member supports them. An older member would elect differently.

use std::time::Duration;

use prost::Message;
use quartet_member::{CommonVersion, Shell};

use crate::message::{Command, Kind};
use crate::service::{GROUP, TIMEOUT};

/// From this level on, the topology reads [`Report::stopping`](crate::message::Report::stopping).
pub(crate) const STOPS_LEVEL: u32 = 1;
/// The first wire version that supports it.
const STOPS_VERSION: u16 = 9;
const POLL: Duration = Duration::from_millis(500);

/// Returns when this member has logged the level. Only the leader does, but any member may become the leader.
pub(crate) async fn raise(shell: &Shell) {
    let mut common = CommonVersion::default();
    loop {
        tokio::time::sleep(POLL).await;
        let (report, versions) = (shell.report().await, shell.versions());
        let Some(group) = report.groups.first() else { continue };
        let oldest = common.observe(report.id, group.configuration.members(), &versions);

        if oldest >= STOPS_VERSION && shell.leads(GROUP) {
            let command = Command { kind: Some(Kind::Level(STOPS_LEVEL)) }.encode_to_vec().into();
            if shell.execute(GROUP, command, None, TIMEOUT).await.is_ok() {
                return;
            }
        }
    }
}
