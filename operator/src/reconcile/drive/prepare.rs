//! The first half of a reconciliation, which changes nothing.

use jiff::Timestamp;
use kube::{Resource, core::ApiResource};
use quartet_crds::{common::CommonSpec, conditions::Reason};
use uuid::Uuid;

use super::{Situation, last_accepted, parse, publish_fault, spec_of};
use crate::{
    backup::{self, Decision},
    children::{Parent, inherit},
    failure::{Class, Failure},
    kube::{Context, accepted, apply, store},
    members::resize,
    plan::{ObjectKind, Plan},
    reconcile::{
        Inputs, Kind, admission, backups, causes, common, copies, dry_run, effective_spec, members_of, plan,
        surroundings, updates, versions::Versions,
    },
    security,
    spec::faults::fault,
    status::describe,
};

/// Observes, validates and plans, without changing anything. None if the resource does not exist or is being deleted:
/// the garbage collector deletes its children.
pub async fn prepare<K: Kind>(
    ctx: &Context,
    namespace: &str,
    name: &str,
) -> Result<Option<Situation<K>>, Failure> {
    let resource = ApiResource::erase::<K::Resource>(&());
    let Some(live) = store::raw(ctx, &resource, namespace, name).await? else { return Ok(None) };
    if live.metadata.deletion_timestamp.is_some() {
        return Ok(None);
    }
    let parent = Parent::new::<K::Resource>(&live.metadata, K::LABEL);
    let inputs = inputs(ctx);
    let mut faults = Vec::new();
    let kept = accepted::load(ctx, &parent).await?;
    let obj = match parse::<K>(&live) {
        Ok(obj) => obj,
        Err(error) => {
            let unreadable = fault("spec", Reason::SpecInvalid, format!("cannot be read: {error}"));
            let Some(obj) = last_accepted::<K>(&live, &kept) else {
                publish_fault(ctx, &live.object_ref(&resource), &unreadable).await;
                return Err(Failure::caused(Class::Invalid, format!("read {} {name}", K::LABEL), error));
            };
            faults.push(unreadable);
            obj
        }
    };
    let mut seen = K::observe(ctx, &obj).await?;
    let mut secrets = secrets_of::<K>(ctx, &obj, &seen).await?;
    faults.extend(K::secured(&obj, &seen).iter().flat_map(|secured| security::faults(secured, &secrets.0)));
    faults.extend(backups::view::<K>(&obj, &seen).iter().flat_map(|view| backup::faults(view, &secrets.1)));
    faults.extend(backups::compression_fault::<K>(&obj));
    faults.extend(updates::faults(common::<K>(&obj)));
    let (mut decided, mut changes_pods, mut in_effect) = (None, false, common::<K>(&obj).clone());
    match K::validate(&obj, &seen, &inputs) {
        Err(found) => faults.extend(found),
        Ok(_) if !faults.is_empty() => {}
        Ok(valid) => {
            let (plan, backups) = whole_plan::<K>(ctx, &obj, &valid, (&seen, &mut secrets), &inputs).await?;
            if !common::<K>(&obj).paused && !accepted::is_kept(&kept, spec_of(&live)) {
                faults = dry_run::check::<K>(ctx, &parent, common::<K>(&obj), &plan).await?;
                let before = last_accepted::<K>(&live, &kept);
                let changed =
                    before.and_then(|before| changed_templates::<K>(&before, &obj, &plan, &seen, &inputs));
                if let Some(changed) = changed.as_ref().filter(|_| faults.is_empty()) {
                    faults.extend(
                        Box::pin(admission::check_spec(ctx, &plan, &members_of::<K>(&obj, &seen), changed))
                            .await,
                    );
                }
                changes_pods = faults.is_empty() && changed.is_some_and(|changed| !changed.is_empty());
            }
            decided = faults.is_empty().then_some((valid, plan, backups));
        }
    }
    if decided.is_none()
        && let Some(accepted) = last_accepted::<K>(&live, &kept)
    {
        let accepted = effective_spec::<K>(&obj, accepted);
        in_effect.clone_from(common::<K>(&accepted));
        seen = K::observe(ctx, &accepted).await?;
        secrets = secrets_of::<K>(ctx, &accepted, &seen).await?;
        if let Some(valid) = K::restore(&accepted, &inputs) {
            let (plan, backups) =
                whole_plan::<K>(ctx, &accepted, &valid, (&seen, &mut secrets), &inputs).await?;
            decided = Some((valid, plan, backups));
        }
    }
    let (valid, mut plan, mut backups) = if let Some((valid, plan, backups)) = decided {
        (Some(valid), plan, backups)
    } else {
        let reason = faults.first().map_or(Reason::SpecInvalid, |fault| fault.reason);
        (None, Plan::idle(reason, describe(&faults)), None)
    };
    let is_new = kept.is_empty() && !in_effect.paused;
    let stop = if is_new { Box::pin(copies::stop_unguarded(ctx, &parent)).await? } else { None };
    let stops_copy = stop.is_some();
    if let Some(stop) = stop {
        (plan, backups) = (stop, None);
    }
    let unchanged = Vec::new();
    let mut situation = Situation {
        live,
        parent,
        obj,
        seen,
        kept,
        faults,
        valid,
        plan,
        backups,
        changes_pods,
        stops_copy,
        unchanged,
        inputs,
    };
    Box::pin(finish(ctx, &mut situation, &in_effect)).await?;
    Ok(Some(situation))
}

/// Drops the plan if a member is too old for it, and otherwise adjusts it.
async fn finish<K: Kind>(
    ctx: &Context,
    situation: &mut Situation<K>,
    in_effect: &CommonSpec,
) -> Result<(), Failure> {
    if in_effect.paused || situation.stops_copy {
        return adjust(ctx, situation, in_effect).await;
    }

    let versions = Versions::ask::<K>(ctx, &situation.obj, &situation.seen).await;
    let hold = versions.hold::<K>(&situation.obj);
    if in_effect.hibernated {
        // A hibernation stops old members without starting new ones, so it is the way out. They keep their settings to the end.
        if hold.is_some() {
            let is_settings = |kind| matches!(kind, ObjectKind::Secret | ObjectKind::ConfigMap);
            situation.plan.apply.retain(|child| !is_settings(child.object.kind()));
        }
        return adjust(ctx, situation, in_effect).await;
    }

    if let Some(hold) = hold {
        let view = backups::view::<K>(&situation.obj, &situation.seen);
        situation.backups = view.map(|view| Decision::stopped(&view, hold.reason, &hold.message));
        situation.plan = hold;
        return Ok(());
    }

    adjust(ctx, situation, in_effect).await?;
    if situation.faults.is_empty() && situation.plan.reason == Reason::Settled {
        versions.report_unknown_settings(&mut situation.plan);
    }
    Ok(())
}

/// Takes the restarts that must wait out of the plan, and completes its deletions and its message.
async fn adjust<K: Kind>(
    ctx: &Context,
    situation: &mut Situation<K>,
    in_effect: &CommonSpec,
) -> Result<(), Failure> {
    let Situation { parent, obj, seen, kept, plan, backups: decision, changes_pods, inputs, .. } = situation;
    let members = members_of::<K>(obj, seen);
    // An adopted template may be that of another spec.
    let by_user = *changes_pods || kept.is_empty();
    let view = in_effect.backup.as_ref().and_then(|_| backups::view::<K>(obj, seen));
    let backups = view.as_ref().zip(decision.as_ref());
    let postpone = updates::postpone(ctx, (parent, in_effect), plan, &members, backups, by_user, inputs.now);
    if !Box::pin(postpone).await? {
        for members in &members {
            resize::complete(plan, parent, members, inputs.now);
        }
    }
    Box::pin(admission::guard_restart(ctx, plan, &members)).await;
    Box::pin(surroundings::keep_held_pods(ctx, &parent.namespace, plan, &members)).await?;
    surroundings::explain(plan, &members);
    Box::pin(causes::add(ctx, plan, &members, inputs.now)).await;
    for child in std::mem::take(&mut plan.unwanted) {
        plan.delete.extend(apply::find(ctx, parent, &child).await?.obsolete());
    }
    Ok(())
}

/// The names of the objects whose pod templates would be different with the spec of `before`.
fn changed_templates<K: Kind>(
    before: &K::Resource,
    obj: &K::Resource,
    new: &Plan<K::Call>,
    seen: &K::Observed,
    inputs: &Inputs,
) -> Option<Vec<String>> {
    let old = plan::<K>(before, &K::restore(before, inputs)?, seen, inputs);
    // Turning TLS on or off changes a template some steps later.
    let all = common::<K>(before).tls.enabled != common::<K>(obj).tls.enabled;
    let changed = new.apply.iter().filter(|child| {
        let earlier =
            old.apply.iter().filter(|it| it.name() == child.name()).find_map(|it| it.object.template());
        child.object.template().zip(earlier).is_some_and(|(new, old)| all || new != old)
    });
    Some(changed.map(|child| child.name().to_owned()).collect())
}

async fn secrets_of<K: Kind>(
    ctx: &Context,
    obj: &K::Resource,
    seen: &K::Observed,
) -> Result<(security::Seen, backup::Seen), Failure> {
    let mut secrets = <(security::Seen, backup::Seen)>::default();
    if let Some(secured) = K::secured(obj, seen) {
        secrets.0 = security::observe(ctx, &secured).await?;
    }
    if let Some(view) = backups::view::<K>(obj, seen) {
        secrets.1 = backup::observe(ctx, &view).await?;
    }
    Ok(secrets)
}

/// The kind's plan, with TLS, tokens and backups.
async fn whole_plan<K: Kind>(
    ctx: &Context,
    obj: &K::Resource,
    valid: &K::Valid,
    (seen, (secrets, buckets)): (&K::Observed, &mut (security::Seen, backup::Seen)),
    inputs: &Inputs,
) -> Result<(Plan<K::Call>, Option<Decision>), Failure> {
    let mut plan = plan::<K>(obj, valid, seen, inputs);
    if let Some(secured) = K::secured(obj, seen) {
        if matches!(plan.reason, Reason::Settled | Reason::Hibernated) {
            secrets.ask(ctx, &secured).await;
        }
        security::complete(&mut plan, &secured, secrets, inputs)?;
    }
    copies::mark(&mut plan, &Parent::of(obj, K::LABEL));
    // Pods inherit through their template.
    for child in plan.apply.iter_mut().filter(|child| child.object.kind() != ObjectKind::Pod) {
        inherit(child.object.metadata_mut(), common::<K>(obj).inherited_metadata.as_ref());
    }
    let Some(view) = backups::view::<K>(obj, seen) else {
        Box::pin(backups::examine::<K>(ctx, obj, seen, &mut plan, inputs.now)).await;
        return Ok((plan, None));
    };
    Box::pin(copies::admit_account(ctx, &mut plan, &view)).await?;
    Box::pin(updates::backup::hold::<K>(ctx, &mut plan, &view, &members_of::<K>(obj, seen), inputs.now))
        .await;
    buckets.ask(ctx, &view, &plan).await;
    let decision = backup::complete(&mut plan, &view, buckets, inputs.now);
    backup::restored::record(&mut plan, &view, &backups::claims::<K>(obj, seen));
    Ok((plan, Some(decision)))
}

fn inputs(ctx: &Context) -> Inputs {
    let now = Timestamp::now();
    #[cfg(test)]
    let now = ctx.fixed_time.unwrap_or(now);

    Inputs {
        settings: ctx.settings.clone(),
        now,
        ids: [Uuid::new_v4(), Uuid::new_v4()],
        secret: format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple()),
    }
}
