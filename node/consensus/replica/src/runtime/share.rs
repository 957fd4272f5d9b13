//! Takes leaderships from the members that have the most.

use std::collections::BTreeMap;
use std::time::Duration;

use quartet_raft::{Role, Standing};
use tokio::time::{sleep, timeout};

use super::Handle;
use crate::GroupId;
use crate::engine::{LEAD, group_to_take};

/// Enough to catch up after a restart.
const TAKING_MAX: Duration = Duration::from_secs(10);
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(20);

impl Handle {
    /// Waits until this member votes in all groups. Then takes leaderships, until no member has two more than this one.
    /// Gives up after some seconds.
    pub async fn take_share(&self) {
        let can_decide = |all: &BTreeMap<GroupId, Standing>| {
            let votes = |standing: &Standing| standing.leader.is_some() && standing.role != Role::Learner;
            match usize::from(self.identity().groups) {
                0 => false,
                1 => true,
                groups => all.len() == groups && all.values().all(votes),
            }
        };
        let is_running = self.standings().wait_for(can_decide).await.is_ok();
        if is_running && self.identity().groups > 1 && timeout(TAKING_MAX, self.take_groups()).await.is_err()
        {
            tracing::info!("this member has not got its share of the leaderships");
        }
    }

    async fn take_groups(&self) {
        // Installing a large snapshot would delay the groups that it leads.
        let groups: Vec<GroupId> = (0..self.identity().groups).map(GroupId).collect();
        if let Ok(applied) = self.all_applied(&groups, 0).await {
            self.reach(&applied).await;
        }
        loop {
            let report = self.report().await;
            if report.short_of_space || report.trouble.is_some() {
                return;
            }
            let leaders = report.groups.iter().map(|group| (group.group, group.leader));
            let Some(group) = group_to_take(leaders, report.id) else {
                if report.groups.iter().all(|group| group.leader.is_some()) {
                    return;
                }
                sleep(ASK_AGAIN_AFTER).await;
                continue;
            };
            let answer = self.query(group, LEAD, QUERY_TIMEOUT).await;
            let leads = |all: &BTreeMap<GroupId, Standing>| {
                all.get(&group).is_some_and(|standing| standing.role == Role::Leader)
            };
            let has_it = timeout(ASK_AGAIN_AFTER, self.standings().wait_for(leads)).await.is_ok();
            // The leader's version does not know the query.
            if !has_it && answer.is_ok_and(|answer| answer != LEAD) {
                return;
            }
        }
    }
}
