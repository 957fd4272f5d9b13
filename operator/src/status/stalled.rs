//! The condition `Stalled`, which tells tools such as Flux to stop waiting for `Ready`.

use jiff::Timestamp;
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

/// Adds the condition to a complete status, or removes it.
pub(crate) fn report(status: &mut Value, now: Timestamp) {
    let Ok(mut all) = serde_json::from_value::<Vec<Condition>>(status["conditions"].clone()) else { return };
    if let Some(stalled) = observe(&all) {
        all = conditions::update(&all, &[stalled], status["observedGeneration"].as_i64(), &Time(now));
    } else {
        all.retain(|condition| condition.type_ != Type::Stalled.as_str());
    }
    status["conditions"] = json!(all);
}

fn observe(all: &[Condition]) -> Option<Observation> {
    let failing = |r#type| conditions::find(all, r#type).filter(|it| it.status == "False");
    let ready = failing(Type::Ready)?;
    let reason = *Reason::ALL.iter().find(|it| it.as_str() == ready.reason)?;
    let is_refused = failing(Type::Accepted).is_some() && reason != Reason::StepFailed;
    (is_refused || LASTING.contains(&reason))
        .then(|| Observation::new(Type::Stalled, true, reason, &ready.message))
}
