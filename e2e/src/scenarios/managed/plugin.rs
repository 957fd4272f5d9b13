//! `kubectl quartet`. The scenarios `remedies-…` and `quorum-recovered` use it in emergencies.

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::all_kinds::{AllKinds, Data};
use crate::kubectl::Kubectl;
use crate::machine::packages;
use crate::paths::Paths;
use crate::stage::Stage;

pub(super) async fn all_commands(stage: Stage) -> Result<()> {
    let paths = Paths::find()?;
    for clients in [packages::POSTGRES, packages::MARIADB_CLIENT, packages::REDIS_TOOLS] {
        packages::install(&paths, clients).await?;
    }
    let kubectl = Kubectl::for_stage(&paths, &stage).await?;
    let run = async |line: &str| kubectl.shell(&format!("kubectl quartet {line}")).await;
    let expect = async |line: &str, wanted: &str| {
        let output = run(line).await?;
        ensure!(output.contains(wanted), "{line}: {wanted:?} is missing in {output}");
        Ok(())
    };
    let all = AllKinds::apply(&stage, &json!({})).await?;
    all.storage.change(json!({"s3": {"buckets": [{"name": "backups"}], "keys": [{"name": "app"}]}})).await?;
    let mut data = Box::pin(Data::fill(&all)).await?;

    for resource in ["SyncCluster/demo", "storage files", "galera/shop", "shardeddatabases/store"] {
        expect(&format!("status {resource}"), "Available").await?;
    }
    expect("connect sharded/store -- -Atc 'SELECT 6 * 7'", "42").await?;
    expect("connect galera/shop -- -Ne 'SELECT 6 * 7'", "42").await?;
    expect("connect sync/demo -- INCRBY answer 42", "42").await?;

    let claims = all.galera.claims().await?;
    for (line, why) in [
        ("replace-volume shop-2", "use --yes"),
        ("backup sync/demo", "spec.backup"),
        ("promote demo-0", "lost quorum"),
    ] {
        let error = run(line).await.err().with_context(|| format!("{line} was not refused"))?;
        ensure!(format!("{error:#}").contains(why), "{line}: {error:#}");
    }
    ensure!(all.galera.claims().await? == claims, "a volume was replaced without consent");

    all.sync
        .change(json!({"backup": {"s3": {"bucket": "backups", "secretRef": {"name": "files-s3-app"}}}}))
        .await?;
    expect("backup sync/demo", "is complete").await?;
    let replica = format!("store-shard-0-{}", u8::from(all.sharded.primary(0).await?.pod.ends_with("-0")));
    let changes = async {
        run(&format!("promote {replica} --yes")).await?;
        ensure!(all.sharded.primary(0).await?.pod == replica, "{replica} is not the primary");
        expect("restart sync/demo --yes", "has restarted").await?;
        let volume = kubectl.shell("kubectl get pvc data-shop-2 -o jsonpath={.spec.volumeName}").await?;
        expect("replace-volume shop-2 --yes", "is Ready").await?;
        ensure!(all.galera.claims().await? != claims, "no volume was replaced");
        // This fails if the old volume was not kept.
        kubectl
            .shell(&format!("kubectl patch pv {volume} -p 'spec: {{persistentVolumeReclaimPolicy: Delete}}'"))
            .await
            .map(drop)
    };
    Box::pin(data.write_during(changes)).await?;

    let password = all.sharded.secret_value("store-app", "password").await?;
    kubectl.shell(&format!("kubectl annotate pod {replica} example.com/leak={password}")).await?;
    expect("report sharded/store --output /dev/stdout", "example.com/leak: [redacted]").await?;
    Box::pin(data.check()).await
}
