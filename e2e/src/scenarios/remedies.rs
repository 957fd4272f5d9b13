//! Follows the remedies of docs/operations.md. Their commands are read from the page.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::{TryFutureExt, try_join_all};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use quartet_client::storage::StorageClient;
use serde_json::{Value, json};

use super::Scenario;
use super::backup::{Bucket, steps};
use super::operator::volume_growth::copy_default_class;
use super::sync_cluster::held_locks::HeldLocks;
use crate::faults::{hosts, process};
use crate::kubectl::Kubectl;
use crate::paths::Paths;
use crate::stage::Stage;
use crate::storage_cluster::Uploaded;
use crate::subject::is;
use crate::told::Told;
use crate::wait::until;
use crate::{manual, sharded_database, storage_cluster, sync_cluster};

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    "remedies-routers" = routers, on_kind:
        "the routers' volumes deleted: the same primary continues; with its volume, too: the user chooses the replica";
    "remedies-lost-shard" = lost_shard, on_kind:
        "the volumes of the router and of a whole shard lost: it starts empty only on request, the other keeps its rows";
    "remedies-lost-files" = lost_files, series("remedies-files"), on_kind:
        "a volume with the only copies of files is replaced and attached again: all files return";
    "remedies-upload-again" = upload_again, series("remedies-files"), on_kind:
        "lost files are uploaded again from a restored backup, and then deleted: no copy is missing";
    "remedies-cancel-shrink" = cancel_shrink, series("remedies-files"), on_kind:
        "scaling down waits for a member with the only copies of files, and is cancelled: it keeps its volume";
    "remedies-foreign-volumes" = foreign_volumes, on_kind:
        "starting again, a wrong volume and a wrong number of partitions delete no data; a restored claim is used";
    "remedies-other-class" = other_class, on_kind:
        "a volume that cannot grow moves to another StorageClass; three replacements at once lose no lock";
    "remedies-single-member" = single_member, on_kind:
        "the only member of a StorageCluster moves to another class, with few permissions; two members are refused";
    "remedies-lost-host" = lost_host, on_kind, exclusive:
        "a host that is off gets the taint: its pod is replaced, and its volume is kept";
};

const OPERATIONS: &str = "docs/operations.md";
const DEADLINE: Duration = Duration::from_mins(3);

/// A person with the manual and a shell.
struct Admin {
    stage: Stage,
    paths: Paths,
    kubectl: Kubectl,
}

impl Admin {
    async fn new(stage: &Stage) -> Result<Self> {
        let paths = Paths::find()?;
        Ok(Self { stage: stage.clone(), kubectl: Kubectl::for_stage(&paths, stage).await?, paths })
    }

    async fn run(&self, commands: &str) -> Result<()> {
        self.kubectl.shell(&format!("export QUARTET_YES=1 QUARTET_NO_WAIT=1\n{commands}")).await.map(drop)
    }

    async fn follow(&self, heading: &str, variables: &str) -> Result<()> {
        println!("    {heading}: {variables}");
        let commands = manual::block_after(&self.paths, OPERATIONS, &format!("# {heading}\n"))?;
        self.run(&format!("{variables}\n{commands}")).await
    }

    async fn volume_of(&self, pod: &str) -> Result<String> {
        let claim = self.stage.api::<PersistentVolumeClaim>().get(&format!("data-{pod}")).await?;
        claim.spec.and_then(|spec| spec.volume_name).context("the claim is not bound")
    }

    /// Returns the old volume.
    async fn replace(&self, pod: &str) -> Result<String> {
        self.replace_with(pod, "").await
    }

    /// Does not wait for the other members.
    async fn lose(&self, pod: &str) -> Result<String> {
        self.replace_with(pod, "export QUARTET_ACCEPT_LOSS=true;").await
    }

    async fn replace_with(&self, pod: &str, variables: &str) -> Result<String> {
        let old = self.volume_of(pod).await?;
        let uid = self.stage.api::<Pod>().get(pod).await?.uid().context("no UID")?;
        self.follow("Replace a volume", &format!("{variables}POD={pod}")).await?;
        until("another volume", DEADLINE, async || {
            ensure!(self.volume_of(pod).await? != old, "{pod} still has the volume {old}");
            Ok(())
        })
        .await?;
        self.stage.wait_replaced(pod, &uid, DEADLINE).await?;
        Ok(old)
    }

    /// Returns the volume that the pod had before.
    async fn attach(&self, pod: &str, volume: &str) -> Result<String> {
        self.follow("Attach a volume again", &format!("PV={volume}")).await?;
        let (before, now) = (self.replace(pod).await?, self.volume_of(pod).await?);
        ensure!(now == volume, "{pod} has the volume {now}, not {volume}");
        Ok(before)
    }

    /// Also those of earlier runs. Volumes in use are deleted with the namespace.
    async fn delete_kept_volumes(&self) -> Result<()> {
        let all =
            Api::<PersistentVolume>::all(self.stage.client.clone()).list(&ListParams::default()).await?;
        for volume in all {
            let spec = json!(volume.spec);
            if spec["claimRef"]["namespace"] == self.stage.namespace
                && spec["persistentVolumeReclaimPolicy"] == "Retain"
            {
                self.follow("Delete a kept volume", &format!("PV={}", volume.name_any())).await?;
            }
        }
        Ok(())
    }
}

/// First all routers lose their volumes. Then two of them do, together with the primary.
async fn routers(stage: Stage) -> Result<()> {
    let admin = Admin::new(&stage).await?;
    let spec = json!({
        "shards": 1, "replicasPerShard": 1, "storage": {"size": "512Mi"},
        "databases": [{"name": "app", "initSql": "CREATE TABLE data (id bigint PRIMARY KEY, value text)"}],
        "sharding": [{"table": "data", "column": "id", "hash": {}}],
        "users": [{"name": "app", "database": "app"}],
    });
    let cluster = sharded_database::Cluster::create(&stage, "store", spec).await?;
    let (mut client, mut confirmed, mut next) = (cluster.client("store").await?, Vec::new(), 1);
    client.write_on(&mut confirmed, &mut next, Instant::now(), DEADLINE).await?;
    let before = cluster.status().await?.shards.remove(0);

    let (selector, began) = ("-l app.kubernetes.io/component=router", Instant::now());
    admin
        .run(&format!(
            "kubectl delete pvc data-store-router-{{0,1,2}} --wait=false; kubectl delete pod {selector}"
        ))
        .await?;
    let rebuilt = cluster.wait_status("the same primary in a higher term", DEADLINE, |status| {
        let shard = status.shards.first().context("no shard")?;
        ensure!(status.former_cluster_ids.len() == 1, "former groups: {:?}", status.former_cluster_ids);
        ensure!(shard.term > before.term && shard.primary == before.primary, "{shard:?}");
        Ok(())
    });
    rebuilt.await?;
    cluster.ready(DEADLINE).await?;
    let took = client.write_on(&mut confirmed, &mut next, began, DEADLINE).await?;
    println!("    all volumes of the routers deleted: Ready and writable after {took:.1?}");

    // The operator must not repair one loss before the next.
    cluster.change(json!({"paused": true})).await?;
    cluster.condition("Ready", "Unknown", "Paused", DEADLINE).await?;
    let primary = cluster.primary(0).await?.pod;
    tokio::try_join!(admin.lose("store-router-0"), admin.lose("store-router-1"))?;
    admin.lose(&primary).await?;
    cluster.change(json!({"paused": false})).await?;
    let replica = u8::from(primary.ends_with("-0"));
    let hint = format!("store-shard-0-{replica} is the most advanced replica");
    let asked = cluster.wait_status("the request to choose a primary", DEADLINE, |status| {
        ensure!(status.conditions.iter().any(|it| it.message.contains(&hint)), "no message says {hint:?}");
        Ok(())
    });
    asked.await?;
    let choose =
        manual::block_after(&admin.paths, "docs/sharded-database/operations.md", "choose another primary")?;
    admin.run(&choose.replace("shard-0-1", &format!("shard-0-{replica}"))).await?;
    cluster.ready(DEADLINE).await?;
    let rows = until("the rows", DEADLINE, async || client.rows("SELECT id FROM data").await).await?;
    ensure!(
        confirmed.iter().all(|id| rows.contains(&id.to_string())),
        "{rows:?} lacks some of {confirmed:?}"
    );
    admin.delete_kept_volumes().await
}

async fn lost_shard(stage: Stage) -> Result<()> {
    let admin = Admin::new(&stage).await?;
    let range = json!([{"shard": 0, "from": 1, "to": 6}, {"shard": 1, "from": 6}]);
    let spec = json!({
        "shards": 2, "replicasPerShard": 0, "router": {"replicas": 1}, "storage": {"size": "512Mi"},
        "databases": [{"name": "app", "initSql": "CREATE TABLE data (id bigint PRIMARY KEY)"}],
        "sharding": [{"table": "data", "column": "id", "range": range}],
        "users": [{"name": "app", "database": "app"}],
    });
    let cluster = sharded_database::Cluster::create(&stage, "store", spec.clone()).await?;
    let rows = async |service, sql| {
        until(sql, DEADLINE, async || cluster.client(service).await?.rows(sql).await).await
    };
    rows("store", "INSERT INTO data VALUES (1) ON CONFLICT DO NOTHING").await?;
    admin.replace("store-shard-1-0").await?;
    admin.replace("store-router-0").await?;
    cluster.condition_message("Ready", "False", "DataLost", &["store-shard-1"], DEADLINE).await?;
    // The empty volume has learned from the old router that the shard had data.
    admin.replace("store-shard-1-0").await?;
    cluster.delete_with_pods(DEADLINE).await?;
    sharded_database::Cluster::create(&stage, "store", spec).await?;
    let left = rows("store-shard-0", "SELECT id FROM data").await?;
    ensure!(left == ["1"], "the other shard has {left:?}");
    admin.delete_kept_volumes().await
}

async fn other_class(stage: Stage) -> Result<()> {
    let admin = Admin::new(&stage).await?;
    let spec = json!({"replicas": 1, "storage": {"size": "64Mi"}});
    let cluster = sync_cluster::Cluster::create(&stage, "demo", spec).await?;
    let locks = HeldLocks::acquire(&cluster, Duration::from_hours(1)).await?;

    let class = &stage.namespace;
    let change = async |class: &str| {
        let variables = format!("RESOURCE=synccluster/demo CLASS={class} SIZE=128Mi");
        admin.follow("Move to another StorageClass", &variables).await
    };
    change("missing").await?;
    cluster.condition("Accepted", "False", "StorageClassNotFound", DEADLINE).await?;
    copy_default_class(&stage, class, None).await?;
    change(class).await?;
    cluster.change(json!({"replicas": 3})).await?;
    cluster.ready(DEADLINE).await?;
    let old = ["yet: demo-0."];
    cluster.condition_message("OldStorageClass", "True", "VolumesNotReplaced", &old, DEADLINE).await?;

    // Only the first one is needed. Each command must wait for the others.
    try_join_all(["demo-0", "demo-1", "demo-2"].map(|pod| admin.replace(pod))).await?;
    let moved = cluster.wait_status("all volumes to be replaced", DEADLINE, |status| {
        ensure!(
            status.conditions.iter().all(|condition| condition.type_ != "OldStorageClass"),
            "some are old"
        );
        is(status, "Ready", "True", "AllMembersReady").map(drop)
    });
    moved.await?;
    for claim in stage.api::<PersistentVolumeClaim>().list(&ListParams::default()).await? {
        let spec = json!(claim.spec);
        ensure!(
            spec["storageClassName"] == *class && spec["resources"]["requests"]["storage"] == "128Mi",
            "{spec}"
        );
    }
    locks.check_after_downtime(&cluster).await?;

    admin.run(&format!("kubectl delete storageclass {class}")).await?;
    admin.delete_kept_volumes().await
}

async fn single_member(stage: Stage) -> Result<()> {
    const RESTRICTED: &str = "export QUARTET_KUBE_AS=oncall;";
    let (admin, test) = (Admin::new(&stage).await?, SingleCopies::with_members(&stage, 1).await?);
    let name = &stage.namespace;
    let clean_up =
        format!("kubectl delete storageclass,clusterrole,clusterrolebinding {name} --ignore-not-found");
    admin.run(&clean_up).await?;
    admin
        .run(&format!(
            "kubectl create role read --verb get --resource storageclusters
            kubectl create role delete --verb get,list,delete --resource pods,pvc
            for role in read delete; do kubectl create rolebinding $role --role $role --user oncall; done
            kubectl create clusterrole {name} --verb get,patch --resource pv
            kubectl create clusterrolebinding {name} --clusterrole {name} --user oncall"
        ))
        .await?;
    let is_refused = async |words: &str| {
        let error =
            admin.replace_with("files-0", RESTRICTED).await.err().context("the volume was replaced")?;
        ensure!(format!("{error:#}").contains(words), "{error:#}");
        Ok(())
    };

    copy_default_class(&stage, name, None).await?;
    let variables = format!("RESOURCE=storagecluster/files CLASS={name} SIZE=256Mi");
    admin.follow("Move to another StorageClass", &variables).await?;
    test.cluster.change(json!({"replicas": 2, "copies": 2})).await?;
    test.wait_complete().await?;
    is_refused("two voters").await?;

    test.cluster.change(json!({"replicas": 3, "copies": 3})).await?;
    admin.replace("files-0").await?;
    test.wait_complete().await?;
    let status = test.cluster.status().await?;
    ensure!(status.conditions.iter().all(|it| it.type_ != "OldStorageClass"), "a volume has the old class");

    test.cluster.change(json!({"paused": true})).await?;
    is_refused("get statefulsets").await?;
    test.cluster.change(json!({"paused": false})).await?;
    test.wait_complete().await?;
    admin.replace_with("files-1", RESTRICTED).await?;
    test.wait_complete().await?;

    admin.run(&clean_up).await?;
    admin.delete_kept_volumes().await
}

/// A StorageCluster of which each member has the only copy of some files.
struct SingleCopies {
    cluster: storage_cluster::Cluster,
    client: StorageClient,
    files: Vec<Uploaded>,
}

impl SingleCopies {
    fn spec(replicas: u16) -> Value {
        json!({"replicas": replicas, "copies": 1, "storage": {"size": "256Mi"}, "recovery": {"interval": "2s"}})
    }

    async fn create(stage: &Stage) -> Result<Self> {
        Self::with_members(stage, 3).await
    }

    async fn with_members(stage: &Stage, members: u16) -> Result<Self> {
        let cluster = storage_cluster::Cluster::create(stage, "files", Self::spec(members)).await?;
        let (client, mut files) = (cluster.client().await?, Vec::new());
        for number in 0..40 {
            files.push(Uploaded::upload(&client, &format!("file-{number}"), 1000).await?);
        }
        Ok(Self { cluster, client, files })
    }

    /// Returns the volume with the lost files.
    async fn lose_some(&self, admin: &Admin) -> Result<String> {
        let kept = admin.replace("files-2").await?;
        until("files to be lost", DEADLINE, async || {
            ensure!(self.client.lost_files().await?.total > 0, "none is listed");
            Ok(())
        })
        .await?;
        self.cluster.ready(DEADLINE).await?;
        self.cluster.tells(Told::Event("FullCopy"), &["files-2"]).await?;
        Ok(kept)
    }

    async fn wait_complete(&self) -> Result<()> {
        self.cluster.ready(DEADLINE).await?;
        for file in &self.files {
            until("the file to return", DEADLINE, async || file.reads_back(&self.client).await).await?;
        }
        self.cluster.condition("FullyReplicated", "True", "AllCopiesStored", DEADLINE).await.map(drop)
    }
}

async fn lost_files(stage: Stage) -> Result<()> {
    let (admin, test) = (Admin::new(&stage).await?, SingleCopies::create(&stage).await?);
    let kept = test.lose_some(&admin).await?;
    admin.attach("files-2", &kept).await?;
    test.wait_complete().await?;
    admin.delete_kept_volumes().await
}

async fn upload_again(stage: Stage) -> Result<()> {
    let (admin, mut test) = (Admin::new(&stage).await?, SingleCopies::create(&stage).await?);
    let (bucket, server) = Bucket::beside(&stage, false).await?;
    bucket.publish(&stage).await?;
    test.cluster.change(json!({"backup": {"s3": bucket.s3(), "schedule": "@monthly"}})).await?;
    steps::back_up(&test.cluster).await?;
    test.lose_some(&admin).await?;
    test.cluster.condition_message("FullyReplicated", "False", "FilesLost", &["file-"], DEADLINE).await?;

    let mut spec = SingleCopies::spec(1);
    spec["restore"] = json!({"s3": bucket.s3()});
    let restored = storage_cluster::Cluster::create_within(&stage, "restored", spec, DEADLINE).await?;
    let saved = restored.client().await?;
    for lost in test.client.lost_files().await?.files {
        let content = saved.get(lost.file_key).await?.bytes().await?;
        let stored = test.client.put(&lost.original_filename, content.to_vec()).await?;
        test.client.delete(lost.file_key).await?;
        if let Some(file) = test.files.iter_mut().find(|file| file.stored.file_key == lost.file_key) {
            file.stored = stored;
        }
    }
    test.cluster.change(json!({"backup": null})).await?;
    test.wait_complete().await?;
    tokio::try_join!(restored.delete(DEADLINE), server.stage.clear(), admin.delete_kept_volumes()).map(drop)
}

async fn cancel_shrink(stage: Stage) -> Result<()> {
    let test = SingleCopies::create(&stage).await?;
    let (cluster, claims) = (&test.cluster, test.cluster.claims().await?);
    let paused = process::pause(&cluster.target(2).await?).await?;
    cluster.change(json!({"replicas": 2})).await?;
    cluster.condition_message("Ready", "False", "Shrinking", &[], DEADLINE).await?;
    cluster.tells(Told::Ready, &["files-2: no answer"]).await?;
    cluster.change(json!({"replicas": 3})).await?;
    cluster.wait_status("the old number of members", DEADLINE, |_| Ok(())).await?;
    paused.heal().await?;
    test.wait_complete().await?;
    ensure!(cluster.claims().await? == claims, "a volume was replaced");
    Ok(())
}

/// A resource starts again, and the volume of the first one is attached to it by mistake.
async fn foreign_volumes(stage: Stage) -> Result<()> {
    let admin = Admin::new(&stage).await?;
    let spec = |partitions: u16, policy: &str| json!({"replicas": 1, "partitions": partitions, "deletionPolicy": policy});
    let cluster = sync_cluster::Cluster::create(&stage, "demo", spec(2, "Delete")).await?;
    let first = admin.volume_of("demo-0").await?;
    until("the member to be inspected", DEADLINE, async || admin.follow("Inspect a resource", "").await)
        .await?;
    admin.follow("Start again", "KIND=synccluster NAME=demo").await?;
    sync_cluster::Cluster::create_within(&stage, "demo", spec(2, "Retain"), DEADLINE).await?;

    let second = admin.attach("demo-0", &first).await?;
    cluster.condition("Ready", "False", "ForeignMember", DEADLINE).await?;
    admin.attach("demo-0", &second).await?;
    let id = cluster.ready(DEADLINE).await?.cluster_id;

    // Even this policy must not delete a volume that the resource has refused.
    cluster.delete_with_pods(DEADLINE).await?;
    sync_cluster::Cluster::apply(&stage, "demo", spec(3, "Delete")).await?;
    cluster.condition_message("Ready", "False", "ForeignMember", &["with 2 partitions"], DEADLINE).await?;
    cluster.delete_with_pods(DEADLINE).await?;
    sync_cluster::Cluster::create_within(&stage, "demo", spec(2, "Retain"), DEADLINE).await?;
    ensure!(cluster.status().await?.cluster_id == id, "the data was not used again");

    // kind has no snapshots. The kept volume stands for one.
    cluster.change(json!({"hibernated": true})).await?;
    cluster.condition("Ready", "False", "Hibernated", DEADLINE).await?;
    let old = stage.api::<PersistentVolumeClaim>().get("data-demo-0").await?;
    admin.follow("Start again", "KIND=synccluster NAME=demo").await?;
    admin.follow("Attach a volume again", &format!("PV={second}")).await?;
    let labels = json!({"app.kubernetes.io/name": "synccluster", "app.kubernetes.io/instance": "demo"});
    let metadata = json!({"name": "data-demo-0", "labels": labels});
    let claim =
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": old.spec});
    stage.apply(&claim.to_string()).await?;
    sync_cluster::Cluster::create_within(&stage, "demo", spec(2, "Retain"), DEADLINE).await?;
    ensure!(cluster.status().await?.cluster_id == id, "the restored claim was not used");
    admin.delete_kept_volumes().await
}

async fn lost_host(stage: Stage) -> Result<()> {
    let admin = Admin::new(&stage).await?;
    let cluster = sync_cluster::Cluster::create(&stage, "demo", json!({"replicas": 3})).await?;
    let (host, claims, pods) = (cluster.target(0).await?.host, cluster.claims().await?, stage.api::<Pod>());
    let taint = manual::code_after(&admin.paths, OPERATIONS, "If you are certain that it is off")?;
    let taint = format!("NODE={host}\n{taint}");
    let (old, off) = (pods.get("demo-0").await?.uid(), hosts::power_off(&host).await?);
    admin.run(&taint).await?;
    let replaced = until("the pod to be replaced", DEADLINE, async || {
        ensure!(pods.get("demo-0").await?.uid() != old, "the old pod still exists");
        Ok(())
    });
    let replaced = replaced.and_then(|()| cluster.tells(Told::Ready, &["demo-0: no node fits"])).await;
    admin.run(&format!("{taint}-")).await?;
    hosts::start_again(&stage.client, &host, off, DEADLINE).await?;
    replaced?;
    stage.wait_pod("demo-0", None, DEADLINE).await?;
    cluster.ready(DEADLINE).await?;
    ensure!(cluster.claims().await? == claims, "a volume was replaced");
    Ok(())
}
