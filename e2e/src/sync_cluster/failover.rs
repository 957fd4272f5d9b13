//! Makes the leader fail, and measures how long its partitions are unavailable.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::Cluster;
use crate::faults::target::Target;
use crate::load::Prober;
use crate::wait::until;

const SOON: Duration = Duration::from_mins(1);

pub struct LostLeader<F> {
    pub member: u16,
    pub target: Target,
    /// The partitions that it led.
    pub led: Vec<u16>,
    pub survivors: Vec<u16>,
    /// Just before the fault.
    pub since: Instant,
    pub fault: F,
    /// The longest time without a response from the survivors, by partition.
    pub outages: BTreeMap<u16, Duration>,
}

impl<F> LostLeader<F> {
    /// The longest outage of a partition that the failed member led.
    pub fn longest_outage(&self) -> Result<Duration> {
        let outages = self.led.iter().filter_map(|partition| self.outages.get(partition));
        outages.max().copied().context("the leader led nothing")
    }
}

impl Cluster {
    /// Injects the fault into the member that leads the most partitions, and waits until the others respond for every
    /// partition. `pace` is the time between two probes.
    pub async fn lose_leader<F>(
        &self,
        pace: Duration,
        fault: impl AsyncFnOnce(&Target) -> Result<F>,
    ) -> Result<LostLeader<F>> {
        let (member, led) = self.leader().await?;
        let target = self.target(member).await?;
        let mut others = self.member_endpoints().await?;
        others.remove(&member);
        let survivors: Vec<_> = others.keys().copied().collect();
        let prober = Prober::start(&others.into_values().collect::<Vec<_>>(), self.partitions(), pace)?;
        prober.wait_all_respond(SOON).await?;
        let partitions = self.member(survivors[0]).await?.status().await?.partitions;
        let terms = partitions.iter().filter(|partition| led.contains(&partition.id));
        let terms: BTreeMap<u16, u64> = terms.map(|partition| (partition.id, partition.term)).collect();
        let since = Instant::now();
        let fault = fault(&target).await?;
        self.wait_new_leaders(&survivors, &terms).await?;
        prober.wait_all_respond(SOON).await?;
        let outages = prober.outages(since);
        Ok(LostLeader { member, target, led, survivors, since, fault, outages })
    }

    /// Waits until these members know a leader in a later term for each partition, possibly the same member.
    async fn wait_new_leaders(&self, members: &[u16], before: &BTreeMap<u16, u64>) -> Result<()> {
        until("leaders in later terms", SOON, async || {
            for member in members {
                let now = self.member(*member).await?.status().await?.partitions;
                let new = now.iter().filter(|partition| {
                    let before = before.get(&partition.id);
                    partition.leader.is_some() && before.is_some_and(|before| partition.term > *before)
                });
                let new = new.count();
                ensure!(
                    new == before.len(),
                    "member {member} knows {new} new leaders; old terms: {before:?}"
                );
            }
            Ok(())
        })
        .await
    }
}
