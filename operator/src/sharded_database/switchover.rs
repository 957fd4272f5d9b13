//! A switchover on request: an annotation of a replica's pod asks for it to become the primary.
//!
//! The topology chooses the primary. The operator only drains the other instances, the primary last.

use k8s_openapi::api::core::v1::Pod;
use quartet_client::database::{Drain, InstanceState};
use quartet_crds::conditions::Reason;
use uuid::Uuid;

use super::{Call, Plan, Shard};
use crate::{children::Set, names};

/// Its value is `true`.
pub const PROMOTE: &str = "quartet.dev/promote";

pub fn step(set: &Set, number: u16, shard: &Shard, operation: Uuid) -> Option<Plan> {
    let chosen = chosen(shard)?;
    let name = names::member(&set.name, *chosen);
    let waiting = |message: String| Some(Plan::wait(Reason::SwitchingOver, message));
    let primary = match (shard.report(*chosen).map(|report| report.state), shard.primary()) {
        (Some(InstanceState::Primary), _) => return waiting(format!("{name} is the primary now.")),
        (Some(InstanceState::Standby), Some(primary)) => primary,
        _ => {
            return waiting(format!(
                "Waiting for {name} to follow a primary. To cancel, remove the annotation {PROMOTE} of its pod."
            ));
        }
    };
    let others = || shard.reports.iter().filter(|(ordinal, _)| *ordinal != chosen);
    let is_only_choice = others().all(|(_, report)| report.draining || report.ordinal == primary.ordinal);
    let drained = others().filter(|(_, report)| is_only_choice || report.ordinal != primary.ordinal);
    let drain = |(ordinal, _): (&u16, _)| Call::Drain {
        shard: number,
        ordinal: *ordinal,
        command: Drain { operation },
    };
    Some(waiting(format!("Making {name} the primary."))?.calling(drained.map(drain).collect()))
}

/// The annotation for the pod whose request is fulfilled. Setting it makes the operator its owner, so that the next
/// change of the pod removes it.
pub fn done(shard: &Shard, ordinal: u16) -> Option<(String, String)> {
    let is_primary = shard.primary()?.ordinal == u32::from(ordinal);
    (is_primary && is_requested(shard.members.pods.get(&ordinal)?))
        .then(|| (PROMOTE.to_owned(), "done".to_owned()))
}

/// The ordinal of the instance that is asked to become the primary.
pub(super) fn chosen(shard: &Shard) -> Option<&u16> {
    shard.members.pods.iter().find(|(_, pod)| is_requested(pod)).map(|(ordinal, _)| ordinal)
}

fn is_requested(pod: &Pod) -> bool {
    let value = pod.metadata.annotations.as_ref().and_then(|annotations| annotations.get(PROMOTE));
    value.is_some_and(|value| !["done", "false"].contains(&value.trim().to_lowercase().as_str()))
}
