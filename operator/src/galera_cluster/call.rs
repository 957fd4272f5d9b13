//! Commands to members, and how the operator sends them.

use std::fmt;

use quartet_client::{
    galera::{Bootstrap, Drain},
    manager::ManagerClient,
};

use super::LiveCluster;
use crate::{failure::Failure, kube::Context, members};

pub type Call = members::call::Call<Command>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Bootstrap(Bootstrap),
    Drain(Drain),
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bootstrap(Bootstrap {
                position: Some(position),
                new_history: true,
                operation,
                run,
                ..
            }) => {
                write!(f, "start the new history {operation} from {position} in run {run}")
            }
            Self::Bootstrap(Bootstrap { position: Some(position), run, .. }) => {
                write!(f, "bootstrap from {position} in run {run}")
            }
            Self::Bootstrap(Bootstrap { position: None, incarnation, .. }) => {
                write!(f, "create the cluster on the empty volume {incarnation}")
            }
            Self::Drain(_) => write!(f, "drain the clients"),
        }
    }
}

pub async fn call(ctx: &Context, seen: &LiveCluster, call: &Call) -> Result<(), Failure> {
    let manager = ManagerClient::new(call.member(ctx, &seen.members)?);
    let response = match &call.command {
        Command::Bootstrap(command) => manager.bootstrap(command).await,
        Command::Drain(command) => manager.drain(command).await,
    };
    response.map_err(|error| call.failed_in(&seen.members, error))
}
