//! Safety rules for plans of all kinds, checked before a plan is executed.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::{Grounds, ObjectKind, Plan};
use crate::names;

/// What the rules need to know about the resource.
#[derive(Clone, Debug)]
pub struct Guard {
    /// `deletionPolicy: Retain`.
    pub retain: bool,
    /// The operation that is open in the status.
    pub open: Option<Uuid>,
}

/// A violated rule. This is a bug in the planner, so nothing of the plan is executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("{0} disruptive steps in one plan, at most one is allowed")]
    Disruptive(usize),
    #[error("PersistentVolumeClaim {0} would be deleted although its member was not removed")]
    Volume(String),
    #[error("{kind} {name} would be deleted for operation {operation}, which is not recorded")]
    NotRecorded { kind: ObjectKind, name: String, operation: Uuid },
    #[error("deletion of {0} {1} has no precondition")]
    Unguarded(ObjectKind, String),
    #[error("{0} {1} would be deleted to restart it, but only pods and StatefulSets are created again")]
    NotAPod(ObjectKind, String),
    #[error("{0} {1} appears twice")]
    Duplicate(ObjectKind, String),
    #[error("{0} {1} does not have the label app.kubernetes.io/managed-by: quartet")]
    Unlabelled(ObjectKind, String),
}

impl<Call> Plan<Call> {
    /// `disruptive_call`: whether a call takes something out of service.
    pub fn lint(&self, guard: &Guard, disruptive_call: impl Fn(&Call) -> bool) -> Result<(), Violation> {
        let pods = self.delete.iter().filter(|d| d.kind == ObjectKind::Pod).count();
        let disruptive = pods + self.calls.iter().filter(|call| disruptive_call(call)).count();
        if disruptive > 1 {
            return Err(Violation::Disruptive(disruptive));
        }
        self.lint_deletions(guard)?;
        self.lint_children()
    }

    fn lint_deletions(&self, guard: &Guard) -> Result<(), Violation> {
        let recorded = self.record.as_ref().and_then(|record| record.operation).or(guard.open);
        for deletion in &self.delete {
            let name = || deletion.name.clone();
            if deletion.uid.is_empty() || deletion.resource_version.is_empty() {
                return Err(Violation::Unguarded(deletion.kind, name()));
            }
            match deletion.grounds {
                Grounds::Restart if !matches!(deletion.kind, ObjectKind::Pod | ObjectKind::StatefulSet) => {
                    return Err(Violation::NotAPod(deletion.kind, name()));
                }
                Grounds::MemberRemoved { operation } if recorded != Some(operation) => {
                    return Err(Violation::NotRecorded { kind: deletion.kind, name: name(), operation });
                }
                Grounds::Obsolete if deletion.kind == ObjectKind::PersistentVolumeClaim && guard.retain => {
                    return Err(Violation::Volume(name()));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn lint_children(&self) -> Result<(), Violation> {
        let mut names = BTreeSet::new();
        for child in &self.apply {
            let kind = child.object.kind();
            if !names.insert((kind, child.name())) {
                return Err(Violation::Duplicate(kind, child.name().to_owned()));
            }
            let labels = child.object.metadata().labels.as_ref();
            let managed = labels.and_then(|labels| labels.get(names::MANAGED_BY));
            // Existing objects were not created by the operator and do not need its label.
            if child.existing.is_none() && managed.is_none_or(|by| by != names::QUARTET) {
                return Err(Violation::Unlabelled(kind, child.name().to_owned()));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
    use serde_json::json;

    use super::*;
    use crate::{
        fixture::parent,
        plan::{Child, Deletion, Record},
    };

    const OPERATION: Uuid = Uuid::from_u128(1);
    const RETAIN: Guard = Guard { retain: true, open: None };

    fn deletion(kind: ObjectKind, grounds: Grounds) -> Deletion {
        Deletion { kind, name: "demo-4".into(), uid: "uid".into(), resource_version: "7".into(), grounds }
    }

    fn lint(guard: &Guard, plan: &Plan<&'static str>) -> Result<(), Violation> {
        plan.lint(guard, |call| *call == "reset")
    }

    fn deleting<const N: usize>(guard: &Guard, delete: [Deletion; N]) -> Result<(), Violation> {
        lint(guard, &Plan::settled().deleting(delete.into()))
    }

    #[test]
    fn one_disruptive_step_is_allowed_and_two_are_not() {
        let restart = || deletion(ObjectKind::Pod, Grounds::Restart);
        let with = |call| Plan::settled().deleting(vec![restart()]).calling(vec![call]);
        assert_eq!(lint(&RETAIN, &with("handover")), Ok(()));
        assert_eq!(lint(&RETAIN, &with("reset")), Err(Violation::Disruptive(2)));
        assert_eq!(deleting(&RETAIN, [restart(), restart()]), Err(Violation::Disruptive(2)));
    }

    #[test]
    fn a_volume_is_deleted_only_under_the_recorded_removal_of_its_member() {
        let removed =
            || deletion(ObjectKind::PersistentVolumeClaim, Grounds::MemberRemoved { operation: OPERATION });
        let open = |open| deleting(&Guard { open, ..RETAIN }, [removed()]);
        assert!(matches!(open(None), Err(Violation::NotRecorded { .. })));
        assert!(matches!(open(Some(Uuid::from_u128(2))), Err(Violation::NotRecorded { .. })));
        assert_eq!(open(Some(OPERATION)), Ok(()));
        let record = Record { status: json!({}), operation: Some(OPERATION) };
        let plan = Plan::settled().deleting(vec![removed()]).recording(Some(record));
        assert_eq!(lint(&RETAIN, &plan), Ok(()));
    }

    #[test]
    fn a_deletion_needs_valid_grounds_and_preconditions() {
        let (volume, pod) = (ObjectKind::PersistentVolumeClaim, ObjectKind::Pod);
        let obsolete = deletion(volume, Grounds::Obsolete);
        assert_eq!(deleting(&RETAIN, [obsolete.clone()]), Err(Violation::Volume("demo-4".into())));
        assert_eq!(deleting(&Guard { retain: false, open: None }, [obsolete]), Ok(()));
        assert_eq!(deleting(&RETAIN, [deletion(ObjectKind::PodDisruptionBudget, Grounds::Obsolete)]), Ok(()));
        let restarted_volume = deleting(&RETAIN, [deletion(volume, Grounds::Restart)]);
        assert!(matches!(restarted_volume, Err(Violation::NotAPod(..))));
        let any_uid = Deletion { uid: String::new(), ..deletion(pod, Grounds::Restart) };
        let any_version = Deletion { resource_version: String::new(), ..deletion(pod, Grounds::Restart) };
        for unguarded in [any_uid, any_version] {
            assert!(matches!(deleting(&RETAIN, [unguarded]), Err(Violation::Unguarded(..))));
        }
    }

    #[test]
    fn a_child_has_the_managed_by_label_and_appears_once() {
        let applying = |apply| lint(&RETAIN, &Plan { apply, ..Plan::settled() });
        let child =
            || Child::new(ConfigMap { metadata: parent("demo").metadata("demo"), ..ConfigMap::default() });
        assert_eq!(applying(vec![child()]), Ok(()));
        assert!(matches!(applying(vec![child(), child()]), Err(Violation::Duplicate(..))));
        assert!(matches!(applying(vec![Child::new(ConfigMap::default())]), Err(Violation::Unlabelled(..))));
        // A claim is created by the StatefulSet and needs no label.
        assert_eq!(applying(vec![Child::existing(PersistentVolumeClaim::default(), "uid")]), Ok(()));
    }
}
