//! Checks that every group answers linearizable reads, and that this member can vote in each.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use quartet_raft::Role;
use quartet_replica::GroupId;

use crate::Member;

const TIMEOUT: Duration = Duration::from_secs(1);
/// Results are reused for so long.
const FRESH: Duration = Duration::from_millis(250);

type Verdict = Result<(), String>;

#[derive(Debug, Default)]
pub(crate) struct Readiness {
    last: Mutex<Option<(Instant, Verdict)>>,
}

impl Readiness {
    pub(crate) async fn check(&self, member: &dyn Member, word: &str) -> Verdict {
        let Some(groups) = member.groups() else { return Err("the member has not joined a cluster".into()) };
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((asked, verdict)) = last
            && asked.elapsed() < FRESH
        {
            return verdict;
        }
        let asked = Instant::now();
        let verdict = ask(member, groups, word).await;
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some((asked, verdict.clone()));
        verdict
    }
}

/// Sends an empty query, which every state machine answers.
async fn ask(member: &dyn Member, groups: u16, word: &str) -> Verdict {
    let confirm = |group| async move { (group, member.query(GroupId(group), Bytes::new(), TIMEOUT).await) };
    let answers = join_all((0..groups).map(confirm)).await;
    if let Some((group, failure)) =
        answers.into_iter().find_map(|(group, answer)| Some((group, answer.err()?)))
    {
        return Err(format!("{word} {group}: {failure}"));
    }
    Ok(())
}

/// Kubernetes drains other members when this one is ready. A learner does not count towards the majority that must remain.
pub(crate) async fn votes(member: &dyn Member, word: &str) -> Verdict {
    let report = member.report().await;
    match report.groups.iter().find(|group| group.role == Role::Learner) {
        None => Ok(()),
        Some(group) => Err(format!("{word} {}: the member cannot vote yet", group.group.0)),
    }
}
