//! Validates a spec, so that the builders cannot fail.
//!
//! Checks only what the CRD schema cannot: references to other objects, and formats. Errors in referenced Secrets do
//! not make a spec invalid: see `user_secrets`.

use quartet_client::galera::Position;
use quartet_console::fleet::Kind;
use quartet_crds::{
    conditions::Reason,
    galera_cluster::{GaleraCluster, GaleraClusterSpec},
};

use super::{LABEL, LiveCluster, config, table_names};
use crate::{
    args::UserIds,
    children::Parent,
    console::access::User,
    names,
    plan::ObjectKind,
    reconcile::{Fault, Inputs},
    spec::faults::{self, fault},
};

/// A spec that has passed every check, with the defaults applied.
#[derive(Clone, Debug, PartialEq)]
pub struct Valid {
    pub parent: Parent,
    pub replicas: u16,
    pub proxies: u16,
    pub mariadb_image: String,
    pub haproxy_image: String,
    pub node_image: String,
    pub pull_policy: String,
    pub user_ids: UserIds,
    /// `spec.recovery.bootstrapFrom`: the member and its position.
    pub bootstrap_from: Option<(u16, Position)>,
    /// `spec.config` as the server reads it.
    pub server_config: String,
    /// The user of the web console, if the console is enabled.
    pub console: Option<User>,
    pub spec: GaleraClusterSpec,
}

pub fn validate(obj: &GaleraCluster, seen: &LiveCluster, inputs: &Inputs) -> Result<Valid, Vec<Fault>> {
    let spec = &obj.spec;
    let mut all = Vec::new();
    all.extend(faults::of_name(obj.metadata.name.as_deref().unwrap_or_default()));
    all.extend(faults::of_storage(&spec.storage, spec.replicas, &seen.members));
    all.extend(faults::of_resources("spec.resources", &spec.resources));
    all.extend(faults::of_resources("spec.proxy.resources", &spec.proxy.resources));
    all.extend(faults::of_image("spec.image", spec.image.as_deref()));
    all.extend(faults::of_image("spec.proxy.image", spec.proxy.image.as_deref()));
    all.extend(faults::of_pods(&spec.common));
    all.extend(of_users(spec));
    if spec.import.is_some() && spec.common.restore.is_some() {
        all.push(fault("spec.import", Reason::SpecInvalid, "cannot be combined with spec.restore"));
    }
    let wrong = config::faults(&spec.config);
    all.extend(wrong.into_iter().map(|why| fault("spec.config", Reason::SpecInvalid, why)));
    all.extend(table_names::faults(obj, seen));
    let outer = [("spec.service", &spec.service), ("spec.writerService", &spec.writer_service)];
    all.extend(outer.into_iter().flat_map(|(field, service)| faults::of_service(field, Some(service))));
    let Some(valid) = restore(obj, inputs) else {
        let allowed = "replicas must be 1, 3, 5 or 7, and proxy.replicas between 1 and 8";
        all.push(fault("spec", Reason::SpecInvalid, allowed));
        return Err(all);
    };
    if let Some(from) = spec.recovery.bootstrap_from.as_ref().filter(|_| valid.bootstrap_from.is_none()) {
        let message = format!(
            "\"{}\" is not a member of this cluster. Members have names like {}-0",
            from.member, valid.parent.name
        );
        all.push(fault("spec.recovery.bootstrapFrom.member", Reason::SpecInvalid, message));
    }
    if all.is_empty() { Ok(valid) } else { Err(all) }
}

/// Names of generated Secrets contain the user's name with `-` for `_`, so they may collide.
fn of_users(spec: &GaleraClusterSpec) -> impl Iterator<Item = Fault> {
    spec.users.iter().enumerate().filter_map(|(index, user)| {
        let secret = names::user("", &user.name);
        let other = spec.users[..index].iter().find(|other| names::user("", &other.name) == secret)?;
        let message = format!(
            "\"{}\" and \"{}\" differ only in '_' and '-', so their Secrets would have the same name",
            other.name, user.name
        );
        Some(fault(format!("spec.users[{index}].name"), Reason::SpecInvalid, message))
    })
}

/// Reads a spec that was accepted before. Objects that it references may be gone, but its members must still be managed.
pub fn restore(obj: &GaleraCluster, inputs: &Inputs) -> Option<Valid> {
    let (spec, settings) = (&obj.spec, &inputs.settings);
    let replicas = faults::odd_replicas(spec.replicas)?;
    let proxies = u16::try_from(spec.proxy.replicas).ok().filter(|proxies| (1..=8).contains(proxies))?;
    let parent = Parent::of(obj, LABEL);
    Some(Valid {
        console: settings.console(Kind::Galera, &parent),
        parent,
        replicas,
        proxies,
        mariadb_image: spec.image.clone().unwrap_or_else(|| settings.mariadb_image_of(&spec.version)),
        haproxy_image: spec.proxy.image.clone().unwrap_or_else(|| settings.haproxy_image.clone()),
        node_image: settings.node_image.clone(),
        pull_policy: settings.pull_policy(spec.common.image_pull_policy),
        user_ids: settings.user_ids,
        bootstrap_from: bootstrap_from(obj),
        server_config: config::settings(&spec.config),
        spec: spec.clone(),
    })
}

fn bootstrap_from(obj: &GaleraCluster) -> Option<(u16, Position)> {
    let from = obj.spec.recovery.bootstrap_from.as_ref()?;
    let ordinal = names::ordinal(obj.metadata.name.as_deref()?, &from.member)?;
    Some((ordinal, from.position.parse().ok()?))
}

/// The field of the spec from which a field of a child was built.
pub fn field(child: ObjectKind, path: &str) -> String {
    let field = faults::origin(child, path);
    if child == ObjectKind::Deployment && (field == "spec.image" || field.starts_with("spec.resources")) {
        return field.replacen("spec", "spec.proxy", 1);
    }
    field
}

#[cfg(test)]
mod tests {
    use quartet_crds::{
        common::{OuterService, PodMetadata},
        galera_cluster::{BootstrapFrom, User},
    };

    use super::*;
    use crate::galera_cluster::fixture::{Cluster, cluster};

    /// Field and reason of every error.
    fn faults(cluster: &Cluster) -> Vec<(String, &'static str)> {
        let faults =
            validate(&cluster.resource, &cluster.seen(), &cluster.inputs()).err().unwrap_or_default();
        faults.into_iter().map(|fault| (fault.field, fault.reason.as_str())).collect()
    }

    fn with(change: impl FnOnce(&mut GaleraClusterSpec)) -> Vec<(String, &'static str)> {
        faults(&cluster().with_spec(change))
    }

    #[test]
    fn the_defaults_are_valid() {
        assert_eq!(with(|_| {}), []);
    }

    #[test]
    fn bootstrap_from_must_name_a_member_of_this_cluster() {
        let from = |member: &str| {
            let position = "6b1d3e2a-7c55-11f0-8de9-0242ac120002:7".to_owned();
            let from = BootstrapFrom { member: member.to_owned(), position };
            with(|spec| spec.recovery.bootstrap_from = Some(from))
        };
        assert_eq!(from("shop-2"), []);
        let wrong = [("spec.recovery.bootstrapFrom.member".to_owned(), "SpecInvalid")];
        assert_eq!(from("demo-2"), wrong);
    }

    #[test]
    fn errors_in_settings_and_services_name_the_field() {
        let wrong = with(|spec| {
            spec.config = "datadir = /tmp".to_owned();
            let annotations = [("a b".to_owned(), String::new())].into();
            let metadata = Some(PodMetadata { annotations, ..PodMetadata::default() });
            spec.writer_service = OuterService { metadata, ..OuterService::default() };
        });
        let fields: Vec<&str> = wrong.iter().map(|(field, _)| field.as_str()).collect();
        assert_eq!(fields, ["spec.config", "spec.writerService.metadata.annotations"]);
    }

    #[test]
    fn a_filter_that_an_earlier_release_accepted_is_reported_and_restarts_no_member() {
        let config = "max_connections = 50\nbinlog_do_db = blog\n";
        let cluster = cluster().with_spec(|spec| config.clone_into(&mut spec.config));

        assert_eq!(faults(&cluster), [("spec.config".to_owned(), "SpecInvalid")]);
        assert_eq!(restore(&cluster.resource, &cluster.inputs()).unwrap().server_config, config);
    }

    #[test]
    fn users_whose_secrets_would_have_the_same_name_are_rejected() {
        let users = |names: [&str; 2]| {
            let user = |name: &str| User { name: name.into(), ..User::default() };
            with(|spec| spec.users = names.map(user).into())
        };
        assert_eq!(users(["my-app", "my-other"]), []);
        assert_eq!(users(["my-app", "my_app"]), [("spec.users[1].name".to_owned(), "SpecInvalid")]);
    }

    #[test]
    fn both_images_must_be_references() {
        let wrong = with(|spec| {
            spec.image = Some("a b".into());
            spec.proxy.image = Some("a b".into());
        });
        let fields: Vec<&str> = wrong.iter().map(|(field, _)| field.as_str()).collect();
        assert_eq!(fields, ["spec.image", "spec.proxy.image"]);
    }

    #[test]
    fn an_error_in_a_child_names_the_field_of_the_spec() {
        let proxy = field(ObjectKind::Deployment, "spec.template.spec.containers[0].image");
        assert_eq!(proxy, "spec.proxy.image");
        let member = field(ObjectKind::StatefulSet, "spec.template.spec.containers[0].resources.limits");
        assert_eq!(member, "spec.resources.limits");
        assert_eq!(field(ObjectKind::PersistentVolumeClaim, "spec.resources"), "spec.storage.size");
        let copied = field(ObjectKind::StatefulSet, "spec.template.spec.initContainers[0].resources.limits");
        assert_eq!(copied, member, "init containers copy the resources of the main one");
        let peer = field(ObjectKind::NetworkPolicy, "spec.ingress[0].from[1].ipBlock.cidr");
        assert_eq!(peer, "spec.networkPolicy.clients.from[1].ipBlock.cidr");
    }
}
