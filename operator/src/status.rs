//! Conditions that are the same for every kind.

pub(crate) mod conditions;
pub(crate) mod problem;
pub(crate) mod stalled;
pub(crate) mod warning;

use quartet_crds::conditions::{Observation, Reason, Status, Type};

use crate::{
    failure::Class,
    names,
    plan::ObjectKind,
    reconcile::{Fault, Kind, Outcome, Verdict},
};
pub(crate) use conditions::Conditions;
use warning::with_warning;

/// The part of the conditions that is the same for every kind. Each kind adds the state of its members.
pub struct CommonConditions<'a> {
    pub reason: Reason,
    faults: &'a [Fault],
    message: &'a str,
    advises_deletion: bool,
    is_update_waiting: bool,
    outcome: &'a Outcome,
    /// The kind's label on its children.
    label: &'static str,
}

impl<'a> CommonConditions<'a> {
    pub fn new<K: Kind>(verdict: &Verdict<'a, K>) -> Self {
        let plan = verdict.plan;
        Self {
            reason: plan.reason,
            faults: verdict.faults,
            message: &plan.message,
            advises_deletion: plan.advises_deletion,
            is_update_waiting: plan.is_update_waiting,
            outcome: verdict.outcome,
            label: K::LABEL,
        }
    }

    pub fn message(&self) -> String {
        with_warning(self.message, self.advises_deletion)
    }

    pub fn accepted(&self) -> Observation {
        let accepted = accepted(self.faults);
        if accepted.status == Status::True && self.reason == Reason::Paused {
            let message = "The spec is valid. It takes effect when paused is false.";
            return Observation { message: message.to_owned(), ..accepted };
        }
        accepted
    }

    pub fn progressing(&self) -> Observation {
        Observation::new(Type::Progressing, is_progressing(self.reason), self.reason, self.message())
    }

    /// `blocked`: the plan reports a problem that is worse than a failed step. `members`: problems of the members.
    pub fn degraded(&self, blocked: bool, members: impl FnOnce() -> Option<Observation>) -> Observation {
        if let Some(taken) = name_conflict(self.outcome, self.label) {
            return taken;
        }
        if blocked || self.reason == Reason::ImageTooOld {
            return Observation::new(Type::Degraded, true, self.reason, self.message());
        }
        let members = || members().map(|it| Observation { message: with_warning(&it.message, false), ..it });
        failed(self.outcome).or_else(members).unwrap_or_else(|| {
            Observation::new(Type::Degraded, false, Reason::Healthy, "No problems detected.")
        })
    }

    /// Whether the cluster matches the current spec and all members confirm it. `settled`: the message in that case.
    pub fn ready(&self, accepted: &Observation, degraded: &Observation, settled: String) -> Observation {
        if accepted.status == Status::False {
            return Observation { r#type: Type::Ready, ..accepted.clone() };
        }
        if self.reason == Reason::Paused {
            return Observation::new(Type::Ready, Status::Unknown, Reason::Paused, self.message());
        }
        // These problems are caused by how the cluster is used. It still matches the spec, so it stays Ready.
        let by_usage = matches!(
            degraded.reason,
            Reason::ReplicationHeldUp | Reason::TablesNotReplicated | Reason::RowsDiffer
        );
        let overrides = (self.reason == Reason::Settled && !by_usage)
            || matches!(degraded.reason, Reason::NameTaken | Reason::StepFailed);
        if degraded.status == Status::True && overrides {
            return Observation { r#type: Type::Ready, status: Status::False, ..degraded.clone() };
        }
        if self.reason != Reason::Settled {
            return Observation::new(Type::Ready, false, self.reason, self.message());
        }
        let message = if self.is_update_waiting { self.message() } else { settled };
        Observation::new(Type::Ready, true, Reason::AllMembersReady, message)
    }
}

/// The operator is changing something, or waiting for a change to complete.
fn is_progressing(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::Bootstrapping
            | Reason::Founding
            | Reason::Growing
            | Reason::Hibernating
            | Reason::Importing
            | Reason::Joining
            | Reason::MembershipChanging
            | Reason::Moving
            | Reason::ProxyUnready
            | Reason::RebuildingTopology
            | Reason::Recovering
            | Reason::ReplacingMember
            | Reason::ResettingMember
            | Reason::ResizingVolumes
            | Reason::RollingOut
            | Reason::SwitchingOver
            | Reason::RolloutWaiting
            | Reason::SchemaPending
            | Reason::Securing
            | Reason::Shrinking
            | Reason::StartingMembers
            | Reason::WaitingForBackup
            | Reason::WaitingForMembers
    )
}

/// Why no members are running, if that is expected.
pub fn not_running(hibernated: bool, founded: bool) -> Option<(Reason, &'static str)> {
    if hibernated {
        Some((Reason::Hibernated, "hibernated is true: all pods are stopped."))
    } else {
        (!founded).then_some((Reason::NotFounded, "The cluster has not been created yet."))
    }
}

fn accepted(faults: &[Fault]) -> Observation {
    // A missing Secret may be about to arrive, so any other fault gives the reason.
    let lasting = faults.iter().find(|fault| fault.reason != Reason::SecretNotFound);
    match lasting.or(faults.first()) {
        None => Observation::new(Type::Accepted, true, Reason::SpecAccepted, "The spec is in effect."),
        Some(first) => Observation::new(Type::Accepted, false, first.reason, describe(faults)),
    }
}

/// All faults of a spec in one line.
pub fn describe(faults: &[Fault]) -> String {
    faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

/// The conditions of a resource that never had a valid spec.
pub fn never_accepted(faults: &[Fault], types: &[Type]) -> Vec<Observation> {
    let accepted = accepted(faults);
    let observe = |r#type: &Type| match r#type {
        Type::Accepted => accepted.clone(),
        Type::Degraded => {
            Observation::new(Type::Degraded, false, Reason::NotFounded, "Nothing has been created yet.")
        }
        r#type => Observation { r#type: *r#type, status: Status::False, ..accepted.clone() },
    };
    types.iter().map(observe).collect()
}

/// An object that Quartet needs, but that it did not create.
fn name_conflict(outcome: &Outcome, label: &str) -> Option<Observation> {
    let (kind, name) = outcome.taken.first()?;
    Some(Observation::new(Type::Degraded, true, Reason::NameTaken, name_taken(label, *kind, name)))
}

/// Says that the name is taken, and what to do about it. `label`: the kind's label.
pub fn name_taken(label: &str, kind: ObjectKind, name: &str) -> String {
    let solution = "Delete or rename it, or create this resource under another name.";
    let copy = names::claimant(name).filter(|_| kind == ObjectKind::PersistentVolumeClaim).map(|resource| {
        let labels = names::query(names::selector(label, resource));
        format!(" If it contains the data of this resource, add the labels {labels}.")
    });
    format!(
        "{kind} {name} already exists and does not belong to this resource. {solution}{}",
        copy.unwrap_or_default()
    )
}

/// The last step failed for another reason than a conflict.
fn failed(outcome: &Outcome) -> Option<Observation> {
    let failure = outcome.failure.as_ref().filter(|failure| failure.class != Class::Conflict)?;
    Some(Observation::new(Type::Degraded, true, Reason::StepFailed, failure.chain()))
}

pub fn oldest(versions: impl Iterator<Item = String>) -> Option<String> {
    let numbers = |version: &str| -> Vec<u64> {
        version.split(['.', '-', '+']).map_while(|part| part.parse().ok()).collect()
    };
    versions.min_by(|left, right| (numbers(left), left).cmp(&(numbers(right), right)))
}
