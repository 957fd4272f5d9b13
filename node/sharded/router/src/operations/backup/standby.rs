//! Carries the messages between the followers of a [standby](quartet_archive::standby), and sums up their reports.

use futures::future::join_all;
use quartet_archive::point::Point;
use quartet_archive::standby::{FollowerReport, PATH, Round};
use quartet_client::backup::standby::StandbyReport;
use quartet_topology::message::Overview;
use reqwest::Method;

use super::BackupCoordinator;

impl BackupCoordinator {
    pub fn standby(&self) -> StandbyReport {
        self.standby.borrow().clone()
    }

    /// `promote`: the operator has recorded the promotion.
    pub(super) async fn run_standby_round(&self, promote: bool) {
        let settings = self.router.shards().settings.borrow().clone();
        let access = self.options.access.borrow().clone();
        let overview = self.topology.overview(&access).await.ok();
        let managers: Vec<_> = (0..settings.shards).map(|shard| manager(overview.as_ref()?, shard)).collect();

        let may_promote = |point: &Point| promote && point.check_sharding(&settings).is_ok();
        let mut reports = self.ask_followers(&managers, None).await;
        if let Some(round) = round_of(&reports, may_promote) {
            reports = self.ask_followers(&managers, Some(&round)).await;
        }

        let round = round_of(&reports, may_promote);
        let mismatch = round.as_ref().and_then(|round| round.goal.counted.check_sharding(&settings).err());
        let mut summary = summary(&self.standby(), &reports, round.as_ref());
        // First, because it is what a promotion waits for.
        summary.problem = mismatch.map(|error| error.to_string()).or(summary.problem);
        self.standby.send_replace(summary);
    }

    async fn ask_followers(
        &self,
        managers: &[Option<String>],
        round: Option<&Round>,
    ) -> Vec<Option<FollowerReport>> {
        let mut answers = Vec::new();
        for manager in managers {
            answers.push(self.ask_follower(manager.as_deref(), round));
        }
        join_all(answers).await
    }

    async fn ask_follower(&self, manager: Option<&str>, round: Option<&Round>) -> Option<FollowerReport> {
        let url = format!("{}{PATH}", manager?);
        let token = self.options.access.borrow().token.clone();
        let request = match round {
            Some(round) => self.http.request(Method::POST, &url).json(round),
            None => self.http.request(Method::GET, &url),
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

fn round_of(reports: &[Option<FollowerReport>], may_promote: impl Fn(&Point) -> bool) -> Option<Round> {
    let followers: Vec<_> = reports.iter().map(|report| report.as_ref()?.follower.clone()).collect();
    Round::of(&followers, may_promote)
}

/// While a follower is silent, the time of the `last` summary still holds.
fn summary(last: &StandbyReport, reports: &[Option<FollowerReport>], round: Option<&Round>) -> StandbyReport {
    let goal = round.map(|round| &round.goal);
    let is_promoted = last.is_promoted || goal.is_some_and(|goal| goal.is_final);
    let mut summary = StandbyReport { until: last.until, is_promoted, problem: None, waiting: None };

    for (shard, report) in reports.iter().enumerate() {
        let Some(FollowerReport { follower, problem }) = report else {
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
