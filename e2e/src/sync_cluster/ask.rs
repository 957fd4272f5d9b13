//! Requests to single members: at their pods' addresses, and on the admin port.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Pod;
use quartet_client::SyncClient;
use quartet_client::admin::MemberReport;
use quartet_crds::sync_cluster::SyncCluster;

use super::{CLIENT_PORT, Cluster, READY_DEADLINE, REQUEST_DEADLINE};
use crate::endpoint::{Endpoint, HttpKind};
use crate::wait::until;

impl HttpKind for SyncCluster {
    const CLIENT_PORT: u16 = CLIENT_PORT;
    const PRIVATE_PATH: &str = "/status";
}

impl Cluster {
    /// All members whose pods have an address, by ordinal.
    pub async fn member_endpoints(&self) -> Result<BTreeMap<u16, Endpoint>> {
        let credentials = self.stage.credentials(&self.name).await?;
        let endpoint = |pod: &Pod| Some(Endpoint { url: url(pod)?, credentials: credentials.clone() });
        Ok(self.pods().await?.iter().filter_map(|pod| Some((ordinal(pod)?, endpoint(pod)?))).collect())
    }

    pub async fn member(&self, ordinal: u16) -> Result<SyncClient> {
        let client = self.member_endpoint(ordinal).await?.sync_client()?;
        Ok(client.timeout(self.stage.speed_limit(REQUEST_DEADLINE).min(5 * REQUEST_DEADLINE)))
    }

    /// The leader of each partition, from the first member that knows all of them.
    pub async fn leaders(&self) -> Result<BTreeMap<u16, u16>> {
        let mut seen = "no member has an address".to_owned();
        for (ordinal, member) in self.member_endpoints().await? {
            match member.sync_client()?.timeout(REQUEST_DEADLINE).status().await {
                Err(error) => seen = format!("member {ordinal}: {error}"),
                Ok(status) => {
                    let led: BTreeMap<u16, u16> = status
                        .partitions
                        .iter()
                        .filter_map(|partition| Some((partition.id, partition.leader?)))
                        .collect();
                    if led.len() == usize::from(self.partitions()) {
                        return Ok(led);
                    }
                    seen = format!("member {ordinal} knows only these leaders: {led:?}");
                }
            }
        }
        anyhow::bail!("{seen}")
    }

    /// The member that leads the most partitions, and these partitions.
    pub async fn leader(&self) -> Result<(u16, Vec<u16>)> {
        let leaders =
            until("a leader of every partition", READY_DEADLINE, async || self.leaders().await).await?;
        let mut led: BTreeMap<u16, Vec<u16>> = BTreeMap::new();
        for (partition, leader) in leaders {
            led.entry(leader).or_default().push(partition);
        }
        led.into_iter().max_by_key(|(_, partitions)| partitions.len()).context("no partition has a leader")
    }

    /// The member's report to the operator.
    pub async fn report(&self, ordinal: u16) -> Result<MemberReport> {
        self.report_with(ordinal, &self.admin_token().await?).await
    }

    /// The same with another token.
    pub async fn report_with(&self, ordinal: u16, token: &str) -> Result<MemberReport> {
        let member = self.admin_client(ordinal, token, REQUEST_DEADLINE).await?;
        Ok(member.report().await?)
    }

    /// Resident memory of each member, from its metrics.
    pub async fn resident_bytes(&self) -> Result<BTreeMap<u16, u64>> {
        let mut members = BTreeMap::new();
        for (ordinal, Endpoint { url, .. }) in self.member_endpoints().await? {
            let text =
                quartet_client::http().build()?.get(format!("{url}/metrics")).send().await?.text().await?;
            members.insert(ordinal, resident(&text).with_context(|| format!("metrics of member {ordinal}"))?);
        }
        Ok(members)
    }
}

fn resident(metrics: &str) -> Result<u64> {
    let mut lines = metrics.lines();
    let value = lines.find_map(|line| line.strip_prefix("process_resident_memory_bytes "));
    Ok(value.context("no process_resident_memory_bytes")?.trim().parse()?)
}

fn ordinal(pod: &Pod) -> Option<u16> {
    pod.metadata.name.as_deref()?.rsplit_once('-')?.1.parse().ok()
}

fn url(pod: &Pod) -> Option<String> {
    let address = pod.status.as_ref()?.pod_ip.as_ref()?;
    Some(format!("http://{address}:{CLIENT_PORT}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_read_from_the_metrics() {
        let text = "# TYPE process_resident_memory_bytes gauge\nprocess_resident_memory_bytes 4096\n# EOF\n";
        assert_eq!(resident(text).unwrap(), 4096);
        assert!(resident("# EOF\n").is_err());
    }
}
