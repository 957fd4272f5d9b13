//! Reads the members' objects, and queries every member that has an address.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures::future;
use k8s_openapi::{
    NamespaceResourceScope,
    api::{
        apps::v1::StatefulSet,
        core::v1::{PersistentVolumeClaim, Pod, Secret},
        policy::v1::PodDisruptionBudget,
        storage::v1::StorageClass,
    },
    apimachinery::pkg::apis::meta::v1::OwnerReference,
};
use kube::{Resource, ResourceExt};
use quartet_client::admin::{self, AdminClient, AdminError, MemberClient};
use serde::de::DeserializeOwned;

use super::{
    Members, Observed,
    pods::{is_cut_off, is_ready},
    volumes::is_ours,
};
use crate::{
    children::{Parent, Set},
    controller::slots,
    failure::Failure,
    kube::{Context, apply, store},
    names,
};

/// Key of the token in the Secret.
pub const TOKEN: &str = "token";
/// The timeout of each request to a member.
pub const TIMEOUT: Duration = Duration::from_secs(2);
/// A member on a lost host may still answer. Usually it does not, and delays each step of the others' recovery.
const TIMEOUT_CUT_OFF: Duration = Duration::from_millis(500);
/// The maximum number of members of any kind.
const MAX_MEMBERS: u16 = 32;

/// The members of one StatefulSet and their reports. `replicas`, `recorded`: the number of members in the spec and in
/// the status. A pod may mount the claim of each of them next.
pub async fn observe<R, F>(
    ctx: &Context,
    set: &Set,
    replicas: i32,
    recorded: usize,
    report: impl Fn(MemberClient) -> F,
    ordinal: impl Fn(&R) -> u16,
) -> Result<Observed<R>, Failure>
where
    F: Future<Output = Result<R, AdminError>>,
{
    let members = Box::pin(objects(ctx, set, replicas, recorded)).await?;
    let mut reports = ask_all(ctx, &members, report).await;
    // The address may belong to another member by now.
    reports.retain(|asked, report| *asked == ordinal(report));
    Ok(Observed { members, reports })
}

async fn objects(ctx: &Context, set: &Set, replicas: i32, recorded: usize) -> Result<Members, Failure> {
    let parent = &set.parent;
    let (namespace, name) = (parent.namespace.as_str(), set.name.as_str());
    let (selector, of_all) = (set.query(), parent.query(None));
    let admin = names::admin(&parent.name);
    // Boxed, because several concurrent requests are a large future.
    let children = future::try_join5(
        future::try_join(
            owned::<StatefulSet>(ctx, parent, name),
            owned::<PodDisruptionBudget>(ctx, parent, name),
        ),
        owned::<Secret>(ctx, parent, &admin),
        store::list::<Pod>(ctx, namespace, &selector),
        store::list::<PersistentVolumeClaim>(ctx, namespace, &of_all),
        store::list_global::<StorageClass>(ctx),
    );
    let ((stateful_set, disruption_budget), secret, pods, claims, storage_classes) =
        Box::pin(children).await?;
    let set_uid = stateful_set.as_ref().and_then(|set| set.metadata.uid.as_deref());
    let live_replicas = stateful_set.as_ref().and_then(|set| set.spec.as_ref()?.replicas).unwrap_or(0);
    let earlier_pods = earlier_pods(&pods, name, set_uid);
    let mut pods = members(pods, name, set_uid);
    for ordinal in (0..live_replicas).filter_map(|ordinal| u16::try_from(ordinal).ok()) {
        if !pods.contains_key(&ordinal) {
            let found = store::get::<Pod>(ctx, namespace, &names::member(name, ordinal)).await?;
            pods.extend(
                found.filter(|pod| is_unlabelled(pod, name, ordinal, set_uid)).map(|pod| (ordinal, pod)),
            );
        }
    }
    let recorded = i32::try_from(recorded).unwrap_or(i32::MAX);
    let most = u16::try_from(replicas.max(recorded).max(live_replicas)).unwrap_or(0).min(MAX_MEMBERS);
    let (claims, taken) = Box::pin(all_claims(ctx, set, &pods, claims, most)).await?;
    Ok(Members {
        stateful_set,
        disruption_budget,
        secret,
        pods,
        earlier_pods,
        claims,
        taken,
        storage_classes,
    })
}

/// The child, if it exists and belongs to the resource.
pub async fn owned<K>(ctx: &Context, parent: &Parent, name: &str) -> Result<Option<K>, Failure>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    let found = store::get::<K>(ctx, &parent.namespace, name).await?;
    Ok(found
        .filter(|child| apply::is_owned(child.meta(), &parent.uid) || apply::is_orphan(child.meta(), parent)))
}

/// The Secrets that exist. With an `owner`: only those that belong to it.
pub async fn secrets(
    ctx: &Context,
    namespace: &str,
    wanted: BTreeSet<String>,
    owner: Option<&Parent>,
) -> Result<BTreeMap<String, Secret>, Failure> {
    let reads = wanted.into_iter().map(|name| async move {
        let secret = match owner {
            Some(owner) => owned::<Secret>(ctx, owner, &name).await?,
            None => store::get::<Secret>(ctx, namespace, &name).await?,
        };
        Ok::<_, Failure>(secret.map(|secret| (name, secret)))
    });
    Ok(future::try_join_all(reads).await?.into_iter().flatten().collect())
}

/// All Secrets of the resource. The `wanted` ones are found even if somebody has removed their labels.
pub async fn own_secrets(
    ctx: &Context,
    parent: &Parent,
    wanted: BTreeSet<String>,
) -> Result<BTreeMap<String, Secret>, Failure> {
    let labelled = store::list::<Secret>(ctx, &parent.namespace, &parent.query(None)).await?;
    let ours = labelled.into_iter().filter(|secret| apply::is_owned(&secret.metadata, &parent.uid));
    let mut all: BTreeMap<_, _> = ours.map(|secret| (secret.name_any(), secret)).collect();
    let missing = wanted.into_iter().filter(|name| !all.contains_key(name)).collect();
    all.extend(secrets(ctx, &parent.namespace, missing, Some(parent)).await?);
    Ok(all)
}

/// Pods of the StatefulSet, and pods without a controller, which it will adopt. Those are members too.
fn members(pods: Vec<Pod>, name: &str, stateful_set: Option<&str>) -> BTreeMap<u16, Pod> {
    let ours = pods.into_iter().filter(|pod| match (controller(pod), stateful_set) {
        (Some(controller), Some(uid)) => controller.uid == uid,
        (Some(controller), None) => controller.kind == "StatefulSet" && controller.name == name,
        (None, _) => true,
    });
    by_ordinal(ours, name)
}

/// Pods that have the name of a member, but another controller than the live StatefulSet.
fn earlier_pods(pods: &[Pod], name: &str, stateful_set: Option<&str>) -> BTreeSet<u16> {
    pods.iter()
        .filter(|pod| controller(pod).is_some_and(|controller| Some(controller.uid.as_str()) != stateful_set))
        .filter_map(|pod| names::ordinal(name, &pod.name_any()))
        .collect()
}

fn controller(pod: &Pod) -> Option<&OwnerReference> {
    pod.owner_references().iter().find(|reference| reference.controller == Some(true))
}

/// A member whose labels somebody has removed: the StatefulSet has released it, but it was created from our template
/// and still mounts the member's volume.
fn is_unlabelled(pod: &Pod, name: &str, ordinal: u16, stateful_set: Option<&str>) -> bool {
    let made_of_our_template =
        pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(names::SETTINGS_HASH));
    let claim = names::claim(name, ordinal);
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let holds_the_volume = volumes
        .filter_map(|volume| volume.persistent_volume_claim.as_ref())
        .any(|source| source.claim_name == claim);
    controller(pod).is_none_or(|controller| Some(controller.uid.as_str()) == stateful_set)
        && made_of_our_template
        && holds_the_volume
}

fn by_ordinal<K: ResourceExt>(objects: impl IntoIterator<Item = K>, prefix: &str) -> BTreeMap<u16, K> {
    objects
        .into_iter()
        .filter_map(|object| Some((names::ordinal(prefix, object.meta().name.as_deref()?)?, object)))
        .collect()
}

/// The members' claims, and the ordinals whose claim names belong to foreign claims. A StatefulSet mounts any claim
/// with the right name, so the first `most` claims are also looked up by name if none of them has our labels.
async fn all_claims(
    ctx: &Context,
    set: &Set,
    pods: &BTreeMap<u16, Pod>,
    labelled: Vec<PersistentVolumeClaim>,
    most: u16,
) -> Result<(BTreeMap<u16, PersistentVolumeClaim>, BTreeSet<u16>), Failure> {
    let mut claims = by_ordinal(labelled, &format!("{}-{}", names::VOLUME, set.name));
    for ordinal in (0..most).chain(pods.keys().copied()) {
        if !claims.contains_key(&ordinal) {
            let name = names::claim(&set.name, ordinal);
            let found = store::get::<PersistentVolumeClaim>(ctx, &set.parent.namespace, &name).await?;
            claims.extend(found.map(|claim| (ordinal, claim)));
        }
    }
    let (ours, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
        claims.into_iter().partition(|(_, claim)| is_ours(set, &claim.metadata));
    Ok((ours, others.into_keys().collect()))
}

/// Queries all members at once, each with the client's timeout. If a member's pod is ready, one failed request is
/// retried, because a single lost response means nothing.
pub async fn ask_all<R, F>(
    ctx: &Context,
    members: &Members,
    report: impl Fn(MemberClient) -> F,
) -> BTreeMap<u16, R>
where
    F: Future<Output = Result<R, AdminError>>,
{
    ask_each(ctx, members, |_, member| report(member)).await
}

/// Like [`ask_all`], with a question that depends on the ordinal.
pub async fn ask_each<R, F>(
    ctx: &Context,
    members: &Members,
    report: impl Fn(u16, MemberClient) -> F,
) -> BTreeMap<u16, R>
where
    F: Future<Output = Result<R, AdminError>>,
{
    let Ok((client, token)) = access(ctx, members) else { return BTreeMap::new() };
    let asked: Vec<_> =
        members.pods.iter().filter_map(|(ordinal, pod)| Some((*ordinal, address(pod)?, pod))).collect();
    let addresses = asked.iter().map(|(ordinal, address, _)| (*ordinal, address.ip())).collect();
    let (report, mut answers) = (&report, Vec::new());
    for (ordinal, address, pod) in asked {
        let member = client.member(address, token.clone()).telling(&addresses);
        answers.push(async move { Some((ordinal, ask(|| report(ordinal, member.clone()), pod).await?)) });
    }
    slots::wait_for_members(future::join_all(answers)).await.into_iter().flatten().collect()
}

async fn ask<R, F>(report: impl Fn() -> F, pod: &Pod) -> Option<R>
where
    F: Future<Output = Result<R, AdminError>>,
{
    if is_cut_off(pod) {
        return tokio::time::timeout(TIMEOUT_CUT_OFF, report()).await.ok()?.ok();
    }
    let answer = match report().await {
        Err(_) if is_ready(pod) => report().await,
        answer => answer,
    };
    answer.inspect_err(|error| tracing::debug!(%error, "the member did not respond")).ok()
}

/// The client for the member's authenticated port.
pub fn member_client(ctx: &Context, members: &Members, ordinal: u16) -> Result<MemberClient, &'static str> {
    let address = members.pods.get(&ordinal).and_then(address).ok_or("its pod has no address")?;
    let (client, token) = access(ctx, members)?;
    Ok(client.member(address, token))
}

fn access(ctx: &Context, members: &Members) -> Result<(AdminClient, String), &'static str> {
    let secret = members.secret.as_ref();
    let (secret, token) = secret.zip(secret.and_then(token)).ok_or("there is no token yet")?;
    Ok((ctx.connections.client(secret)?.unwrap_or_else(|| ctx.members.clone()), token))
}

/// Address of the member's authenticated port. None before the pod has an IP, and after its processes have ended.
fn address(pod: &Pod) -> Option<SocketAddr> {
    let status = pod.status.as_ref()?;
    if matches!(status.phase.as_deref(), Some("Succeeded" | "Failed")) {
        return None;
    }
    let ip: IpAddr = status.pod_ip.as_deref()?.parse().ok()?;
    Some(SocketAddr::new(ip, admin::PORT))
}

fn token(secret: &Secret) -> Option<String> {
    String::from_utf8(secret.data.as_ref()?.get(TOKEN)?.0.clone()).ok()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::{
        ByteString,
        api::core::v1::PodStatus,
        apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
    };

    use super::*;

    fn pod(name: &str, controller: Option<&str>) -> Pod {
        let reference = controller.map(|uid| {
            vec![OwnerReference {
                kind: "StatefulSet".into(),
                name: "demo".into(),
                uid: uid.into(),
                controller: Some(true),
                ..OwnerReference::default()
            }]
        });
        Pod {
            metadata: ObjectMeta {
                name: Some(name.into()),
                owner_references: reference,
                ..ObjectMeta::default()
            },
            ..Pod::default()
        }
    }

    #[test]
    fn members_are_the_pods_that_the_stateful_set_owns_or_will_adopt() {
        let pods = vec![
            pod("demo-0", Some("set")),
            pod("demo-1", Some("another set")),
            pod("demo-2", None),
            pod("demo-x", Some("set")),
        ];
        let found = members(pods.clone(), "demo", Some("set"));
        assert_eq!(found.keys().copied().collect::<Vec<_>>(), [0, 2]);
        // While a deleted StatefulSet is being restored, its pods are still members.
        assert_eq!(members(pods, "demo", None).keys().copied().collect::<Vec<_>>(), [0, 1, 2]);
    }

    #[test]
    fn a_member_without_labels_is_distinguished_from_a_foreign_pod() {
        let mut lost = pod("demo-1", None);
        assert!(!is_unlabelled(&lost, "demo", 1, Some("set")), "a foreign pod");
        let volumes = serde_json::json!({"containers": [], "volumes": [
            {"name": "data", "persistentVolumeClaim": {"claimName": "data-demo-1"}}]});
        lost.spec = Some(serde_json::from_value(volumes).unwrap());
        assert!(!is_unlabelled(&lost, "demo", 1, Some("set")), "a foreign pod with our volume");
        lost.metadata.annotations = Some([(names::SETTINGS_HASH.to_owned(), "1".to_owned())].into());
        assert!(is_unlabelled(&lost, "demo", 1, Some("set")));
        assert!(!is_unlabelled(&lost, "demo", 2, Some("set")), "another member's volume");
        lost.metadata.owner_references = pod("demo-1", Some("another set")).metadata.owner_references;
        assert!(!is_unlabelled(&lost, "demo", 1, Some("set")));
    }

    #[test]
    fn only_a_running_pod_with_an_address_is_queried() {
        let with = |phase: &str, ip: Option<&str>| Pod {
            status: Some(PodStatus {
                phase: Some(phase.into()),
                pod_ip: ip.map(str::to_owned),
                ..PodStatus::default()
            }),
            ..Pod::default()
        };
        assert_eq!(address(&with("Running", Some("10.0.0.1"))), Some(([10, 0, 0, 1], 8199).into()));
        assert_eq!(
            address(&with("Running", Some("fd00::1"))).map(|at| at.to_string()),
            Some("[fd00::1]:8199".into())
        );
        assert_eq!(address(&with("Pending", None)), None);
        assert_eq!(address(&with("Failed", Some("10.0.0.1"))), None);
    }

    fn with_conditions(containers_ready: &str, ready: &str) -> Pod {
        let conditions = [("ContainersReady", containers_ready), ("Ready", ready)]
            .map(|(name, status)| serde_json::json!({"type": name, "status": status}));
        serde_json::from_value(serde_json::json!({"status": {"conditions": conditions}})).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_member_on_a_lost_host_must_answer_quickly() {
        let after = |delay: Duration| {
            move || async move {
                tokio::time::sleep(delay).await;
                Ok(())
            }
        };
        let (quick, slow) = (after(TIMEOUT_CUT_OFF / 2), after(TIMEOUT_CUT_OFF * 2));
        assert!(ask(quick, &with_conditions("True", "False")).await.is_some());
        assert!(ask(slow, &with_conditions("True", "False")).await.is_none());
        for status in ["True", "False"] {
            assert!(ask(slow, &with_conditions(status, status)).await.is_some());
        }
    }

    /// `lost`: number of responses that are lost.
    async fn asked(lost: usize, is_ready: bool) -> Option<()> {
        let answers = std::cell::Cell::new(0);
        let report = || {
            answers.set(answers.get() + 1);
            let address = ([10, 0, 0, 1], admin::PORT).into();
            let lost = (answers.get() <= lost).then_some(AdminError::TooLong { path: "/v1/member", address });
            std::future::ready(lost.map_or(Ok(()), Err))
        };
        let status = if is_ready { "True" } else { "False" };
        ask(report, &with_conditions(status, status)).await
    }

    #[tokio::test]
    async fn a_ready_member_is_queried_again_after_one_lost_response() {
        assert!(asked(1, true).await.is_some());
        assert!(asked(2, true).await.is_none() && asked(1, false).await.is_none());
    }

    #[test]
    fn the_token_is_read_from_the_secret() {
        let data = [(TOKEN.to_owned(), ByteString(b"abc".to_vec()))].into();
        assert_eq!(token(&Secret { data: Some(data), ..Secret::default() }), Some("abc".into()));
        assert_eq!(token(&Secret::default()), None);
    }
}
