//! Reads the children of a StorageCluster and the zones of its pods, and queries every member.

use std::collections::{BTreeMap, BTreeSet};

use futures::future;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::{ResourceExt, core::ApiResource};
use quartet_client::{
    admin::{AdminError, MemberClient},
    storage::admin::{Refill, Warnings},
};
use quartet_crds::{galera_cluster::GaleraCluster, storage_cluster::StorageCluster};

use super::{LABEL, mysql};
use crate::{
    children::Parent,
    failure::Failure,
    kube::{Context, platform, store},
    members::observe,
    names, raft,
};

#[derive(Clone, Debug, PartialEq)]
pub struct Observed {
    pub cluster: raft::Observed,
    /// Secrets that the operator has created.
    pub own_secrets: BTreeMap<String, Secret>,
    /// The Secret with the URL or password for MySQL, if it exists.
    pub mysql_secrets: BTreeMap<String, Secret>,
    /// False only if the GaleraCluster for the copy exists and has no TLS, or if none is used.
    pub galera_needs_ca: bool,
    /// The zones of the members whose hosts have a zone, by ordinal.
    pub zones: BTreeMap<u16, String>,
    /// The warnings of the members, by ordinal.
    pub warnings: BTreeMap<u16, Warnings>,
    /// The answers of the members in `status.refill`.
    pub refills: BTreeMap<u16, Refill>,
    /// The number of copies that the files have reached. The leader is asked only while they get more.
    pub reached_copies: Option<u64>,
}

pub(super) async fn observe(ctx: &Context, obj: &StorageCluster) -> Result<Observed, Failure> {
    let parent = Parent::of(obj, LABEL);
    let (set, recorded) = (parent.set(None), obj.status.as_ref().map_or(0, |status| status.members.len()));
    let keys = obj.spec.s3.keys.iter().map(|key| names::s3_key(&parent.name, &key.name));
    let of_mysql = mysql::Target::of(obj).into_iter().flat_map(|target| [target.secret, target.ca_secret]);
    // Boxed, because several concurrent requests are a large future.
    let all = Box::pin(future::try_join4(
        raft::observe(ctx, &set, obj.spec.replicas, recorded),
        observe::own_secrets(ctx, &parent, keys.chain([names::credentials(&parent.name)]).collect()),
        observe::secrets(ctx, &parent.namespace, of_mysql.collect(), None),
        galera_needs_ca(ctx, &parent.namespace, obj),
    ));
    let (cluster, own_secrets, mysql_secrets, galera_needs_ca) = all.await?;
    let zones = zones(ctx, &cluster.members.pods).await;
    let warnings = warnings(ctx, &cluster).await;
    let refills = Box::pin(refills(ctx, obj, &cluster)).await;
    let reached_copies = Box::pin(reached_copies(ctx, obj, &cluster)).await;
    Ok(Observed {
        cluster,
        own_secrets,
        mysql_secrets,
        galera_needs_ca,
        zones,
        warnings,
        refills,
        reached_copies,
    })
}

async fn refills(ctx: &Context, obj: &StorageCluster, cluster: &raft::Observed) -> BTreeMap<u16, Refill> {
    let Some(refill) = obj.status.as_ref().and_then(|status| status.refill.as_ref()) else {
        return BTreeMap::new();
    };

    let refills = |ordinal: u16| {
        cluster.members.pods.get(&ordinal).is_some_and(|pod| refill.members.contains(&pod.name_any()))
    };
    ask_some(ctx, cluster, refills, |member| async move { member.refill().await }).await
}

async fn reached_copies(ctx: &Context, obj: &StorageCluster, cluster: &raft::Observed) -> Option<u64> {
    obj.status.as_ref()?.refill.as_ref()?.growing_to?;

    let leads = |ordinal: u16| cluster.report(ordinal).is_some_and(|report| report.storage.is_some());
    let ask = |member: MemberClient| async move { Ok(member.growth().await?.reached_copies) };
    ask_some(ctx, cluster, leads, ask).await.into_values().min()?
}

async fn warnings(ctx: &Context, cluster: &raft::Observed) -> BTreeMap<u16, Warnings> {
    ask_some(ctx, cluster, |_| true, |member| async move { member.storage_warnings().await }).await
}

/// Does not wait a second time for a member that has not answered.
async fn ask_some<R, F: Future<Output = Result<R, AdminError>>>(
    ctx: &Context,
    cluster: &raft::Observed,
    is_asked: impl Fn(u16) -> bool,
    ask: impl Fn(MemberClient) -> F,
) -> BTreeMap<u16, R> {
    let ask = |ordinal: u16, member: MemberClient| {
        let answer = (cluster.report(ordinal).is_some() && is_asked(ordinal)).then(|| ask(member));
        async move {
            match answer {
                Some(answer) => answer.await.map(Some),
                None => Ok(None),
            }
        }
    };
    let answers = observe::ask_each(ctx, &cluster.members, ask).await;
    answers.into_iter().filter_map(|(ordinal, answer)| Some((ordinal, answer?))).collect()
}

async fn galera_needs_ca(ctx: &Context, namespace: &str, obj: &StorageCluster) -> Result<bool, Failure> {
    let named = obj.spec.metadata.mysql.as_ref().and_then(|mysql| mysql.galera_cluster_ref.as_ref());
    let Some(named) = named else { return Ok(false) };
    // Not parsed, because a mistake in its spec must not stop this resource.
    let galera = store::raw(ctx, &ApiResource::erase::<GaleraCluster>(&()), namespace, &named.name).await?;
    Ok(galera.is_none_or(|galera| galera.data["spec"]["tls"]["enabled"] == true))
}

/// Errors are ignored, because the operator's role may lack this permission. A member then keeps its last zone.
async fn zones(ctx: &Context, pods: &BTreeMap<u16, Pod>) -> BTreeMap<u16, String> {
    let hosts: BTreeSet<&str> = pods.values().filter_map(host).collect();
    let reads = hosts.into_iter().map(|host| async move {
        let zone = platform::cached_zone(ctx, host).await;
        let zone =
            zone.inspect_err(|failure| tracing::debug!(error = failure.chain(), "the zone is unknown"));
        Some((host, zone.ok()??))
    });
    let zones: BTreeMap<&str, String> = future::join_all(reads).await.into_iter().flatten().collect();
    pods.iter().filter_map(|(ordinal, pod)| Some((*ordinal, zones.get(host(pod)?)?.clone()))).collect()
}

fn host(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}
