//! Connects backups to the control loop.

use futures::future;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{Resource, ResourceExt, runtime::events::EventType};
use quartet_crds::{
    common::Compression,
    conditions::{Reason, Status, Type},
};

use super::{Fault, Kind, common, members_of, status_of};
use crate::{
    backup::{ANNOTATION, Decision, PROMOTE_NOW, View, restored, schedule},
    children::Parent,
    kube::Context,
    members::observe::ask_all,
    plan::Plan,
    spec::faults::fault,
};

/// None for a kind without backups, and while [`examine`] has work to do.
pub(super) fn view<'a, K: Kind>(obj: &'a K::Resource, seen: &'a K::Observed) -> Option<View<'a>> {
    recorded::<K>(obj, seen).filter(|view| !restored::is_unknown(view, &claims::<K>(obj, seen)))
}

pub(super) fn compression_fault<K: Kind>(obj: &K::Resource) -> Option<Fault> {
    let compression = common::<K>(obj).backup.as_ref()?.compression?;
    let message = "must be none or absent: only a GaleraCluster has this choice";
    (compression != Compression::None && !K::COMPRESSES_BACKUPS)
        .then(|| fault("spec.backup.compression", Reason::SpecInvalid, message))
}

/// Asks the members whether `spec.restore` has filled their volumes, if neither the status nor the claims tell.
pub(super) async fn examine<K: Kind>(
    ctx: &Context,
    obj: &K::Resource,
    seen: &K::Observed,
    plan: &mut Plan<K::Call>,
    now: Timestamp,
) {
    let Some(view) = recorded::<K>(obj, seen).filter(|view| !view.spec.paused) else { return };
    let mut answers = Vec::new();
    for members in members_of::<K>(obj, seen) {
        answers.push(ask_all(ctx, members, |member| async move { member.about().await }));
    }
    let records =
        future::join_all(answers).await.into_iter().flatten().filter_map(|(_, about)| about.restored);
    let age = now.duration_since(obj.creation_timestamp().map_or(now, |created| created.0));
    restored::examine(plan, &view, records, age);
}

fn recorded<'a, K: Kind>(obj: &'a K::Resource, seen: &'a K::Observed) -> Option<View<'a>> {
    let ((members, taker), status) = (K::backup_members(obj, seen)?, status_of::<K>(obj));
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    let problem = conditions.find(|it| it["type"] == Type::BackedUp.as_str()).and_then(|condition| {
        let reported = [Reason::BackupFailed, Reason::BackupDamaged, Reason::RetentionFailed];
        let reason = reported.into_iter().find(|it| condition["reason"] == it.as_str())?;
        Some((reason, schedule::without_remarks(condition["message"].as_str()?).to_owned()))
    });
    let claims = claims::<K>(obj, seen);
    let mut view = View {
        parent: Parent::of(obj, K::LABEL),
        kind: K::LABEL,
        restores_to_time: K::RESTORES_TO_TIME,
        spec: common::<K>(obj),
        request: obj.annotations().get(ANNOTATION),
        promotes_now: obj
            .annotations()
            .get(PROMOTE_NOW)
            .is_some_and(|value| value.trim().eq_ignore_ascii_case("true")),
        problem,
        status: serde_json::from_value(status).unwrap_or_default(),
        members,
        taker,
        has_volumes: !claims.is_empty(),
    };
    if view.status.restore.is_none() {
        view.status.restore = restored::recall(&view, &claims);
    }
    Some(view)
}

pub(super) fn claims<'a, K: Kind>(
    obj: &'a K::Resource,
    seen: &'a K::Observed,
) -> Vec<&'a PersistentVolumeClaim> {
    members_of::<K>(obj, seen).into_iter().flat_map(|members| members.claims.values()).collect()
}

/// Reports the decision as events and metrics.
pub(super) async fn publish<K: Kind>(ctx: &Context, obj: &K::Resource, decision: &Decision) {
    for (is_warning, reason, note) in &decision.events {
        let r#type = if *is_warning { EventType::Warning } else { EventType::Normal };
        ctx.events.publish(&obj.object_ref(&()), r#type, "Backup", reason, note).await;
    }
    let last = decision.status.backups.first().map_or(0, |it| it.started_at.0.as_second());
    let state = decision.backed_up.as_ref().map(|it| (it.status == Status::True, last));
    ctx.metrics.set_backed_up(K::LABEL, &obj.namespace().unwrap_or_default(), &obj.name_any(), state);
}
