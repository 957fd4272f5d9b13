//! Keys for S3: a Secret for the clients of each key, and the settings of the members.

use k8s_openapi::api::core::v1::Secret;
use quartet_client::storage::s3::{PORT, REGION, S3Hosts, S3Key, S3Public, S3Settings, host_name};
use quartet_crds::storage_cluster::S3Spec;
use quartet_input::text::line;

use super::{Observed, Valid, validate::S3_SETTINGS};
use crate::{
    children::secrets::{generated, secret, text, value},
    console::access::USER,
    names, security,
    spec::secrets::kept,
};

const ACCESS_KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET_ACCESS_KEY: &str = "AWS_SECRET_ACCESS_KEY";
/// The length of Amazon's key IDs.
const ID_CHARS: usize = 20;
const ID_CHARS_MAX: usize = 128;

/// The members' settings, and the Secret of each key. Values in live Secrets are kept. `fresh` is used for missing ones.
pub(super) fn keys(valid: &Valid, seen: &Observed, fresh: &str) -> (S3Settings, S3Public, Vec<Secret>) {
    let parent = &valid.members.set.parent;
    let (in_use, tls) = (in_use(valid, seen), &valid.members.common.tls);
    let scheme = if security::urls_have_tls(&seen.cluster.members, tls) { "https" } else { "http" };
    let console = valid.console.clone().map(|user| S3Key {
        access_key_id: USER.to_owned(),
        secret_access_key: user.password,
        buckets: None,
        read_only: !user.write,
    });
    let (mut keys, mut secrets): (Vec<S3Key>, _) = (console.into_iter().collect(), Vec::new());
    let public = valid.s3.buckets.iter().filter(|bucket| bucket.public_read).map(|it| it.name.clone());
    let mut public = S3Public { buckets: public.collect(), publishers: Vec::new() };
    for key in &valid.s3.keys {
        let name = names::s3_key(&parent.name, &key.name);
        let live = seen.own_secrets.get(&name);
        let read = |field| Some(line(&String::from_utf8_lossy(&kept(live?, field)?.0)).to_owned());
        let is_free = |id: &String| keys.iter().all(|other| other.access_key_id != *id);
        let id = read(ACCESS_KEY_ID).filter(|id| is_id(id) && is_free(id));
        let id = id.unwrap_or_else(|| generated(fresh, &format!("ID of {name}"))[..ID_CHARS].to_uppercase());
        let before = || Some(in_use.iter().find(|key| key.access_key_id == id)?.secret_access_key.clone());
        let secret_key = read(SECRET_ACCESS_KEY).or_else(before).unwrap_or_else(|| generated(fresh, &name));
        let endpoint = format!("{scheme}://{}.{}.svc:{PORT}", parent.name, parent.namespace);
        let data = [
            (ACCESS_KEY_ID, id.as_str()),
            (SECRET_ACCESS_KEY, &secret_key),
            ("AWS_ENDPOINT_URL", &endpoint),
            ("AWS_REGION", REGION),
        ];
        secrets.push(secret(
            parent,
            name,
            data.map(|(field, value)| (field.to_owned(), text(value))).into(),
            live,
        ));
        // If the name of the Secret is taken, the values would be new in each reconciliation.
        if live.is_some() {
            let (buckets, read_only) = (key.buckets.clone(), key.read_only);
            public.publishers.extend(key.can_publish.then(|| id.clone()));
            keys.push(S3Key { access_key_id: id, secret_access_key: secret_key, buckets, read_only });
        }
    }
    let buckets = valid.s3.buckets.iter().map(|bucket| bucket.name.clone()).collect();
    (S3Settings { buckets, keys }, public, secrets)
}

pub(super) fn hosts(valid: &Valid) -> S3Hosts {
    S3Hosts {
        domains: domains(&valid.s3).collect(),
        namespace: Some(valid.members.set.parent.namespace.clone()),
    }
}

/// The names for the members' certificate. A wildcard needs two labels after it.
pub(super) fn dns_names(spec: &S3Spec) -> Vec<String> {
    let wildcards = domains(spec).filter(|domain| domain.contains('.')).map(|domain| format!("*.{domain}"));
    domains(spec).chain(wildcards).collect()
}

fn domains(spec: &S3Spec) -> impl Iterator<Item = String> {
    spec.domains.iter().map(|domain| host_name(domain))
}

/// Secrets of keys that were removed from the spec.
pub(super) fn obsolete<'a>(valid: &'a Valid, seen: &'a Observed) -> impl Iterator<Item = &'a Secret> {
    let prefix = names::s3_key(&valid.members.set.name, "");
    let is_removed = move |name: &str| {
        name.strip_prefix(&prefix).is_some_and(|name| valid.s3.keys.iter().all(|key| key.name != name))
    };
    seen.own_secrets.iter().filter(move |(name, _)| is_removed(name)).map(|(_, secret)| secret)
}

/// The keys that the members have now.
fn in_use(valid: &Valid, seen: &Observed) -> Vec<S3Key> {
    let live = seen.own_secrets.get(&names::credentials(&valid.members.set.name));
    let settings =
        live.and_then(|live| serde_json::from_slice::<S3Settings>(&value(live, S3_SETTINGS)?.0).ok());
    settings.unwrap_or_default().keys
}

/// Other characters are separators in the header `Authorization`.
fn is_id(id: &str) -> bool {
    id.len() <= ID_CHARS_MAX && id.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}
