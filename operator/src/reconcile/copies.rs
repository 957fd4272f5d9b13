//! Writes the namespace beside the addresses and buckets that pods mount. In a restored copy, members then wait until
//! the operator has replaced those of the original.

use std::collections::BTreeSet;

use quartet_security::namespace::FILE;

use crate::{
    children::{Parent, secrets::text},
    names,
    plan::{Object, Plan},
};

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
