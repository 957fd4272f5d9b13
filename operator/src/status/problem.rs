//! `status.problem`, which the column PROBLEM shows.

use quartet_crds::{PROBLEM, conditions::Type};
use serde_json::Value;

use super::Conditions;

/// Sets the field in a status, or removes it. The kinds' types do not have the field.
pub(crate) fn report(conditions: &Conditions, status: &mut Value) {
    let degraded = conditions.get(Type::Degraded).filter(|degraded| degraded.status == "True");
    set(status, degraded.map(|degraded| degraded.reason.as_str().into()));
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
