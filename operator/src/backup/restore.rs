//! A restore has three steps. Each is in the status before anything depends on it.
//!
//! 1. It is started while there are no volumes, so existing data is never taken for restored data.
//! 2. A member finds the backup, and the operator chooses it for all. Until then no cluster is created.
//! 3. It is complete when the kind's plan is settled. Members guarantee that this needs the data.

use jiff::Timestamp;
use quartet_client::backup::{Chosen, LATEST, RESTORE_FILE, Restore, RestoreReport};
use quartet_crds::{
    common::{self, RestoreStatus},
    conditions::Reason,
};

use super::{Decision, Seen, View, settings, standby, time};
use crate::{children::hash, plan::Plan, reconcile::Fault, spec::faults::fault};

impl View<'_> {
    /// `spec.restore`, until it is complete.
    pub(super) fn restore(&self) -> Option<&common::Restore> {
        self.spec
            .restore
            .as_ref()
            .filter(|_| self.status.restore.as_ref().is_none_or(|it| it.completed_at.is_none()))
    }
}

pub(super) fn faults(view: &View<'_>, seen: &Seen) -> Vec<Fault> {
    if let Some(fault) = standby::missing_field(view).or_else(|| standby::other_source(view)) {
        return vec![fault];
    }

    let invalid = |field, message: &str| vec![fault(field, Reason::SpecInvalid, message)];
    match (view.restore(), &view.status.restore) {
        (None, Some(RestoreStatus { completed_at: None, .. })) => invalid(
            "spec.restore",
            "cannot be removed before the restore is complete; to give up, delete the resource and its volumes",
        ),
        (None, _) => Vec::new(),
        (Some(_), None) if view.has_volumes => invalid(
            "spec.restore",
            &format!(
                "volumes of an earlier resource with this name exist. To restore, use another name. Or set their \
                 reclaim policy to Retain, and delete the PersistentVolumeClaims with the labels {}. To use their data instead, remove spec.restore",
                view.parent.query(None)
            ),
        ),
        (Some(spec), _) if spec.time.is_some() && !view.restores_to_time => invalid(
            "spec.restore.time",
            "only a GaleraCluster or ShardedDatabase can be restored to a time; use spec.restore.backup",
        ),
        (Some(_), _) if view.promotes() => Vec::new(),
        (Some(spec), _) => settings::bucket("spec.restore", &spec.s3, view, seen).err().into_iter().collect(),
    }
}

/// Returns the members' file.
pub(super) fn next<Call>(
    plan: &mut Plan<Call>,
    view: &View<'_>,
    seen: &Seen,
    now: Timestamp,
    decision: &mut Decision,
) -> Option<Restore> {
    let spec = view.restore()?;
    let file = file(view, spec, seen).or_else(|| view.live(RESTORE_FILE));
    if view.status.standby().is_some_and(|status| status.chosen_at.is_some()) {
        standby::next(plan, view, seen, now, decision);
        return file;
    }
    if matches!(plan.reason, Reason::Paused) {
        return file;
    }
    let new = RestoreStatus {
        started_at: time(now),
        backup: None,
        point: None,
        chosen_at: None,
        standby: spec.follow == Some(true),
        replayed_until: None,
        highest_replayed_until: None,
        promoted_at: None,
        completed_at: None,
    };
    let status = decision.status.restore.get_or_insert(new);
    let Some(mut file) = file.filter(|_| view.status.restore.is_some()) else {
        *plan = Plan::wait(Reason::Restoring, "Starting the restore.");
        decision.restoring = Some((plan.reason, plan.message.clone()));
        return None;
    };
    let reports =
        || seen.reports().filter_map(|(_, it)| it.restore.as_ref()).filter(|it| it.revision == file.revision);
    let found = reports().find_map(|it| it.found.clone());
    let error = reports().find_map(RestoreReport::failure).map(str::to_owned);
    let message = if let Some(chosen) = chosen(status) {
        let backup = file.chosen.insert(chosen).backup.clone();
        let moment = moment(spec, status);
        if plan.reason == Reason::Settled {
            status.completed_at = Some(time(now));
            decision.events.push((false, "Restored", format!("The backup {backup} is restored{moment}.")));
            return Some(file);
        }
        format!("Restoring {backup}{moment}. {}", plan.message)
    } else {
        if let Some(found) = found {
            (status.backup, status.point, status.chosen_at) =
                (Some(found.backup), found.point, Some(time(now)));
        }
        plan.calls.clear();
        if plan.record.take().is_some() {
            plan.delete.clear();
        }
        "Waiting for a member to find the backup. If this lasts, check that the pods run.".to_owned()
    };
    // A request that is still repeated needs nobody to act, so the resource is not Stalled.
    let delay = reports().find_map(|it| it.error.as_ref());
    let message = delay.map_or(message, |why| format!("The restore is waiting for the bucket: {why}."));

    decision.events.extend(error.clone().map(|error| (true, Reason::RestoreFailed.as_str(), error)));
    decision.restoring =
        Some(error.map_or((Reason::Restoring, message), |error| (Reason::RestoreFailed, error)));
    Some(file)
}

/// Follows the name of the backup in a message. Empty for a kind without an archive.
fn moment(spec: &common::Restore, status: &RestoreStatus) -> String {
    let Some(point) = status.point.as_ref().and_then(|point| point.parse::<Timestamp>().ok()) else {
        return String::new();
    };
    match &spec.time {
        Some(wanted) if wanted.0 > point => {
            let seconds = wanted.0.duration_since(point).as_secs_f64();
            format!(" to {point}, the last restore point, {seconds:.1} s before the chosen time")
        }
        _ => format!(" to {point}"),
    }
}

pub(super) fn chosen(status: &RestoreStatus) -> Option<Chosen> {
    Some(Chosen {
        backup: status.backup.clone()?,
        point: status.point.clone(),
        at: status.chosen_at.as_ref()?.0,
    })
}

fn file(view: &View<'_>, spec: &common::Restore, seen: &Seen) -> Option<Restore> {
    let (s3, revision) = settings::bucket("spec.restore", &spec.s3, view, seen).ok()?;
    let backup = Some(spec.backup.trim().to_ascii_lowercase()).filter(|name| !name.is_empty());
    let (backup, time) = (backup.unwrap_or_else(|| LATEST.into()), spec.time.as_ref().map(|time| time.0));
    let revision = hash([revision, format!("{backup} {time:?}")]);
    Some(Restore { revision, s3, kind: view.kind.to_owned(), backup, time, chosen: None })
}
