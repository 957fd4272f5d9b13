//! The faults that managers and routers report about themselves. Each test follows the remedy, and sees the finding clear.

mod damage;
mod limits;
mod sequences;
mod stalls;

use std::time::{Duration, Instant};

use quartet_client::admin::MemberClient;
use quartet_client::findings::{Finding, FindingKind};
use quartet_test_support::{until, until_true, within};

use super::cluster::Cluster;

/// Asserts that no member that runs has a finding, and that none has logged one.
pub(super) async fn assert_none(cluster: &Cluster) {
    let routers = cluster.routers.iter().map(|router| (router.admin(), &router.process));
    let instances = cluster.shards.iter().flatten().map(|instance| (instance.member(), &instance.process));
    for (member, process) in routers.chain(instances) {
        assert_eq!(member.findings().await.unwrap_or_default().findings, []);

        let log = process.output();
        assert!(FindingKind::ALL.iter().all(|kind| !log.contains(kind.as_str())), "{log}");
    }
}

async fn all(member: &MemberClient) -> Vec<Finding> {
    until("the member answers", async || member.findings().await.ok()).await.findings
}

/// Waits for a finding of this kind whose cause contains the text.
async fn found(member: &MemberClient, kind: FindingKind, text: &str) -> Finding {
    let began = Instant::now();
    let is_meant = |finding: &Finding| finding.kind == kind && finding.cause.contains(text);
    let look = async || {
        tokio::time::sleep(Duration::from_millis(250)).await;
        all(member).await.into_iter().find(is_meant)
    };

    let Some(finding) = within(Duration::from_mins(4), look).await else {
        panic!("no {kind:?} with {text:?}: {:?}", all(member).await)
    };
    println!("after {:.0?}: {finding:?}", began.elapsed());
    finding
}

async fn cleared(member: &MemberClient) {
    until_true("the findings have cleared", async || {
        tokio::time::sleep(Duration::from_millis(250)).await;
        all(member).await.is_empty()
    })
    .await;
}
