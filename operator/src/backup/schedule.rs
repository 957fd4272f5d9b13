//! When a backup starts, how the last one ended, and the condition BackedUp.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use quartet_client::backup::{
    self, Checks, Start, Summary, Target, options::ExtendedTarget, schedule::after,
};
use quartet_crds::{
    common::{Backup, BackupAttempt, BackupStatus, StoredBackup},
    conditions::{MESSAGE_LENGTH, Observation, Reason, Type},
    duration::Duration,
};

use super::{Decision, Seen, View, holes, time};
use crate::{members::pods::is_ready, names, reconcile::Fault, spec::faults};

/// After the first failure. It doubles with each further one.
const FIRST_PAUSE: SignedDuration = SignedDuration::from_secs(15);
const LONGEST_PAUSE: SignedDuration = SignedDuration::from_hours(1);
/// A backup may be this late, plus twice the time that the last one took.
const GRACE: SignedDuration = SignedDuration::from_mins(10);

/// Ends the first sentence of BackedUp during a backup.
const IS_RUNNING: &str = " is running now. ";
const SHORT_RETENTION: &str = " Warning: spec.backup.keepFor is shorter than the interval of the schedule. The unit m \
    means minutes; write 30d for a month.";

/// The message of BackedUp without the remarks that each reconciliation adds again.
pub(crate) fn without_remarks(message: &str) -> &str {
    message.split_once(IS_RUNNING).map_or(message, |(_, rest)| rest).trim_end_matches(SHORT_RETENTION)
}

pub(super) fn fault(view: &View<'_>) -> Option<Fault> {
    let schedule = &view.spec.backup.as_ref()?.schedule;
    after(schedule, Timestamp::UNIX_EPOCH).is_none().then(|| {
        let message =
            "must name a time that occurs, in five fields as in cron: minute 0-59, hour 0-23, day 1-31, month 1-12, \
                       weekday 0-7; for example \"0 3 * * *\" (UTC)";
        faults::fault("spec.backup.schedule", Reason::SpecInvalid, message)
    })
}

pub(super) fn next(
    view: &View<'_>,
    seen: &Seen,
    target: Option<&Result<ExtendedTarget, Fault>>,
    now: Timestamp,
    decision: &mut Decision,
) {
    let (Some(spec), Some(target)) = (&view.spec.backup, target) else {
        decision.status = BackupStatus { restore: decision.status.restore.take(), ..BackupStatus::default() };
        return;
    };
    let target = match target {
        Ok(extended) => &extended.target,
        Err(fault) => {
            decision.backed_up =
                Some(Observation::new(Type::BackedUp, false, fault.reason, fault.to_string()));
            return;
        }
    };
    let current = || seen.reports().filter(|(_, it)| it.revision.as_ref() == Some(&target.revision));
    let checker = current().find(|(ordinal, _)| Some(*ordinal) == view.checker()).map(|(_, it)| it);
    let catalog = checker.and_then(|it| it.catalog.as_ref());
    let (checks, error) = (catalog.map(|_| &seen.checks), checker.and_then(|it| it.error.clone()));
    decision.is_listing = seen.reports().next().is_some() && catalog.is_none() && error.is_none();
    let status = &mut decision.status;
    if let Some(catalog) = catalog {
        status.backups = catalog.backups.iter().map(|backup| stored(backup, &seen.checks)).collect();
    }

    let searches: Vec<_> = current().map(|(_, it)| &it.holes).collect();
    let hole = holes::current(&searches, status);
    holes::mark_backups(&searches, status);
    let is_unsearched = catalog.is_none() || searches.iter().any(|search| search.is_pending);
    let earlier_failure =
        view.problem.clone().filter(|(reason, _)| *reason == Reason::BackupFailed && is_unsearched);
    let until = current().filter_map(|(_, it)| it.archive.until).max();
    holes::set_restorable_until(status, until, hole, earlier_failure.is_some());
    decision.events.extend(holes::events(&searches, status));

    if seen.reports.is_some() {
        decision.events.extend(follow(view, seen, status, now));
    }
    let after_gap = current().filter_map(|(_, it)| it.archive.needs_backup_after).max();
    let needed_after = if hole.is_some() { Some(now) } else { after_gap };
    let can_start = view.restore().is_none()
        && !view.spec.paused
        && !view.spec.hibernated
        && seen.reports().all(|(_, it)| it.running.is_none());
    let taker = current().find(|(ordinal, _)| Some(*ordinal) == view.taker && catalog.is_some());
    if let Some((ordinal, _)) =
        taker.filter(|_| can_start && is_due(view, status, &seen.checks, target, needed_after, now))
    {
        let (name, last) =
            (backup::name(&target.cluster, now), status.last_backup_attempt.take().unwrap_or_default());
        decision.start = Some((ordinal, Start { name: name.clone() }));
        let (member, request, revision) = (ordinal.into(), view.request.cloned(), target.revision.clone());
        status.last_backup_attempt =
            Some(BackupAttempt { name, member, request, revision, ended_at: None, ..last });
    }

    let archive = current().find_map(|(_, it)| it.archive.problem.clone());
    let mut failure =
        status.last_backup_attempt.as_ref().and_then(|it| it.error.clone()).or(error).or(archive);
    if let Some(hole) = hole {
        failure = Some(holes::message(hole, failure.as_deref()));
    }
    let failure = failure.map(|why| (Reason::BackupFailed, why)).or(earlier_failure);
    let problem = failure.or_else(|| problem(view, status, checks));
    report(spec, problem, checks, now, decision);
}

/// Sets the condition BackedUp, and repeats its warnings as events.
fn report(
    spec: &Backup,
    problem: Option<(Reason, String)>,
    checks: Option<&Checks>,
    now: Timestamp,
    decision: &mut Decision,
) {
    let status = &decision.status;
    let mut condition = condition(&spec.schedule, status, problem, now);
    if let Some(older) = checks.and_then(damage).filter(|_| condition.reason == Reason::BackupCurrent) {
        condition = Observation::new(
            Type::BackedUp,
            true,
            condition.reason,
            format!("{} {older}", condition.message),
        );
        decision.events.push((true, Reason::BackupDamaged.as_str(), older));
    }
    if !matches!(condition.reason, Reason::BackupCurrent | Reason::BackupPending) {
        decision.events.push((true, condition.reason.as_str(), condition.message.clone()));
    }
    decision.backed_up = Some(name_running(status, warn_of_short_retention(spec, condition)));
}

fn name_running(status: &BackupStatus, mut condition: Observation) -> Observation {
    let running = status.last_backup_attempt.as_ref().filter(|attempt| attempt.ended_at.is_none());
    // The bucket can list it before its member has reported the end.
    if let Some(running) =
        running.filter(|running| status.backups.iter().all(|listed| listed.name != running.name))
    {
        condition.message = format!("The backup {}{IS_RUNNING}{}", running.name, condition.message);
    }
    condition
}

/// Such a `keepFor` keeps next to nothing, so its unit is probably a mistake.
fn warn_of_short_retention(spec: &Backup, condition: Observation) -> Observation {
    let is_short = |period: &Duration| {
        period
            .length()
            .zip(interval(&spec.schedule))
            .is_some_and(|(period, interval)| period < interval.unsigned_abs())
    };
    if !spec.keep_for.as_ref().is_some_and(is_short) {
        return condition;
    }

    let message = format!("{}{SHORT_RETENTION}", condition.message);
    Observation::new(Type::BackedUp, condition.status, condition.reason, message)
}

/// The shortest time between two of the schedule's first backups. The start is fixed, so that the result never changes.
pub(super) fn interval(schedule: &str) -> Option<SignedDuration> {
    let times = std::iter::successors(Some(Timestamp::UNIX_EPOCH), |last| after(schedule, *last));
    let times: Vec<Timestamp> = times.skip(1).take(8).collect();
    times.windows(2).map(|pair| pair[1].duration_since(pair[0])).min()
}

/// A problem stays until the checker reports otherwise.
fn problem(view: &View<'_>, status: &BackupStatus, checks: Option<&Checks>) -> Option<(Reason, String)> {
    let Some(checks) = checks else { return view.problem.clone() };
    if let Some(message) = damage(checks).filter(|_| newly_damaged(status, checks) > 0) {
        return Some((Reason::BackupDamaged, message));
    }
    match &checks.retention_error {
        Some(why) => Some((Reason::RetentionFailed, format!("Old backups cannot be removed: {why}"))),
        None => {
            view.problem.clone().filter(|(reason, _)| *reason == Reason::RetentionFailed && checks.is_busy)
        }
    }
}

fn damage(checks: &Checks) -> Option<String> {
    checks.damaged.last_key_value().map(|(name, why)| format!("The backup {name} is damaged: {why}"))
}

/// The number of damaged backups after the newest good one. A damaged base and the backups that need it count as one.
fn newly_damaged(status: &BackupStatus, checks: &Checks) -> usize {
    let newer =
        checks.damaged.keys().filter(|name| status.backups.first().is_none_or(|good| good.name < **name));
    let is_unlisted = |base: &&str| status.backups.iter().all(|good| good.name != *base);
    let causes: BTreeSet<_> =
        newer.map(|name| checks.base_of(name).filter(is_unlisted).unwrap_or(name)).collect();
    causes.len()
}

/// Updates the last attempt. Returns an event if it has succeeded.
fn follow(
    view: &View<'_>,
    seen: &Seen,
    status: &mut BackupStatus,
    now: Timestamp,
) -> Option<(bool, &'static str, String)> {
    // The operator may have ended between starting a backup and recording it.
    if let Some((name, ordinal)) =
        seen.reports().filter_map(|(ordinal, it)| Some((it.running.clone()?, ordinal))).max()
        && status.last_backup_attempt.as_ref().is_none_or(|last| last.name < name)
    {
        let last = status.last_backup_attempt.take().unwrap_or_default();
        status.last_backup_attempt =
            Some(BackupAttempt { name, member: ordinal.into(), ended_at: None, ..last });
    }
    let last = status.last_backup_attempt.as_mut()?;
    let ordinal = u16::try_from(last.member).ok()?;
    let report = seen.reports.as_ref()?.get(&ordinal);
    let ended = report.and_then(|it| it.ended.as_ref()).filter(|ended| ended.name == last.name);
    let is_running = report.map_or_else(
        || view.members.pods.get(&ordinal).is_some_and(is_ready),
        |report| report.running.as_ref() == Some(&last.name),
    );
    let is_open = last.ended_at.is_none() && !is_running;
    if status.backups.iter().any(|it| it.name == last.name)
        || ended.is_some_and(|ended| ended.error.is_none())
    {
        let is_news = is_open || last.error.is_some();
        (last.failures, last.error) = (0, None);
        last.ended_at = last.ended_at.take().or(is_open.then(|| time(now)));
        let base =
            seen.checks.base_of(&last.name).map(|base| format!(" It is differential, and needs {base}."));
        return is_news.then(|| {
            (false, "BackedUp", format!("The backup {} is complete.{}", last.name, base.unwrap_or_default()))
        });
    }
    if is_open {
        let why = ended.and_then(|ended| ended.error.clone());
        let why = why.unwrap_or_else(|| {
            format!("{} has stopped, or does not answer", names::member(view.members.set_name(), ordinal))
        });
        last.error =
            Some(format!("The backup {} failed: {why}", last.name).chars().take(MESSAGE_LENGTH).collect());
        (last.failures, last.ended_at) = (last.failures.saturating_add(1), Some(time(now)));
    }
    None
}

fn is_due(
    view: &View<'_>,
    status: &BackupStatus,
    checks: &Checks,
    target: &Target,
    needed_after: Option<Timestamp>,
    now: Timestamp,
) -> bool {
    let newest = status.backups.first().map(|it| it.started_at.0);
    let damaged = newly_damaged(status, checks);
    let is_needed = damaged > 0 || newest.is_none() || needed_after > newest;
    let is_scheduled = |since: Option<Timestamp>| {
        let schedule = view.spec.backup.as_ref().zip(since);
        schedule.and_then(|(spec, since)| after(&spec.schedule, since)).is_some_and(|due| due <= now)
    };
    let Some(last) = &status.last_backup_attempt else {
        return is_needed || is_scheduled(newest) || view.request.is_some();
    };
    let started = backup::parse_name(&last.name).map(|(_, started)| started);
    let Some(ended) = last.ended_at.as_ref().filter(|_| started < Some(time(now).0)) else { return false };
    let pause = LONGEST_PAUSE.min(FIRST_PAUSE * 2_i32.pow(last.failures.clamp(1, 10).unsigned_abs() - 1));
    // The damage is probably in the cluster's own data.
    let pause = if damaged > 1 { LONGEST_PAUSE } else { pause };
    let may_repeat = last.revision != target.revision || now.duration_since(ended.0) >= pause;
    (view.request.is_some() && view.request != last.request.as_ref())
        || is_scheduled(started.max(newest))
        || ((is_needed || last.failures > 0) && may_repeat)
}

fn condition(
    schedule: &str,
    status: &BackupStatus,
    problem: Option<(Reason, String)>,
    now: Timestamp,
) -> Observation {
    let is = |holds: bool, reason, message: String| Observation::new(Type::BackedUp, holds, reason, message);
    if let Some((reason, message)) = problem {
        return is(false, reason, message);
    }
    let Some(StoredBackup { name, started_at, completed_at, .. }) = status.backups.first() else {
        return is(false, Reason::BackupPending, "There is no backup yet.".into());
    };
    let grace = GRACE + completed_at.0.duration_since(started_at.0) * 2;
    match after(schedule, started_at.0).filter(|due| now.duration_since(*due) > grace) {
        Some(due) => {
            is(false, Reason::BackupTooOld, format!("The last backup is {name}. The next was due at {due}."))
        }
        None => is(true, Reason::BackupCurrent, format!("The last backup is {name}.")),
    }
}

fn stored(backup: &Summary, checks: &Checks) -> StoredBackup {
    StoredBackup {
        name: backup.name.clone(),
        started_at: time(backup.started_at),
        completed_at: time(backup.completed_at),
        bytes: i64::try_from(backup.bytes).unwrap_or(i64::MAX),
        base: checks.base_of(&backup.name).map(str::to_owned),
        verified: checks.verified.get(&backup.name).copied().map(time),
        restorable_until: None,
    }
}
