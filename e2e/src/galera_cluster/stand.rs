//! What all scenarios and the benchmark of GaleraCluster share: a cluster under load, and the final check of its data.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::DeleteParams;
use serde_json::Value;

use crate::faults::process;
use crate::faults::target::Target;
use crate::galera_cluster::Cluster;
use crate::load::bank::{self, Account, BankLoad, Options, Report, TABLES};
use crate::stage::Stage;

pub const NAME: &str = "shop";
pub const MEMBERS: u16 = 3;
/// The server's process name.
pub const SERVER: &str = "mariadbd";
pub const SOON: Duration = Duration::from_mins(1);
pub const RECOVERY_DEADLINE: Duration = Duration::from_mins(3);
/// For a rolling change of all members.
pub const ROLLOUT_DEADLINE: Duration = Duration::from_mins(6);

/// What to kill of each member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victims {
    /// Only the server. Its manager survives.
    Servers,
    /// All processes of the container. The kubelet restarts it in the same pod.
    Containers,
    /// The container and its pod. Avoids the kubelet's delay for containers that crash repeatedly.
    Pods,
}

pub fn all_except(excluded: u16) -> impl Iterator<Item = u16> {
    (0..MEMBERS).filter(move |member| *member != excluded)
}

pub struct LoadedCluster {
    pub cluster: Cluster,
    pub load: BankLoad,
}

impl LoadedCluster {
    pub async fn create_balanced(stage: &Stage) -> Result<Self> {
        Self::balanced(stage, Cluster::spec(MEMBERS), Options::default()).await
    }

    pub async fn create(stage: &Stage) -> Result<Self> {
        Self::with(stage, Cluster::spec(MEMBERS), Options::default()).await
    }

    /// The clients use all members, for scenarios about the clients of a member that is not the writer.
    pub async fn balanced(stage: &Stage, spec: Value, options: Options) -> Result<Self> {
        let cluster = Cluster::create(stage, NAME, spec).await?;
        let load = load(&cluster, &cluster.balanced_account().await?, options).await?;
        Ok(Self { cluster, load })
    }

    pub async fn with(stage: &Stage, spec: Value, options: Options) -> Result<Self> {
        let cluster = Cluster::create(stage, NAME, spec).await?;
        let load = load(&cluster, &cluster.account().await?, options).await?;
        Ok(Self { cluster, load })
    }

    /// Waits until all members are Synced, the cluster is Ready, and all clients are served.
    pub async fn wait_recovered(&self) -> Result<()> {
        self.cluster.synced(0..MEMBERS, RECOVERY_DEADLINE).await?;
        self.cluster.ready(RECOVERY_DEADLINE).await?;
        self.load.wait_served(SOON).await
    }

    /// Sends SIGKILL. Returns the time at which all victims are dead.
    pub async fn kill(&self, victims: Victims, members: impl IntoIterator<Item = u16>) -> Result<Instant> {
        let targets = members.into_iter().map(|member| self.cluster.target(member));
        let targets = try_join_all(targets).await?;
        if victims == Victims::Servers {
            try_join_all(targets.iter().map(|target| process::kill_named(target, SERVER))).await?;
        } else {
            try_join_all(targets.iter().map(process::kill)).await?;
        }
        if victims == Victims::Pods {
            try_join_all(targets.iter().map(|target| self.replace(target))).await?;
        }
        Ok(Instant::now())
    }

    /// Waits until an operation started after `since` is acknowledged. Fails if that takes longer than `within`.
    pub async fn writable(&self, what: &str, since: Instant, within: Duration) -> Result<Duration> {
        let took = self.load.writable(since, RECOVERY_DEADLINE).await.with_context(|| what.to_owned())?;
        println!("    {what}: writable after {took:.1?}");
        ensure!(took <= self.cluster.stage.speed_limit(within), "{what}: writable only after {took:?}");
        Ok(took)
    }

    pub async fn replace(&self, target: &Target) -> Result<()> {
        let pods: Api<Pod> = self.cluster.stage.api();
        pods.delete(&target.pod, &DeleteParams::default().grace_period(0)).await?;
        self.cluster.stage.wait_replaced(&target.pod, &target.uid, SOON).await
    }

    /// Stops the load. Checks that no acknowledged write is missing and that all members have the same data.
    pub async fn finish(self) -> Result<Report> {
        let report = self.load.stop().await?;
        println!("    {}", report.summary());
        check(&self.cluster, &report).await?;
        Ok(report)
    }

    /// Performs the checks of `finish`, then continues the load.
    pub async fn check_and_continue(self) -> Result<Self> {
        let Self { cluster, load } = self;
        let report = load.stop().await?;
        check(&cluster, &report).await?;
        let load = BankLoad::resume(&cluster.account().await?, Options::default(), report).await?;
        load.wait_served(SOON).await?;
        Ok(Self { cluster, load })
    }
}

async fn check(cluster: &Cluster, report: &Report) -> Result<()> {
    report.all_acknowledged()?;
    cluster.equal_everywhere(MEMBERS, &TABLES, SOON).await?;
    bank::check_tables(&cluster.account().await?, report).await
}

/// Starts the load and waits until every client is served.
pub async fn load(cluster: &Cluster, account: &Account, options: Options) -> Result<BankLoad> {
    bank::create_tables(account).await?;
    // Wait until the tables exist on all members: clients may be connected to any of them.
    cluster.equal_everywhere(MEMBERS, &TABLES, SOON).await?;
    let load = BankLoad::start(account, options).await?;
    load.wait_served(SOON).await?;
    Ok(load)
}
