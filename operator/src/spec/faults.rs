//! Validation of the fields that every kind has: syntax, and what the schema cannot check because it depends on other
//! objects.

use std::cmp::Ordering;

use k8s_openapi::{api::core::v1::PersistentVolumeClaim, apimachinery::pkg::api::resource::Quantity};
use kube::core::object::HasSpec;
use quartet_crds::{
    common::{CommonSpec, OuterService, PodMetadata, ResourceAmounts, Resources, StorageSpec},
    conditions::Reason,
    quantity,
};

use super::grammar;
use crate::{
    members::{
        Members, class,
        volumes::{is_pending, requested},
    },
    names,
    plan::ObjectKind,
    reconcile::Fault,
};

pub fn fault(field: impl Into<String>, reason: Reason, message: impl Into<String>) -> Fault {
    Fault { field: field.into(), reason, message: message.into() }
}

/// The valid spec, if there are no faults. `allowed`: what the schema allows in `field`, because the resource may be
/// older than the schema.
pub fn valid_or_faults<Valid>(
    valid: Option<Valid>,
    mut found: Vec<Fault>,
    field: &str,
    allowed: &str,
) -> Result<Valid, Vec<Fault>> {
    match valid {
        Some(valid) if found.is_empty() => return Ok(valid),
        Some(_) => {}
        None => found.push(fault(field, Reason::SpecInvalid, allowed)),
    }
    Err(found)
}

/// Checks the fields that all kinds with members have.
pub fn of_members<R>(
    obj: &R,
    storage: &StorageSpec,
    replicas: i32,
    resources: &Resources,
    image: Option<&str>,
    members: &Members,
) -> Vec<Fault>
where
    R: kube::Resource + HasSpec<Spec: AsRef<CommonSpec>>,
{
    let mut all = Vec::new();
    all.extend(of_name(obj.meta().name.as_deref().unwrap_or_default()));
    all.extend(of_storage(storage, replicas, members));
    all.extend(of_resources("spec.resources", resources));
    all.extend(of_image("spec.image", image));
    all.extend(of_pods(obj.spec().as_ref()));
    all
}

/// The schema has the same rule, but the resource may be older than the schema.
pub fn of_name(name: &str) -> Option<Fault> {
    let wrong = name.len() > names::LONGEST || !grammar::is_dns_label(name);
    wrong.then(|| {
        let allowed = format!("must be a DNS label of at most {} characters", names::LONGEST);
        fault("metadata.name", Reason::NameInvalid, allowed)
    })
}

/// The number of replicas, if it is a valid number of voters. The schema has the same rule.
pub fn odd_replicas(replicas: i32) -> Option<u16> {
    u16::try_from(replicas).ok().filter(|replicas| matches!(replicas, 1 | 3 | 5 | 7))
}

pub fn of_storage(storage: &StorageSpec, replicas: i32, members: &Members) -> Vec<Fault> {
    let mut faults = Vec::new();
    let all_claimed = (0..replicas).all(|k| u16::try_from(k).is_ok_and(|k| members.claims.contains_key(&k)));
    match &storage.storage_class_name {
        // Existing volumes do not need their StorageClass.
        _ if all_claimed && !class::changes(members, storage.storage_class_name.as_deref()) => {}
        Some(name) if members.class(name).is_none() => faults.push(fault(
            "spec.storage.storageClassName",
            Reason::StorageClassNotFound,
            format!("StorageClass \"{name}\" not found; `kubectl get storageclass` lists the existing ones"),
        )),
        None if members.default_class().is_none() => faults.push(fault(
            "spec.storage.storageClassName",
            Reason::StorageClassNotFound,
            "no StorageClass is set, and the cluster has no default",
        )),
        _ => {}
    }
    faults.extend(members.claims.values().find_map(|claim| of_growth(storage, members, claim)));
    faults
}

/// The claim has to grow, but its StorageClass does not allow it. A claim of another class need not: it is to be replaced.
fn of_growth(storage: &StorageSpec, members: &Members, claim: &PersistentVolumeClaim) -> Option<Fault> {
    let size = requested(claim).filter(|_| !is_pending(claim))?;
    let grows = quantity::compare(storage.size.as_str(), size) == Some(Ordering::Greater)
        && !class::is_other(claim, storage.storage_class_name.as_deref());
    if !grows || class::can_expand(members, claim) {
        return None;
    }

    let message = format!(
        "the volumes have {size}, and StorageClass \"{}\" does not allow expansion; set it back to {size}, or name \
         another class in storageClassName and replace the volumes",
        class::of(claim).unwrap_or_default()
    );
    Some(fault("spec.storage.size", Reason::StorageNotExpandable, message))
}

/// `field`: path of the resources, for example `spec.resources`.
pub fn of_resources(field: &str, resources: &Resources) -> Vec<Fault> {
    let pick = |amounts: &Option<ResourceAmounts>, memory: bool| -> Option<Quantity> {
        let amounts = amounts.as_ref()?;
        if memory { amounts.memory.clone() } else { amounts.cpu.clone() }
    };
    let mut faults = Vec::new();
    for (resource, memory) in [("cpu", false), ("memory", true)] {
        let request = pick(&resources.requests, memory);
        let limit = pick(&resources.limits, memory);
        for (part, amount) in [("requests", &request), ("limits", &limit)] {
            let Some(amount) = amount else { continue };
            if quantity::milli(&amount.0).is_none_or(|milli| milli == 0) {
                let message = format!("\"{}\" is not a quantity above zero", amount.0);
                let field = format!("{field}.{part}.{resource}");
                faults.push(fault(field, Reason::ResourcesImpossible, message));
            }
        }
        if let (Some(request), Some(limit)) = (&request, &limit)
            && quantity::compare(&request.0, &limit.0) == Some(Ordering::Greater)
        {
            let message = format!("{} is more than the limit of {}", request.0, limit.0);
            let field = format!("{field}.requests.{resource}");
            faults.push(fault(field, Reason::ResourcesImpossible, message));
        }
    }
    faults
}

pub fn of_image(field: &str, image: Option<&str>) -> Option<Fault> {
    let image = image?;
    (!grammar::is_image(image)).then(|| {
        let message =
            format!("\"{image}\" is not an image reference like registry/name:tag or name@sha256:…");
        fault(field, Reason::ImageInvalid, message)
    })
}

pub fn of_pods(common: &CommonSpec) -> Vec<Fault> {
    let scheduling = &common.scheduling;
    let mut faults = of_metadata("spec.podTemplate.metadata", common.pod_template.metadata.as_ref());
    faults.extend(of_metadata("spec.inheritedMetadata", common.inherited_metadata.as_ref()));
    for name in common.env.iter().map(|variable| &variable.name) {
        let is_proxy = ["HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"].contains(&name.as_str());
        if !is_proxy && !name.starts_with("AWS_") {
            let message = format!(
                "{name:?} is not allowed: use HTTPS_PROXY, NO_PROXY, or a name that begins with AWS_"
            );
            faults.push(fault("spec.env", Reason::SpecInvalid, message));
        }
    }
    let selector = scheduling.node_selector.iter();
    faults.extend(selector.filter_map(|pair| of_pair("spec.scheduling.nodeSelector", pair, true)));
    let account = ("spec.serviceAccountName", &common.service_account_name);
    for (field, name) in [(PRIORITY_CLASS, &scheduling.priority_class_name), account] {
        if let Some(name) = name.as_ref().filter(|name| !grammar::is_dns_subdomain(name)) {
            let message = format!("\"{name}\" is not a name: use lower-case letters, digits, '-' and '.'");
            faults.push(fault(field, Reason::SpecInvalid, message));
        }
    }
    faults
}

pub fn priority_class_not_found(name: &str) -> Fault {
    let message =
        format!("PriorityClass \"{name}\" not found; `kubectl get priorityclass` lists the existing ones");
    fault(PRIORITY_CLASS, Reason::SpecInvalid, message)
}

/// `field`: its path, for example `spec.service`.
pub fn of_service(field: &str, service: Option<&OuterService>) -> Vec<Fault> {
    of_metadata(&format!("{field}.metadata"), service.and_then(|service| service.metadata.as_ref()))
}

fn of_metadata(parent: &str, metadata: Option<&PodMetadata>) -> Vec<Fault> {
    let Some(metadata) = metadata else { return Vec::new() };
    let mut faults = Vec::new();
    for (part, pairs) in [("labels", &metadata.labels), ("annotations", &metadata.annotations)] {
        let field = format!("{parent}.{part}");
        for (key, value) in pairs {
            let is_free = ["app.kubernetes.io/part-of", "app.kubernetes.io/version"].contains(&key.as_str());
            if (!is_free && names::RESERVED.iter().any(|prefix| key.starts_with(prefix)))
                || key == names::REVISION
            {
                let message =
                    format!("\"{key}\" is reserved for the operator or Kubernetes; use another key");
                faults.push(fault(&field, Reason::ReservedKey, message));
            } else {
                faults.extend(of_pair(&field, (key, value), part == "labels"));
            }
        }
    }
    faults
}

fn of_pair(field: &str, (key, value): (&String, &String), is_label: bool) -> Option<Fault> {
    let is_valid = grammar::is_qualified_name(key) && (!is_label || grammar::is_label_value(value));
    let message = format!("\"{key}: {value}\" is not a valid key and value");
    (!is_valid).then(|| fault(field, Reason::SpecInvalid, message))
}

const PRIORITY_CLASS: &str = "spec.scheduling.priorityClassName";

/// Fields of the members' children, and the fields of the spec that they are derived from. The same for every kind.
const ORIGINS: [(&str, &str); 11] = [
    ("spec.template.spec.tolerations", "spec.scheduling.tolerations"),
    ("spec.template.spec.affinity", "spec.scheduling.affinity"),
    ("spec.template.spec.topologySpreadConstraints", "spec.scheduling.topologySpread"),
    ("spec.template.spec.nodeSelector", "spec.scheduling.nodeSelector"),
    ("spec.template.spec.imagePullSecrets", "spec.imagePullSecrets"),
    ("spec.template.spec.containers[0].resources", "spec.resources"),
    ("spec.template.spec.initContainers[0].resources", "spec.resources"),
    ("spec.template.spec.containers[0].image", "spec.image"),
    ("spec.template.metadata", "spec.podTemplate.metadata"),
    ("spec.volumeClaimTemplates", "spec.storage"),
    // The first rule of a NetworkPolicy is for clients.
    ("spec.ingress[0].from", "spec.networkPolicy.clients.from"),
];

/// The field of the spec that a child's field is derived from.
pub fn origin(child: ObjectKind, path: &str) -> String {
    if child == ObjectKind::PersistentVolumeClaim {
        return "spec.storage.size".to_owned();
    }
    let origin = ORIGINS.iter().find_map(|(theirs, ours)| Some((ours, path.strip_prefix(theirs)?)));
    origin.map_or_else(|| "spec".to_owned(), |(ours, rest)| format!("{ours}{rest}"))
}
