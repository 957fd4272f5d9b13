//! Builds the children of a GaleraCluster, one file per kind of object. Builders cannot fail, because the spec was
//! validated.

#[cfg(test)]
mod tests;

pub mod disruption_budget;
pub mod member;
pub mod network_policy;
pub mod proxy;
pub mod secrets;
pub mod services;
pub mod settings;
mod sizes;

use k8s_openapi::api::core::v1::{Pod, Secret};

use super::{LiveCluster, validate::Valid};
use crate::{
    children::{hash, pod, user::User},
    names,
};

/// UID of the users `mysql` and `haproxy` in the images.
const USER: i64 = 999;
const SETTINGS: &str = "/etc/quartet/settings";

/// Annotates each running pod with a hash of the files that it mounts. Any change of a pod makes the kubelet refresh
/// its mounted ConfigMaps and Secrets at once. Members mount the settings and passwords, proxies the settings and the
/// credentials of the statistics page.
pub fn pod_annotations(
    valid: &Valid,
    seen: &LiveCluster,
    settings: &str,
    passwords: &Secret,
    stats: &Secret,
) -> Vec<Pod> {
    let hash = |secret: &Secret| hash([settings, &serde_json::to_string(&secret.data).unwrap_or_default()]);
    let of_members = pod::with_certificates(&hash(passwords), &seen.members);
    let members = seen.members.pods.values().map(|pod| (super::MEMBER, of_members.clone(), pod));
    let proxies = seen.proxy_pods.iter().map(|pod| (super::PROXY, hash(stats), pod));
    members
        .chain(proxies)
        .filter_map(|(component, mounted, live)| {
            let annotations = [(names::MOUNTED_HASH.to_owned(), mounted)].into();
            pod::changed_metadata(valid.parent.labels(Some(component)), annotations, live)
        })
        .collect()
}

fn user(valid: &Valid) -> User {
    User::new(USER, &valid.spec.common, valid.user_ids)
}
