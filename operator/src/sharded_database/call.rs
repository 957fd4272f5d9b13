//! Commands to routers and instances.

use std::fmt;

use quartet_client::database::{Drain, InstanceClient};

use super::Observed;
use crate::{failure::Failure, kube::Context, members, raft};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    Router(raft::Call),
    /// The instance must not be the next primary of its shard.
    Drain {
        shard: u16,
        ordinal: u16,
        command: Drain,
    },
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Router(call) => call.fmt(f),
            Self::Drain { shard, ordinal, .. } => write!(f, "member {ordinal}: {}", drain(*shard)),
        }
    }
}

fn drain(shard: u16) -> String {
    format!("let another instance be the primary of shard {shard}")
}

pub async fn call(ctx: &Context, seen: &Observed, call: &Call) -> Result<(), Failure> {
    match call {
        Call::Router(call) => raft::call(ctx, &seen.routers, call).await,
        Call::Drain { shard, ordinal, command } => {
            let call = members::call::Call { ordinal: *ordinal, command: drain(*shard) };
            let members = &seen.shards[usize::from(*shard)].members;
            let instance = InstanceClient::new(call.member(ctx, members)?);
            instance.drain(command).await.map_err(|error| call.failed_in(members, error))
        }
    }
}
