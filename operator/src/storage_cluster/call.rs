//! Commands to members.

use std::fmt;

use quartet_client::storage::admin::Arrange;

use super::Observed;
use crate::{failure::Failure, kube::Context, members, raft};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    Raft(raft::Call),
    Arrange { leader: u16, command: Arrange },
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raft(call) => call.fmt(f),
            Self::Arrange { leader, command } => described(*leader, command).fmt(f),
        }
    }
}

fn described(ordinal: u16, arrange: &Arrange) -> members::call::Call<String> {
    let command = format!("keep copies on {} members, with the zones {:?}", arrange.members, arrange.zones);
    members::call::Call { ordinal, command }
}

pub(super) async fn call(ctx: &Context, seen: &Observed, call: &Call) -> Result<(), Failure> {
    match call {
        Call::Raft(call) => raft::call(ctx, &seen.cluster, call).await,
        Call::Arrange { leader, command } => {
            let call = described(*leader, command);
            call.member(ctx, &seen.cluster.members)?
                .arrange(command)
                .await
                .map_err(|error| call.failed_in(&seen.cluster.members, error))
        }
    }
}
