//! Keeps a restored copy apart from its original: a member starts only with settings that were written for its place.
//!
//! The place is the namespace, because addresses contain it. For backups it is also the UID of the pod's ServiceAccount,
//! which differs in another Kubernetes cluster. The members of a copy wait until the operator has replaced their settings.

use std::collections::BTreeSet;

use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{Pod, PodSpec, ServiceAccount},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::ResourceExt;
use quartet_client::about::ACCOUNTS_FILE;
use quartet_crds::conditions::Reason;
use quartet_security::namespace::FILE;

use crate::{
    backup::View,
    children::{
        Parent,
        pod::MEMBER_NAMESPACE,
        secrets::{text, value},
    },
    failure::Failure,
    kube::{Context, FIELD_MANAGER, apply, cache::Cache, store},
    names,
    plan::{Deletion, Grounds, Object, ObjectKind, Plan},
    security::planned,
};

/// Pods keep an earlier account until they are replaced.
const ACCOUNTS_MAX: usize = 16;

pub(super) fn mark<Call>(plan: &mut Plan<Call>, Parent { name, namespace, .. }: &Parent) {
    let volumes =
        plan.apply.iter().filter_map(|child| child.object.template()?.spec.as_ref()?.volumes.clone());
    let mut mounted: BTreeSet<String> = volumes
        .flatten()
        .filter_map(|it| it.config_map.map(|map| map.name).or_else(|| it.secret?.secret_name))
        .collect();
    mounted.retain(|it| [names::settings(name), names::admin(name), names::credentials(name)].contains(it));
    for child in plan.apply.iter_mut().filter(|child| mounted.contains(child.name())) {
        match &mut child.object {
            Object::ConfigMap(map) => {
                map.data.get_or_insert_default().insert(FILE.into(), namespace.into());
            }
            Object::Secret(secret) => {
                secret.data.get_or_insert_default().insert(FILE.into(), text(namespace));
            }
            _ => {}
        }
    }
}

/// Lists the accounts that this resource's pods have had. The list of an adopted Secret is not continued.
pub(super) async fn admit_account<Call>(
    ctx: &Context,
    plan: &mut Plan<Call>,
    view: &View<'_>,
) -> Result<(), Failure> {
    let (parent, name) = (&view.parent, view.spec.service_account_name.as_deref().unwrap_or("default"));
    let Some(admin) = planned(plan, &names::admin(&parent.name)).filter(|_| view.spec.backup.is_some())
    else {
        return Ok(());
    };
    let account = store::get::<ServiceAccount>(ctx, &parent.namespace, name).await?;
    let current = account.and_then(|account| account.uid());
    let own = view.members.secret.as_ref().filter(|live| apply::is_owned(&live.metadata, &parent.uid));
    let listed =
        own.and_then(|live| String::from_utf8(value(live, ACCOUNTS_FILE)?.0).ok()).unwrap_or_default();
    let earlier = listed.lines().filter(|uid| Some(*uid) != current.as_deref());
    let all: Vec<_> = current.as_deref().into_iter().chain(earlier).take(ACCOUNTS_MAX).collect();
    admin.data.get_or_insert_default().insert(ACCOUNTS_FILE.into(), text(&(all.join("\n") + "\n")));
    Ok(())
}

/// Members of version 0.2 do not check their place. Before a new resource adopts a copy of them, this plan stops them all.
pub(super) async fn stop_unguarded<Call>(
    ctx: &Context,
    parent: &Parent,
) -> Result<Option<Plan<Call>>, Failure> {
    let (namespace, labels, admin) = (&parent.namespace, parent.query(None), names::admin(&parent.name));
    let mut sets = store::list::<StatefulSet>(ctx, namespace, &labels).await?;
    if sets.iter().any(|set| apply::is_owned(&set.metadata, &parent.uid)) {
        return Ok(None);
    }
    sets.retain(|set| {
        let pod = set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
        apply::is_orphan(&set.metadata, parent) && is_unguarded(pod, &admin)
    });
    let mut pods = store::list::<Pod>(ctx, namespace, &labels).await?;
    pods.retain(|pod| {
        pod.annotations().contains_key(names::SETTINGS_HASH) && is_unguarded(pod.spec.as_ref(), &admin)
    });
    if sets.is_empty() && pods.is_empty() {
        return Ok(None);
    }
    // The cache has no managed fields.
    let live = Context { cache: Cache::default(), ..ctx.clone() };
    let secret = store::raw(&live, &store::api_resource(ObjectKind::Secret), namespace, &admin).await?;
    if secret.is_some_and(|secret| was_written_here(&secret.metadata)) {
        return Ok(None);
    }
    // StatefulSets are deleted without their dependents, which may include claims.
    let running = pods.iter().find(|pod| pod.metadata.deletion_timestamp.is_none() && sets.is_empty());
    let objects = sets.iter().map(|set| (ObjectKind::StatefulSet, &set.metadata));
    let objects = objects.chain(running.map(|pod| (ObjectKind::Pod, &pod.metadata)));
    let deletions = objects.filter_map(|(kind, object)| Deletion::new(kind, object, Grounds::Restart));
    let message = "Replacing restored pods of an older version, which have the settings of their original.";
    Ok(Some(Plan::wait(Reason::StartingMembers, message).deleting(deletions.collect())))
}

fn is_unguarded(pod: Option<&PodSpec>, admin: &str) -> bool {
    let Some(pod) = pod else { return false };
    let mut secrets =
        pod.volumes.iter().flatten().filter_map(|it| it.secret.as_ref()?.secret_name.as_deref());
    let mut variables = pod.containers.iter().flat_map(|container| container.env.iter().flatten());
    secrets.any(|name| name == admin) && variables.all(|it| it.name != MEMBER_NAMESPACE)
}

/// A restored object has no fields of the operator, or they are older than the object. The API server takes the two
/// times one after the other, so they can differ by a second.
fn was_written_here(object: &ObjectMeta) -> bool {
    let ours =
        object.managed_fields.iter().flatten().filter(|it| it.manager.as_deref() == Some(FIELD_MANAGER));
    let written = ours.filter_map(|it| Some(it.time.as_ref()?.0.as_second())).max();
    written
        .zip(object.creation_timestamp.as_ref())
        .is_some_and(|(written, created)| written + 1 >= created.0.as_second())
}
