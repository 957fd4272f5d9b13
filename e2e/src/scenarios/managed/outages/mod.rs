//! Members that run need only each other. The operator, DNS and the API server are taken away in turn, and a member is
//! restarted during each outage. Meanwhile a client writes, each time through a new connection.
//!
//! The resource has the longest name in the longest namespace, three zones, `ndots:2` and another cluster domain.

mod dns;

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::try_join;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, ResourceExt};
use serde_json::json;

use super::clients::Client;
use super::writes::Writes;
use super::zones::{self, ZONE};
use crate::cluster::hosts;
use crate::cluster::ready::pod_is_ready;
use crate::faults::target::Target;
use crate::faults::{operator, process};
use crate::stage::Stage;
use crate::subject::{Kind, Subject};
use crate::wait::until;
use dns::Dns;

/// With `e2e-`, the namespace has 63 characters.
pub(super) const SERIES: &str = "outages-in-a-namespace-whose-name-is-as-long-as-it-may-be-0";
const _: () = assert!(SERIES.len() == 59);
const NAME_LENGTH: usize = 40;

const DEADLINE: Duration = Duration::from_mins(6);
/// Longer than any cache of DNS.
const DNS_OUTAGE: Duration = Duration::from_secs(75);
/// Longer than the leases of the operator and of Kubernetes' controllers.
const API_OUTAGE: Duration = Duration::from_secs(20);
/// So many acknowledged writes show that the resource serves.
const PROOF: usize = 30;

pub(super) async fn run<C: Client>(stage: Stage) -> Result<()> {
    let workers: Vec<_> = hosts::workers().await?.into_iter().map(|host| host.name).collect();
    ensure!(workers.len() == 3, "needs three workers: {workers:?}");

    let outcome = Box::pin(in_zones::<C>(&stage, &workers)).await;
    let remove = async || zones::label(&stage, &workers, [None; 3]).await;
    outcome.and(until("the zones to be removed", DEADLINE, remove).await)
}

async fn in_zones<C: Client>(stage: &Stage, workers: &[String]) -> Result<()> {
    let dns = Dns::start(stage).await?;
    let cluster = create::<C>(stage, workers, &dns).await?;
    let outages = Outages::<C> { cluster: &cluster, acknowledged: Cell::new(0) };

    let client = C::new(&cluster).await?;
    let write = async |number| {
        let answer = client.write(number).await?;
        outages.acknowledged.update(|count| count + 1);
        Ok(answer)
    };

    let ending = Cell::new(false);
    let in_turn = async {
        outages.serves("at first", Duration::ZERO).await?;
        outages.without_operator().await.context("the outage of the operator")?;
        let killed = outages.without(&dns.pod, DNS_OUTAGE).await.context("the outage of DNS")?;
        cluster.tells_of_kill(&killed.pod).await?;
        outages
            .without(&api_server(stage).await?, API_OUTAGE)
            .await
            .context("the outage of the API server")?;
        ending.set(true);
        Ok(())
    };

    let mut writes = Writes::new(&cluster);
    try_join!(Box::pin(in_turn), Box::pin(writes.run(&ending, write)))?;
    client.check(&cluster, &writes).await?;

    // The next kind uses the same namespace.
    cluster.delete_with_pods(DEADLINE).await
}

async fn create<C: Client>(stage: &Stage, workers: &[String], dns: &Dns) -> Result<Subject<C::Kind>> {
    let name = format!("{:x<NAME_LENGTH$}", C::Kind::title().to_lowercase());
    // The hosts get their zones one after the other. Without `minDomains`, the first would get all pods.
    let spread =
        json!({"topologyKey": ZONE, "maxSkew": 1, "minDomains": 3, "whenUnsatisfiable": "DoNotSchedule"});
    let mut spec = C::spec();
    spec["scheduling"] = json!({"topologySpread": [spread]});

    // No pod is scheduled before there are zones, so no member ever runs with the usual DNS.
    zones::label(stage, workers, [None; 3]).await?;
    let cluster = Subject::<C::Kind>::apply(stage, &name, spec).await?;
    dns.impose(&cluster, C::WORKLOADS).await?;
    zones::label(stage, workers, [Some("a"), Some("b"), Some("c")]).await?;

    settled(&cluster).await?;
    Ok(cluster)
}

/// The status alone may be from before an outage.
async fn settled<K: Kind>(cluster: &Subject<K>) -> Result<()> {
    let since = Timestamp::now();
    until("an active operator", DEADLINE, async || {
        operator::leader_since(&cluster.stage.client, since).await
    })
    .await?;
    cluster.ready(DEADLINE).await?;

    until("all pods to be Ready", DEADLINE, async || {
        for pod in cluster.pods().await? {
            ensure!(dns::is_imposed(&pod), "{} has the usual DNS", pod.name_any());
            ensure!(pod_is_ready(&pod), "{} is not Ready", pod.name_any());
        }
        Ok(())
    })
    .await
}

async fn api_server(stage: &Stage) -> Result<Target> {
    let pods = Api::<Pod>::namespaced(stage.client.clone(), "kube-system");
    let found = pods.list(&ListParams::default().labels("component=kube-apiserver")).await?;
    Target::of(found.items.first().context("the API server has no pod")?)
}

struct Outages<'a, C: Client> {
    cluster: &'a Subject<C::Kind>,
    acknowledged: Cell<usize>,
}

impl<C: Client> Outages<'_, C> {
    /// A deleted pod must return to its volume, with another address.
    async fn without_operator(&self) -> Result<()> {
        let stage = &self.cluster.stage;
        let member = self.member().await?;
        operator::scale(&stage.client, 0, DEADLINE).await?;

        stage.api::<Pod>().delete(&member.pod, &DeleteParams::default()).await?;
        stage.wait_replaced(&member.pod, &member.uid, DEADLINE).await?;
        stage.wait_pod(&member.pod, Some(&member), DEADLINE).await?;
        self.serves("without the operator, with a replaced pod", Duration::ZERO).await?;

        operator::scale(&stage.client, 2, DEADLINE).await?;
        self.recovers().await
    }

    /// Pauses a server, so that requests to it hang. Returns a member that it kills meanwhile, and that may need that server
    /// to join again.
    async fn without(&self, server: &Target, time: Duration) -> Result<Target> {
        let member = self.member().await?;
        let outage = process::pause(server).await?;
        self.serves(&format!("without {}", server.pod), time).await?;

        process::kill(&member).await?;
        self.serves(&format!("without {}, after a kill", server.pod), Duration::ZERO).await?;

        outage.heal().await?;
        self.cluster.stage.wait_pod(&member.pod, Some(&member), DEADLINE).await?;
        self.recovers().await?;
        Ok(member)
    }

    async fn member(&self) -> Result<Target> {
        until("a member to restart", DEADLINE, async || C::member(self.cluster).await).await
    }

    async fn recovers(&self) -> Result<()> {
        settled(self.cluster).await?;
        self.serves("afterwards", Duration::ZERO).await
    }

    /// Waits for new acknowledgments, again and again for at least this time.
    async fn serves(&self, when: &str, time: Duration) -> Result<()> {
        let started = Instant::now();
        let first = self.acknowledged.get();
        loop {
            let wanted = self.acknowledged.get() + PROOF;
            until(&format!("writes {when}"), DEADLINE, async || {
                ensure!(self.acknowledged.get() >= wanted, "too few are acknowledged");
                Ok(())
            })
            .await?;

            if started.elapsed() >= time {
                println!(
                    "    {when}: {} writes in {:.1?}",
                    self.acknowledged.get() - first,
                    started.elapsed()
                );
                return Ok(());
            }
        }
    }
}
