//! What the chart installs with each value, and whether the operator has exactly the permissions that it needs.

use std::collections::{BTreeMap, BTreeSet};

use crate::helm::{Chart, chart, documents, helm, render, try_render};
use clap::CommandFactory;
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{Container, PodSpec},
    rbac::v1::{ClusterRole, PolicyRule, Role},
};
use quartet_operator::{args::Arguments, plan::ObjectKind};
use serde_json::{Value, json};

fn rules(chart: &Chart, kind: &str, name: &str) -> Vec<PolicyRule> {
    let object = chart.named(kind, name).unwrap_or_else(|| panic!("no {kind} {name}")).clone();
    match kind {
        "Role" => serde_json::from_value::<Role>(object).unwrap().rules.unwrap_or_default(),
        _ => serde_json::from_value::<ClusterRole>(object).unwrap().rules.unwrap_or_default(),
    }
}

fn grants(rules: &[PolicyRule], group: &str, resource: &str, verb: &str) -> bool {
    let has = |list: &[String], item: &str| list.iter().any(|entry| entry == item);
    rules.iter().any(|rule| {
        has(rule.api_groups.as_deref().unwrap_or_default(), group)
            && has(rule.resources.as_deref().unwrap_or_default(), resource)
            && has(&rule.verbs, verb)
    })
}

fn pod(chart: &Chart) -> PodSpec {
    let deployment: Deployment = chart.only("Deployment");
    deployment.spec.unwrap().template.spec.unwrap()
}

fn operator(chart: &Chart) -> Container {
    match pod(chart).containers.as_slice() {
        [one] => one.clone(),
        many => panic!("{} containers", many.len()),
    }
}

fn env<'a>(container: &'a Container, name: &str) -> Option<&'a str> {
    container.env.iter().flatten().find(|variable| variable.name == name)?.value.as_deref()
}

#[test]
fn helm_lint_finds_no_problems() {
    let chart = chart();
    helm(&["lint", "--strict", chart.to_str().unwrap()]).unwrap_or_else(|complaint| panic!("{complaint}"));
}

#[test]
fn the_chart_contains_the_crds_and_keeps_them_when_it_is_uninstalled() {
    let folder = chart().join("../../crds");
    let mut names = BTreeSet::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "yaml") {
            for plain in documents(&std::fs::read_to_string(&path).unwrap()) {
                let name = plain["metadata"]["name"].as_str().unwrap().to_owned();
                let rendered = render(&[]);
                let templated = rendered.named("CustomResourceDefinition", &name);
                let templated = templated.unwrap_or_else(|| panic!("{name} is not in the chart"));
                // Without the values, because the output would be very long.
                assert!(templated["spec"] == plain["spec"], "{name} in the chart differs from crds/");
                assert_eq!(templated["metadata"]["annotations"]["helm.sh/resource-policy"], "keep");
                names.insert(name);
            }
        }
    }
    let kinds = quartet_crds::all().into_iter().map(|(_, crd)| crd.metadata.name.unwrap());
    assert_eq!(names, kinds.collect());
    assert_eq!(render(&[]).of_kind("CustomResourceDefinition").len(), names.len());
}

#[test]
fn crds_can_be_left_out_or_deleted_with_the_release() {
    assert!(render(&["crds.enabled=false"]).of_kind("CustomResourceDefinition").is_empty());
    let not_kept = render(&["crds.keep=false"]);
    let crds = not_kept.of_kind("CustomResourceDefinition");
    assert!(!crds.is_empty());
    assert!(crds.iter().all(|crd| crd["metadata"]["annotations"].is_null()));
}

#[test]
fn no_rule_has_a_wildcard() {
    for set in [vec![], vec![r#"watchNamespace="apps""#]] {
        let chart = render(&set);
        let roles = chart.of_kind("Role").into_iter().chain(chart.of_kind("ClusterRole"));
        for role in roles {
            assert!(!role["rules"].to_string().contains('*'), "{}", role["metadata"]["name"]);
        }
    }
}

/// The permissions that the code needs in a watched namespace, by group and resource.
fn needed() -> BTreeMap<(String, String), BTreeSet<String>> {
    let mut needed = BTreeMap::new();
    let mut add = |group: &str, resource: &str, verbs: &[&str]| {
        let verbs = verbs.iter().map(|verb| (*verb).to_owned()).collect();
        needed.insert((group.to_owned(), resource.to_owned()), verbs);
    };
    for kind in ObjectKind::ALL {
        let (group, resource) = kind.resource();
        add(
            group,
            resource,
            match kind {
                // Created by the StatefulSet controller.
                ObjectKind::PersistentVolumeClaim => &["get", "list", "watch", "patch", "delete"],
                // Immutable.
                ObjectKind::ControllerRevision => &["get", "list", "watch", "create", "delete"],
                _ => &["get", "list", "watch", "create", "patch", "delete"],
            },
        );
    }
    for (_, crd) in quartet_crds::all() {
        let kind = crd.spec.names.plural;
        add("quartet.dev", &kind, &["get", "list", "watch"]);
        add("quartet.dev", &format!("{kind}/status"), &["patch"]);
        // For owner references with `blockOwnerDeletion`.
        add("quartet.dev", &format!("{kind}/finalizers"), &["update"]);
    }
    add("events.k8s.io", "events", &["create", "list"]);
    add("", "serviceaccounts", &["get", "list", "watch"]);
    add("", "resourcequotas", &["list"]);
    needed
}

fn granted(rules: &[PolicyRule]) -> BTreeMap<(String, String), BTreeSet<String>> {
    let mut granted: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
    for rule in rules {
        for group in rule.api_groups.iter().flatten() {
            for resource in rule.resources.iter().flatten() {
                granted
                    .entry((group.clone(), resource.clone()))
                    .or_default()
                    .extend(rule.verbs.iter().cloned());
            }
        }
    }
    granted
}

#[test]
fn the_operator_has_exactly_the_permissions_that_it_needs() {
    let mut needed = needed();
    assert_eq!(granted(&rules(&render(&[r#"watchNamespace="apps""#]), "Role", "quartet-operator")), needed);
    let classes = ("storage.k8s.io".to_owned(), "storageclasses".to_owned());
    needed.insert(classes, ["list", "watch"].map(str::to_owned).into());
    let priorities = ("scheduling.k8s.io".to_owned(), "priorityclasses".to_owned());
    needed.insert(priorities, BTreeSet::from(["get".to_owned()]));
    needed.insert((String::new(), "nodes".to_owned()), ["get", "list", "watch"].map(str::to_owned).into());
    assert_eq!(granted(&rules(&render(&[]), "ClusterRole", "quartet-operator")), needed);
}

#[test]
fn watching_one_namespace_needs_only_a_role() {
    let chart = render(&[r#"watchNamespace="apps""#]);
    let everywhere = rules(&chart, "ClusterRole", "quartet-operator-quartet-system");
    assert!(!grants(&everywhere, "", "secrets", "get"));
    assert!(grants(&everywhere, "storage.k8s.io", "storageclasses", "list"));
    assert!(grants(&rules(&chart, "Role", "quartet-operator"), "", "secrets", "get"));
    assert_eq!(chart.named("Role", "quartet-operator").unwrap()["metadata"]["namespace"], "apps");
    let binding = chart.named("RoleBinding", "quartet-operator").unwrap();
    assert_eq!(binding["metadata"]["namespace"], "apps");
    assert_eq!(binding["subjects"][0]["namespace"], "quartet-system");
    assert_eq!(env(&operator(&chart), "QUARTET_NAMESPACE"), Some("apps"));
}

#[test]
fn each_release_has_its_own_lease() {
    let chart = render(&[]);
    let leader = chart.named("Role", "quartet-operator-leader").unwrap();
    assert_eq!(leader["metadata"]["namespace"], "quartet-system");
    for rule in rules(&chart, "Role", "quartet-operator-leader")
        .iter()
        .filter(|rule| rule.verbs.iter().any(|verb| verb != "create"))
    {
        assert_eq!(rule.resource_names.as_deref(), Some(&["quartet-operator".to_owned()][..]));
    }
    assert_eq!(env(&operator(&chart), "QUARTET_LEASE"), Some("quartet-operator"));
    // Two releases in one namespace, for different watched namespaces, must both have a leader.
    let other = render(&[r#"nameOverride="other""#]);
    let other_operator = operator(&other);
    let lease = env(&other_operator, "QUARTET_LEASE").map(str::to_owned);
    let leader = rules(&other, "Role", "other-operator-leader");
    assert_eq!(leader.iter().find_map(|rule| rule.resource_names.clone()?.pop()), lease);
}

#[test]
fn pods_meet_the_restricted_pod_security_standard() {
    let chart = render(&["console.enabled=true"]);
    for name in ["quartet-operator", "quartet-console"] {
        let template = &chart.named("Deployment", name).unwrap()["spec"]["template"]["spec"];
        let of_pod = &template["securityContext"];
        assert_eq!(of_pod["runAsNonRoot"], true, "{name}");
        assert_eq!(of_pod["seccompProfile"]["type"], "RuntimeDefault", "{name}");
        let own = &template["containers"][0]["securityContext"];
        assert_eq!(own["allowPrivilegeEscalation"], false, "{name}");
        assert_eq!(own["readOnlyRootFilesystem"], true, "{name}");
        assert_eq!(own["capabilities"]["drop"], json!(["ALL"]), "{name}");
    }
}

#[test]
fn pods_name_ids_only_on_request_because_openshift_rejects_them() {
    for (setting, id) in [("auto", Value::Null), ("platform", Value::Null), ("image", json!(65532))] {
        let chart = render(&["console.enabled=true", &format!(r#"userIds="{setting}""#)]);
        for deployment in chart.of_kind("Deployment") {
            let of_pod = &deployment["spec"]["template"]["spec"]["securityContext"];
            let ids = ["runAsUser", "runAsGroup", "fsGroup"].map(|field| &of_pod[field]);
            assert_eq!(ids, [&id, &id, &Value::Null], "{setting}");
        }
    }
    assert_eq!(env(&operator(&render(&[r#"userIds="platform""#])), "QUARTET_USER_IDS"), Some("platform"));
}

#[test]
fn replicas_prefer_different_hosts_and_one_stays_available() {
    let chart = render(&[]);
    assert_eq!(chart.only::<Deployment>("Deployment").spec.unwrap().replicas, Some(2));
    let affinity = pod(&chart).affinity.unwrap().pod_anti_affinity.unwrap();
    let preferred = affinity.preferred_during_scheduling_ignored_during_execution.unwrap();
    assert_eq!(preferred[0].pod_affinity_term.topology_key, "kubernetes.io/hostname");
    assert_eq!(chart.of_kind("PodDisruptionBudget")[0]["spec"]["minAvailable"], 1);
    assert!(render(&["replicas=1"]).of_kind("PodDisruptionBudget").is_empty());
    assert!(render(&["podDisruptionBudget.enabled=false"]).of_kind("PodDisruptionBudget").is_empty());
}

#[test]
fn each_version_has_its_image_unless_the_users_own_has_them_all() {
    let (old, new) = (r#"image.postgres.tag="old""#, r#"image.postgres.tag="new""#);
    for (values, of, image) in [
        (&[][..], "POSTGRES_17", "quartet-postgres-17:0.8.0"),
        (&["image.postgres18=null", r#"image.tag="new""#], "POSTGRES_18", "quartet-postgres-18:new"),
        (
            &[r#"image.postgres.repository="a/quartet-postgres""#],
            "POSTGRES_17",
            "a/quartet-postgres-17:0.8.0",
        ),
        (&[r#"image.postgres.repository="own""#], "POSTGRES_17", "own:0.8.0"),
        (&[old], "POSTGRES_17", "quartet-postgres:old"),
        (&[new, r#"image.operator.tag="new""#], "POSTGRES_17", "quartet-postgres-17:new"),
        (&[old, r#"image.postgres17.tag="new""#], "POSTGRES_17", "quartet-postgres-17:new"),
        (&[r#"image.mariadb.repository="own""#], "MARIADB_11_8", "quartet-mariadb-11.8:0.8.0"),
    ] {
        let container = operator(&render(values));
        assert_eq!(env(&container, &format!("QUARTET_{of}_IMAGE")).unwrap(), image, "{values:?}");
    }
}

#[test]
fn images_are_configurable_and_default_to_the_charts_version() {
    let images = |chart: &Chart| {
        let container = operator(chart);
        let own = ["NODE", "MARIADB", "HAPROXY"].map(|of| format!("QUARTET_{of}_IMAGE"));
        let own = own.map(|name| env(&container, &name).unwrap().to_owned());
        [container.image.unwrap()].into_iter().chain(own).collect::<Vec<_>>()
    };
    let default = ["operator", "node", "mariadb", "haproxy"].map(|of| format!("quartet-{of}:0.8.0"));
    assert_eq!(images(&render(&[])), default);
    assert_eq!(
        images(&render(&[r#"image.tag="all""#, r#"image.node.tag="own""#])),
        ["quartet-operator:all", "quartet-node:own", "quartet-mariadb:all", "quartet-haproxy:all"]
    );
    let registry = r#"image.registry="mirror.example:5000/q/""#;
    let own = [r#"image.node.repository="localhost/n""#, r#"image.haproxy.repository="team/h""#];
    assert_eq!(
        images(&render(&[registry, own[0], own[1], r#"image.mariadb.repository="other.example/m""#])),
        [
            "mirror.example:5000/q/quartet-operator:0.8.0",
            "localhost/n:0.8.0",
            "other.example/m:0.8.0",
            "mirror.example:5000/q/team/h:0.8.0"
        ]
    );
    let refusal = try_render(&[r#"image.registry="https://mirror.example""#]).err().unwrap();
    assert!(refusal.contains("registry"), "{refusal}");
    let given = render(&[
        r#"image={"operator": {"repository": "mirror.example/o", "tag": "1"},
            "node": {"repository": "mirror.example/n", "tag": "2"},
            "mariadb": {"repository": "mirror.example/m", "tag": "3"},
            "haproxy": {"repository": "mirror.example/h", "tag": "4"}, "pullPolicy": "Never"}"#,
        r#"imagePullSecrets=[{"name": "mirror"}]"#,
    ]);
    let mirrored = ["mirror.example/o:1", "mirror.example/n:2", "mirror.example/m:3", "mirror.example/h:4"];
    assert_eq!(images(&given), mirrored);
    let container = operator(&given);
    assert_eq!(container.image_pull_policy.as_deref(), Some("Never"));
    assert_eq!(env(&container, "QUARTET_IMAGE_PULL_POLICY"), Some("Never"));
    assert_eq!(pod(&given).image_pull_secrets.unwrap()[0].name, "mirror");
}

#[test]
fn optional_objects_can_be_enabled_and_disabled() {
    let usual = render(&[]);
    assert!(usual.of_kind("ServiceMonitor").is_empty());
    assert_eq!(render(&["metrics.serviceMonitor.enabled=true"]).of_kind("ServiceMonitor").len(), 1);
    let absent = [
        ("Service", "metrics.service.enabled=false"),
        ("NetworkPolicy", "networkPolicy.enabled=false"),
        ("ClusterRole", "rbac.create=false"),
        ("RoleBinding", "rbac.create=false"),
    ];
    for (kind, set) in absent {
        assert!(!usual.of_kind(kind).is_empty(), "{kind}");
        assert!(render(&[set]).of_kind(kind).is_empty(), "{kind} with {set}");
    }
    let given = render(&[r#"serviceAccount={"create": false, "name": "mine"}"#]);
    assert!(given.of_kind("ServiceAccount").is_empty());
    assert_eq!(pod(&given).service_account_name.as_deref(), Some("mine"));
}

#[test]
fn the_operator_knows_every_environment_variable_of_its_container() {
    let arguments = Arguments::command();
    let options = arguments.find_subcommand("run").unwrap().get_arguments().chain(arguments.get_arguments());
    let known: BTreeSet<_> = options.filter_map(|option| option.get_env()?.to_str()).collect();
    let container = operator(&render(&["concurrency=3", r#"log={"level": "debug", "format": "text"}"#]));
    for variable in container.env.iter().flatten() {
        assert!(known.contains(variable.name.as_str()), "{}", variable.name);
    }
    assert_eq!(env(&container, "QUARTET_CONCURRENCY"), Some("3"));
    assert_eq!(env(&container, "QUARTET_LOG"), Some("debug"));
    assert_eq!(env(&container, "QUARTET_LOG_FORMAT"), Some("text"));
    assert_eq!(container.args, Some(vec!["run".to_owned()]));
}

#[test]
fn the_pod_has_the_scheduling_values() {
    let pod = pod(&render(&[
        r#"nodeSelector={"disk": "fast"}"#,
        r#"tolerations=[{"operator": "Exists"}]"#,
        r#"affinity={"nodeAffinity": {}}"#,
        r#"priorityClassName="system-cluster-critical""#,
    ]));
    let affinity = pod.affinity.unwrap();
    assert!(affinity.node_affinity.is_some() && affinity.pod_anti_affinity.is_none());
    assert_eq!(pod.node_selector.unwrap()["disk"], "fast");
    assert_eq!(pod.tolerations.unwrap().len(), 1);
    assert_eq!(pod.priority_class_name.as_deref(), Some("system-cluster-critical"));
}

#[test]
fn invalid_values_are_rejected() {
    for set in [
        "bogus=1",
        "crds.kept=true",
        "replicas=0",
        r#"image.pullPolicy="Sometimes""#,
        r#"watchNamespace="Not A Namespace""#,
        r#"log.format="xml""#,
        r#"log.level="loud""#,
        r#"log.level="info,kube=loud""#,
        r#"image.node.repository="mirror.example:5000/node:1""#,
        r#"image.node.repository="node:1""#,
        "networkPolicy.apiServer.ports=[]",
        r#"serviceAccount={"create": false}"#,
        r#"metrics={"service": {"enabled": false}, "serviceMonitor": {"enabled": true}}"#,
    ] {
        assert!(try_render(&[set]).is_err(), "{set}");
    }
}

#[test]
fn every_value_is_in_the_schema() {
    let read = |file: &str| std::fs::read_to_string(chart().join(file)).unwrap();
    let values: Value = documents(&read("values.yaml")).remove(0);
    let schema: Value = serde_json::from_str(&read("values.schema.json")).unwrap();
    compare("", &values, &schema);
}

/// If the schema allows no other keys, its keys must match values.yaml, except for those that only parent charts set.
fn compare(path: &str, values: &Value, schema: &Value) {
    if schema["additionalProperties"] != json!(false) || !values.is_object() {
        return;
    }
    let keys = |of: &Value| -> BTreeSet<String> { of.as_object().unwrap().keys().cloned().collect() };
    let mut known = keys(&schema["properties"]);
    if path.is_empty() {
        known.remove("global");
        known.remove("enabled");
    }
    assert_eq!(keys(values), known, "in {path:?}");
    for key in known {
        compare(&format!("{path}.{key}"), &values[&key], &schema["properties"][&key]);
    }
}
