//! The tested SyncCluster. [`ask`] has the requests to single members.

mod ask;
mod failover;

pub use failover::LostLeader;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use quartet_client::SyncClient;
use quartet_client::lock::{Acquire, Mode};
use quartet_crds::sync_cluster::{MemberRole, SyncCluster, SyncClusterStatus};
use serde_json::{Value, json};

use crate::subject::{Kind, Subject};
use crate::wait::until;

/// Maximum time from creation to Ready, when the images are loaded.
pub const READY_DEADLINE: Duration = Duration::from_mins(4);
const CLIENT_PORT: u16 = 8100;
/// The default of the spec.
const PARTITIONS: u16 = 1;
/// kube-proxy updates the routes of a Service a moment after the pods are ready.
const ROUTE_DEADLINE: Duration = Duration::from_mins(2);
/// For one request to a member that may be down.
const REQUEST_DEADLINE: Duration = Duration::from_secs(1);

pub type Cluster = Subject<SyncCluster>;

impl Kind for SyncCluster {
    const READY_DEADLINE: Duration = READY_DEADLINE;
}

impl Subject<SyncCluster> {
    /// The number of partitions, which is immutable.
    pub fn partitions(&self) -> u16 {
        let set = self.spec["partitions"].as_u64().and_then(|set| u16::try_from(set).ok());
        set.unwrap_or(PARTITIONS)
    }

    /// Incarnations and roles of the members, from the status.
    pub async fn incarnations(&self) -> Result<BTreeMap<u16, (Option<String>, MemberRole)>> {
        let members = self.status().await?.members;
        members
            .into_iter()
            .map(|member| Ok((u16::try_from(member.ordinal)?, (member.incarnation, member.role))))
            .collect()
    }

    /// A client for any member, through the Service. Waits until a member responds.
    pub async fn client(&self) -> Result<SyncClient> {
        let endpoint = self.endpoint().await?;
        until(&format!("Service {} to respond", self.name), ROUTE_DEADLINE, async || {
            self.stage.responds(&format!("{}/readyz", endpoint.url), REQUEST_DEADLINE).await
        })
        .await?;
        endpoint.sync_client()
    }
}

/// A spec that needs few resources, for tests with many clusters or recreated members.
pub fn small(replicas: u16) -> Value {
    json!({"replicas": replicas, "storage": {"size": "64Mi"}})
}

/// Incarnations of the members, in order.
pub fn volumes(status: &SyncClusterStatus) -> Vec<Option<String>> {
    status.members.iter().map(|member| member.incarnation.clone()).collect()
}

/// A resource name that belongs to the partition.
pub fn name_in(partition: u16, partitions: u16, prefix: &str) -> String {
    let mut numbers = (0_u32..).map(|number| format!("{prefix}-{number}"));
    let found = numbers.find(|name| quartet_client::partition_of(name, partitions) == partition);
    found.unwrap_or_default()
}

/// A request for an exclusive lock that fails if the resource is locked.
pub fn exclusive(resource: &str, owner: &str, ttl: Duration) -> Acquire {
    Acquire {
        resource: resource.to_owned(),
        owner: owner.to_owned(),
        mode: Mode::Exclusive,
        ttl_ms: u64::try_from(ttl.as_millis()).ok(),
        wait_ms: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_has_a_name() {
        for partition in 0..64 {
            let name = name_in(partition, 64, "probe");
            assert_eq!(quartet_client::partition_of(&name, 64), partition);
        }
    }
}
