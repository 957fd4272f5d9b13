//! Backups and restores of all kinds. The driver adds them to each kind's plan and status.
//!
//! The operator never uses the bucket. Members get it in the Secret `NAME-admin`, and report what it contains.

mod egress;
mod holes;
mod options;
mod restore;
pub(crate) mod restored;
pub(crate) mod running;
pub(crate) mod schedule;
mod settings;
mod standby;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::{api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::Time};
use quartet_client::about::{ACCOUNTS_FILE, EXPECTED_RESTORE_FILE, RESTORED_FILE};
use quartet_client::admin::MemberClient;
use quartet_client::backup::options::FILE as OPTIONS_FILE;
use quartet_client::backup::standby::{FILE as STANDBY_FILE, PROMOTION_FILE, StandbyReport};
use quartet_client::backup::{BACKUP_FILE, Checks, RESTORE_FILE, Report, Start};
use quartet_crds::{
    common::{BackupStatus, CommonSpec},
    conditions::{Observation, Reason, Type},
};
use serde_json::{Value, json};

use crate::{
    children::{Parent, hash, secrets::value},
    failure::Failure,
    kube::Context,
    members::{
        Members,
        observe::{TOKEN, ask_each, member_client, secrets},
        pods::is_ready,
    },
    plan::{Plan, WAITING},
    reconcile::Fault,
    status::Conditions,
};

/// A new value starts a backup.
pub const ANNOTATION: &str = "quartet.dev/backup";
/// With `true`, the promotion of a standby neither catches up nor waits for its floor. It starts no promotion.
pub(crate) const PROMOTE_NOW: &str = "quartet.dev/promote-now";

/// One resource.
pub struct View<'a> {
    pub parent: Parent,
    pub kind: &'static str,
    pub restores_to_time: bool,
    pub spec: &'a CommonSpec,
    /// The value of [`ANNOTATION`].
    pub request: Option<&'a String>,
    /// Whether [`PROMOTE_NOW`] is set.
    pub(crate) promotes_now: bool,
    pub status: BackupStatus,
    /// The reason and the message of the condition BackedUp, if they are from a member's report.
    pub problem: Option<(Reason, String)>,
    /// They serve `/v1/backups`.
    pub members: &'a Members,
    /// The member that can take a backup now.
    pub taker: Option<u16>,
    pub has_volumes: bool,
}

#[derive(Default)]
pub struct Seen {
    secrets: BTreeMap<String, Secret>,
    /// None if the members were not asked.
    reports: Option<BTreeMap<u16, Report>>,
    /// The report of [`View::checker`].
    checks: Checks,
    /// Routers without a vote do not answer.
    standby: BTreeMap<u16, StandbyReport>,
}

/// What follows from a [`View`], beside the changes to the plan.
#[derive(Debug, Default)]
pub struct Decision {
    pub status: BackupStatus,
    pub start: Option<(u16, Start)>,
    /// None without `spec.backup`.
    pub backed_up: Option<Observation>,
    /// Members are about to get new settings, or are reading the bucket for the first time.
    is_listing: bool,
    /// The reason and the message of an incomplete restore.
    restoring: Option<(Reason, String)>,
    /// What has changed: whether it is a warning, the reason and the note.
    pub events: Vec<(bool, &'static str, String)>,
}

/// Makes no request for a resource without backups.
pub async fn observe(ctx: &Context, view: &View<'_>) -> Result<Seen, Failure> {
    let buckets = view.spec.backup.iter().map(|it| &it.s3).chain(view.restore().map(|it| &it.s3));
    let wanted =
        buckets.filter(|s3| !s3.secret_ref.is_absent()).map(|s3| s3.secret_ref.name.clone()).collect();
    Ok(Seen { secrets: secrets(ctx, &view.parent.namespace, wanted, None).await?, ..Seen::default() })
}

impl View<'_> {
    /// The one member that lists, verifies and removes backups. It changes seldom, because a verification can take hours.
    fn checker(&self) -> Option<u16> {
        let pods = &self.members.pods;
        let last = self.status.last_backup_attempt.as_ref().and_then(|it| u16::try_from(it.member).ok());
        let mut all = last.into_iter().chain(pods.keys().copied());
        all.clone()
            .find(|it| pods.get(it).is_some_and(is_ready))
            .or(self.taker)
            .or_else(|| all.find(|it| pods.contains_key(it)))
    }
}

impl Seen {
    /// A member that does not answer must not delay the steps of a plan.
    pub async fn ask<Call>(&mut self, ctx: &Context, view: &View<'_>, plan: &Plan<Call>) {
        if view.restore().is_some() || (view.spec.backup.is_some() && !plan.has_steps()) {
            let checker = view.checker();
            let ask = |ordinal, member: MemberClient| async move {
                member.checked_backups(Some(ordinal) == checker).await
            };
            let answers = ask_each(ctx, view.members, ask).await;
            let answer = checker.and_then(|member| answers.get(&member));
            self.checks = answer.map_or_default(|report| report.checks.clone());
            self.reports = Some(answers);
            Box::pin(self.ask_standby(ctx, view)).await;
        }
    }

    fn reports(&self) -> impl Iterator<Item = (u16, &Report)> {
        self.reports.iter().flatten().map(|(ordinal, report)| (*ordinal, report))
    }
}

/// A wrong Secret of `spec.backup` is no fault: the condition BackedUp reports it.
pub fn faults(view: &View<'_>, seen: &Seen) -> Vec<Fault> {
    settings::faults(view)
        .into_iter()
        .chain(options::faults(view))
        .chain(schedule::fault(view))
        .chain(restore::faults(view, seen))
        .collect()
}

/// Adds the members' files to the plan, and holds it back until a restore may begin.
pub fn complete<Call>(plan: &mut Plan<Call>, view: &View<'_>, seen: &Seen, now: Timestamp) -> Decision {
    let mut decision = Decision { status: view.status.clone(), ..Decision::default() };
    let restore = restore::next(plan, view, seen, now, &mut decision);
    if let Some(file) = standby::file(view) {
        restored::add_file(plan, view, STANDBY_FILE, &json!(file).to_string());
    }
    if let Some(file) = standby::promotion_file(view) {
        restored::add_file(plan, view, PROMOTION_FILE, &json!(file).to_string());
    }

    // A standby's own backups begin after its promotion.
    let target = settings::target(view, seen).filter(|_| decision.status.standby().is_none());
    schedule::next(view, seen, target.as_ref(), now, &mut decision);
    settings::add(plan, view, target.and_then(|target| target.ok().or_else(|| view.last_target())), restore);
    let is_running = decision.status.last_backup_attempt.as_ref().is_some_and(|it| it.ended_at.is_none());
    if is_running || decision.is_listing || decision.restoring.is_some() {
        plan.recheck_after = Some(plan.recheck_after.map_or(WAITING, |planned| planned.min(WAITING)));
    }
    decision
}

/// A failure shows in the member's next report, and does not affect Ready.
pub async fn start(ctx: &Context, members: &Members, (ordinal, start): &(u16, Start)) {
    let Ok(member) = member_client(ctx, members, *ordinal) else { return };
    if let Err(error) = member.start_backup(start).await {
        tracing::warn!(%error, "cannot start a backup");
    }
}

/// Changes with the members' files. None if there are none.
pub fn revision(members: &Members) -> Option<String> {
    let file = |name| value(members.secret.as_ref()?, name).map(|value| value.0);
    let files = [
        BACKUP_FILE,
        RESTORE_FILE,
        STANDBY_FILE,
        PROMOTION_FILE,
        OPTIONS_FILE,
        ACCOUNTS_FILE,
        RESTORED_FILE,
        EXPECTED_RESTORE_FILE,
    ]
    .map(file);
    // With the token, the hash tells nothing about the keys.
    files.iter().any(Option::is_some).then(|| hash(files.into_iter().chain([file(TOKEN)]).flatten()))
}

impl Decision {
    /// Starts nothing, and keeps the status. `message` says why.
    pub(crate) fn stopped(view: &View<'_>, reason: Reason, message: &str) -> Self {
        let backed_up =
            view.spec.backup.as_ref().map(|_| Observation::new(Type::BackedUp, false, reason, message));
        Self { status: view.status.clone(), backed_up, ..Self::default() }
    }

    /// Completes the status that the kind has made. `fields`: all of it but the conditions.
    pub(crate) fn report(&self, fields: &mut Value, conditions: &mut Conditions) {
        if let Some((reason, message)) = &self.restoring {
            report_restore(*reason, message, conditions);
        }
        match &self.backed_up {
            Some(backed_up) => conditions.set(backed_up),
            None => conditions.remove(Type::BackedUp),
        }

        let (Value::Object(fields), Value::Object(own)) = (fields, json!(self.status)) else { return };
        let old: BackupStatus = serde_json::from_value(Value::Object(fields.clone())).unwrap_or_default();
        let old = json!(old);
        fields.retain(|key, _| old.get(key).is_none());
        fields.extend(own);
    }
}

fn report_restore(reason: Reason, message: &str, conditions: &mut Conditions) {
    let is_accepted = conditions.get(Type::Accepted).is_none_or(|accepted| accepted.status == "True");
    if is_accepted {
        conditions.set(&Observation::new(Type::Ready, false, reason, message));
    }
    if is_accepted || reason == Reason::StandbyBehind {
        let busy = if reason == Reason::Restoring { Type::Progressing } else { Type::Degraded };
        conditions.set(&Observation::new(busy, true, reason, message));
    }

    // A standby follows only after its backup is restored.
    let says_following = conditions.has_reason(Type::Available, Reason::Following);
    if says_following && matches!(reason, Reason::Restoring | Reason::RestoreFailed) {
        conditions.set(&Observation::new(Type::Available, false, reason, message));
    }
}

/// The API server stores whole seconds.
fn time(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}
