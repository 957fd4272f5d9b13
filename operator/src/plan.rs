//! A plan: everything that one reconciliation will do, as data that can be compared, printed and checked first.
//!
//! Kinds build plans in pure functions. `reconcile` executes them in this order: `record`, `apply`, `delete`, `calls`.
//! If the record cannot be written, nothing else is done.

use std::{fmt, time::Duration};

use jiff::Timestamp;
use k8s_openapi::{
    api::{apps::v1::StatefulSet, policy::v1::PodDisruptionBudget},
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
};
use quartet_crds::{
    common::Operation,
    conditions::{self, Reason, Type},
};
use serde::Serialize;
use serde_json::{Value, json};
use uuid::Uuid;

mod lint;
mod object;
pub use lint::{Guard, Violation};
pub use object::{Child, Deletion, Grounds, Object, ObjectKind};

/// Interval while an operation is in progress.
const SOON: Duration = Duration::from_secs(1);
/// Interval while members or volumes change by themselves. Watches report most of these changes too.
pub const WAITING: Duration = Duration::from_secs(2);
/// Interval for an idle cluster. Kubernetes does not report changes between members, so the operator polls them.
pub const IDLE: Duration = Duration::from_secs(10);

/// `Call` is the kind's type for a command to a member.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan<Call> {
    /// Written to the status before anything else is done, with the observed resourceVersion as precondition.
    pub record: Option<Record>,
    pub apply: Vec<Child>,
    /// Children that must not exist. Those that do are added to `delete` before the plan is executed.
    pub unwanted: Vec<Child>,
    pub delete: Vec<Deletion>,
    pub calls: Vec<Call>,
    /// Children that cannot be created because other objects have their names. These are reported and never changed.
    pub taken: Vec<(ObjectKind, String)>,
    /// Why this plan was chosen.
    pub reason: Reason,
    /// The same for people.
    pub message: String,
    /// `message` advises to delete a volume or the resource, so it is shown with a warning.
    pub(crate) advises_deletion: bool,
    /// The plan is settled, but the restart for a new operator has to wait. `message` says for what.
    pub(crate) is_update_waiting: bool,
    /// None: the resync interval.
    pub recheck_after: Option<Duration>,
}

/// Kinds start with the next step and add their children.
impl<Call> Plan<Call> {
    /// Nothing to do until something changes.
    pub fn idle(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            record: None,
            apply: Vec::new(),
            unwanted: Vec::new(),
            delete: Vec::new(),
            calls: Vec::new(),
            taken: Vec::new(),
            reason,
            message: message.into(),
            advises_deletion: false,
            is_update_waiting: false,
            recheck_after: None,
        }
    }

    /// Nothing to do now: an operation is in progress.
    pub fn wait(reason: Reason, message: impl Into<String>) -> Self {
        Self::idle(reason, message).after(SOON)
    }

    pub fn settled() -> Self {
        Self::idle(Reason::Settled, "The resource matches the spec.").after(IDLE)
    }

    pub fn paused() -> Self {
        Self::idle(Reason::Paused, "paused is true: the operator updates only the status.")
    }

    #[must_use]
    pub fn after(self, recheck_after: Duration) -> Self {
        Self { recheck_after: Some(recheck_after), ..self }
    }

    #[must_use]
    pub fn recording(self, record: Option<Record>) -> Self {
        Self { record, ..self }
    }

    #[must_use]
    pub fn calling(self, calls: Vec<Call>) -> Self {
        Self { calls, ..self }
    }

    /// Marks the message as advice to delete a volume or the resource.
    #[must_use]
    pub(crate) fn advising_deletion(self) -> Self {
        Self { advises_deletion: true, ..self }
    }

    /// Replaces the message, and with it any advice to delete something.
    pub(crate) fn set_message(&mut self, message: impl Into<String>) {
        self.message = message.into();
        self.advises_deletion = false;
    }

    /// The same plan for a kind that has further commands.
    pub fn map_calls<Other>(self, wrap: impl Fn(Call) -> Other) -> Plan<Other> {
        let Self {
            record,
            apply,
            unwanted,
            delete,
            calls,
            taken,
            reason,
            message,
            advises_deletion,
            is_update_waiting,
            recheck_after,
        } = self;
        let calls = calls.into_iter().map(wrap).collect();
        Plan {
            record,
            apply,
            unwanted,
            delete,
            calls,
            taken,
            reason,
            message,
            advises_deletion,
            is_update_waiting,
            recheck_after,
        }
    }

    #[must_use]
    pub fn deleting(self, delete: Vec<Deletion>) -> Self {
        Self { delete, ..self }
    }

    /// A plan that only waits is repeated less often the longer the resource has not been Ready, but at least every
    /// `longest`. Watches report most of the changes that it waits for.
    ///
    /// A finding may have ended Ready long before its cure began. So the time starts again with each new operation.
    #[must_use]
    pub fn backing_off(self, conditions: &[Condition], now: Timestamp, longest: Duration) -> Self {
        if self.has_steps() {
            return self;
        }

        let seconds_since = |condition: &Condition| {
            now.as_second().saturating_sub(condition.last_transition_time.0.as_second())
        };
        let unready = conditions::find(conditions, Type::Ready)
            .filter(|ready| ready.status == "False" && !conditions::holds_apart_from_findings(ready));
        let progressing = conditions::find(conditions, Type::Progressing);
        let waited = unready.map_or(0, seconds_since).min(progressing.map_or(i64::MAX, seconds_since));

        let longer = Duration::from_secs(u64::try_from(waited / 20).unwrap_or(0)).min(longest);
        Self { recheck_after: self.recheck_after.max(Some(longer)), ..self }
    }

    /// Applies the disruption budget, or deletes the live one if the spec does not need it.
    pub fn budget(&mut self, wanted: Option<PodDisruptionBudget>, live: Option<&PodDisruptionBudget>) {
        match (wanted, live) {
            (Some(wanted), _) => self.apply.push(Child::new(wanted)),
            (None, Some(live)) => self.delete.extend(Deletion::new(
                ObjectKind::PodDisruptionBudget,
                &live.metadata,
                Grounds::Obsolete,
            )),
            (None, None) => {}
        }
    }

    /// Called after a write that replaces pods. The plan was made before, for the old pods, and must not report the
    /// change as complete.
    pub fn mark_rolling_out(&mut self) {
        if self.reason == Reason::Settled {
            self.reason = Reason::RollingOut;
            self.set_message("The change is being applied.");
        }
    }

    /// The StatefulSet of this name among the children.
    pub(crate) fn stateful_set(&mut self, name: &str) -> Option<&mut StatefulSet> {
        self.apply.iter_mut().find_map(|child| match &mut child.object {
            Object::StatefulSet(set) if set.metadata.name.as_deref() == Some(name) => Some(&mut **set),
            _ => None,
        })
    }

    /// Whether the plan does more than apply children.
    pub fn has_steps(&self) -> bool {
        self.record.is_some() || !self.delete.is_empty() || !self.calls.is_empty()
    }
}

/// Written to the status before the plan acts on it.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    /// A JSON merge patch (RFC 7396) of `status`: `{"operation": {…}}`, or `{"operation": null}` to close one.
    pub status: Value,
    /// The ID of the operation that this record opens, if any.
    pub operation: Option<Uuid>,
}

/// The open operation with its parsed ID.
pub fn open_operation<Kind, Own>(
    live: Option<&Operation<Kind, Own>>,
) -> Option<(Uuid, &Operation<Kind, Own>)> {
    let live = live?;
    Some((live.id.parse().ok()?, live))
}

/// The ID of this operation: that of the open operation if it is the same one, otherwise `fresh`, with the record that
/// has to be written before anything is done.
pub fn open<Kind, Own>(
    live: Option<&Operation<Kind, Own>>,
    wanted: Operation<Kind, Own>,
    fresh: Uuid,
    now: Timestamp,
) -> (Uuid, Option<Record>)
where
    Operation<Kind, Own>: Clone + PartialEq + Serialize,
{
    let intent =
        |live: &Operation<Kind, Own>| Operation { id: String::new(), started_at: None, ..live.clone() };
    if let Some((id, live)) = open_operation(live)
        && intent(live) == intent(&wanted)
    {
        return (id, None);
    }
    // Plain data can always be serialized. Members reject operations that are not recorded.
    let fields = |operation: &Operation<Kind, Own>| serde_json::to_value(operation).unwrap_or_default();
    let mut patch = fields(&Operation { id: fresh.to_string(), started_at: Some(Time(now)), ..wanted });
    // A merge patch keeps fields that it does not contain, so fields that only the previous operation had are set to
    // null.
    if let (Some(Value::Object(before)), Value::Object(patch)) = (live.map(fields), &mut patch) {
        for (key, _) in before {
            patch.entry(key).or_insert(Value::Null);
        }
    }
    (fresh, Some(Record { status: json!({"operation": patch}), operation: Some(fresh) }))
}

pub fn close() -> Record {
    Record { status: json!({"operation": null}), operation: None }
}

/// `0, 1 and 2`
pub fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    match items.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, rest)) => format!("{} and {last}", rest.join(", ")),
        None => String::new(),
    }
}

/// One line per step, without the contents of objects, because some are Secrets.
impl<Call: fmt::Display> fmt::Display for Plan<Call> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.reason, self.message)?;
        if let Some(record) = &self.record {
            write!(f, "\nrecord {}", record.status)?;
        }
        for child in &self.apply {
            write!(f, "\napply {}/{}", child.object.kind(), child.name())?;
        }
        for deletion in &self.delete {
            write!(f, "\ndelete {}/{} ({})", deletion.kind, deletion.name, deletion.grounds)?;
        }
        for call in &self.calls {
            write!(f, "\ncall {call}")?;
        }
        for (kind, name) in &self.taken {
            write!(f, "\nname taken {kind}/{name}")?;
        }
        match self.recheck_after {
            Some(wait) => write!(f, "\nrecheck after {} s", wait.as_secs_f64()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_replaces_pods_changes_only_the_reason_settled() {
        let mut plan = Plan::<()>::settled();
        plan.mark_rolling_out();
        assert_eq!(plan.reason, Reason::RollingOut);
        assert!(plan.message.contains("being applied"));
        let mut plan = Plan::<()>::wait(Reason::Founding, "All members are empty.");
        plan.mark_rolling_out();
        assert_eq!((plan.reason, plan.message.as_str()), (Reason::Founding, "All members are empty."));
    }
}
