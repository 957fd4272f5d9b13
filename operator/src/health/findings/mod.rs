//! Adds the faults that running members report about themselves to the conditions that a kind has made.
//!
//! Findings only inform. They become the reason of `Ready` or `Available` only if that condition would otherwise be True.
//! So code that reads a status can leave them out again, with `conditions::holds_apart_from_findings`.

mod advice;
mod memory;
mod message;
mod redundancy;
#[cfg(test)]
mod tests;

use quartet_client::findings::FindingKind;
use quartet_crds::conditions::{MESSAGE_LENGTH, Reason, Status, Type};

use self::message::{Fault, cut, describe};
pub(crate) use self::{
    memory::LastFindings,
    redundancy::{Redundancy, Vote},
};
use super::PodHealth;
use crate::status::Conditions;

const NO_WRITES: &str = "Too few working volumes remain for a write.";

pub(super) fn report(pods: &[PodHealth<'_>], conditions: &mut Conditions) {
    let faults = message::faults(pods);
    let of = |kinds: &[FindingKind]| -> Vec<&Fault<'_>> {
        faults.iter().filter(|fault| kinds.contains(&fault.kind)).collect()
    };

    add_to_degraded(conditions, &of(FindingKind::ALL));

    let ending_ready = of(&[FindingKind::VolumeFailing, FindingKind::ReplicaStalled]);
    if let Some(first) = ending_ready.first() {
        end(conditions, Type::Ready, first.kind, &describe(&ending_ready, MESSAGE_LENGTH));
    }

    if pods.iter().any(|pod| redundancy::blocks_writes(pod, pods)) {
        let volumes = describe(&of(&[FindingKind::VolumeFailing]), room_after(NO_WRITES));
        end(conditions, Type::Available, FindingKind::VolumeFailing, &format!("{NO_WRITES} {volumes}"));
    }
}

fn add_to_degraded(conditions: &mut Conditions, faults: &[&Fault<'_>]) {
    let Some(first) = faults.first() else { return };
    let Some(degraded) = conditions.get(Type::Degraded).cloned() else { return };
    let known = degraded.message;

    let (reason, message) = if degraded.reason == Reason::Healthy.as_str() {
        (first.kind.as_str(), describe(faults, MESSAGE_LENGTH))
    } else if degraded.reason == Reason::MembersUnready.as_str() {
        (first.kind.as_str(), format!("{} {known}", describe(faults, MESSAGE_LENGTH)))
    } else if degraded.status == Status::True.as_str() {
        // The message stays whole, because it has the advice for the reason.
        let known = if known.ends_with('.') { known } else { format!("{known} -") };
        (degraded.reason.as_str(), format!("{known} {}", describe(faults, room_after(&known))))
    } else {
        return;
    };
    conditions.set_parts(Type::Degraded, Status::True, reason, &cut(message.trim_end(), MESSAGE_LENGTH));
}

/// A condition that is not True keeps its reason.
fn end(conditions: &mut Conditions, r#type: Type, kind: FindingKind, message: &str) {
    if conditions.is(r#type, Status::True) {
        conditions.set_parts(r#type, Status::False, kind.as_str(), &cut(message.trim_end(), MESSAGE_LENGTH));
    }
}

fn room_after(text: &str) -> usize {
    MESSAGE_LENGTH.saturating_sub(text.chars().count() + 1)
}
