//! The condition `Stalled`, which tells tools such as Flux to stop waiting for `Ready`.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use quartet_crds::conditions::{self, Observation, Reason, Type};
use serde_json::{Value, json};

/// Reasons of `Ready` that last until somebody acts, beside those of a refused spec.
const LASTING: [Reason; 9] = [
    Reason::DataLost,
    Reason::ForeignMember,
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

/// Adds the condition to a complete status, or removes it. Returns how much longer it waits for a missing Secret.
pub(crate) fn report(status: &mut Value, now: Timestamp) -> Option<Duration> {
    let mut all = serde_json::from_value::<Vec<Condition>>(status["conditions"].clone()).ok()?;
    let time_left = time_left_for_secret(&all, now);

    if let Some(stalled) = observe(&all, time_left.is_some()) {
        all = conditions::update(&all, &[stalled], status["observedGeneration"].as_i64(), &Time(now));
    } else {
        all.retain(|condition| condition.type_ != Type::Stalled.as_str());
    }
    status["conditions"] = json!(all);
    time_left
}

/// `Accepted` has this reason only if the spec has no other fault.
fn time_left_for_secret(all: &[Condition], now: Timestamp) -> Option<Duration> {
    let accepted = conditions::find(all, Type::Accepted)?;
    let left = SECRET_TIME - now.duration_since(accepted.last_transition_time.0);
    (accepted.reason == Reason::SecretNotFound.as_str() && left.is_positive()).then(|| left.unsigned_abs())
}

fn observe(all: &[Condition], waits_for_secret: bool) -> Option<Observation> {
    let failing = |r#type| conditions::find(all, r#type).filter(|it| it.status == "False");
    let ready = failing(Type::Ready)?;
    let reason = *Reason::ALL.iter().find(|it| it.as_str() == ready.reason)?;
    let is_refused = failing(Type::Accepted).is_some() && reason != Reason::StepFailed && !waits_for_secret;
    (is_refused || LASTING.contains(&reason))
        .then(|| Observation::new(Type::Stalled, true, reason, &ready.message))
}
