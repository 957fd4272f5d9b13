//! `status.problem`, which the column PROBLEM shows.

use quartet_crds::{PROBLEM, conditions::Type};
use serde_json::Value;

/// Sets the field in a status with its final conditions, or removes it. The kinds' types do not have the field.
pub(crate) fn report(status: &mut Value) {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    let degraded = conditions.find(|it| it["type"] == Type::Degraded.as_str() && it["status"] == "True");
    let reason = degraded.map(|condition| condition["reason"].clone());
    set(status, reason);
}

/// Adds the field of the live status to one that has passed through a kind's type.
pub(crate) fn copy(live: &Value, status: &mut Value) {
    set(status, live.get(PROBLEM).cloned());
}

fn set(status: &mut Value, problem: Option<Value>) {
    let Some(fields) = status.as_object_mut() else { return };
    match problem {
        Some(problem) => fields.insert(PROBLEM.to_owned(), problem),
        None => fields.remove(PROBLEM),
    };
}
