//! Names and labels of all child objects.
//!
//! A resource's name must be a DNS label of at most [`LONGEST`] characters, so that all names derived from it are
//! valid: Service names are DNS labels (63 characters), and the `controller-revision-hash` label of a pod contains the
//! StatefulSet's name.

use std::{collections::BTreeMap, fmt::Display};

pub const LONGEST: usize = 40;

pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
pub const NAME: &str = "app.kubernetes.io/name";
pub const INSTANCE: &str = "app.kubernetes.io/instance";
/// Distinguishes the pods of one resource if it has several types of pods.
pub const COMPONENT: &str = "app.kubernetes.io/component";
/// Value of `MANAGED_BY`.
pub const QUARTET: &str = "quartet";

/// Value of `NAME` on the operator's own pods.
pub const OPERATOR: &str = "quartet-operator";

/// Set by Kubernetes on the pods of a StatefulSet.
pub const POD_INDEX: &str = "apps.kubernetes.io/pod-index";
pub const REVISION: &str = "controller-revision-hash";

/// Annotation of the pod template: a change of the settings changes the template.
pub const SETTINGS_HASH: &str = "quartet.dev/settings-hash";

/// Annotation of running pods: hash of the mounted ConfigMaps and Secrets. When it changes, the kubelet updates the
/// mounted files at once, and not after a minute or two.
pub const MOUNTED_HASH: &str = "quartet.dev/mounted-hash";

/// Annotation that users set on a pod: its member may give up data that a recovery has left behind.
pub const REJOIN: &str = "quartet.dev/rejoin";

/// Prefixes of labels and annotations that only the operator or Kubernetes may set.
pub const RESERVED: [&str; 6] = [
    "app.kubernetes.io/",
    "apps.kubernetes.io/",
    "kubernetes.io/",
    "k8s.io/",
    "quartet.dev/",
    "statefulset.kubernetes.io/",
];

/// Name of a member's volume, in its pod and in the name of its claim.
pub const VOLUME: &str = "data";

/// Headless Service of the members.
pub fn members(resource: &str) -> String {
    format!("{resource}-members")
}

/// ConfigMap of the members' settings.
pub fn settings(resource: &str) -> String {
    format!("{resource}-settings")
}

/// Secret with the token of the members' authenticated port, their certificates, and the tokens of clients.
pub fn admin(resource: &str) -> String {
    format!("{resource}-admin")
}

/// Secret with the CAs that clients trust.
pub fn ca(resource: &str) -> String {
    format!("{resource}-ca")
}

/// Secret with the key of the CA. No pod mounts it.
pub fn ca_key(resource: &str) -> String {
    format!("{resource}-ca-key")
}

/// Secret with one generated token, for clients.
pub fn token(resource: &str, token: &str) -> String {
    format!("{resource}-token-{token}")
}

/// Deployment of the proxies and its related objects.
pub fn proxy(resource: &str) -> String {
    format!("{resource}-proxy")
}

/// Service for the member that receives all writes.
pub fn writer(resource: &str) -> String {
    format!("{resource}-writer")
}

/// Service for the proxies' statistics page, and the Secret with its credentials.
pub fn proxy_stats(resource: &str) -> String {
    format!("{resource}-proxy-stats")
}

/// Secret with the passwords of all users, for the members.
pub fn passwords(resource: &str) -> String {
    format!("{resource}-passwords")
}

/// Secret that is generated for a user. Object names cannot contain `_`.
pub fn user(resource: &str, user: &str) -> String {
    format!("{resource}-user-{}", user.replace('_', "-"))
}

/// Secret with everything that a client needs to connect to a database. Object names cannot contain `_`.
pub fn database_user(resource: &str, user: &str) -> String {
    format!("{resource}-{}", user.replace('_', "-"))
}

/// Secret with the keys for S3 and the URL of MySQL, for the members.
pub fn credentials(resource: &str) -> String {
    format!("{resource}-credentials")
}

/// Secret with one key for S3, for clients.
pub fn s3_key(resource: &str, key: &str) -> String {
    format!("{resource}-s3-{key}")
}

/// The user of a StorageCluster in a GaleraCluster.
pub fn storage_user(resource: &str) -> String {
    format!("storage-{resource}")
}

/// NetworkPolicy for traffic between the instances and routers of a database.
pub fn topology(resource: &str) -> String {
    format!("{resource}-topology")
}

/// ControllerRevision that stores an accepted spec. `kind`: its label, because resources of several kinds can have the
/// same name.
pub fn accepted(kind: &str, resource: &str, generation: i64) -> String {
    format!("{resource}-{kind}-{generation}")
}

pub fn member(resource: &str, ordinal: u16) -> String {
    format!("{resource}-{ordinal}")
}

/// `demo-0 and demo-2`
pub(crate) fn pods<'a>(set: &str, ordinals: impl IntoIterator<Item = &'a u16>) -> String {
    crate::plan::list(ordinals.into_iter().map(|ordinal| member(set, *ordinal)))
}

/// Names the pods in a message of a shard's topology, which knows only ordinals: `instance 0`, `instances 0, 2`.
pub(crate) fn in_place_of_ordinals(set: &str, message: &str) -> String {
    fn number(text: &str) -> Option<(u16, &str)> {
        let (word, rest) = text.split_at(text.find([' ', ',', ':']).unwrap_or(text.len()));
        Some((word.parse().ok()?, rest))
    }

    let mut named = String::new();
    let mut rest = message;
    while let Some((word, after)) = rest.split_once(' ') {
        rest = after;
        let mut ordinals = Vec::new();
        let mut next = number(rest).filter(|_| matches!(word, "Instance" | "instance" | "instances"));
        while let Some((ordinal, after)) = next {
            ordinals.push(ordinal);
            rest = after;
            next = rest.strip_prefix(", ").and_then(number);
        }

        if ordinals.is_empty() {
            named.extend([word, " "]);
        } else {
            named.push_str(&pods(set, &ordinals));
        }
    }
    named + rest
}

/// The claim that a StatefulSet creates for a member.
pub fn claim(resource: &str, ordinal: u16) -> String {
    format!("{VOLUME}-{resource}-{ordinal}")
}

/// The resource in a claim's name.
pub fn claimant(claim: &str) -> Option<&str> {
    let (resource, _) = claim.strip_prefix(VOLUME)?.strip_prefix('-')?.rsplit_once('-')?;
    Some(resource)
}

/// The ordinal at the end of a pod's or claim's name. None if the rest of the name is not `prefix`.
pub fn ordinal(prefix: &str, name: &str) -> Option<u16> {
    name.strip_prefix(prefix)?.strip_prefix('-')?.parse().ok()
}

/// DNS name of a member. It resolves before the member is ready.
pub fn host(resource: &str, namespace: &str, ordinal: u16) -> String {
    format!("{}.{}.{namespace}.svc", member(resource, ordinal), members(resource))
}

/// Labels of every child, including pods and claims.
pub fn labels(kind: &str, resource: &str) -> BTreeMap<String, String> {
    let mut labels = selector(kind, resource);
    labels.insert(MANAGED_BY.to_owned(), QUARTET.to_owned());
    labels
}

/// Labels that select the pods of one resource.
pub fn selector(kind: &str, resource: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(NAME.to_owned(), kind.to_owned()), (INSTANCE.to_owned(), resource.to_owned())])
}

/// Labels as text, for the selector of a list request.
pub fn query<K: Display, V: Display>(labels: impl IntoIterator<Item = (K, V)>) -> String {
    labels.into_iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_resource_name_gives_valid_object_names() {
        let longest = "a".repeat(LONGEST);
        let revision_label = format!("{longest}-{}", "f".repeat(10));
        for name in [
            members(&longest),
            settings(&longest),
            admin(&longest),
            proxy(&longest),
            writer(&longest),
            proxy_stats(&longest),
            passwords(&longest),
            accepted("shardeddatabase", &longest, 999_999),
            member(&longest, 6),
            claim(&longest, 6),
            revision_label,
        ] {
            assert!(name.len() <= 63, "{name}");
        }
    }

    #[test]
    fn a_message_of_the_topology_gets_the_names_of_pods() {
        let unchanged = "no instance knows, an  instance 10.0.0.1 has at most 9 instances ";
        for (message, named) in [
            ("Instance 1 is becoming the primary", "db-1 is becoming the primary"),
            ("Waiting for instances 0, 1, 2: it may", "Waiting for db-0, db-1 and db-2: it may"),
            ("the primary, instance 0, is missing. Instance 12", "the primary, db-0, is missing. db-12"),
            (unchanged, unchanged),
        ] {
            assert_eq!(in_place_of_ordinals("db", message), named);
        }
    }

    #[test]
    fn an_ordinal_is_parsed_from_a_name() {
        assert_eq!(ordinal("demo", &member("demo", 4)), Some(4));
        assert_eq!(ordinal("data-demo", &claim("demo", 0)), Some(0));
        assert_eq!(claimant(&claim("demo-2", 0)), Some("demo-2"));
        assert_eq!(ordinal("demo", "demo-members"), None);
        assert_eq!(ordinal("demo", "demo-x-1"), None);
    }
}
