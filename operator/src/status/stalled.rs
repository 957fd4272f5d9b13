//! The condition `Stalled`, which tells tools such as Flux to stop waiting for `Ready`.

use std::time::Duration;

use jiff::SignedDuration;
use quartet_crds::conditions::{Observation, Reason, Status, Type};

use super::Conditions;

/// Reasons of `Ready` that last until somebody acts, beside those of a refused spec.
const LASTING: [Reason; 10] = [
    Reason::DataLost,
    Reason::ForeignMember,
    Reason::ImageTooOld,
    Reason::ImportBlocked,
    Reason::MemberBlocked,
    Reason::MoveBlocked,
    Reason::NameTaken,
    Reason::QuorumLost,
    Reason::RestoreFailed,
    Reason::SchemaRefused,
];

/// Tools such as External Secrets and cert-manager create a Secret some seconds after the resource.
const SECRET_TIME: SignedDuration = SignedDuration::from_mins(2);

/// Adds the condition, or removes it. Returns how much longer it waits for a missing Secret.
pub(crate) fn report(conditions: &mut Conditions) -> Option<Duration> {
    let time_left = time_left_for_secret(conditions);
    match observe(conditions, time_left.is_some()) {
        Some(stalled) => conditions.set(&stalled),
        None => conditions.remove(Type::Stalled),
    }
    time_left
}

/// `Accepted` has this reason only if the spec has no other fault.
fn time_left_for_secret(conditions: &Conditions) -> Option<Duration> {
    let accepted = conditions.get(Type::Accepted)?;
    let left = SECRET_TIME - conditions.now().duration_since(accepted.last_transition_time.0);
    (accepted.reason == Reason::SecretNotFound.as_str() && left.is_positive()).then(|| left.unsigned_abs())
}

fn observe(conditions: &Conditions, waits_for_secret: bool) -> Option<Observation> {
    let ready = conditions.get(Type::Ready).filter(|ready| ready.status == "False")?;
    let reason = *Reason::ALL.iter().find(|it| it.as_str() == ready.reason)?;
    let is_refused =
        conditions.is(Type::Accepted, Status::False) && reason != Reason::StepFailed && !waits_for_secret;
    (is_refused || LASTING.contains(&reason))
        .then(|| Observation::new(Type::Stalled, true, reason, &ready.message))
}
