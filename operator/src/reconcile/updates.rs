//! When pods restart without a change of the spec: on request, and for a new operator.
//!
//! A resource that waits for its window, a backup or its turn keeps its live pod templates. So it has no outdated pods,
//! and all other work continues.

pub(super) mod backup;

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{
    api::apps::v1::{Deployment, StatefulSet},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::ResourceExt;
use quartet_client::backup::schedule;
use quartet_crds::{
    common::{CommonSpec, UpdateWindow},
    conditions::Reason,
};
use serde_json::json;

use super::{Fault, Settings};
use crate::{
    backup::{Decision, View, running::BackupWait},
    children::{Parent, hash},
    console::access::Key,
    failure::Failure,
    kube::Context,
    members::{
        Members,
        observe::owned,
        pods::{is_dead, is_ready, waits},
        rollout::outdated,
    },
    plan::{Object, ObjectKind, Plan},
    spec::faults::fault,
};

/// On a resource, a new value restarts its members. Their pod templates have a hash of it.
const RESTART: &str = "quartet.dev/restart";
/// Annotation of a StatefulSet: hashes of the operator that has made the pod templates, and of these templates.
const MADE_BY: &str = "quartet.dev/made-by";

/// After its start, the operator first finds the resources that are already restarting.
const DISCOVERY_TIME: SignedDuration = SignedDuration::from_secs(15);
/// A resource that has replaced no pod for this time no longer counts. It is stuck, paused or deleted.
const STUCK_AFTER: SignedDuration = SignedDuration::from_mins(15);
/// The wait for a backup ends this long before the window, so that the restart still begins inside it.
const WINDOW_MARGIN: SignedDuration = SignedDuration::from_mins(5);

/// Limits how many resources restart at once.
#[derive(Debug)]
pub struct Turns {
    limit: usize,
    started: Timestamp,
    /// The number of each resource's outdated pods, and when that last changed, by its UID.
    restarting: Mutex<HashMap<String, (usize, Timestamp)>>,
}

impl Default for Turns {
    fn default() -> Self {
        Self::new(0, Timestamp::UNIX_EPOCH)
    }
}

impl Turns {
    /// `limit`: 0 for none.
    pub(crate) fn new(limit: u16, started: Timestamp) -> Self {
        Self { limit: limit.into(), started, restarting: Mutex::default() }
    }

    pub(super) fn take(&self, uid: &str, now: Timestamp) -> bool {
        let mut all = self.restarting.lock().unwrap_or_else(PoisonError::into_inner);
        let others = all
            .iter()
            .filter(|(other, (_, since))| *other != uid && now.duration_since(*since) < STUCK_AFTER);
        let is_free = self.limit == 0
            || (others.count() < self.limit && now.duration_since(self.started) >= DISCOVERY_TIME);
        if is_free {
            all.entry(uid.to_owned()).or_insert((0, now));
        }
        is_free
    }

    /// A turn ends when no pod is outdated and the last one is back.
    pub(super) fn observe(&self, uid: &str, outdated: usize, is_back: bool, now: Timestamp) {
        let mut all = self.restarting.lock().unwrap_or_else(PoisonError::into_inner);
        if outdated == 0 && is_back {
            all.remove(uid);
        } else if all.get(uid).map_or(0, |(before, _)| *before) != outdated {
            all.insert(uid.to_owned(), (outdated, now));
        }
    }
}

pub(super) fn faults(spec: &CommonSpec) -> Option<Fault> {
    let window = window(spec)?;
    if schedule::after(&window.schedule, Timestamp::UNIX_EPOCH).is_none() {
        let message =
            "must name a time that occurs, in five fields as in cron; for example \"0 2 * * 6\" (UTC)";
        return Some(fault("spec.updates.window.schedule", Reason::SpecInvalid, message));
    }
    let allowed = Duration::from_mins(1)..=Duration::from_hours(744);
    let is_wrong = window.duration.length().is_none_or(|length| !allowed.contains(&length));
    is_wrong
        .then(|| fault("spec.updates.window.duration", Reason::SpecInvalid, "must be between 1m and 744h"))
}

fn window(spec: &CommonSpec) -> Option<&UpdateWindow> {
    spec.updates.as_ref()?.window.as_ref()
}

/// When the window opens next. None while it is open, or if there is none.
pub(super) fn opens(spec: &CommonSpec, now: Timestamp) -> Option<Timestamp> {
    let window = window(spec)?;
    schedule::after(&window.schedule, now.checked_sub(window.duration.length()?).ok()?)
        .filter(|start| *start > now)
}

/// Adds the resource's request to the members' template. Removing the request restarts nothing.
pub(super) fn request_restart<Call>(plan: &mut Plan<Call>, resource: &ObjectMeta, members: &Members) {
    let asked = resource.annotations.as_ref().and_then(|all| all.get(RESTART)).map(|value| hash([value]));
    let last = || match &members.stateful_set {
        Some(live) => last_request(live).cloned(),
        None => members.pods.values().find_map(|pod| pod.annotations().get(RESTART).cloned()),
    };
    let Some(value) = asked.or_else(last) else { return };
    for child in &mut plan.apply {
        if let Object::StatefulSet(set) = &mut child.object {
            let metadata = set.spec.get_or_insert_default().template.metadata.get_or_insert_default();
            metadata
                .annotations
                .get_or_insert_default()
                .entry(RESTART.to_owned())
                .or_insert_with(|| value.clone());
        }
    }
}

fn last_request(set: &StatefulSet) -> Option<&String> {
    set.spec.as_ref()?.template.metadata.as_ref()?.annotations.as_ref()?.get(RESTART)
}

/// Keeps the live pod templates in the plan while the resource has to wait, and returns whether it does.
/// `by_user`: the spec changes the pods, too.
pub(super) async fn postpone<Call>(
    ctx: &Context,
    (parent, spec): (&Parent, &CommonSpec),
    plan: &mut Plan<Call>,
    all: &[&Members],
    backups: Option<(&View<'_>, &Decision)>,
    by_user: bool,
    now: Timestamp,
) -> Result<bool, Failure> {
    let due = mark(plan, all, &ctx.settings);
    if due.is_empty() || by_user {
        let restarting = if plan.reason == Reason::WaitingForBackup { &[] } else { all };
        let old = restarting.iter().map(|members| outdated(members).len()).sum();
        let is_back = plan.reason != Reason::RollingOut && all.iter().all(|members| is_up(members));
        ctx.turns.observe(&parent.uid, old, is_back, now);
        return Ok(false);
    }

    let (why, wait) = obstacle(ctx, (parent, spec), backups, now).await;
    if let Some((view, _)) = backups {
        wait.write(plan, view);
    }
    let Some(why) = why else { return Ok(false) };

    for live in due {
        let Some((planned, spec)) = plan.stateful_set(&live.name_any()).zip(live.spec.as_ref()) else {
            continue;
        };
        planned.spec.get_or_insert_default().template.clone_from(&spec.template);
        planned
            .annotations_mut()
            .insert(MADE_BY.into(), live.annotations().get(MADE_BY).cloned().unwrap_or_default());
    }
    for child in &mut plan.apply {
        if let Object::Deployment(planned) = &mut child.object
            && let Some(live) =
                owned::<Deployment>(ctx, parent, &planned.name_any()).await?.and_then(|it| it.spec)
        {
            planned.spec.get_or_insert_default().template = live.template;
        }
    }
    if plan.reason == Reason::Settled {
        plan.is_update_waiting = true;
        plan.set_message(format!(
            "The restart for the new operator is waiting for {why}. To restart now, set the annotation {RESTART}."
        ));
    }
    Ok(true)
}

/// What a restart for the new operator waits for. If nothing, the resource has taken its turn.
async fn obstacle(
    ctx: &Context,
    (parent, spec): (&Parent, &CommonSpec),
    backups: Option<(&View<'_>, &Decision)>,
    now: Timestamp,
) -> (Option<String>, BackupWait) {
    if let Some(start) = opens(spec, now) {
        return (Some(format!("spec.updates.window, which opens at {start}")), BackupWait::Unused);
    }

    let wait = match backups {
        Some((view, decision)) if opens(spec, now + WINDOW_MARGIN).is_none() => {
            let starting = decision.start.as_ref().map(|(_, start)| start.name.as_str());
            BackupWait::next(ctx, view, starting, now).await
        }
        _ => BackupWait::Over,
    };
    match wait.cause() {
        Some(backup) => (Some(backup), wait),
        None if ctx.turns.take(&parent.uid, now) => (None, BackupWait::Over),
        None => (Some("other resources (updates.maxConcurrent of the chart)".to_owned()), wait),
    }
}

fn is_up(members: &Members) -> bool {
    (0..members.live_replicas().unwrap_or(0)).all(|ordinal| members.pods.get(&ordinal).is_some_and(is_ready))
}

/// Annotates the plan's StatefulSets. Returns the live ones whose pods would restart only for the new operator.
fn mark<'a, Call>(plan: &mut Plan<Call>, all: &[&'a Members], settings: &Settings) -> Vec<&'a StatefulSet> {
    let settings = Settings { console_key: Key::default(), ..settings.clone() };
    let operator = hash([env!("CARGO_PKG_VERSION"), &format!("{settings:?}")]);
    let templates =
        hash(plan.apply.iter().filter_map(|child| Some(json!(child.object.template()?).to_string())));
    for child in plan.apply.iter_mut().filter(|child| child.object.kind() == ObjectKind::StatefulSet) {
        let annotations = child.object.metadata_mut().annotations.get_or_insert_default();
        annotations.insert(MADE_BY.to_owned(), format!("{operator}-{templates}"));
    }
    let due = |members: &&'a Members| {
        let live = members.stateful_set.as_ref()?;
        let made_by = live.annotations().get(MADE_BY).map_or("", String::as_str);
        let is_new = !made_by.starts_with(&operator) && !made_by.ends_with(&templates);
        let is_requested = last_request(plan.stateful_set(&live.name_any())?) != last_request(live);
        // The new template may be what ends a failing rolling update, or lets any pod start.
        let repairs =
            !outdated(members).is_empty() || members.pods.values().all(|pod| is_dead(pod) && waits(pod));
        (is_new && !is_requested && !repairs).then_some(live)
    };
    all.iter().filter_map(due).collect()
}
