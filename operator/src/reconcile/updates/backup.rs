//! Holds a rolling update while a backup runs. That for a new operator has waited before it took its turn.

use jiff::Timestamp;
use kube::ResourceExt;
use quartet_crds::conditions::Reason;

use super::{RESTART, is_up, last_request};
use crate::{
    backup::{View, running::BackupWait},
    kube::Context,
    members::{
        Members,
        rollout::{outdated, wait_for_controller},
    },
    plan::{ObjectKind, Plan, WAITING},
    reconcile::Kind,
};

/// Takes the next step of a rolling update out of the plan if it has to wait.
pub(in crate::reconcile) async fn hold<K: Kind>(
    ctx: &Context,
    plan: &mut Plan<K::Call>,
    view: &View<'_>,
    all: &[&Members],
    now: Timestamp,
) {
    let restarts = plan.reason == Reason::RollingOut && plan.has_steps();
    // While a pod is down, a plan restarts only to repair it.
    let can_wait = restarts && all.iter().all(|members| is_up(members) && !is_requested(members));
    let wait = if can_wait {
        BackupWait::next(ctx, view, None, now).await
    } else if is_updating(plan.reason, all) {
        BackupWait::read(view)
    } else {
        BackupWait::Unused
    };
    wait.write(plan, view);

    let Some(cause) = wait.cause().filter(|_| can_wait) else { return };
    plan.delete.retain(|deletion| deletion.kind != ObjectKind::Pod);
    plan.calls.retain(K::is_upkeep);
    plan.record = None;
    plan.reason = Reason::WaitingForBackup;
    plan.recheck_after = Some(WAITING);
    plan.set_message(format!(
        "The rolling update is waiting for {cause}. To restart now, set the annotation {RESTART}."
    ));
}

fn is_updating(reason: Reason, all: &[&Members]) -> bool {
    matches!(reason, Reason::RollingOut | Reason::RolloutWaiting)
        || all
            .iter()
            .any(|members| !outdated(members).is_empty() || wait_for_controller::<()>(members).is_some())
}

/// A pod is older than the last request for a restart.
fn is_requested(members: &Members) -> bool {
    let request = members.stateful_set.as_ref().and_then(last_request);
    members.pods.values().any(|pod| pod.annotations().get(RESTART) != request)
}
