//! Expands the volumes that are full, and reports those that cannot grow.
//!
//! These writes are no children of the plan. There, a quota would refuse the spec, end Ready and stop restarts.

use std::collections::BTreeMap;

use k8s_openapi::{api::core::v1::PersistentVolumeClaim, apimachinery::pkg::apis::meta::v1::Condition};
use kube::{Resource, runtime::events::EventType};
use quartet_crds::conditions::{Observation, Reason, Type};
use serde_json::json;

use super::Situation;
use crate::{
    children::claim::of_size,
    failure::Class,
    kube::{Context, claims, platform},
    members::expansion::{EXPANDED, EXPANDING, VolumeAction, VolumeStep},
    plan::list,
    reconcile::{Kind, common},
    status::Conditions,
};

/// Maximum number of claims whose events are read.
const LOOKUPS_MAX: usize = 3;

/// The pods, by the reason and the cause.
type Obstacles = BTreeMap<(Reason, String), Vec<String>>;

pub(super) fn steps<K: Kind>(situation: &Situation<K>) -> Vec<VolumeStep<'_>> {
    let Situation { obj, seen, valid, stops_copy, inputs, .. } = situation;
    let valid = valid.iter().filter(|_| !stops_copy && !common::<K>(obj).paused);
    valid.flat_map(|valid| K::volumes(valid, seen)).flat_map(|volumes| volumes.steps(inputs.now)).collect()
}

/// Takes the steps. Returns the condition `VolumesCannotGrow` if something is in the way.
pub(super) async fn expand<K: Kind>(ctx: &Context, situation: &Situation<K>) -> Option<Observation> {
    let blocked = observation(&take_steps(ctx, situation).await)?;
    ctx.events
        .warn(&situation.obj.object_ref(&()), "Expand", blocked.reason.as_str(), &blocked.message)
        .await;
    Some(blocked)
}

/// Adds the condition that [`expand`] has returned, or removes it.
pub(super) fn report<K: Kind>(
    situation: &Situation<K>,
    blocked: Option<&Observation>,
    conditions: &mut Conditions,
) {
    if let Some(blocked) = blocked {
        conditions.set(blocked);
    } else if !conditions.get(Type::VolumesCannotGrow).is_some_and(|known| may_still_hold(situation, known)) {
        conditions.remove(Type::VolumesCannotGrow);
    }
}

/// Whether the condition names a pod that does not answer now, and the spec is still the same.
fn may_still_hold<K: Kind>(situation: &Situation<K>, blocked: &Condition) -> bool {
    let Situation { live, seen, valid, .. } = situation;
    let all = valid.iter().flat_map(|valid| K::volumes(valid, seen));
    let mut silent = all.flat_map(|volumes| volumes.silent_pods());
    blocked.observed_generation == live.metadata.generation
        && silent.any(|pod| blocked.message.split([' ', ',', ':']).any(|word| word == pod))
}

async fn take_steps<K: Kind>(ctx: &Context, situation: &Situation<K>) -> Obstacles {
    let mut obstacles = Obstacles::new();
    let mut lookups_left = LOOKUPS_MAX;
    for VolumeStep { pod, claim, action } in steps(situation) {
        let patch = match &action {
            VolumeAction::Expand { size, before } => json!({
                "metadata": {"annotations": {EXPANDING: json!(before).to_string()}},
                "spec": {"resources": of_size(size)},
            }),
            VolumeAction::Finish { step, .. } => {
                json!({"metadata": {"annotations": {EXPANDING: null, EXPANDED: json!(step).to_string()}}})
            }
            VolumeAction::Forget => json!({"metadata": {"annotations": {EXPANDING: null}}}),
            VolumeAction::Report(reason, why) => {
                let why = match reason {
                    Reason::ExpansionFailed => {
                        format!("{why} ({})", cause(ctx, claim, &mut lookups_left).await)
                    }
                    _ => why.clone(),
                };
                obstacles.entry((*reason, why)).or_default().push(pod);
                continue;
            }
        };

        if let Err(failure) = claims::patch(ctx, claim, patch).await {
            if failure.class != Class::Conflict {
                let why = format!("cannot {}", failure.chain());
                obstacles.entry((Reason::ExpansionFailed, why)).or_default().push(pod);
            }
            continue;
        }

        ctx.metrics.count_action(K::LABEL, "apply");
        if let VolumeAction::Finish { size, .. } = action {
            let note = format!("The volume of {pod} has grown to {size}.");
            let about = situation.obj.object_ref(&());
            ctx.events.publish(&about, EventType::Normal, "Expand", "VolumeGrown", &note).await;
        }
    }
    obstacles
}

/// What Kubernetes says about a failed expansion. After a timeout or `ResourceExhausted`, that is only an event.
async fn cause(ctx: &Context, claim: &PersistentVolumeClaim, lookups_left: &mut usize) -> String {
    let conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let messages: Vec<&str> = conditions.filter_map(|condition| condition.message.as_deref()).collect();
    if !messages.is_empty() {
        return messages.join("; ");
    }

    if *lookups_left > 0 {
        *lookups_left -= 1;
        // Without the events, the message only lacks a detail.
        if let Ok(Some(note)) = platform::last_warning(&ctx.client, &claim.metadata).await {
            return note;
        }
    }
    "see `kubectl describe pvc`".to_owned()
}

fn observation(obstacles: &Obstacles) -> Option<Observation> {
    let (reason, _) = obstacles.keys().next()?;
    let sentences: Vec<String> =
        obstacles.iter().map(|((_, why), pods)| format!("{}: {why}.", list(pods))).collect();
    Some(Observation::new(Type::VolumesCannotGrow, true, *reason, sentences.join(" ")))
}
