//! One reconciliation, for all kinds.

mod decide;
mod prepare;
mod volumes;

use std::{fmt::Write, time::Duration};

use futures::future;
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::ObjectReference, apimachinery::pkg::apis::meta::v1::Condition};
use kube::{Resource, api::DynamicObject, core::ApiResource, runtime::events::EventType};
use quartet_crds::conditions::{Observation, Reason, Status, Type};
use serde_json::{Value, json};

pub use self::prepare::prepare;
use super::{Fault, Inputs, Kind, Outcome, Verdict, backups, common, guard, members_of, spread, status_of};
use crate::{
    backup::{self, Decision},
    children::Parent,
    failure::{Class, Failure},
    health::{self, FindingsMode, News},
    kube::{
        Context,
        accepted::{self, Accepted},
        apply::{self, Applied},
        status, store,
    },
    members::{class, expansion::VolumeAction},
    names,
    plan::{Grounds, ObjectKind, Plan},
    progress, security,
    status::{Conditions, conditions, name_taken, problem, stalled, warning::with_warning},
};

/// Interval while a spec is rejected. The missing object (a StorageClass, a Secret of the user) may not be watched.
const RECHECK_FAULT: Duration = Duration::from_secs(30);
/// Interval while the API server fails to check a spec.
const RECHECK_UNCHECKED: Duration = Duration::from_secs(3);

/// The result of a reconciliation.
#[derive(Debug, Default)]
pub struct Done {
    /// Maximum delay until the next reconciliation, also after a failure. None: the resync interval, or the backoff of
    /// the failure.
    pub recheck_after: Option<Duration>,
    /// The current spec was rejected.
    pub refused: bool,
    pub failure: Option<Failure>,
}

/// Everything that is known and planned before anything is changed.
pub struct Situation<K: Kind> {
    live: DynamicObject,
    parent: Parent,
    /// With the current spec if it can be parsed, otherwise with the last accepted one.
    obj: K::Resource,
    seen: K::Observed,
    kept: Vec<Accepted>,
    faults: Vec<Fault>,
    valid: Option<K::Valid>,
    pub plan: Plan<K::Call>,
    backups: Option<Decision>,
    /// The current spec is new, and changes pods.
    changes_pods: bool,
    /// The plan only stops the pods of a copy, so the spec is not in effect yet.
    stops_copy: bool,
    /// For each child of the plan: it is known to need no write. Empty if nothing is known.
    unchanged: Vec<bool>,
    inputs: Inputs,
}

/// observe → validate → plan → execute → report.
pub async fn reconcile<K: Kind>(ctx: &Context, namespace: &str, name: &str) -> Result<Done, Failure> {
    let mut situation = match Box::pin(decide::decide::<K>(ctx, namespace, name)).await {
        Ok(Some(situation)) => situation,
        Ok(None) => return Ok(Done::default()),
        Err(failure) => {
            if failure.class == Class::Blocked {
                // Return the original error even if it cannot be reported.
                let _ = report_unreadable::<K>(ctx, namespace, name, &failure).await;
            }
            return Err(failure);
        }
    };
    let outcome = Box::pin(execute(ctx, &mut situation)).await;
    let cannot_grow = Box::pin(volumes::expand(ctx, &situation)).await;
    Box::pin(report(ctx, &mut situation, outcome, cannot_grow)).await
}

/// The operator is not allowed to read what it needs, so the reported state may be stale.
async fn report_unreadable<K: Kind>(
    ctx: &Context,
    namespace: &str,
    name: &str,
    failure: &Failure,
) -> Result<(), Failure> {
    let resource = ApiResource::erase::<K::Resource>(&());
    let Some(live) = store::raw(ctx, &resource, namespace, name).await? else { return Ok(()) };
    let about = live.object_ref(&resource);
    ctx.events.warn(&about, "Observe", failure.class.as_str(), &failure.chain()).await;

    let before = &live.data["status"];
    let mut conditions =
        Conditions::new(before, conditions::read(before), live.metadata.generation, Timestamp::now());
    for (r#type, status) in [(Type::Degraded, Status::True), (Type::Ready, Status::Unknown)] {
        conditions.set(&Observation::new(r#type, status, Reason::StepFailed, failure.chain()));
    }
    let mut patch = json!({});
    conditions.write(&mut patch);
    problem::report(&conditions, &mut patch);

    ctx.metrics.set_conditions(K::LABEL, namespace, name, &patch["conditions"]);
    if patch["conditions"] != before["conditions"] {
        status::patch(ctx, &resource, &live, patch).await?;
    }
    Ok(())
}

async fn execute<K: Kind>(ctx: &Context, situation: &mut Situation<K>) -> Outcome {
    let mut outcome = Outcome::of(&situation.plan);
    if let Err(failure) = try_execute(ctx, situation, &mut outcome).await {
        outcome.failure = Some(failure);
    }
    outcome
}

/// If the operation cannot be recorded, nothing else is done. After that, an error does not stop the other steps: a
/// child that the API server rejects must not prevent the repair of members.
async fn try_execute<K: Kind>(
    ctx: &Context,
    situation: &mut Situation<K>,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    outcome.steps_failed = true;
    situation.plan.lint(&guard::<K>(&situation.obj), K::is_disruptive).map_err(|violation| {
        Failure::caused(
            Class::Blocked,
            "the plan violates a rule of the operator; please report this bug",
            violation,
        )
    })?;
    let count = |action| ctx.metrics.count_action(K::LABEL, action);
    if let Some(record) = situation.plan.record.clone() {
        write_status(ctx, situation, record.status).await?;
        count("record");
    }
    let children = apply_children(ctx, situation, outcome).await;
    // The API server rejected a child although the dry run succeeded. Do not store this spec as accepted.
    // A spec also stays new until its pod templates are written, so that they do not wait for `updates.window`.
    let refused =
        children.as_ref().is_err_and(|failure| failure.class.is_refusal() || situation.changes_pods);
    let kept = if refused { Ok(()) } else { keep(ctx, situation, outcome).await };
    let steps = take_steps(ctx, situation, children.is_ok()).await;
    outcome.steps_failed = steps.is_err();
    if let Some(start) = situation.backups.as_ref().and_then(|backups| backups.start.as_ref())
        && let Some((members, _)) = K::backup_members(&situation.obj, &situation.seen)
    {
        backup::start(ctx, members, start).await;
    }
    children.and(kept).and(steps)
}

/// Returns the first error, or the first rejection if there is one.
async fn apply_children<K: Kind>(
    ctx: &Context,
    situation: &Situation<K>,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let (parent, mut unchanged) = (&situation.parent, situation.unchanged.iter());
    let children: Vec<_> = situation.plan.apply.iter().filter(|_| unchanged.next() != Some(&true)).collect();
    // Most children are unchanged, and the status waits for this. So read them all at once, then write them in order.
    let found = future::join_all(children.iter().map(|child| apply::find(ctx, parent, child))).await;
    let mut failed: Option<Failure> = None;
    for (child, found) in children.iter().zip(found) {
        let applied = match found {
            Ok(found) => found.apply(ctx).await,
            Err(failure) => Err(failure),
        };
        match applied {
            Ok(Applied::Unchanged) => {}
            Ok(Applied::Written) => {
                ctx.metrics.count_action(K::LABEL, "apply");
                outcome.rollout_started |=
                    matches!(child.object.kind(), ObjectKind::StatefulSet | ObjectKind::Deployment);
            }
            Ok(Applied::Taken) => outcome.taken.push((child.object.kind(), child.name().to_owned())),
            Err(failure) => {
                let first =
                    failed.take().filter(|first| first.class.is_refusal() || !failure.class.is_refusal());
                failed = first.or(Some(failure));
            }
        }
    }
    failed.map_or(Ok(()), Err)
}

/// Stores the accepted spec. It stays in effect if a later one is rejected.
async fn keep<K: Kind>(
    ctx: &Context,
    situation: &Situation<K>,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    if !situation.faults.is_empty() || situation.stops_copy || common::<K>(&situation.obj).paused {
        return Ok(());
    }
    let (parent, generation) = (&situation.parent, situation.live.metadata.generation.unwrap_or(0));
    let revision = names::accepted(K::LABEL, &parent.name, generation);
    let spec = spec_of(&situation.live);
    if !accepted::keep(ctx, parent, &situation.kept, &revision, generation, spec).await? {
        outcome.taken.push((ObjectKind::ControllerRevision, revision));
    }
    Ok(())
}

/// Executes deletions and commands. Pods are not restarted if their new settings could not be written.
async fn take_steps<K: Kind>(
    ctx: &Context,
    situation: &Situation<K>,
    children_applied: bool,
) -> Result<(), Failure> {
    let mut result = Ok(());
    for deletion in &situation.plan.delete {
        if deletion.grounds == Grounds::Restart && !children_applied {
            continue;
        }
        let deleted = apply::delete(ctx, &situation.parent.namespace, deletion).await;
        deleted.is_ok().then(|| ctx.metrics.count_action(K::LABEL, "delete"));
        result = result.and(deleted);
    }
    for call in &situation.plan.calls {
        let called = K::call(ctx, &situation.obj, &situation.seen, call).await;
        called.is_ok().then(|| ctx.metrics.count_action(K::LABEL, "call"));
        result = result.and(called);
    }
    result
}

/// Writes the status if it has changed, also after a failure. `cannot_grow`: the result of [`volumes::expand`].
async fn report<K: Kind>(
    ctx: &Context,
    situation: &mut Situation<K>,
    outcome: Outcome,
    cannot_grow: Option<Observation>,
) -> Result<Done, Failure> {
    publish_events(ctx, situation, &outcome).await;
    if outcome.rollout_started {
        situation.plan.mark_rolling_out();
    }
    let verdict = Verdict {
        faults: &situation.faults,
        valid: situation.valid.as_ref(),
        plan: &situation.plan,
        outcome: &outcome,
        inputs: &situation.inputs,
    };
    let (mut next, of_kind) = split::<K>(K::status(&situation.obj, &situation.seen, &verdict))?;
    let mut before = status_of::<K>(&situation.obj);
    problem::copy(&situation.live.data["status"], &mut before);
    let mut conditions =
        Conditions::new(&before, of_kind, situation.obj.meta().generation, situation.inputs.now);

    if let Some(decision) = &situation.backups {
        decision.report(&mut next, &mut conditions);
        backups::publish::<K>(ctx, &situation.obj, decision).await;
    }
    let news = Box::pin(add_health(ctx, situation, &before, &mut next, &mut conditions)).await;
    if let Some(secured) = K::secured(&situation.obj, &situation.seen) {
        security::report_unauthenticated(&secured, &mut conditions);
    }
    let stalls_after = stalled::report(&mut conditions);
    class::report(&members_of::<K>(&situation.obj, &situation.seen), &mut conditions);
    volumes::report(situation, cannot_grow.as_ref(), &mut conditions);
    let quorums = K::quorums(&situation.obj, &situation.seen);
    Box::pin(spread::report(ctx, &quorums, &mut conditions)).await;

    conditions.write(&mut next);
    problem::report(&conditions, &mut next);
    progress::publish::<K>(&ctx.metrics, &situation.obj, &situation.seen, &next, situation.inputs.now);

    let written = match status::merge_patch(&before, &next) {
        Some(patch) => write_status(ctx, situation, patch).await,
        None => Ok(()),
    };
    if written.is_ok() {
        Box::pin(publish_news(ctx, &situation.obj.object_ref(&()), &news)).await;
    }

    let refused = !situation.faults.is_empty();
    let again = (refused || !outcome.taken.is_empty() || outcome.failure.is_some()).then_some(RECHECK_FAULT);
    let is_unchecked = situation.faults.iter().any(|fault| fault.reason == Reason::StepFailed);
    let again = is_unchecked.then_some(RECHECK_UNCHECKED).or(again);
    // Failed steps are retried with backoff. If only a child failed, the other steps keep their interval.
    let pace =
        situation.plan.recheck_after.filter(|_| outcome.failure.is_none() || situation.plan.has_steps());
    let usual = pace.into_iter().chain(again).filter(|_| !outcome.steps_failed && written.is_ok());
    Ok(Done {
        recheck_after: usual.chain(stalls_after).min(),
        refused,
        failure: outcome.failure.or(written.err()),
    })
}

/// The other fields of a kind's status, and its conditions.
fn split<K: Kind>(mut status: K::Status) -> Result<(Value, Vec<Condition>), Failure> {
    let conditions = K::take_conditions(&mut status);
    let fields = serde_json::to_value(status).map_err(|error| {
        Failure::caused(Class::Invalid, format!("serialize the status of a {}", K::LABEL), error)
    })?;
    Ok((fields, conditions))
}

async fn add_health<K: Kind>(
    ctx: &Context,
    situation: &Situation<K>,
    before: &Value,
    next: &mut Value,
    conditions: &mut Conditions,
) -> Vec<News> {
    let spec = common::<K>(&situation.obj);
    let annotations = situation.live.metadata.annotations.as_ref();
    let repaired = annotations.and_then(|all| all.get(health::DAMAGE_REPAIRED)).map(String::as_str);
    let findings =
        if spec.paused || spec.hibernated { FindingsMode::Ignore } else { FindingsMode::Read { repaired } };

    let mut pods = K::health(&situation.obj, &situation.seen);
    health::ask_members(ctx, &mut pods, findings).await;
    health::report(&pods, spec.hibernated, before, next, conditions)
}

/// Only after the status is written. Otherwise the next reconciliation would find the same change.
async fn publish_news(ctx: &Context, about: &ObjectReference, news: &[News]) {
    for News { is_warning, reason, note } in news {
        let r#type = if *is_warning { EventType::Warning } else { EventType::Normal };
        ctx.events.publish_limited(about, r#type, reason, note).await;
    }
}

async fn write_status<K: Kind>(
    ctx: &Context,
    situation: &mut Situation<K>,
    patch: Value,
) -> Result<(), Failure> {
    let resource = ApiResource::erase::<K::Resource>(&());
    situation.live = status::patch(ctx, &resource, &situation.live, patch).await?;
    ctx.metrics.count_action(K::LABEL, "status");
    let readable = parse::<K>(&situation.live);
    if let Some(obj) = readable.ok().or_else(|| last_accepted::<K>(&situation.live, &situation.kept)) {
        situation.obj = obj;
    }
    Ok(())
}

async fn publish_events<K: Kind>(ctx: &Context, situation: &Situation<K>, outcome: &Outcome) {
    let about = situation.obj.object_ref(&());
    let plan = &situation.plan;
    if plan.has_steps() {
        let reason = plan.reason.as_str();
        tracing::info!(reason, message = plan.message, "acting");
        let note = with_warning(&plan.message, plan.advises_deletion);
        ctx.events.publish(&about, EventType::Normal, "Reconcile", reason, &note).await;
    } else if plan.reason == Reason::WaitingForBackup {
        ctx.events.publish(&about, EventType::Normal, "Reconcile", plan.reason.as_str(), &plan.message).await;
    }
    for fault in &situation.faults {
        publish_fault(ctx, &about, fault).await;
    }
    for (kind, name) in &outcome.taken {
        let note = name_taken(K::LABEL, *kind, name);
        ctx.events.warn(&about, "Apply", Reason::NameTaken.as_str(), &note).await;
    }
    if let Some(failure) = outcome.failure.as_ref().filter(|failure| failure.class != Class::Conflict) {
        ctx.events.warn(&about, "Reconcile", failure.class.as_str(), &failure.chain()).await;
    }
}

async fn publish_fault(ctx: &Context, about: &ObjectReference, fault: &Fault) {
    ctx.events.warn(about, "Validate", fault.reason.as_str(), &fault.to_string()).await;
}

fn parse<K: Kind>(live: &DynamicObject) -> Result<K::Resource, serde_json::Error> {
    serde_json::from_value(serde_json::to_value(live)?)
}

fn spec_of(live: &DynamicObject) -> &Value {
    live.data.get("spec").unwrap_or(&Value::Null)
}

/// The live object with the last accepted spec. What protects data applies even if the current spec cannot be parsed.
fn last_accepted<K: Kind>(live: &DynamicObject, kept: &[Accepted]) -> Option<K::Resource> {
    let mut object = live.clone();
    let (now, mut spec) = (spec_of(live), kept.first()?.spec.as_object()?.clone());
    if now.get("deletionPolicy") != spec.get("deletionPolicy") {
        spec.insert("deletionPolicy".into(), json!("Retain"));
    }
    if now["paused"] == true {
        spec.insert("paused".into(), json!(true));
    }
    object.data.as_object_mut()?.insert("spec".into(), spec.into());
    parse::<K>(&object).ok()
}

impl<K: Kind> Situation<K> {
    /// What would be done, and why, without the contents of objects. Unchanged children are left out.
    pub async fn describe(&self, ctx: &Context) -> Result<String, Failure> {
        let mut text = String::new();
        // Writing to a String cannot fail.
        for fault in &self.faults {
            let _ = writeln!(text, "fault {} {fault}", fault.reason);
        }
        let mut shown = self.plan.clone();
        let mut notes = Vec::new();
        for child in std::mem::take(&mut shown.apply) {
            if let Some(change) = apply::find(ctx, &self.parent, &child).await?.dry_run().await? {
                notes.push(format!("{}/{}: {change}", child.object.kind(), child.name()));
                shown.apply.push(child);
            }
        }
        for step in volumes::steps(self) {
            if let VolumeAction::Expand { size, .. } = step.action {
                notes.push(format!("expand the volume of {} to {size}", step.pod));
            }
        }
        let _ = write!(text, "{shown}");
        for note in notes {
            let _ = write!(text, "\n{note}");
        }
        Ok(text)
    }
}
