//! What Quartet does or permits on purpose never gives up the last copy of a confirmed write.
//!
//! The resource begins with one member, and grows. Its first pod loses its volume as soon as it may be evicted.
//!
//! While a client writes, a seed chooses operations and pods. Each operation begins as soon as Kubernetes or the plugin
//! permits it, so it meets the ones before it half done. `QUARTET_SEED` and `QUARTET_ROUNDS` give other and longer runs.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::try_join;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::Api;
use kube::api::{DeleteParams, EvictParams, PostParams};
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::clients::{Client, Files, GaleraRows, Messages, ShardedRows};
use super::writes::Writes;
use crate::cluster::ready::pod_is_ready;
use crate::faults::target::Target;
use crate::faults::{Fault, hosts, network};
use crate::kubectl::Kubectl;
use crate::paths::Paths;
use crate::scenarios::operator::volume_growth::copy_default_class;
use crate::stage::Stage;
use crate::subject::{Kind, Subject};
use crate::wait::until;

const NAME: &str = "demo";
const DEADLINE: Duration = Duration::from_mins(8);
/// How much later than the others a pod starts. Longer than any election.
const LATE: Duration = Duration::from_secs(25);

#[derive(Clone, Copy, Debug)]
enum Operation {
    /// A node with a local disk is renewed.
    EvictAndLoseVolume,
    EvictAndStartLate,
    ReplaceVolume,
    Restart,
    Scale,
    HibernateAndStartLate,
    ChangeClass,
}

/// Each round has these, in the order of the seed.
const ROUND: [Operation; 9] = [
    Operation::EvictAndLoseVolume,
    Operation::EvictAndLoseVolume,
    Operation::EvictAndLoseVolume,
    Operation::EvictAndStartLate,
    Operation::ReplaceVolume,
    Operation::Restart,
    Operation::Scale,
    Operation::HibernateAndStartLate,
    Operation::ChangeClass,
];

/// Each value is the number of members that may fail.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Size {
    Single = 0,
    Usual = 1,
    Large = 2,
}

/// What differs between the kinds.
pub(super) trait Routine: Client {
    /// Between two pods, so that a copy takes many seconds.
    const KIB_PER_SECOND: u32;
    /// Writes before the first operation.
    const BALLAST: usize = 100;

    /// The fields of the spec for this size.
    fn size(size: Size) -> Value {
        json!({"replicas": 2 * size as u8 + 1})
    }

    /// The pods of the usual size, beginning with that of the single member. One that is listed twice is chosen more often.
    fn pods() -> Vec<String> {
        (0..3).map(|ordinal| format!("{NAME}-{ordinal}")).collect()
    }
}

impl Routine for Messages {
    const KIB_PER_SECOND: u32 = 100;
    const BALLAST: usize = 2000;
}

impl Routine for Files {
    const KIB_PER_SECOND: u32 = 100;
    const BALLAST: usize = 1000;
}

impl Routine for GaleraRows {
    const KIB_PER_SECOND: u32 = 4000;
}

impl Routine for ShardedRows {
    const KIB_PER_SECOND: u32 = 6000;

    /// Only `async` can lose writes to a failover.
    fn size(size: Size) -> Value {
        json!({"replicasPerShard": size as u8, "replication": {"mode": "async"}})
    }

    fn pods() -> Vec<String> {
        let pods = ["shard-0-0", "shard-0-1", "shard-0-0", "shard-0-1", "shard-1-0", "router-0", "router-1"];
        pods.map(|pod| format!("{NAME}-{pod}")).into()
    }
}

pub(super) async fn run<C: Routine>(stage: Stage) -> Result<()> {
    let mut spec = C::spec();
    for (field, value) in C::size(Size::Single).as_object().into_iter().flatten() {
        spec[field] = value.clone();
    }
    let cluster = Subject::<C::Kind>::create_within(&stage, NAME, spec, DEADLINE).await?;

    let client = C::new(&cluster).await?;
    let write = async |number| client.write(number).await;
    let mut writes = Writes::new(&cluster).with_outage_max(DEADLINE);
    writes.fill(C::BALLAST, write).await?;

    let slow = network::slow_between_pods(&stage.client, C::KIB_PER_SECOND).await?;
    let ending = Cell::new(false);
    let operations = async {
        Box::pin(Team::<C>::new(&cluster).await?.work()).await?;
        ending.set(true);
        Ok(())
    };
    try_join!(Box::pin(operations), Box::pin(writes.run(&ending, write)))?;
    for fault in slow {
        fault.heal().await?;
    }

    client.check(&cluster, &writes).await?;
    let classes = Api::<StorageClass>::all(stage.client.clone());
    Ok(classes.delete(&stage.namespace, &DeleteParams::default()).await.map(drop)?)
}

/// A platform team that is in a hurry.
struct Team<'a, C: Routine> {
    cluster: &'a Subject<C::Kind>,
    kubectl: Kubectl,
    random: Xoshiro256PlusPlus,
    size: Size,
    /// Each ends the cordon of a host.
    late_hosts: JoinSet<Result<()>>,
}

impl<'a, C: Routine> Team<'a, C> {
    async fn new(cluster: &'a Subject<C::Kind>) -> Result<Self> {
        let seed = setting("QUARTET_SEED")?;
        println!("    QUARTET_SEED={seed}");
        copy_default_class(&cluster.stage, &cluster.stage.namespace, None).await?;

        Ok(Self {
            cluster,
            kubectl: Kubectl::for_stage(&Paths::find()?, &cluster.stage).await?,
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            size: Size::Usual,
            late_hosts: JoinSet::new(),
        })
    }

    /// Ends when the resource is Ready with its usual size.
    async fn work(mut self) -> Result<()> {
        let began = Instant::now();
        self.cluster.change(C::size(self.size)).await?;
        // A single member has no budget.
        self.cluster.wait_status("the growth", DEADLINE, |_| Ok(())).await?;
        Box::pin(self.begin(Operation::EvictAndLoseVolume, &C::pods()[0]))
            .await
            .context("after the growth")?;
        println!("    {:>4} s  grown, and the first volume lost", began.elapsed().as_secs());

        for _ in 0..setting("QUARTET_ROUNDS")? {
            let mut left = ROUND.to_vec();
            while !left.is_empty() {
                let operation = self.take(&mut left)?;
                let pod = self.take(&mut C::pods())?;
                let step = format!("{operation:?} with {pod}");
                Box::pin(self.begin(operation, &pod)).await.context(step.clone())?;
                println!("    {:>4} s  {step}", began.elapsed().as_secs());
            }
        }

        self.cluster.change(C::size(Size::Usual)).await?;
        while let Some(uncordoned) = self.late_hosts.join_next().await {
            uncordoned??;
        }
        // The status may be from before the last operation.
        for pod in C::pods() {
            self.serving(&pod).await?;
        }
        self.cluster.ready(DEADLINE).await.map(drop)
    }

    fn take<T>(&mut self, from: &mut Vec<T>) -> Result<T> {
        let index = self.random.next_u64() % u64::try_from(from.len())?;
        Ok(from.remove(usize::try_from(index)?))
    }

    async fn begin(&mut self, operation: Operation, pod: &str) -> Result<()> {
        let stage = &self.cluster.stage;
        match operation {
            Operation::EvictAndLoseVolume => {
                let cordon = self.evict(pod).await?;
                let claims = stage.api::<PersistentVolumeClaim>();
                claims.delete(&format!("data-{pod}"), &DeleteParams::default()).await?;
                cordon.heal().await
            }
            Operation::EvictAndStartLate => {
                let cordon = self.evict(pod).await?;
                self.end_later(cordon);
                Ok(())
            }
            Operation::ReplaceVolume => self.replace_volume(pod).await,
            Operation::Restart => {
                let (kind, value) = (C::Kind::title(), self.random.next_u64());
                let annotate =
                    format!("kubectl annotate {kind}/{NAME} quartet.dev/restart={value} --overwrite");
                self.kubectl.shell(&annotate).await.map(drop)
            }
            Operation::Scale => {
                self.size = if self.size == Size::Usual { Size::Large } else { Size::Usual };
                self.cluster.change(C::size(self.size)).await
            }
            Operation::HibernateAndStartLate => self.hibernate(pod).await,
            Operation::ChangeClass => {
                self.cluster.change(json!({"storage": {"storageClassName": stage.namespace}})).await
            }
        }
    }

    /// Waits until the pod is ready. Nothing protects the volume of another pod, because it may be lost already.
    async fn serving(&self, pod: &str) -> Result<Target> {
        until(&format!("{pod} to be ready"), DEADLINE, async || self.target_if_ready(pod).await).await
    }

    async fn target_if_ready(&self, pod: &str) -> Result<Target> {
        let live = self.cluster.stage.api::<Pod>().get(pod).await?;
        ensure!(pod_is_ready(&live) && live.metadata.deletion_timestamp.is_none(), "it is not ready");
        Target::of(&live)
    }

    /// Returns the cordon of its host. That begins only with the eviction, because the budget may wait for another pod there.
    async fn evict(&self, pod: &str) -> Result<Fault> {
        let stage = &self.cluster.stage;
        let post_options = PostParams { dry_run: true, ..PostParams::default() };
        let trial = EvictParams { post_options, ..EvictParams::default() };

        until(&format!("the budget to allow the eviction of {pod}"), DEADLINE, async || {
            stage.api::<Pod>().evict(pod, &trial).await?;
            let cordon = hosts::cordon(&stage.client, &self.target_if_ready(pod).await?.host).await?;
            self.target_if_ready(pod).await?;
            stage.api::<Pod>().evict(pod, &EvictParams::default()).await?;
            Ok(cordon)
        })
        .await
    }

    async fn replace_volume(&self, pod: &str) -> Result<()> {
        self.serving(pod).await?;
        let commands = format!(
            "volume=$(kubectl get pvc data-{pod} -o jsonpath={{.spec.volumeName}})
            kubectl quartet replace-volume {pod} --yes --no-wait --timeout 8m
            kubectl patch pv $volume -p 'spec: {{persistentVolumeReclaimPolicy: Delete}}'"
        );
        self.kubectl.shell(&commands).await.map(drop)
    }

    async fn hibernate(&mut self, late_pod: &str) -> Result<()> {
        let host = self.serving(late_pod).await?.host;
        self.cluster.change(json!({"hibernated": true})).await?;
        self.cluster.condition("Available", "False", "Hibernated", DEADLINE).await?;

        let cordon = hosts::cordon(&self.cluster.stage.client, &host).await?;
        self.cluster.change(json!({"hibernated": false})).await?;
        self.end_later(cordon);
        Ok(())
    }

    /// A pod cannot leave the host of its volume, so it starts only then.
    fn end_later(&mut self, cordon: Fault) {
        self.late_hosts.spawn(async move {
            tokio::time::sleep(LATE).await;
            cordon.heal().await
        });
    }
}

/// A number from the environment. The default is 1.
fn setting(name: &str) -> Result<u64> {
    std::env::var(name)
        .map_or(Ok(1), |text| text.trim().parse().with_context(|| format!("{name} must be a number")))
}
