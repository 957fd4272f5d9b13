//! `cargo e2e up`: creates a kind cluster with the operator on a fresh machine.

use anyhow::{Context, Result, ensure};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{Api, Client, ResourceExt};

use crate::args::Up;
use crate::cluster::images::{self, Image, Images};
use crate::cluster::servers::{MARIADB_11_8, POSTGRES_17, POSTGRES_18};
use crate::cluster::{self, install, kind, routes};
use crate::machine::{self, lock::RunLock, rust, tools};
use crate::needs::{self, Work};
use crate::paths::Paths;
use crate::progress::Progress;

/// The cluster that scenarios run on.
#[derive(Clone)]
pub struct TestCluster {
    pub client: Client,
    /// None with `--existing`: its images must not be changed.
    pub images: Option<Images>,
}

pub async fn run(paths: &Paths, progress: &Progress, options: &Up) -> Result<()> {
    let _lock = RunLock::take(paths).await?;
    needs::check(paths, progress, Work::Cluster, options).await?;
    let newer = if options.existing { &[][..] } else { &[POSTGRES_17, MARIADB_11_8, POSTGRES_18] };
    let building = async {
        // That of 18 may need the image of 15. Errors are shown below.
        for server in newer.iter().filter(|server| **server != POSTGRES_18) {
            server.build(paths, progress).await.ok();
        }
        Ok(())
    };
    let (TestCluster { client, .. }, ()) =
        tokio::try_join!(Box::pin(start(paths, progress, options)), Box::pin(building))?;
    for server in newer {
        if let Err(error) = Box::pin(server.provide(paths, progress)).await {
            progress
                .note(&format!("no image for a {} of version {}: {error:#}", server.kind, server.version));
        }
    }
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
        "      {kubectl} get quartet
      {kubectl} get pods -o wide
      {kubectl} -n {operator} logs deploy/quartet-operator
    The web console, and its token:
      {kubectl} -n {operator} port-forward svc/quartet-console 8080
      {kubectl} -n {operator} get secret quartet-console -o jsonpath='{{.data.token}}' | base64 -d
    kubectl, helm and kind are in {} if they were not installed already.",
        paths.bin().display()
    );
    Ok(())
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
    if options.existing {
        return Ok(TestCluster { client: existing(paths, progress).await?, images: None });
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
    Ok(TestCluster { client, images: Some(images) })
}

async fn programs(paths: &Paths, progress: &Progress, options: &Up) -> Result<[Image; 3]> {
    let profile = if options.release { rust::RELEASE } else { rust::QUICK };
    let built =
        async { Ok((images::programs(paths, progress, profile).await?, "programs compiled".to_owned())) };
    progress.step("static binaries", built).await
}

/// Creates the cluster, and loads the images of the databases into it.
async fn cluster_with_databases(paths: &Paths, progress: &Progress, options: &Up) -> Result<[Image; 4]> {
    let image = options.node_image.as_deref();
    let hosts = progress.step("kind cluster", async {
        kind::prepare(paths, progress, image).await?;
        let done = kind::ensure(paths, progress, image).await?;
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
            let crds = Api::<CustomResourceDefinition>::all(client.clone());
            for (_, crd) in quartet_crds::all() {
                let name = crd.name_any();
                let found = crds.get_opt(&name).await.context("get the CRDs")?;
                ensure!(found.is_some(), "CRD {name} not found; install the chart first");
            }
            Ok((client, "CRDs are installed".to_owned()))
        })
        .await
}
