//! Reads the children of a GaleraCluster, and requests a report from every member that has an address.

use std::collections::{BTreeMap, BTreeSet};

use futures::future;
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{Pod, Secret},
    policy::v1::PodDisruptionBudget,
};
use quartet_client::{
    galera::{MemberReport, MemberState},
    import::{Difference, Progress},
    manager::ManagerClient,
};
use quartet_crds::{
    galera_cluster::{GaleraCluster, GaleraClusterSpec},
    storage_cluster::StorageCluster,
};

use super::{LABEL, MEMBER, PROXY, import, storage_users};
use crate::{
    children::Parent,
    failure::Failure,
    kube::{Context, store},
    members::{
        Members, Observed,
        observe::{self, owned, secrets},
    },
    names,
};

/// The observed state of one GaleraCluster. Children are included only if the resource owns them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LiveCluster {
    pub members: Members,
    /// Reports of the members that responded, by ordinal.
    pub reports: BTreeMap<u16, MemberReport>,
    /// Tables whose rows differ between members.
    pub differing_tables: BTreeSet<String>,
    pub proxy: Option<Deployment>,
    pub proxy_pods: Vec<Pod>,
    pub proxy_budget: Option<PodDisruptionBudget>,
    /// Secrets that the operator created, by name.
    pub own_secrets: BTreeMap<String, Secret>,
    /// Secrets that the spec references, with any owner, by name.
    pub user_secrets: BTreeMap<String, Secret>,
    /// StorageClusters that copy their metadata to this cluster, by name, with their databases.
    pub storage_databases: BTreeMap<String, String>,
    /// What a member reports about an unfinished import.
    pub import: Option<Progress>,
    pub import_differences: Option<Vec<Difference>>,
}

impl LiveCluster {
    pub fn report(&self, ordinal: u16) -> Option<&MemberReport> {
        self.reports.get(&ordinal)
    }

    /// All reports, by ordinal.
    pub fn reports(&self) -> impl Iterator<Item = &MemberReport> {
        self.reports.values()
    }

    /// A backup pauses its member for a moment, so the writer takes one only if it is the only member. Joiners prefer
    /// the highest ordinal as their donor, so this is the lowest of those that will not restart soon.
    pub fn member_for_backup(&self) -> Option<u16> {
        let is_single = self.members.live_replicas() == Some(1);
        let can = |report: &&MemberReport| {
            report.state == MemberState::Synced && !report.draining && (is_single || !report.writes)
        };
        let outdated = crate::members::rollout::outdated(&self.members);
        let restarts = |ordinal: &u16| outdated.iter().any(|(old, _)| old == ordinal);
        self.reports().filter(can).map(|report| report.ordinal).min_by_key(restarts)
    }

    pub fn ready_proxies(&self) -> u16 {
        let ready = self.proxy.as_ref().and_then(|proxy| proxy.status.as_ref()?.ready_replicas);
        ready.and_then(|ready| u16::try_from(ready).ok()).unwrap_or(0)
    }
}

pub async fn observe(ctx: &Context, obj: &GaleraCluster) -> Result<LiveCluster, Failure> {
    let parent = Parent::of(obj, LABEL);
    let (namespace, name) = (parent.namespace.as_str(), parent.name.as_str());
    let set = parent.set(Some(MEMBER));
    let recorded = obj.status.as_ref().map_or(0, |status| status.members.len());
    let report = |member| async move { ManagerClient::new(member).report().await };
    let members = observe::observe(ctx, &set, obj.spec.replicas, recorded, report, |it| it.ordinal);
    let (proxy_name, proxy_labels) = (names::proxy(name), parent.query(Some(PROXY)));
    let proxies = future::try_join3(
        owned::<Deployment>(ctx, &parent, &proxy_name),
        owned::<PodDisruptionBudget>(ctx, &parent, &proxy_name),
        store::list::<Pod>(ctx, namespace, &proxy_labels),
    );
    let others = future::try_join3(
        observe::own_secrets(ctx, &parent, generated(&obj.spec, name)),
        secrets(ctx, namespace, referenced(obj, name), None),
        store::list_raw::<StorageCluster>(ctx, namespace),
    );
    let (observed, proxies, others) = Box::pin(future::try_join3(members, proxies, others)).await?;
    let Observed { members, reports } = observed;
    let (proxy, proxy_budget, proxy_pods) = proxies;
    let (mut own_secrets, user_secrets, storage) = others;
    let storage_databases = storage_users::databases(name, &storage);
    // Secrets that are not adopted yet are found only by their names.
    let of_storage = storage_databases.keys().map(|cluster| names::user(name, &names::storage_user(cluster)));
    let missing = of_storage.filter(|secret| !own_secrets.contains_key(secret)).collect();
    own_secrets.extend(secrets(ctx, namespace, missing, Some(&parent)).await?);
    let mut import = if import::is_unfinished(obj) {
        let reports = observe::ask_all(ctx, &members, |member| async move { member.import().await }).await;
        reports.into_values().flatten().next()
    } else {
        None
    };
    Ok(LiveCluster {
        import_differences: import.as_mut().and_then(|progress| progress.differences.take()),
        import,
        members,
        differing_tables: reports.values().flat_map(|it| it.differing_tables.clone()).collect(),
        reports,
        proxy,
        proxy_pods,
        proxy_budget,
        own_secrets,
        user_secrets,
        storage_databases,
    })
}

/// Names of the Secrets that the operator creates for this spec. They are read by name, so that they are found even if
/// a user removed their labels.
fn generated(spec: &GaleraClusterSpec, name: &str) -> BTreeSet<String> {
    let users = spec.users.iter().map(|user| names::user(name, &user.name));
    users.chain([names::passwords(name), names::proxy_stats(name)]).collect()
}

/// A user with an own password may also have an own Secret under the usual name.
fn referenced(obj: &GaleraCluster, name: &str) -> BTreeSet<String> {
    let spec = &obj.spec;
    let source =
        spec.import.iter().filter(|_| import::is_unfinished(obj)).map(|it| it.uri_secret_ref.name.clone());
    let passwords = spec.users.iter().filter_map(|user| {
        Some([user.password_secret_ref.as_ref()?.name.clone(), names::user(name, &user.name)])
    });
    let stats = spec.proxy.stats.credentials_secret_ref.iter().map(|stats| stats.name.clone());
    passwords.flatten().chain(stats).chain(source).collect()
}
