//! Carries the messages between the followers of a [standby](quartet_archive::standby), and sums up their reports.

use std::time::Duration;

use futures::future::join_all;
use quartet_archive::point::Point;
use quartet_archive::standby::{FollowerReport, PATH, Round, Survey};
use quartet_client::backup::standby::StandbyReport;
use quartet_topology::message::Overview;
use reqwest::Method;

use super::BackupCoordinator;

/// The operator must get the rest of a report while shard 0 is silent.
const LEFT_BEHIND_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
enum Message<'a> {
    Survey { all_are_empty: bool },
    Round(&'a Round),
}

impl BackupCoordinator {
    pub(super) fn standby(&self) -> StandbyReport {
        self.standby.borrow().clone()
    }

    /// Asks shard 0 how the promotion has ended, because the rounds may be over, or another router's.
    pub async fn promotion(&self) -> StandbyReport {
        let standby = self.standby();
        if !standby.is_promoted {
            return standby;
        }

        let ask = async {
            let first = self.followers(1).await.pop()?;
            self.ask_follower(first.as_deref(), Message::Survey { all_are_empty: false }).await?.left_behind
        };
        let left_behind = tokio::time::timeout(LEFT_BEHIND_TIMEOUT, ask).await.ok().flatten();
        StandbyReport { left_behind, ..standby }
    }

    /// `promote`: the operator has recorded the promotion.
    pub(super) async fn run_standby_round(&self, promote: bool) {
        let settings = self.router.shards().settings.borrow().clone();
        let managers = self.followers(settings.shards).await;
        let mut reports = self.ask_followers(&managers, Message::Survey { all_are_empty: false }).await;

        let promotion = self.options.backups.promotion().filter(|_| promote);
        let fits = |point: &Point| point.check_sharding(&settings).is_ok();
        if let Some(round) = Round::of_reports(&reports, promotion.as_ref(), fits) {
            reports = self.ask_followers(&managers, Message::Round(&round)).await;
        } else if reports.iter().all(Option::is_some) {
            reports = self.ask_followers(&managers, Message::Survey { all_are_empty: true }).await;
        }

        let round = Round::of_reports(&reports, None, fits);
        let mismatch = round.as_ref().and_then(|round| round.goal.counted.check_sharding(&settings).err());
        let mut summary = summary(&self.standby(), &reports, round.as_ref());
        // First, because it is what a promotion waits for.
        summary.problem = mismatch.map(|error| error.to_string()).or(summary.problem);
        self.standby.send_replace(summary);
    }

    /// The managers of the first `shards` shards, as far as the topology knows them.
    async fn followers(&self, shards: u16) -> Vec<Option<String>> {
        let access = self.options.access.borrow().clone();
        let overview = self.topology.overview(&access).await.ok();
        (0..shards).map(|shard| manager(overview.as_ref()?, shard)).collect()
    }

    async fn ask_followers(
        &self,
        managers: &[Option<String>],
        message: Message<'_>,
    ) -> Vec<Option<FollowerReport>> {
        let mut answers = Vec::new();
        for manager in managers {
            answers.push(self.ask_follower(manager.as_deref(), message));
        }
        join_all(answers).await
    }

    async fn ask_follower(&self, manager: Option<&str>, message: Message<'_>) -> Option<FollowerReport> {
        let url = format!("{}{PATH}", manager?);
        let token = self.options.access.borrow().token.clone();
        let request = match message {
            Message::Round(round) => self.http.request(Method::POST, &url).json(round),
            Message::Survey { all_are_empty } => {
                self.http.request(Method::GET, &url).query(&Survey { all_are_empty })
            }
        };
        request.bearer_auth(token).send().await.ok()?.error_for_status().ok()?.json().await.ok()
    }
}

/// `HOST:PORT` of the manager of the shard's first instance.
fn manager(overview: &Overview, shard: u16) -> Option<String> {
    let instances = &overview.shards.get(&u32::from(shard))?.instances;
    let report = &instances.iter().find(|instance| instance.report.id.ordinal == 0)?.report;
    Some(format!("{}:{}", report.address.rsplit_once(':')?.0, report.admin_port))
}

/// While a follower is silent, the time of the `last` summary still holds.
fn summary(last: &StandbyReport, reports: &[Option<FollowerReport>], round: Option<&Round>) -> StandbyReport {
    let goal = round.map(|round| &round.goal);
    let is_promoted = last.is_promoted || goal.is_some_and(|goal| goal.is_final);
    let mut summary = StandbyReport { until: last.until, is_promoted, ..StandbyReport::default() };

    for (shard, report) in reports.iter().enumerate() {
        let Some(FollowerReport { follower, problem, .. }) = report else {
            summary.waiting.get_or_insert(format!("the first instance of shard {shard} does not answer"));
            continue;
        };
        if let Some(problem) = problem {
            summary.problem.get_or_insert(format!("shard {shard}: {problem}"));
        }
        match follower.as_ref().zip(goal) {
            Some((follower, goal)) if !follower.goal.leads_to(goal) => {
                summary.until = None;
                summary.problem = Some(format!("the volume of shard {shard} belongs to another standby"));
            }
            Some((follower, goal)) if follower.stored.contains(&goal.counted.at) => {}
            _ => {
                summary.until = None;
                summary.waiting.get_or_insert(format!("shard {shard} is being restored"));
            }
        }
    }
    if let Some(round) = round.filter(|round| round.stored.contains(&round.goal.counted.at)) {
        summary.until = Some(round.goal.counted.began);
    }
    summary
}
