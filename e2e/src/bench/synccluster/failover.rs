//! Kills the leader 20 times and measures how long its partitions are unavailable: on the kind cluster, and with local
//! processes in comparison with etcd. A prober sends requests to the other members every 10 ms.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;
use quartet_client::SyncClient;
use serde_json::{Value, json};

use super::super::rates::seconds;
use super::members::{Members, Program, System};
use crate::endpoint::Endpoint;
use crate::faults::process;
use crate::load::Prober;
use crate::progress::Progress;
use crate::stage::Stage;
use crate::sync_cluster::{Cluster, READY_DEADLINE};
use crate::wait::until;

const ROUNDS: usize = 5;
const KILLS: usize = 20;
const PACE: Duration = Duration::from_millis(10);
const SOON: Duration = Duration::from_secs(30);
const PARTITIONS: u16 = 1;

/// Measures five times how long a new cluster needs to become Ready, then kills leaders of the last one.
pub(super) async fn on_kind(stage: &Stage, progress: &Progress) -> Result<Value> {
    let (mut ready, mut outages) = (Vec::new(), Vec::new());
    let mut create = async |round: usize| {
        let started = Instant::now();
        let created = Cluster::create(stage, &format!("ready-{round}"), json!({"replicas": 3})).await;
        ready.push(started.elapsed());
        created
    };
    for round in 1..ROUNDS {
        // Wait for the pods to end, so that they do not slow down the next round.
        create(round).await?.delete_with_pods(READY_DEADLINE).await?;
    }
    let cluster = create(ROUNDS).await?;
    for _ in 0..KILLS {
        let outage = kill_leader(&cluster).await?;
        progress.note(&format!("unavailable for {outage:.3?}"));
        outages.push(outage);
    }
    Ok(json!({"apply_to_ready": seconds(&ready), "kills": KILLS, "failover": seconds(&outages)}))
}

async fn kill_leader(cluster: &Cluster) -> Result<Duration> {
    let lost = cluster.lose_leader(PACE, process::kill).await?;
    // Replace the pod, because the kubelet delays the restart of a container that was killed repeatedly.
    let pods = cluster.stage.api::<Pod>();
    pods.delete(&lost.target.pod, &DeleteParams::default().grace_period(0)).await?;
    // The resource's Ready condition may be outdated, and another kill would then leave one member of three.
    cluster.stage.wait_pod(&lost.target.pod, Some(&lost.target), READY_DEADLINE).await?;
    cluster.ready(READY_DEADLINE).await?;
    lost.longest_outage()
}

/// The same with local processes of each system.
pub(super) async fn of_processes(programs: &[Program], folder: &Path, progress: &Progress) -> Result<Value> {
    let mut table = Vec::new();
    for program in programs {
        let name = program.system.name();
        let mut members = Members::start(3, program, &folder.join(format!("failover-{name}"))).await?;
        let mut outages = Vec::new();
        for _ in 0..KILLS {
            outages.push(kill_process(&mut members).await.with_context(|| name.to_owned())?);
        }
        let row = json!({"system": name, "kills": KILLS, "failover": seconds(&outages)});
        progress.note(&row.to_string());
        table.push(row);
    }
    Ok(json!(table))
}

async fn kill_process(members: &mut Members) -> Result<Duration> {
    let (addresses, is_etcd) = (members.addresses(), members.system() == System::Etcd);
    let (index, led) =
        until("a leader of every partition", SOON, async || leader(is_etcd, &addresses).await).await?;
    let mut others = addresses;
    others.remove(index);
    let prober = prober(is_etcd, &others)?;
    prober.wait_all_respond(SOON).await?;
    let since = Instant::now();
    members.kill(index);
    until("new leaders", SOON, async || leader(is_etcd, &others).await.map(drop)).await?;
    prober.wait_all_respond(SOON).await?;
    let outages = prober.outages(since);
    drop(prober);
    members.restart(index).await?;
    led.iter()
        .filter_map(|partition| outages.get(partition))
        .max()
        .copied()
        .context("the killed member led no partition")
}

fn prober(is_etcd: bool, others: &[SocketAddr]) -> Result<Prober> {
    let urls: Vec<_> = others.iter().map(|address| format!("http://{address}")).collect();
    if !is_etcd {
        let members: Vec<_> = urls.into_iter().map(Endpoint::without_token).collect();
        return Prober::start(&members, PARTITIONS, PACE);
    }
    let http = quartet_client::http().timeout(Duration::from_secs(10)).build()?;
    Ok(Prober::with(1, PACE, move |_, turn| {
        let put = http.post(format!("{}/v3/kv/put", urls[turn % urls.len()]));
        let put = put.json(&json!({"key": "cHJvYmU=", "value": "cHJvYmU="}));
        async move { put.send().await.is_ok_and(|answer| answer.status().is_success()) }
    }))
}

/// Returns the index of the main leader in `members` and its partitions. Fails if a partition has no leader among them.
async fn leader(is_etcd: bool, members: &[SocketAddr]) -> Result<(usize, Vec<u16>)> {
    let mut led: Vec<Vec<u16>> = Vec::new();
    let http = quartet_client::http().timeout(Duration::from_secs(1)).build()?;
    for address in members {
        let url = format!("http://{address}");
        led.push(if is_etcd {
            let status = http.post(format!("{url}/v3/maintenance/status")).json(&json!({}));
            let status: Value = status.send().await?.json().await?;
            if status["leader"] == status["header"]["member_id"] { vec![0] } else { vec![] }
        } else {
            let status = SyncClient::new(&url)?.timeout(Duration::from_secs(1)).status().await?;
            let own = status.partitions.iter().filter(|partition| partition.leader == Some(status.member));
            own.map(|partition| partition.id).collect()
        });
    }
    let wanted = if is_etcd { 1 } else { usize::from(PARTITIONS) };
    ensure!(led.iter().flatten().count() == wanted, "led: {led:?}");
    led.into_iter().enumerate().max_by_key(|(_, led)| led.len()).context("no members")
}
