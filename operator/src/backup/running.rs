//! A restart would end a running backup, so an update waits for it.
//!
//! Members of all versions end a backup that makes no progress. So one that they report as running advances.

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use quartet_client::admin::MemberClient;

use super::{View, time};
use crate::{
    kube::Context,
    members::{observe::ask_each, pods::is_ready},
    names,
    plan::Plan,
    security::planned,
};

/// Annotation of the members' Secret: the [`BackupWait`]. On a StatefulSet, each change would count as a rollout.
const ANNOTATION: &str = "quartet.dev/awaited-backup";
const OVER: &str = "over";
const WAIT_MAX: SignedDuration = SignedDuration::from_hours(6);

/// An update waits only once, because backups may follow each other without a gap.
pub(crate) enum BackupWait {
    Unused,
    For { backup: String, until: Timestamp },
    Over,
}

impl BackupWait {
    pub(crate) fn read(view: &View<'_>) -> Self {
        let text = recorded(view).unwrap_or_default();
        if text == OVER {
            return Self::Over;
        }
        let parts =
            text.split_once(' ').and_then(|(backup, until)| Some((backup.to_owned(), until.parse().ok()?)));
        parts.map_or(Self::Unused, |(backup, until)| Self::For { backup, until })
    }

    /// For an update that could go on now. `starting`: the backup that this reconciliation starts.
    pub(crate) async fn next(ctx: &Context, view: &View<'_>, starting: Option<&str>, now: Timestamp) -> Self {
        match Self::read(view) {
            Self::Unused => {
                let backup = running(ctx, view).await.or_else(|| starting.map(str::to_owned));
                backup.map_or(Self::Unused, |backup| Self::For { backup, until: time(now).0 + WAIT_MAX })
            }
            Self::For { backup, until } if now < until => {
                let goes_on = running(ctx, view).await.as_ref() == Some(&backup);
                if goes_on { Self::For { backup, until } } else { Self::Over }
            }
            Self::For { .. } | Self::Over => Self::Over,
        }
    }

    pub(crate) fn write<Call>(&self, plan: &mut Plan<Call>, view: &View<'_>) {
        let text = match self {
            Self::Unused if recorded(view).is_none() => return,
            Self::Unused => String::new(),
            Self::For { backup, until } => format!("{backup} {until}"),
            Self::Over => OVER.to_owned(),
        };
        if let Some(secret) = planned(plan, &names::admin(&view.parent.name)) {
            secret.annotations_mut().insert(ANNOTATION.to_owned(), text);
        }
    }

    /// Follows "waiting for" in a message. None if the update goes on.
    pub(crate) fn cause(&self) -> Option<String> {
        let Self::For { backup, until } = self else { return None };
        Some(format!("the backup {backup}, at most until {until}"))
    }
}

fn recorded<'a>(view: &View<'a>) -> Option<&'a str> {
    view.members.secret.as_ref()?.annotations().get(ANNOTATION).map(String::as_str)
}

/// The name of the running backup.
async fn running(ctx: &Context, view: &View<'_>) -> Option<String> {
    view.spec.backup.as_ref()?;
    let checker = view.checker();
    let ask =
        |ordinal, member: MemberClient| async move { member.checked_backups(Some(ordinal) == checker).await };
    let answers = ask_each(ctx, view.members, ask).await;

    answers.values().find_map(|answer| answer.running.clone()).or_else(|| {
        // The silence of a ready member does not prove that its backup has ended.
        let attempt =
            view.status.last_backup_attempt.as_ref().filter(|attempt| attempt.ended_at.is_none())?;
        let ordinal = u16::try_from(attempt.member).ok()?;
        let is_silent =
            !answers.contains_key(&ordinal) && view.members.pods.get(&ordinal).is_some_and(is_ready);
        is_silent.then(|| attempt.name.clone())
    })
}
