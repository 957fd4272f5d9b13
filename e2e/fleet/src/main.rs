//! Measures the operator with more resources than pods fit on one machine, and prints the result as JSON.
//!
//! The operator, the console, the API server and etcd are real, and listen on loopback. Controllers, kubelets and members are simulated.

mod api;
mod members;
mod servers;
mod workloads;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;
// Only their features are needed, as Cargo.toml explains.
use {fantoccini as _, png as _};

use crate::servers::{Program, Servers};
use crate::workloads::Workloads;

const KINDS: [&str; 4] = ["GaleraCluster", "SyncCluster", "StorageCluster", "ShardedDatabase"];
const PER_NAMESPACE: u32 = 20;
/// Within this time, the operator checks every resource.
const ROUND: Duration = Duration::from_secs(12);

/// Measures the operator with simulated members.
#[derive(Parser)]
struct Options {
    /// The program quartet-operator
    #[arg(long)]
    operator: PathBuf,
    #[arg(long, default_value = "kube-apiserver")]
    api_server: PathBuf,
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// Number of resources, of the four kinds in turn
    #[arg(long, env = "QUARTET_RESOURCES", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=4000))]
    resources: u32,
    /// Duration of the measurement without changes
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    idle_seconds: u64,
    /// Folder for the logs of the programs
    #[arg(long, default_value = "target/bench/fleet")]
    logs: PathBuf,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let (options, maximum) = (Options::parse(), getrlimit(Resource::Nofile).maximum);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let mut stop = signal(SignalKind::terminate())?;
    let servers = Servers::start(&options).await?;
    let workloads = Workloads::new(servers.api.clone());
    tokio::select! {
        result = Box::pin(measure(&options, &servers, &workloads)) => println!("{:#}", result?),
        ended = Box::pin(workloads.run()) => ended?,
        _ = stop.recv() => {}
    }
    Ok(())
}

async fn measure(options: &Options, servers: &Servers, workloads: &Workloads) -> Result<Value> {
    create(servers, options.resources).await?;
    sleep(ROUND).await;
    let idle = usage(servers, options.resources, Duration::from_secs(options.idle_seconds)).await?;
    eprintln!("idle: {idle}");
    let crashing = workloads.silence_a_third(3);
    sleep(ROUND).await;
    let silent = usage(servers, options.resources, ROUND).await?;
    let mut slowest = 0.0;
    for set in crashing {
        let crashed = Instant::now();
        set.crash();
        workloads.set_ready(&set, false).await?;
        let permitted = until(async || set.started_at().context("no permission to bootstrap")).await?;
        slowest = permitted.duration_since(crashed).as_secs_f64().max(slowest);
        workloads.set_ready(&set, true).await?;
    }
    Ok(json!({
        "resources": options.resources, "idle": idle, "a_third_silent": silent, "permission_worst_seconds": slowest,
    }))
}

/// Creates the resources of one namespace after the other, and waits until they are Ready.
async fn create(Servers { api, .. }: &Servers, count: u32) -> Result<()> {
    let annotations = json!({"storageclass.kubernetes.io/is-default-class": "true"});
    let class = json!({"metadata": {"name": "standard", "annotations": annotations}, "provisioner": "none"});
    api.create("/apis/storage.k8s.io/v1/storageclasses", &class).await?;
    for first in (0..count).step_by(PER_NAMESPACE as usize) {
        let (namespace, end) = (format!("team-{first}"), count.min(first + PER_NAMESPACE));
        api.create("/api/v1/namespaces", &json!({"metadata": {"name": namespace}})).await?;
        let core = format!("/api/v1/namespaces/{namespace}");
        api.create(&format!("{core}/serviceaccounts"), &json!({"metadata": {"name": "default"}})).await?;
        let mut paths = Vec::new();
        for (number, kind) in (first..end).zip(KINDS.into_iter().cycle()) {
            let spec = match kind {
                "SyncCluster" | "StorageCluster" => json!({}),
                _ => json!({"databases": [{"name": "app"}], "users": [{"name": "app", "database": "app"}]}),
            };
            let metadata = json!({"name": format!("r{number}")});
            let resource = json!({"apiVersion": "quartet.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec});
            let path = format!("/apis/quartet.dev/v1alpha1/namespaces/{namespace}/{}s", kind.to_lowercase());
            api.create(&path, &resource).await?;
            paths.push(format!("{path}/r{number}"));
        }
        for path in paths {
            until(async || api.has_condition(&path, "Ready").await).await?;
        }
        eprintln!("{end} resources are Ready");
    }
    Ok(())
}

/// What the operator uses in this time, and under `console` what the console uses without visitors.
async fn usage(servers: &Servers, resources: u32, time: Duration) -> Result<Value> {
    let (mut operator, console) = tokio::try_join!(
        usage_of(servers, &servers.operator, resources, time),
        usage_of(servers, &servers.console, resources, time),
    )?;
    operator["console"] = console;
    Ok(operator)
}

async fn usage_of(servers: &Servers, program: &Program, resources: u32, time: Duration) -> Result<Value> {
    let reads = servers.reads(program)?;
    ensure!(reads > 0.0, "the API server has logged no read");
    let cpu_seconds = program.cpu_seconds()?;
    let started = Instant::now();

    sleep(time).await;
    let seconds = started.elapsed().as_secs_f64();
    let millicores = (program.cpu_seconds()? - cpu_seconds) / seconds * 1000.0;
    let reads_per_minute = (servers.reads(program)? - reads) / seconds * 60.0;
    Ok(json!({
        "millicores": millicores,
        "reads_per_minute": reads_per_minute,
        "reads_per_resource_and_minute": reads_per_minute / f64::from(resources),
        "resident_mib": program.memory_mib("VmRSS:")?,
        "highest_resident_mib": program.memory_mib("VmHWM:")?,
    }))
}

/// Repeats an attempt for at most five minutes.
async fn until<T>(attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match attempt().await {
            Err(_) if started.elapsed() < Duration::from_mins(5) => sleep(Duration::from_millis(250)).await,
            result => return result,
        }
    }
}
