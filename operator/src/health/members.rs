//! Asks the members for their journals and their findings. A failure here stops nothing.

use std::time::Duration;

use futures::future;
use quartet_client::{
    admin::{AdminError, MemberClient},
    findings::{DamageRepaired, FindingsReport},
};
use tokio::time::timeout;

use super::PodHealth;
use crate::{controller::slots, kube::Context, members::observe::member_client};

/// On a resource, a new value tells its members that their damaged data has been repaired.
pub(crate) const DAMAGE_REPAIRED: &str = "quartet.dev/damage-repaired";

/// The status waits for the answers, and is useful without them.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A volume that hangs can block a member's report, but not its findings. Most silent members stay silent, though, and
/// delay each step of the others' recovery.
const TIMEOUT_SILENT: Duration = Duration::from_millis(500);

/// What to do about the members' findings.
#[derive(Clone, Copy)]
pub(crate) enum FindingsMode<'a> {
    /// The resource is paused or hibernated.
    Ignore,
    /// `repaired`: the value of [`DAMAGE_REPAIRED`].
    Read { repaired: Option<&'a str> },
}

pub(crate) async fn ask_members(ctx: &Context, pods: &mut [PodHealth<'_>], findings: FindingsMode<'_>) {
    let mut questions = Vec::new();
    for pod in pods {
        questions.push(Box::pin(ask_member(ctx, pod, findings)));
    }
    slots::wait_for_members(future::join_all(questions)).await;
}

async fn ask_member(ctx: &Context, pod: &mut PodHealth<'_>, findings: FindingsMode<'_>) {
    let Some((members, ordinal)) = pod.member else { return };
    let Ok(member) = member_client(ctx, members, ordinal) else { return };

    if pod.has_journal
        && let Some(journal) = within(TIMEOUT, member.journal()).await
    {
        pod.journal = journal;
    }

    if let FindingsMode::Read { repaired } = findings {
        let limit = if pod.answer.is_some() { TIMEOUT } else { TIMEOUT_SILENT };
        let may_answer = pod.answer.is_some() || (pod.has_started() && !pod.is_on_lost_host());
        let report = if may_answer { read_findings(&member, limit, repaired).await } else { None };
        ctx.connections.last_findings().update(pod, report);
    }
}

async fn read_findings(
    member: &MemberClient,
    limit: Duration,
    repaired: Option<&str>,
) -> Option<FindingsReport> {
    let report = within(limit, member.findings()).await?;
    let is_new = |value: &&str| report.repaired.as_deref().is_some_and(|stored| stored != *value);
    let Some(value) = repaired.filter(is_new) else { return Some(report) };

    // After a failure the member still reports its old value, so the next reconciliation tries again.
    if within(limit, member.damage_repaired(&DamageRepaired::new(value))).await.is_none() {
        tracing::warn!("a member has not accepted the annotation {DAMAGE_REPAIRED}");
        return Some(report);
    }
    within(limit, member.findings()).await.or(Some(report))
}

async fn within<T>(limit: Duration, request: impl Future<Output = Result<T, AdminError>>) -> Option<T> {
    let answer = timeout(limit, request).await.ok()?;
    answer.inspect_err(|error| tracing::debug!(%error, "the member did not respond")).ok()
}
