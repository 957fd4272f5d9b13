//! `cargo e2e up`: creates a kind cluster with the operator on a fresh machine.

use anyhow::{Context, Result, ensure};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{Api, Client, ResourceExt};

use crate::args::Up;
use crate::cluster::images::{self, Image, Images};
use crate::cluster::servers::{MARIADB_11_8, POSTGRES_17, POSTGRES_18};
use crate::cluster::{self, install, kind, routes};
use crate::machine::{self, lock::RunLock, plugin, tools};
use crate::needs::{self, Work};
use crate::objects;
use crate::paths::Paths;
use crate::progress::Progress;

/// The cluster that scenarios run on.
#[derive(Clone)]
pub struct TestCluster {
    pub client: Client,
    /// None with `--existing`: its images must not be changed.
    pub images: Option<Images>,
    /// Whether the programs are expected to be as fast as the docs say.
    pub is_optimized: bool,
}

pub async fn run(paths: &Paths, progress: &Progress, options: &Up) -> Result<()> {
    let _lock = RunLock::take(paths).await?;
    needs::check(paths, progress, Work::Cluster, options).await?;
    let TestCluster { client, .. } = Box::pin(start(paths, progress, options)).await?;
    // Only scenarios need them, but they are useful for trying things by hand.
    if !options.existing
        && machine::is_root()
        && let Err(error) = routes::ensure(paths, &client).await
    {
        progress.note(&format!("no routes to pods and Services: {error:#}"));
    }
    install::samples(paths, progress, &client).await?;
    progress.finish("the cluster is ready. Useful commands:");
    let context = if options.existing { String::new() } else { format!(" --context {}", cluster::CONTEXT) };
    let (kubectl, operator) = (format!("kubectl{context}"), cluster::OPERATOR_NAMESPACE);
    println!(
        "      export PATH=\"$PATH:{}\"    # the plugin; kubectl, helm and kind if they were missing
      {kubectl} get quartet
      kubectl quartet status sharded/store{context}
      {kubectl} get pods -o wide
      {kubectl} -n {operator} logs deploy/quartet-operator
    The web console, and its token:
      {kubectl} -n {operator} port-forward svc/quartet-console 8080
      {kubectl} -n {operator} get secret quartet-console -o jsonpath='{{.data.token}}' | base64 -d",
        paths.bin().display()
    );
    if !options.existing {
        Box::pin(other_versions(paths, progress)).await;
    }
    Ok(())
}

async fn other_versions(paths: &Paths, progress: &Progress) {
    println!("==> images of other server versions; the samples do not need them, and Ctrl-C skips them");
    let servers = [POSTGRES_17, MARIADB_11_8, POSTGRES_18];
    // Only the builds run at the same time, because all loads use one archive. `provide` reports their errors.
    futures::future::join_all(servers.map(|server| server.build(paths, progress))).await;
    for server in servers {
        if let Err(error) = server.provide(paths, progress).await {
            progress
                .note(&format!("no image for a {} of version {}: {error:#}", server.kind, server.version));
        }
    }
    progress.finish("done");
}

/// Creates the cluster with the operator, and connects this machine to its pods. The caller holds the lock.
pub async fn bring_up(paths: &Paths, progress: &Progress, options: &Up) -> Result<TestCluster> {
    needs::check(paths, progress, Work::Scenarios, options).await?;
    let test_cluster = start(paths, progress, options).await?;
    let client = &test_cluster.client;
    if options.existing {
        routes::reach_services(client).await?;
    } else {
        let routes = async { Ok(((), format!("{} routes", routes::ensure(paths, client).await?))) };
        progress.step("routes to pods and services", routes).await?;
    }
    Ok(test_cluster)
}

/// Builds everything that the cluster needs, without starting it. Docker must be running.
pub async fn prepare(paths: &Paths, progress: &Progress, options: &Up) -> Result<()> {
    let hosts = Box::pin(kind::prepare(paths, progress, options.node_image.as_deref()));
    let databases = Box::pin(images::databases(paths, progress));
    tokio::try_join!(hosts, databases, Box::pin(programs(paths, progress, options))).map(drop)
}

async fn start(paths: &Paths, progress: &Progress, options: &Up) -> Result<TestCluster> {
    let is_optimized = options.profile() != machine::rust::DEV;
    if options.existing {
        return Ok(TestCluster { client: existing(paths, progress).await?, images: None, is_optimized });
    }
    // Compiling takes longest, so all else is done meanwhile.
    let (programs, databases) = tokio::try_join!(
        Box::pin(programs(paths, progress, options)),
        Box::pin(cluster_with_databases(paths, progress, options))
    )?;
    let images = progress
        .step("images", async {
            let loads = images::load(paths, progress, &programs).await?;
            let images = Images::new(programs, databases);
            images::tag_as_released(&images.of_chart().map(|(_, image)| image)).await?;
            let done = format!("{}, {}; loaded into {loads} hosts", images.operator, images.node);
            Ok((images, done))
        })
        .await?;
    let client = cluster::client(Some(cluster::CONTEXT)).await?;
    install::operator(paths, progress, &client, &images).await?;
    images::prune(&images.of_chart().map(|(_, image)| image)).await?;
    Ok(TestCluster { client, images: Some(images), is_optimized })
}

async fn programs(paths: &Paths, progress: &Progress, options: &Up) -> Result<[Image; 2]> {
    let profile = options.profile();
    let built = async {
        let images = images::programs(paths, progress, profile).await?;
        plugin::install(paths).await?;
        Ok((images, "programs compiled".to_owned()))
    };
    progress.step("static binaries", built).await
}

/// Creates the cluster, and loads the images of the databases into it.
async fn cluster_with_databases(paths: &Paths, progress: &Progress, options: &Up) -> Result<[Image; 3]> {
    let image = options.node_image.as_deref();
    let hosts = progress.step("kind cluster", async {
        kind::prepare(paths, progress, image).await?;
        let done = kind::ensure(paths, progress, options).await?;
        kind::start_only_on_request().await?;
        Ok(((), done))
    });
    let ((), databases) = tokio::try_join!(Box::pin(hosts), Box::pin(images::databases(paths, progress)))?;
    images::load(paths, progress, &databases).await?;
    Ok(databases)
}

/// Checks the cluster of `--existing`, and changes nothing in it.
async fn existing(paths: &Paths, progress: &Progress) -> Result<Client> {
    progress
        .step("cluster of the current context", async {
            let client = cluster::client(None).await.context("--existing uses the current context")?;
            tools::ensure(paths, progress, tools::Need::Only("kubectl")).await?;
            plugin::install(paths).await?;
            let crds = Api::<CustomResourceDefinition>::all(client.clone());
            for crd in objects::documents(&objects::read_folder(&paths.checkout().join("crds"))?)? {
                let name = crd.name_any();
                let found = crds.get_opt(&name).await.context("get the CRDs")?;
                ensure!(found.is_some(), "CRD {name} not found; install the chart first");
            }
            Ok((client, "CRDs are installed".to_owned()))
        })
        .await
}
