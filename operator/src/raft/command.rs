//! Commands to members of Raft groups.

use std::fmt;

use quartet_client::{
    admin::{ChangeMembership, CommandOutcome, Drain, Found, Reset},
    recovery::Recover,
};

use super::Observed;
use crate::{failure::Failure, kube::Context, members};

/// A command for several groups is sent to each member that leads some of them.
pub type Call = members::call::Call<Command>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Found(Found),
    ChangeMembership(ChangeMembership),
    Drain(Drain),
    Reset(Reset),
    Recover(Recover),
}

/// Whether the command takes a member out of service. A drain does not: the other members serve, and it ends by itself.
pub fn is_disruptive(call: &Call) -> bool {
    matches!(call.command, Command::Reset(_) | Command::Recover(_))
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Found(found) => {
                write!(f, "create cluster {} with {} members", found.cluster, found.members.len())
            }
            Self::ChangeMembership(change) => {
                write!(f, "change membership")?;
                for group in &change.groups {
                    let voters = group.voters.iter().map(|voter| voter.peer.ordinal).collect::<Vec<_>>();
                    let learners =
                        group.learners.iter().map(|learner| learner.peer.ordinal).collect::<Vec<_>>();
                    write!(
                        f,
                        ", group {} at {} to voters {voters:?} learners {learners:?}",
                        group.group, group.expected_index
                    )?;
                }
                Ok(())
            }
            Self::Drain(_) => write!(f, "leave the Service and move all leaderships"),
            Self::Recover(recover) => write!(f, "continue alone as cluster {}", recover.cluster),
            Self::Reset(reset) => write!(f, "delete the data of {}", reset.incarnation),
        }
    }
}

pub async fn call(ctx: &Context, seen: &Observed, call: &Call) -> Result<(), Failure> {
    let command = match &call.command {
        Command::ChangeMembership(_) => "change the membership".to_owned(),
        command => command.to_string(),
    };
    let brief = members::call::Call { ordinal: call.ordinal, command };

    let member = brief.member(ctx, &seen.members)?;
    let answer = match &call.command {
        Command::Found(command) => member.found(command).await,
        Command::ChangeMembership(command) => member.change_membership(command).await,
        Command::Drain(command) => member.drain(command).await,
        Command::Recover(command) => member.recover(command).await.map(|()| CommandOutcome::default()),
        Command::Reset(command) => member.reset(command).await,
    };
    let refusals = refusals(&answer.map_err(|error| brief.failed_in(&seen.members, error))?);
    refusals.map_or(Ok(()), |refusals| Err(call.refused(&refusals)))
}

/// One group may reject what another one accepts.
fn refusals(outcome: &CommandOutcome) -> Option<String> {
    let refused: Vec<_> = outcome
        .groups
        .iter()
        .filter(|(_, group)| !group.accepted)
        .map(|(number, group)| format!("group {number}: {}", group.refusal.as_deref().unwrap_or("refused")))
        .collect();
    (!refused.is_empty()).then(|| refused.join("; "))
}

#[cfg(test)]
mod tests {
    use quartet_client::admin::GroupOutcome;

    use super::*;

    #[test]
    fn the_reason_of_a_rejection_is_reported_with_its_group() {
        let accepted = (0, GroupOutcome { accepted: true, refusal: None });
        let refused = (1, GroupOutcome { accepted: false, refusal: Some("configuration is at 9".into()) });
        let both = CommandOutcome { groups: [accepted.clone(), refused].into() };
        assert_eq!(refusals(&both).as_deref(), Some("group 1: configuration is at 9"));
        assert_eq!(refusals(&CommandOutcome { groups: [accepted].into() }), None);
    }
}
