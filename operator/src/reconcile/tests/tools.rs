//! What other tools read: Argo CD, Flux, the autoscaler, and those that select objects by labels.

use jiff::Timestamp;
use kube::core::object::HasStatus;
use kube_cel::cel;
use mlua::{IntoLua, Lua};
use quartet_crds::{
    common::CommonSpec,
    conditions::{Reason, Status, Type},
};
use serde_json::{Value, json};

use super::resource::{CHILD, REVISIONS, SECRET, cluster, set_spec, settle};
use crate::{
    fixture::{Cluster, Model},
    galera_cluster,
    plan::ObjectKind,
    spec::faults,
    status::{Conditions, stalled},
    storage_cluster,
};

fn to_lua(lua: &Lua, value: &Value) -> mlua::Value {
    let converted = match value {
        Value::Null => Ok(mlua::Nil),
        Value::Bool(holds) => (*holds).into_lua(lua),
        Value::Number(number) => number.as_f64().into_lua(lua),
        Value::String(text) => text.as_str().into_lua(lua),
        Value::Array(all) => {
            lua.create_sequence_from(all.iter().map(|it| to_lua(lua, it))).map(mlua::Value::Table)
        }
        Value::Object(all) => lua
            .create_table_from(all.iter().map(|(key, it)| (key.as_str(), to_lua(lua, it))))
            .map(mlua::Value::Table),
    };
    converted.unwrap()
}

/// The first of Flux's expressions that holds.
fn flux_health(resource: &Value) -> &'static str {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/gitops/flux.yaml");
    let settings: Value = serde_norway::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
    let checks = settings["spec"]["healthCheckExprs"].as_array().unwrap();
    let check = checks.iter().find(|check| check["kind"] == resource["kind"]).unwrap();

    let mut context = cel::Context::default();
    context.add_variable("metadata", &resource["metadata"]).unwrap();
    // The API server gives each new resource a status.
    context.add_variable("status", resource["status"].as_object().cloned().unwrap_or_default()).unwrap();

    let holds = |name: &&str| {
        let program = cel::Program::compile(check[name].as_str().unwrap()).unwrap();
        program.execute(&context).unwrap() == cel::Value::Bool(true)
    };
    ["inProgress", "failed", "current"].into_iter().find(holds).unwrap_or("inProgress")
}

fn argo_cd_health(resource: &Value) -> String {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/gitops/argocd-cm.yaml");
    let settings: Value = serde_norway::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
    let key = format!("resource.customizations.health.quartet.dev_{}", resource["kind"].as_str().unwrap());
    // Argo CD has Lua 5.1 too, without most libraries.
    let lua = Lua::new_with(mlua::StdLib::NONE, mlua::LuaOptions::default()).unwrap();
    lua.globals().set("obj", to_lua(&lua, resource)).unwrap();
    let health: mlua::Table = lua.load(settings["data"][&key].as_str().unwrap()).eval().unwrap();
    assert!(!health.get::<String>("message").unwrap().is_empty());
    health.get("status").unwrap()
}

/// Completes the stored status as the control loop does. Returns Argo CD's health, and whether it is Stalled.
/// Flux must agree.
fn health<M: Model>(cluster: &mut Cluster<M>) -> String {
    let mut resource = json!(cluster.resource);
    let report = |_: &mut Value, conditions: &mut Conditions| stalled::report(conditions);
    Conditions::edit(&Value::Null, &mut resource["status"], Timestamp::UNIX_EPOCH, report);
    *cluster.resource.status_mut() = serde_json::from_value(resource["status"].clone()).unwrap();
    let is_stalled = resource["status"].to_string().contains("\"Stalled\"");
    let health = argo_cd_health(&resource);

    let for_flux = match health.as_str() {
        "Healthy" | "Suspended" => "current",
        _ if is_stalled => "failed",
        _ => "inProgress",
    };
    assert_eq!(flux_health(&resource), for_flux, "{health}");
    health + if is_stalled { ", Stalled" } else { "" }
}

fn check_health<M: Model>(mut cluster: Cluster<M>) {
    assert_eq!(health(&mut cluster), "Progressing");
    cluster.rounds(1);
    assert_eq!(health(&mut cluster), "Progressing");
    cluster.settle();
    assert_eq!(health(&mut cluster), "Healthy");
    cluster.change(|spec| *M::spec(spec).image = Some("not an image".into()));
    assert_eq!(health(&mut cluster), "Progressing", "the status describes the last generation");
    cluster.rounds(1);
    assert_eq!(health(&mut cluster), "Degraded, Stalled");
    cluster.change(|spec| *M::spec(spec).image = Some("next:1".into()));
    let mut seen = Vec::new();
    for _ in 0..90 {
        cluster.rounds(1);
        seen.push(health(&mut cluster));
    }
    assert!(seen.iter().all(|it| it == "Progressing" || it == "Healthy"), "{seen:?}");
    cluster.change(|spec| spec.as_mut().hibernated = true);
    cluster.settle();
    assert_eq!(health(&mut cluster), "Suspended");
}

#[test]
fn argo_cd_and_flux_follow_the_life_of_a_resource() {
    check_health(storage_cluster::tests::cluster());
    check_health(galera_cluster::fixture::cluster());
}

/// Argo CD's health of a resource that is available. `not_ready`: the reason of Ready, if that is False.
/// `holding`: the other conditions that are True.
fn judged(not_ready: Option<Reason>, holding: &[(Type, Reason)]) -> String {
    let condition = |r#type: Type, holds: bool, reason: Reason| {
        let status = Status::from(holds).as_str();
        json!({"type": r#type.as_str(), "status": status, "reason": reason.as_str(), "message": ""})
    };
    let mut conditions = vec![
        condition(Type::Ready, not_ready.is_none(), not_ready.unwrap_or(Reason::AllMembersReady)),
        condition(Type::Available, true, Reason::Serving),
    ];
    conditions.extend(holding.iter().map(|(r#type, reason)| condition(*r#type, true, *reason)));

    let status = json!({"observedGeneration": 1, "conditions": conditions});
    argo_cd_health(&json!({"kind": "GaleraCluster", "metadata": {"generation": 1}, "status": status}))
}

#[test]
fn a_ready_resource_with_a_problem_is_degraded_unless_that_would_hold_up_its_cure() {
    let is_passed = |reason: &Reason| judged(None, &[(Type::Degraded, *reason)]) != "Degraded";
    let passed: Vec<_> = Reason::ALL.iter().copied().filter(is_passed).collect();
    assert_eq!(passed, [Reason::TablesNotReplicated, Reason::Unauthenticated]);
    for reason in passed {
        assert_eq!(judged(None, &[(Type::Degraded, reason)]), "Healthy", "{reason}");
    }
}

#[test]
fn faults_of_running_members_are_degraded_unless_an_update_may_cure_them() {
    for (fault, during_an_update) in [
        (Reason::VolumeFailing, "Degraded"),
        (Reason::DataDamaged, "Degraded"),
        (Reason::ConnectionsExhausted, "Progressing"),
        (Reason::ReplicationHeldUp, "Progressing"),
        (Reason::ReplicaStalled, "Progressing"),
        (Reason::SessionsBlocked, "Progressing"),
        (Reason::QueuesFull, "Progressing"),
        (Reason::RequestsFailing, "Progressing"),
    ] {
        let degraded = (Type::Degraded, fault);
        assert_eq!(judged(Some(fault), &[degraded]), "Degraded", "{fault}");
        assert_eq!(judged(Some(Reason::MembersUnready), &[degraded]), "Degraded", "{fault}");

        let updating = [degraded, (Type::Progressing, Reason::RollingOut)];
        assert_eq!(judged(Some(Reason::RollingOut), &updating), during_an_update, "{fault}");
    }
    let restarting = [(Type::Degraded, Reason::MembersUnready)];
    assert_eq!(judged(Some(Reason::MembersUnready), &restarting), "Progressing");
}

#[test]
fn a_missing_secret_is_degraded_only_once_it_is_stalled() {
    let missing = Reason::SecretNotFound;
    for problem in Reason::ALL {
        let degraded = (Type::Degraded, *problem);
        assert_eq!(judged(Some(missing), &[degraded]), "Progressing", "{problem}");
        assert_eq!(judged(Some(missing), &[degraded, (Type::Stalled, missing)]), "Degraded", "{problem}");
    }
}

#[tokio::test]
async fn all_objects_inherit_the_current_metadata() {
    let api = cluster(1);
    for inherited in ["a", "b"].map(|it| json!({"labels": {"team": it}, "annotations": {"cost": it}})) {
        set_spec(&api, &json!({"size": 1, "inheritedMetadata": inherited}));
        settle(&api).await;
        for path in [CHILD, SECRET, &api.paths(REVISIONS)[0]] {
            let metadata = &api.get(path).unwrap()["metadata"];
            assert_eq!(metadata["labels"]["team"], inherited["labels"]["team"], "{path}");
            assert_eq!(metadata["annotations"]["cost"], inherited["annotations"]["cost"], "{path}");
        }
    }
}

#[test]
fn pods_have_the_account_environment_and_metadata_of_the_spec() {
    let proxy = json!({"name": "HTTPS_PROXY", "value": "http://proxy:3128"});
    let common = json!({"serviceAccountName": "backups", "env": [proxy],
        "inheritedMetadata": {"labels": {"team": "a", "app.kubernetes.io/part-of": "shop"}},
        "podTemplate": {"metadata": {"labels": {"team": "b"}}}});
    let cluster = galera_cluster::fixture::cluster()
        .with_spec(|spec| spec.common = serde_json::from_value(common).unwrap());
    let plan = cluster.settled().plan();
    let first =
        |kind| plan.apply.iter().find(|it| it.object.kind() == kind).unwrap().object.to_value().unwrap();
    for kind in [ObjectKind::StatefulSet, ObjectKind::Deployment] {
        let pod = &first(kind)["spec"]["template"];
        let (metadata, spec) = (&pod["metadata"], &pod["spec"]);
        assert_eq!(
            [&metadata["labels"]["team"], &metadata["labels"]["app.kubernetes.io/part-of"]],
            ["b", "shop"]
        );
        assert_eq!(spec["serviceAccountName"], "backups");
        assert!(spec["containers"][0]["env"].as_array().unwrap().contains(&proxy));
        let disposable =
            &metadata["annotations"]["cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"];
        for volume in spec["volumes"].as_array().unwrap() {
            let is_listed = disposable.as_str().unwrap().split(',').any(|name| volume["name"] == name);
            assert_eq!(is_listed, volume["emptyDir"].is_object(), "{volume}");
        }
    }
    let istiod = json!({"ports": [{"port": 15012, "protocol": "TCP"}],
        "to": [{"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": "istiod"}}}]});
    assert!(first(ObjectKind::NetworkPolicy)["spec"]["egress"].as_array().unwrap().contains(&istiod));
}

#[test]
fn wrong_accounts_variables_and_labels_name_their_field() {
    let common = json!({"serviceAccountName": "Backups", "env": [{"name": "QUARTET_DATA"}],
        "inheritedMetadata": {"labels": {"app.kubernetes.io/instance": "other"}}});
    let common: CommonSpec = serde_json::from_value(common).unwrap();
    let fields: Vec<_> = faults::of_pods(&common).into_iter().map(|fault| fault.field).collect();
    assert_eq!(fields, ["spec.inheritedMetadata.labels", "spec.env", "spec.serviceAccountName"]);
}
