//! A plan is made from the cache. If it changes more than the status, all that it depends on is read again live.

use futures::future;

use super::{Situation, prepare, spec_of, volumes};
use crate::{
    failure::Failure,
    kube::{Context, accepted, store, unchanged::is_unchanged},
    members::expansion::VolumeAction,
    reconcile::{Kind, common},
};

pub(super) async fn decide<K: Kind>(
    ctx: &Context,
    namespace: &str,
    name: &str,
) -> Result<Option<Box<Situation<K>>>, Failure> {
    if let Some(cached) = ctx.cached() {
        let Some(mut situation) = Box::pin(prepare::<K>(&cached, namespace, name)).await?.map(Box::new)
        else {
            return Ok(None);
        };
        for children in situation.plan.apply.chunks(store::READS_AT_ONCE) {
            let parent = &situation.parent;
            let checks = children.iter().map(|child| is_unchanged(&cached, parent, child));
            let unchanged = future::join_all(checks).await;
            situation.unchanged.extend(unchanged);
        }
        if only_reports(&situation) || store::confirm(&cached).await? {
            return Ok(Some(situation));
        }
    }
    Ok(Box::pin(prepare::<K>(ctx, namespace, name)).await?.map(Box::new))
}

/// Whether at most the status is written, for a spec that was accepted before. That write has the resourceVersion as
/// its precondition.
fn only_reports<K: Kind>(situation: &Situation<K>) -> bool {
    let Situation { live, obj, kept, faults, plan, backups, unchanged, .. } = situation;
    let is_stored = common::<K>(obj).paused || (kept.len() == 1 && accepted::is_kept(kept, spec_of(live)));
    is_stored
        && faults.is_empty()
        && live.data["status"]["observedGeneration"].as_i64() == live.metadata.generation
        && !plan.has_steps()
        && volumes::steps(situation).iter().all(|step| matches!(step.action, VolumeAction::Report(..)))
        && !unchanged.contains(&false)
        && backups.as_ref().is_none_or(|backups| backups.start.is_none())
}
