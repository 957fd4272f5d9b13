//! A standby begins like any [restore](super::restore). Once its backup is chosen, it has these steps:
//!
//! 1. It follows. The members agree on each point, and the operator only reports it.
//! 2. The promotion is recorded in the status. Only then do the members learn of it, together with its *floor*: the
//!    highest time that was ever reported. The members cannot keep that, because they may lose all their volumes.
//! 3. It is complete when every shard has a primary. Backups and alerts must not wait for the replicas' copies.

use jiff::{SignedDuration, Timestamp};
use quartet_client::backup::{
    LATEST, TRYING_AGAIN, parse_name,
    standby::{Promotion, Standby, StandbyReport},
};
use quartet_crds::{common::RestoreStatus, conditions::Reason};

use super::{Decision, PROMOTE_NOW, Seen, View, restore::chosen, time};
use crate::{
    kube::Context,
    members::observe::ask_all,
    plan::{Plan, WAITING},
    reconcile::Fault,
    spec::faults::fault,
};

const LAG_MAX: SignedDuration = SignedDuration::from_mins(10);
/// Until members have learned of a promotion, they report the problems that have led to it.
const NOTICE_TIME: SignedDuration = SignedDuration::from_mins(2);

impl View<'_> {
    fn follow(&self) -> Option<bool> {
        self.spec.restore.as_ref()?.follow
    }

    /// Whether a promotion is requested or has begun. It needs neither the bucket nor its Secret.
    pub(super) fn promotes(&self) -> bool {
        self.status.standby().is_some_and(|status| {
            status.chosen_at.is_some() && (status.promoted_at.is_some() || self.follow() == Some(false))
        })
    }
}

impl Seen {
    pub(super) async fn ask_standby(&mut self, ctx: &Context, view: &View<'_>) {
        if view.status.standby().is_none() {
            return;
        }

        self.standby = ask_all(ctx, view.members, |member| async move { member.standby().await }).await;
    }

    /// The report of the router that knows most.
    fn standby_report(&self) -> StandbyReport {
        let reports = self.standby.values();
        let newest =
            reports.max_by_key(|report| (report.is_promoted, report.until, report.problem.is_some()));
        newest.cloned().unwrap_or_default()
    }

    fn left_behind(&self) -> Option<&str> {
        self.standby.values().find_map(|report| report.left_behind.as_deref())
    }
}

/// The CRD refuses this change, but not a resource that is created again on a standby's volumes.
pub(super) fn missing_field(view: &View<'_>) -> Option<Fault> {
    (view.status.standby()?.is_following() && view.follow().is_none()).then(|| {
        let message = "is required, because the volumes are those of a standby. Create the resource with the standby's \
                       spec.restore: follow: true continues to follow, and follow: false promotes it";
        fault("spec.restore.follow", Reason::SpecInvalid, message)
    })
}

/// A standby keeps its source. If the spec could name another, the user would take that one for protected.
pub(super) fn other_source(view: &View<'_>) -> Option<Fault> {
    let folder = |name: &str| parse_name(name).map_or(name, |(folder, _)| folder).to_owned();
    let source = folder(view.status.standby()?.backup.as_deref()?);
    let wanted = folder(&view.spec.restore.as_ref()?.backup.trim().to_ascii_lowercase());
    if view.promotes() || ["", LATEST, &source].contains(&wanted.as_str()) {
        return None;
    }
    let message =
        format!("must be {source}, which this standby follows; for another source, create a second standby");
    Some(fault("spec.restore.backup", Reason::SpecInvalid, message))
}

/// The members' file. It has only what is already recorded.
pub(super) fn file(view: &View<'_>) -> Option<Standby> {
    let status = view.status.standby()?;
    Some(Standby { chosen: chosen(status), promote: status.promoted_at.is_some() })
}

/// The routers' file for a recorded promotion. Before that, it would change every minute.
pub(super) fn promotion_file(view: &View<'_>) -> Option<Promotion> {
    let status = view.status.standby().filter(|status| status.promoted_at.is_some())?;
    Some(Promotion { floor: floor(status), is_immediate: view.promotes_now })
}

/// Version 0.6.0 has recorded only the last time.
fn floor(status: &RestoreStatus) -> Option<Timestamp> {
    status.highest_replayed_until.iter().chain(&status.replayed_until).map(|until| until.0).max()
}

pub(super) fn next<Call>(
    plan: &mut Plan<Call>,
    view: &View<'_>,
    seen: &Seen,
    now: Timestamp,
    decision: &mut Decision,
) {
    let Some(status) = &mut decision.status.restore else { return };
    let report = seen.standby_report();
    status.highest_replayed_until = floor(status).max(report.until).map(time);
    status.replayed_until = report.until.map(time).or(status.replayed_until.take());
    if let Some(why) = seen.left_behind() {
        let note = format!("The promotion has not caught up, so the bucket may have later writes: {why}.");
        decision.events.push((true, "PromotedEarly", note));
    }

    let has_primaries = view.taker.is_some();
    if status.is_following() {
        // The resource may have been created again on volumes that are promoted.
        if (view.promotes() && !view.spec.paused) || report.is_promoted || has_primaries {
            status.promoted_at = Some(time(now));
            decision.events.push((false, "Promoting", "Promoting the standby.".to_owned()));
        }
    } else if has_primaries {
        status.completed_at = Some(time(now));
        let reach =
            status.replayed_until.as_ref().map(|until| format!(" It has all writes until {}.", until.0));
        decision.events.push((
            false,
            "Promoted",
            format!("The standby is promoted.{}", reach.unwrap_or_default()),
        ));
        return;
    }
    if view.spec.hibernated {
        return;
    }

    let Some((reason, mut message)) = obstacle(status, &report, now) else {
        return wait_for_members(plan, &report);
    };
    if let Some(why) = below_floor(view, status, &report) {
        message = format!("{message} {why}");
    }
    if reason != Reason::Restoring {
        decision.events.push((true, reason.as_str(), message.clone()));
    }
    if plan.reason != Reason::Settled {
        message = format!("{message} {}", plan.message);
    }
    decision.restoring = Some((reason, message));
}

/// Why the standby is not Ready, whatever the state of its pods.
fn obstacle(status: &RestoreStatus, report: &StandbyReport, now: Timestamp) -> Option<(Reason, String)> {
    let restoring = |activity: &str, can_fail: bool| match &report.problem {
        Some(problem) if can_fail && !problem.ends_with(TRYING_AGAIN) => {
            (Reason::RestoreFailed, format!("{activity} has failed: {problem}."))
        }
        Some(problem) => (Reason::Restoring, format!("{activity}: {problem}.")),
        None => (Reason::Restoring, format!("{activity}.")),
    };
    if let Some(began) = &status.promoted_at {
        return Some(restoring("Promoting the standby", now.duration_since(began.0) > NOTICE_TIME));
    }
    let Some(until) = &status.replayed_until else {
        return Some(restoring(&format!("Restoring {}", status.backup.as_deref().unwrap_or_default()), true));
    };

    let message = match &report.problem {
        Some(problem) => format!("The standby needs attention: {problem}."),
        None if now.duration_since(until.0) > LAG_MAX => format!(
            "The standby is more than {} minutes behind: {}.",
            LAG_MAX.as_mins(),
            report.waiting.as_deref().unwrap_or("check the condition BackedUp of its source")
        ),
        None => return None,
    };
    Some((Reason::StandbyBehind, message))
}

/// Says that a promotion waits for writes that the volumes have lost.
fn below_floor(view: &View<'_>, status: &RestoreStatus, report: &StandbyReport) -> Option<String> {
    if status.is_following() || report.is_promoted || view.promotes_now {
        return None;
    }

    let floor = floor(status).filter(|floor| report.until < Some(*floor))?;
    let Some(until) = report.until else {
        return Some(format!(
            "It waits until all shards have data again, up to {floor}, which the standby had reached. A shard whose volume \
             is empty needs the bucket for that."
        ));
    };
    Some(format!(
        "It waits, because the standby had reached {floor}, but its volumes now have only the writes until {}. To give \
         up the later writes, set the annotation {PROMOTE_NOW}=true.",
        time(until).0
    ))
}

/// The recorded point is recent. But a standby is Ready only while its members confirm that they have one.
fn wait_for_members<Call>(plan: &mut Plan<Call>, report: &StandbyReport) {
    if plan.reason == Reason::Settled && (report.until.is_none() || report.waiting.is_some()) {
        let why = report.waiting.as_deref().unwrap_or("the shards have not reported a common point");
        plan.reason = Reason::StartingMembers;
        plan.set_message(format!("The standby is starting: {why}."));
        plan.recheck_after = Some(WAITING);
    }
}
