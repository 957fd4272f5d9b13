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

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quartet_client::findings::FindingKind;
use quartet_crds::conditions::{MESSAGE_LENGTH, Reason, Status, Type};
use serde_json::{Value, json};

use self::message::{Fault, cut, describe};
pub(crate) use self::{
    memory::LastFindings,
    redundancy::{Redundancy, Vote},
};
use super::{PodHealth, condition, items_mut};

const NO_WRITES: &str = "Too few working volumes remain for a write.";

/// `before`: the last status, for the times of transitions.
pub(super) fn report(pods: &[PodHealth<'_>], before: &Value, next: &mut Value, now: Timestamp) {
    let faults = message::faults(pods);
    let of = |kinds: &[FindingKind]| -> Vec<&Fault<'_>> {
        faults.iter().filter(|fault| kinds.contains(&fault.kind)).collect()
    };
    let mut conditions = Conditions { before, next, now };

    conditions.add_to_degraded(&of(FindingKind::ALL));

    let ending_ready = of(&[FindingKind::VolumeFailing, FindingKind::ReplicaStalled]);
    if let Some(first) = ending_ready.first() {
        conditions.end(Type::Ready, first.kind, &describe(&ending_ready, MESSAGE_LENGTH));
    }

    if pods.iter().any(|pod| redundancy::blocks_writes(pod, pods)) {
        let volumes = describe(&of(&[FindingKind::VolumeFailing]), room_after(NO_WRITES));
        conditions.end(Type::Available, FindingKind::VolumeFailing, &format!("{NO_WRITES} {volumes}"));
    }
}

struct Conditions<'a> {
    before: &'a Value,
    next: &'a mut Value,
    now: Timestamp,
}

impl Conditions<'_> {
    fn add_to_degraded(&mut self, faults: &[&Fault<'_>]) {
        let Some(first) = faults.first() else { return };
        let degraded = condition(self.next, Type::Degraded).clone();
        let reason = degraded["reason"].as_str().unwrap_or_default();
        let known = degraded["message"].as_str().unwrap_or_default();

        let (reason, message) = if reason == Reason::Healthy.as_str() {
            (first.kind.as_str(), describe(faults, MESSAGE_LENGTH))
        } else if reason == Reason::MembersUnready.as_str() {
            (first.kind.as_str(), format!("{} {known}", describe(faults, MESSAGE_LENGTH)))
        } else if degraded["status"] == Status::True.as_str() {
            // The message stays whole, because it has the advice for the reason.
            let known = if known.ends_with('.') { known.to_owned() } else { format!("{known} -") };
            (reason, format!("{known} {}", describe(faults, room_after(&known))))
        } else {
            return;
        };
        self.set(Type::Degraded, Status::True, reason, &message);
    }

    /// A condition that is not True keeps its reason.
    fn end(&mut self, r#type: Type, kind: FindingKind, message: &str) {
        if condition(self.next, r#type)["status"] == Status::True.as_str() {
            self.set(r#type, Status::False, kind.as_str(), message);
        }
    }

    fn set(&mut self, r#type: Type, status: Status, reason: &str, message: &str) {
        // The kind has taken the time for another status.
        let last = condition(self.before, r#type);
        let since = if last["status"] == status.as_str() {
            last["lastTransitionTime"].clone()
        } else {
            json!(Time(self.now))
        };

        let mut all = items_mut(self.next, "conditions").iter_mut();
        if let Some(next) = all.find(|next| next["type"] == r#type.as_str()) {
            next["status"] = json!(status.as_str());
            next["reason"] = json!(reason);
            next["message"] = json!(cut(message.trim_end(), MESSAGE_LENGTH));
            next["lastTransitionTime"] = since;
        }
    }
}

fn room_after(text: &str) -> usize {
    MESSAGE_LENGTH.saturating_sub(text.chars().count() + 1)
}
