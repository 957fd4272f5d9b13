//! Removes the shards that a move has left: their pods at once, and their volumes when they are no longer needed.
//! Also deletes the volumes of removed replicas.

use quartet_crds::{conditions::Reason, sharded_database::ShardedDatabase};

use crate::{
    children::claim::claims,
    plan::{Child, Deletion, Grounds, ObjectKind, WAITING},
    reconcile::Inputs,
    sharded_database::{Observed, Plan, Valid, instances, moves::is_expired, routers, shard},
};

/// `valid`: for the shards that serve.
pub(super) fn remove(
    obj: &ShardedDatabase,
    valid: &Valid,
    seen: &Observed,
    inputs: &Inputs,
    plan: &mut Plan,
) {
    let spec = &valid.spec;
    let backups = obj.status.as_ref().map_or_default(|status| status.backup.clone());
    let is_healthy = matches!(plan.reason, Reason::Settled | Reason::SchemaRefused);
    for (retired, shards) in seen.moves.record.retired.iter().zip(&seen.moves.retired) {
        let is_expired = is_expired(retired, spec.common.backup.as_ref().map(|_| &backups), inputs.now)
            && (is_healthy || retired.served_until.is_none());
        for (number, members) in (0..).zip(shards.iter().map(|shard| &shard.members)) {
            let set = shard(&valid.parent, retired.generation.unsigned_abs(), number);
            plan.budget(None, members.disruption_budget.as_ref());
            let live = members.stateful_set.iter().filter(|live| live.metadata.deletion_timestamp.is_none());
            plan.delete.extend(
                live.filter_map(|it| Deletion::new(ObjectKind::StatefulSet, &it.metadata, Grounds::Obsolete)),
            );
            if members.pods.is_empty() {
                let policy = instances::network_policy(valid, &set, &inputs.settings.namespace, false);
                plan.unwanted.extend([Child::new(instances::service(&set)), Child::new(policy)]);
            }
            if is_expired && members.stateful_set.is_none() {
                let live = members
                    .claims
                    .values()
                    .map(|it| &it.metadata)
                    .filter(|it| it.deletion_timestamp.is_none());
                plan.delete.extend(
                    live.filter_map(|it| {
                        Deletion::new(ObjectKind::PersistentVolumeClaim, it, Grounds::Retired)
                    }),
                );
            } else {
                plan.apply.extend(claims(&set, &spec.storage, spec.common.deletion_policy, members, &[]));
            }
        }
    }
    let most =
        seen.moves.retired.iter().filter_map(|shards| u16::try_from(shards.len()).ok()).max().unwrap_or(0);
    plan.unwanted
        .extend((valid.shards..most).map(|number| Child::new(routers::shard_service(valid, number))));
}

/// Deletes the claims of removed instances and routers, once their pods are gone and all others serve.
pub(super) fn remove_replicas(valid: &Valid, seen: &Observed, plan: &mut Plan) {
    if plan.reason != Reason::Settled || plan.has_steps() {
        return;
    }
    let shards = seen.shards.iter().map(|shard| (&shard.members, valid.instances));
    for (members, wanted) in shards.chain([(&seen.routers.members, valid.routers.pods())]) {
        let is_stopped =
            members.live_replicas() == Some(wanted) && members.pods.range(wanted..).next().is_none();
        let removed = members.claims.range(wanted..).map(|(_, claim)| &claim.metadata);
        for claim in removed.filter(|it| it.deletion_timestamp.is_none()) {
            plan.delete.extend(
                Deletion::new(ObjectKind::PersistentVolumeClaim, claim, Grounds::Retired)
                    .filter(|_| is_stopped),
            );
            (plan.reason, plan.recheck_after) = (Reason::Shrinking, Some(WAITING));
            plan.set_message("Deleting the pods of the removed replicas, and then their volumes.");
        }
    }
}
