//! Small volumes that can be filled, and access to the data of any volume.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, Client, ResourceExt};
use serde_json::json;

use super::{Fault, process, target::Target};
use crate::cluster::hosts::{shell, workers};
use crate::objects;
use crate::wait::until;

/// Creates a volume with the name `$1` and a size of `$2` MiB. It has a separate file system, so that it can be full.
/// Pods run as other users, so all users may write. A kind node has files only for the loop devices
/// that existed when it started, so the script adds the file of a newer one.
const CREATE: &str = "truncate -s $2M /var/quartet-$1.img
mkfs.ext4 -q -F -m 0 /var/quartet-$1.img
mkdir -p /mnt/quartet-$1
loop=$(losetup -f | cut -d' ' -f1)
[ -e $loop ] || mknod $loop b 7 ${loop#/dev/loop}
mount -o loop /var/quartet-$1.img /mnt/quartet-$1
rmdir /mnt/quartet-$1/lost+found
chmod 0777 /mnt/quartet-$1";
const DELETE: &str =
    "umount -l /mnt/quartet-$1 2>/dev/null || true; rm -rf /var/quartet-$1.img /mnt/quartet-$1";
/// Twice, because the first file may leave some space free.
const FILL: &str =
    "for part in 1 2; do dd if=/dev/zero of=\"$1/.ballast$part\" bs=1k 2>/dev/null || true; done
sync -f \"$1\"";
const FREE: &str = "rm -f \"$1\"/.ballast?";
/// Temporary files may disappear meanwhile.
const READ_ONLY: &str = "chmod -fR a-w \"$1\" || chmod -R a-w \"$1\"";
/// The top folder belongs to root.
const WRITABLE: &str = "chmod -fR u+w \"$1\" || true; chmod a+w \"$1\"";
const OVERWRITE: &str =
    "printf damage | dd of=\"$(find \"$1\" -path \"*/$2\")\" bs=1 seek=8000 conv=notrunc status=none";
const WIPE: &str = "find \"$1\" -mindepth 1 -delete";

/// A small volume on each worker, with a separate StorageClass. The volumes are deleted when dropped.
#[derive(Debug)]
pub struct SmallVolumes {
    pub class: String,
    fault: Fault,
}

impl SmallVolumes {
    /// Creates the volumes. `class` is the name of the StorageClass and part of the volumes' names.
    pub async fn create(client: &Client, class: &str, mebibytes: u32) -> Result<Self> {
        Self::create_many(client, class, mebibytes, 1).await
    }

    /// Like `create`, with several volumes on each worker.
    pub async fn create_many(client: &Client, class: &str, mebibytes: u32, per_host: u32) -> Result<Self> {
        let mut fault = Fault::new(format!("volumes {class}"));
        let object = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": class},
            "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer",
        });
        objects::apply(client, "", &object.to_string()).await?;
        // Volumes of a failed run are released, and would never be bound again.
        delete_volumes(client, class).await?;
        let hosts = workers().await?;
        for (host, number) in hosts.iter().flat_map(|host| (0..per_host).map(move |number| (host, number))) {
            let name = format!("{class}-{}-{number}", host.name);
            fault.undo_in_host(&host.name, DELETE, &[&name]);
            shell(&host.name, CREATE, &[&name, &mebibytes.to_string()]).await?;
            let object = volume(&name, class, &host.name, mebibytes);
            objects::apply(client, "", &object.to_string()).await?;
        }
        Ok(Self { class: class.to_owned(), fault })
    }

    /// Deletes the volumes and the StorageClass. Delete the claims first.
    pub async fn delete(self, client: &Client) -> Result<()> {
        delete_volumes(client, &self.class).await?;
        Api::<StorageClass>::all(client.clone()).delete(&self.class, &DeleteParams::default()).await?;
        self.fault.heal().await
    }
}

async fn delete_volumes(client: &Client, class: &str) -> Result<()> {
    let volumes = Api::<PersistentVolume>::all(client.clone());
    let of_class = |volume: &PersistentVolume| {
        volume.spec.as_ref().is_some_and(|spec| spec.storage_class_name.as_deref() == Some(class))
    };
    let listed = volumes.list(&ListParams::default()).await?;
    for volume in listed.items.into_iter().filter(of_class) {
        let name = volume.name_any();
        volumes.delete(&name, &DeleteParams::default()).await?;
        until(&format!("volume {name} to be deleted"), Duration::from_mins(1), async || {
            ensure!(volumes.get_opt(&name).await?.is_none(), "it still exists");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

fn volume(name: &str, class: &str, host: &str, mebibytes: u32) -> serde_json::Value {
    let on_host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [host]});
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {
            "capacity": {"storage": format!("{mebibytes}Mi")}, "accessModes": ["ReadWriteOnce"],
            "persistentVolumeReclaimPolicy": "Retain", "storageClassName": class,
            "local": {"path": format!("/mnt/quartet-{name}")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_host]}]}},
        },
    })
}

/// The directory on a host that contains the data of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeDir {
    pub host: String,
    pub path: String,
}

impl VolumeDir {
    pub async fn find(client: &Client, namespace: &str, claim: &str) -> Result<Self> {
        let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace);
        let bound = claims.get(claim).await?.spec.and_then(|spec| spec.volume_name);
        let name = bound.with_context(|| format!("claim {claim} is not bound"))?;
        let volume = Api::<PersistentVolume>::all(client.clone()).get(&name).await?;
        let volume = serde_json::to_value(volume.spec)?;
        let terms = &volume["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"];
        let mut terms = terms.as_array().into_iter().flatten();
        let on_host = terms.find(|term| term["key"] == "kubernetes.io/hostname");
        let host = on_host.and_then(|term| term["values"][0].as_str());
        let path = ["hostPath", "local"].iter().find_map(|source| volume[source]["path"].as_str());
        let (host, path) = host.zip(path).with_context(|| format!("volume {name} is not on a host"))?;
        Ok(Self { host: host.to_owned(), path: path.to_owned() })
    }

    /// Fills the volume until the fault ends. Only for [`SmallVolumes`], because others share the machine's disk.
    pub async fn fill(&self) -> Result<Fault> {
        if !self.path.starts_with("/mnt/quartet-") {
            bail!("{} is not a small volume, and filling it would fill this machine's disk", self.path);
        }
        let mut fault = Fault::new(format!("volume {} full", self.path));
        fault.undo_in_host(&self.host, FREE, &[&self.path]);
        shell(&self.host, FILL, &[&self.path]).await?;
        Ok(fault)
    }

    /// Takes the right to write from all files and folders, until the fault ends. Files that are open stay writable.
    pub async fn make_read_only(&self) -> Result<Fault> {
        let mut fault = Fault::new(format!("volume {} read-only", self.path));
        fault.undo_in_host(&self.host, WRITABLE, &[&self.path]);
        shell(&self.host, READ_ONLY, &[&self.path]).await?;
        Ok(fault)
    }

    /// Overwrites a few bytes in the first page of the file whose path ends with `file`.
    pub async fn overwrite_bytes(&self, file: &str) -> Result<()> {
        shell(&self.host, OVERWRITE, &[&self.path, file]).await.map(drop)
    }

    pub async fn wipe(&self) -> Result<()> {
        shell(&self.host, WIPE, &[&self.path]).await.map(drop)
    }

    /// Wipes the volume of a running pod, whose process is paused meanwhile and then killed.
    pub async fn wipe_in_use(&self, user: &Target) -> Result<()> {
        let paused = process::pause(user).await?;
        self.wipe().await?;
        process::kill(user).await?;
        paused.heal().await
    }

    pub async fn used_mebibytes(&self) -> Result<u64> {
        Ok(shell(&self.host, "du -sm \"$1\" | cut -f1", &[&self.path]).await?.trim().parse()?)
    }

    /// Paths of all files in the volume, without directories.
    pub async fn files(&self) -> Result<Vec<String>> {
        let listed = shell(&self.host, "find \"$1\" -type f -printf '%P\\n'", &[&self.path]).await?;
        Ok(listed.lines().map(str::to_owned).collect())
    }
}
