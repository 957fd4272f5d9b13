//! A member bootstraps a Primary component only with the operator's permission, which is recorded before it is sent.
//!
//! The record names the member's incarnation, one run of its manager and one position. The manager refuses a permission
//! that does not match. Another permission is given only if that run has ended, or if the manager would refuse the
//! recorded one.
//!
//! After a manual recovery, or with torn data, a member starts a new history. Its UUID is the ID of the recorded
//! operation: any member that holds data of it proves that it has started.

pub(crate) mod decision;
pub(crate) mod last_component;
mod messages;
#[cfg(test)]
mod tests;

use std::time::Duration;

use quartet_client::galera::{Bootstrap, MemberReport, MemberState, Position};
use quartet_crds::{
    conditions::Reason,
    galera_cluster::{Grant, Operation, OperationKind},
};
use serde_json::json;
use uuid::Uuid;

use super::{ClusterView, Plan, restart, subject};
use crate::{
    galera_cluster::{Call, Command},
    members::{rollout, volumes},
    plan::{Record, close, list},
};
use decision::{Decision, decide};

/// While managers check their volumes.
const RECHECK: Duration = Duration::from_millis(500);
/// While a user must act.
const RECHECK_BLOCKED: Duration = Duration::from_secs(2);

pub(super) fn step(view: &ClusterView<'_>) -> Option<Plan> {
    if view.cluster.is_none()
        && view.status.operation.is_none()
        && let Some(step) = volumes::wait_for_deletion(&view.valid.parent, &view.seen.members)
    {
        return Some(step);
    }
    let decision = decide(&view.evidence());
    if let Some((id, operation)) = view.operation().filter(|(_, operation)| is_grant(operation))
        && let Some(step) = follow_up(view, id, operation, &decision)
    {
        return Some(step);
    }
    match decision {
        Decision::Primary => None,
        // These replace the record of a removal. First the status must list its member again, or it would be forgotten.
        Decision::Adopt(_) | Decision::Grant { .. } | Decision::NewHistory { .. }
            if view.leaving().is_some() && view.recorded_members() < view.pods_wanted() =>
        {
            Some(wait(decision))
        }
        Decision::Adopt(cluster) => {
            // A volume that no pod mounts may have the newest data.
            let older = if view.is_quorate() { None } else { older_volumes(view) };
            if older.is_some() {
                return older;
            }
            let message = format!("Using the existing data of the cluster {cluster}.");
            let status = json!({"cluster": cluster.to_string(), "operation": null});
            let record = Record { status, operation: None };
            Some(Plan::wait(Reason::StartingMembers, message).recording(Some(record)))
        }
        Decision::Grant { .. } | Decision::NewHistory { .. } => Some(act(view, &decision)),
        Decision::Wait { .. } | Decision::Blocked { .. } => Some(wait(decision)),
    }
}

fn wait(decision: Decision) -> Plan {
    match decision {
        Decision::Wait { reason, message, advises_deletion } => {
            Plan { advises_deletion, ..Plan::wait(reason, message).after(RECHECK) }
        }
        Decision::Blocked { reason, message, advises_deletion } => {
            Plan { advises_deletion, ..Plan::wait(reason, message).after(RECHECK_BLOCKED) }
        }
        Decision::Primary | Decision::Adopt(_) | Decision::Grant { .. } | Decision::NewHistory { .. } => {
            Plan::wait(Reason::Recovering, "Restoring the Primary component.").after(RECHECK)
        }
    }
}

fn is_grant(operation: &Operation) -> bool {
    matches!(operation.kind, OperationKind::Found | OperationKind::Bootstrap | OperationKind::NewHistory)
}

/// The member that may bootstrap, and from which position. Without a position it creates the cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Permission {
    ordinal: u16,
    position: Option<Position>,
    new_history: bool,
}

impl Permission {
    fn of(decision: &Decision) -> Option<Self> {
        match *decision {
            Decision::Grant { ordinal, position } => Some(Self { ordinal, position, new_history: false }),
            Decision::NewHistory { ordinal, position, .. } => {
                Some(Self { ordinal, position: Some(position), new_history: true })
            }
            Decision::Primary | Decision::Adopt(_) | Decision::Wait { .. } | Decision::Blocked { .. } => None,
        }
    }
}

struct RecordedPermission {
    permission: Permission,
    incarnation: Uuid,
    run: Uuid,
}

fn recorded(operation: &Operation) -> Option<RecordedPermission> {
    let member = operation.members.first()?;
    let position = match &operation.own.position {
        Some(position) => Some(position.parse().ok()?),
        None => None,
    };
    let new_history = operation.kind == OperationKind::NewHistory;
    Some(RecordedPermission {
        permission: Permission { ordinal: u16::try_from(member.ordinal).ok()?, position, new_history },
        incarnation: member.incarnation.as_deref()?.parse().ok()?,
        run: operation.own.run.as_deref()?.parse().ok()?,
    })
}

/// The next step for a recorded permission. None if it does not prevent a new decision.
fn follow_up(view: &ClusterView<'_>, id: Uuid, operation: &Operation, decision: &Decision) -> Option<Plan> {
    let recorded = recorded(operation)?;
    let permission = recorded.permission;
    let Permission { ordinal, position, new_history } = permission;
    let name = view.name(ordinal);
    let holds = |report: &MemberReport| report.position.is_some_and(|held| held.cluster == id);
    if new_history && view.seen.reports().any(holds) {
        return Some(finish(view, permission, id));
    }
    let Some(report) = view.seen.report(ordinal) else { return unreachable(permission, decision, &name) };
    if report.incarnation != recorded.incarnation || report.run != recorded.run {
        return run_ended(&recorded, report, decision, &name);
    }
    if ClusterView::in_primary(report) {
        return match report.position {
            Some(_) if new_history => {
                let message =
                    format!("{name} is already part of a Primary component. No new history is started.");
                Some(Plan::wait(Reason::Bootstrapping, message).recording(Some(close())))
            }
            Some(at) => Some(finish(view, permission, at.cluster)),
            // The next report shows which history it is part of.
            None => new_history.then(|| bootstrapping(view, ordinal)),
        };
    }
    if report.granted == Some(id) {
        // This server formed a Primary component and lost it before the operator saw it.
        let lost = report.position.filter(|_| report.state == MemberState::NonPrimary && !new_history);
        return Some(
            lost.map_or_else(|| bootstrapping(view, ordinal), |at| finish(view, permission, at.cluster)),
        );
    }
    match Permission::of(decision) {
        Some(wanted) if wanted == permission => Some(act(view, decision)),
        // The manager would refuse the recorded permission, so it can be replaced.
        _ if report.position != position => None,
        // Both are for the same manager, which uses only one of them.
        Some(wanted) if wanted.new_history && wanted.ordinal == ordinal => None,
        Some(wanted) => {
            let message = format!(
                "{name} has not used its permission to bootstrap, and {} is the better choice now. Revoking the \
                 permission by deleting the pod of {name}.",
                view.name(wanted.ordinal)
            );
            let delete = view.pod(ordinal).map_or_default(rollout::restart);
            Some(Plan::wait(Reason::Recovering, message).deleting(delete).after(RECHECK))
        }
        None => None,
    }
}

fn bootstrapping(view: &ClusterView<'_>, ordinal: u16) -> Plan {
    let message = format!("Bootstrapping {}.{}", view.name(ordinal), view.messages(&[ordinal]));
    Plan::wait(Reason::Bootstrapping, message).after(RECHECK)
}

/// The member that has the permission does not respond.
fn unreachable(permission: Permission, decision: &Decision, name: &str) -> Option<Plan> {
    match decision {
        // The cluster has recovered without this permission. (After a new history, the member may have formed a second
        // Primary component that no other member sees.)
        Decision::Primary | Decision::Adopt(_) if !permission.new_history => None,
        // A grant is possible here: the member need not be part of the last Primary component, and `bootstrapFrom` may
        // name another one.
        Decision::Primary | Decision::Adopt(_) | Decision::Grant { .. } | Decision::NewHistory { .. } => {
            let message = format!(
                "{name} has permission to bootstrap, but does not respond. It may be running, so no other member is \
                 bootstrapped. If its node is lost, delete its claim and then its pod (with --force): it starts again \
                 on another node with an empty volume."
            );
            Some(Plan::wait(Reason::WaitingForMembers, message).advising_deletion().after(RECHECK_BLOCKED))
        }
        Decision::Wait { .. } | Decision::Blocked { .. } => Some(wait(decision.clone())),
    }
}

/// The run that had the permission has ended. The volumes show what it did, unless it was creating the cluster and lost
/// its volume.
fn run_ended(
    recorded: &RecordedPermission,
    report: &MemberReport,
    decision: &Decision,
    name: &str,
) -> Option<Plan> {
    let first_volume_lost = recorded.permission.position.is_none()
        && report.incarnation != recorded.incarnation
        && matches!(decision, Decision::Grant { position: None, .. });
    first_volume_lost.then(|| {
        let message = format!(
            "{name} lost its volume while it was creating the cluster, and may have served clients before. Restore \
             the volume, or create a resource with another name."
        );
        Plan::wait(Reason::DataLost, message).after(RECHECK_BLOCKED)
    })
}

/// Records the result. The position of the bootstrap becomes the highest known one, even if a manual recovery chose a
/// lower one.
fn finish(view: &ClusterView<'_>, permission: Permission, cluster: Uuid) -> Plan {
    let name = view.name(permission.ordinal);
    let seqno = permission.position.map(|position| i64::try_from(position.seqno).unwrap_or(i64::MAX));
    let (from, without, message) =
        if let Some(position) = permission.position.filter(|_| permission.new_history) {
            // A member that does not respond now cannot have joined: managers wait until their settings name the new
            // history.
            (
                Some(position.to_string()),
                view.unreachable_except(permission.ordinal),
                format!("{name} started the new history {cluster} from {position}."),
            )
        } else {
            // `begunFrom` and `steppedOver` stay as long as the history is the same.
            let status = if view.cluster == Some(cluster) { Some(&view.status) } else { None };
            (
                status.and_then(|status| status.begun_from.clone()),
                status.map_or_default(|status| status.stepped_over.clone()),
                format!("{name} has bootstrapped the Primary component."),
            )
        };
    let status = json!({
        "cluster": cluster.to_string(), "highestSeqno": seqno, "begunFrom": from, "steppedOver": without,
        "operation": null
    });
    Plan::wait(Reason::Bootstrapping, message).recording(Some(Record { status, operation: None }))
}

/// Carries out the decision. For a new history, first stops the servers that could form a Primary component.
fn act(view: &ClusterView<'_>, decision: &Decision) -> Plan {
    if let Decision::NewHistory { ordinal, running, .. } = decision
        && !running.is_empty()
    {
        return restart::stop_servers(view, running, *ordinal);
    }
    Permission::of(decision).map_or_else(|| wait(decision.clone()), |permission| grant(view, permission))
}

fn grant(view: &ClusterView<'_>, permission: Permission) -> Plan {
    let Permission { ordinal, position, new_history } = permission;
    let Some(report) = view.seen.report(ordinal) else {
        return wait(Decision::Primary);
    };
    if position.is_none()
        && let Some(step) = older_volumes(view)
    {
        return step;
    }
    let kind = match position {
        None => OperationKind::Found,
        Some(_) if new_history => OperationKind::NewHistory,
        Some(_) => OperationKind::Bootstrap,
    };
    let own =
        Grant { run: Some(report.run.to_string()), position: position.map(|position| position.to_string()) };
    let (operation, record) =
        view.open(Operation { own, ..Operation::new(kind, vec![subject(view, ordinal, None)]) });
    let (incarnation, run) = (report.incarnation, report.run);
    let bootstrap = Bootstrap { operation, incarnation, run, position, new_history };
    let (name, details) = (view.name(ordinal), view.messages(&[ordinal]));
    let (reason, message) = match position {
        Some(position) if new_history => {
            let why = if view.valid.bootstrap_from == Some((ordinal, position)) {
                "As set in spec.recovery.bootstrapFrom; newer data of other members is lost."
            } else {
                "It was killed during a DDL statement, so the other members receive a copy of its data."
            };
            (Reason::Bootstrapping, format!("{name} starts a new history from {position}. {why}{details}"))
        }
        Some(position) => {
            let lost = lost_data(view, report);
            (Reason::Bootstrapping, format!("Bootstrapping {name} from {position}.{lost}{details}"))
        }
        None => (Reason::Founding, format!("Creating the cluster on {name}.{details}")),
    };
    Plan::wait(reason, message)
        .recording(record)
        .calling(vec![Call { ordinal, command: Command::Bootstrap(bootstrap) }])
        .after(RECHECK)
}

/// A warning if members of the last Primary component lost their data. Just before a crash, a member may have
/// acknowledged transactions that the others had not written yet. How many is unknown.
fn lost_data(view: &ClusterView<'_>, bootstrapped: &MemberReport) -> String {
    let Some(last) = &bootstrapped.last_component else { return String::new() };
    let without_data = |ordinal: &&u16| {
        let report = view.seen.report(**ordinal);
        report.is_some_and(|report| matches!(report.state, MemberState::Empty | MemberState::Unusable))
    };
    let missing: Vec<String> = last.members.iter().filter(without_data).map(|one| view.name(*one)).collect();
    if missing.is_empty() {
        return String::new();
    }
    format!(
        " The data of {} is gone. Its last transactions before the crash may be lost: compare with the records of \
         your clients.",
        list(missing)
    )
}

/// Waits if there are volumes of an earlier resource that no pod mounts.
fn older_volumes(view: &ClusterView<'_>) -> Option<Plan> {
    let older = volumes::with_unknown_data(&view.seen.members, view.valid.replicas, view.created.as_ref());
    let highest = older.last()?;
    let message = format!(
        "There are older volumes of {}, which may have newer data. Set spec.replicas to {} to use them, or \
         create the resource under another name to start without them.",
        view.names(&older),
        highest + 1 + highest % 2
    );
    Some(Plan::wait(Reason::ForeignMember, message).after(RECHECK_BLOCKED))
}
