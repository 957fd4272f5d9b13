use jiff::Timestamp;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use quartet_client::galera::Settings;
use quartet_crds::{
    common::{OuterService, PodMetadata, ServiceType},
    galera_cluster::{self, GaleraClusterSpec, SecretKeyRef, SecretRef},
};
use serde_json::{Value, json};

use super::{disruption_budget, member, network_policy, pod_annotations, proxy, secrets, services, settings};
use crate::{
    console::access::User,
    galera_cluster::{LiveCluster, Valid, fixture::cluster, validate},
    names,
};

fn valid(change: impl FnOnce(&mut GaleraClusterSpec)) -> Valid {
    let cluster = cluster().with_spec(change);
    validate::restore(&cluster.resource, &cluster.inputs()).unwrap()
}

fn value(object: impl serde::Serialize) -> Value {
    serde_json::to_value(object).unwrap()
}

fn member_pod(change: impl FnOnce(&mut GaleraClusterSpec)) -> Value {
    value(member::stateful_set(&valid(change), 3, &LiveCluster::default()))["spec"]["template"].clone()
}

fn proxy_pod(change: impl FnOnce(&mut GaleraClusterSpec)) -> Value {
    value(proxy::deployment(&valid(change)))["spec"]["template"].clone()
}

#[test]
fn pods_meet_the_restricted_pod_security_standard() {
    for template in [member_pod(|_| {}), proxy_pod(|_| {})] {
        let pod = &template["spec"];
        assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
        assert_eq!(pod["securityContext"]["runAsUser"], 999);
        assert_eq!(pod["securityContext"]["seccompProfile"]["type"], "RuntimeDefault");
        assert_eq!(pod["automountServiceAccountToken"], false);
        for container in [&pod["containers"][0], &pod["initContainers"][0]] {
            let context = &container["securityContext"];
            assert_eq!(context["allowPrivilegeEscalation"], false);
            assert_eq!(context["readOnlyRootFilesystem"], true);
            assert_eq!(context["capabilities"]["drop"], json!(["ALL"]));
        }
    }
}

#[test]
fn an_init_container_installs_the_manager_which_is_the_main_process() {
    let member = &member_pod(|_| {})["spec"];
    assert_eq!(member["initContainers"][0]["image"], "quartet/node:1");
    assert_eq!(member["initContainers"][0]["args"], json!(["install", "/node"]));
    assert_eq!(member["containers"][0]["image"], "quartet/mariadb:1");
    assert_eq!(member["containers"][0]["command"], json!(["/node/quartet-node", "galera"]));
    let proxy = &proxy_pod(|_| {})["spec"];
    assert_eq!(proxy["containers"][0]["image"], "quartet/haproxy:1");
    assert_eq!(proxy["containers"][0]["command"], json!(["/node/quartet-node", "galera-proxy"]));
}

#[test]
fn only_settings_that_need_a_restart_change_the_pod_template() {
    assert_ne!(member_pod(|_| {}), member_pod(|spec| spec.server.snapshot_isolation = false));
    assert_ne!(member_pod(|_| {}), member_pod(|spec| spec.config = "sql_mode = ''".into()));
    for change in [
        |spec: &mut GaleraClusterSpec| spec.users.clear(),
        |spec: &mut GaleraClusterSpec| spec.databases[0].init_sql = Some("SELECT 1".into()),
        |spec: &mut GaleraClusterSpec| spec.sst = galera_cluster::Sst::Rsync,
        |spec: &mut GaleraClusterSpec| spec.proxy.balance = galera_cluster::Balance::Leastconn,
    ] {
        assert_eq!(member_pod(|_| {}), member_pod(change));
        assert_eq!(proxy_pod(|_| {}), proxy_pod(change));
    }
}

#[test]
fn a_manager_is_told_its_memory_limit_or_else_its_request() {
    for (resources, mebibytes) in [
        (json!({}), 384_u64),
        (json!({"requests": {"memory": "2Gi"}}), 2048),
        (json!({"requests": {"memory": "512Mi"}, "limits": {"memory": "1Gi"}}), 1024),
    ] {
        let pod = member_pod(|spec| spec.resources = serde_json::from_value(resources).unwrap());
        let wanted = json!({"name": "QUARTET_MEMORY_LIMIT", "value": (mebibytes << 20).to_string()});
        assert!(pod["spec"]["containers"][0]["env"].as_array().unwrap().contains(&wanted), "{wanted}");
    }
}

#[test]
fn managers_can_parse_the_settings() {
    let valid = valid(|_| {});
    let map = settings::settings(&valid, 5, &settings::HistoryStart::default());
    let read: Settings = serde_json::from_str(&map.data.unwrap()["settings.json"]).unwrap();
    assert_eq!(read.members.len(), 5);
    assert_eq!(read.members[2], "shop-2.shop-members.default.svc");
    assert_eq!((read.databases[0].name.as_str(), read.users[0].name.as_str()), ("beauty", "app"));
    assert!(read.cluster_name.len() <= 32 && read.cluster_name.starts_with("shop-"), "{}", read.cluster_name);
    let mut other = valid.clone();
    other.parent.uid = "another".into();
    assert_ne!(settings::cluster_name(&other), settings::cluster_name(&valid));
    assert_eq!(settings::schema(&other), settings::schema(&valid));
}

#[test]
fn services_lead_clients_to_proxies_and_publish_members_that_are_not_ready() {
    let valid = valid(|spec| spec.proxy.stats.port = 80);
    let ports = |service: &Value| -> Vec<(i64, i64)> {
        let ports = service["spec"]["ports"].as_array().unwrap().iter();
        ports.map(|port| (port["port"].as_i64().unwrap(), port["targetPort"].as_i64().unwrap())).collect()
    };
    let clients = value(services::clients(&valid, &[]));
    assert_eq!(clients["spec"]["selector"][names::COMPONENT], "proxy");
    assert_eq!(ports(&value(services::writer(&valid))), [(3306, 3307)]);
    assert_eq!(ports(&value(services::stats(&valid))), [(80, 8404)]);
    let members = value(services::members(&valid));
    assert_eq!(members["spec"]["publishNotReadyAddresses"], true);
    assert_eq!(members["spec"]["selector"][names::COMPONENT], "member");
    assert!(ports(&members).contains(&(8199, 8199)));
}

#[test]
fn the_balanced_port_leads_to_a_port_that_all_proxies_have() {
    let targets = |proxies: &[&Value]| {
        let pods: Vec<_> =
            proxies.iter().map(|pod| serde_json::from_value((*pod).clone()).unwrap()).collect();
        let ports = services::clients(&valid(|_| {}), &pods).spec.unwrap().ports.unwrap();
        ports.into_iter().map(|port| (port.port, value(port.target_port))).collect::<Vec<_>>()
    };
    let current = proxy_pod(|_| {});
    let mut released = current.clone();
    released["spec"]["containers"][0]["ports"] = json!([{"name": "mysql", "containerPort": 3306}]);

    assert_eq!(targets(&[&current, &current]), [(3306, json!(3306)), (3300, json!("balanced"))]);
    assert_eq!(targets(&[&current, &released]), [(3306, json!(3306)), (3300, json!(3306))]);
}

#[test]
fn client_services_have_the_type_and_annotations_of_the_spec() {
    let valid = valid(|spec| {
        let annotations = [("example.com/subnet".to_owned(), "private".to_owned())].into();
        let metadata = Some(PodMetadata { annotations, ..PodMetadata::default() });
        spec.writer_service = OuterService { r#type: ServiceType::LoadBalancer, metadata };
    });
    let (clients, writer) = (value(services::clients(&valid, &[])), value(services::writer(&valid)));
    assert_eq!(
        (&clients["spec"]["type"], &writer["spec"]["type"]),
        (&json!("ClusterIP"), &json!("LoadBalancer"))
    );
    assert_eq!(writer["metadata"]["annotations"], json!({"example.com/subnet": "private"}));
    assert_eq!(clients["metadata"]["labels"], writer["metadata"]["labels"]);
}

#[test]
fn members_accept_clients_only_from_proxies() {
    let policy = value(network_policy::members(&valid(|_| {}), "quartet-system"));
    let from = |port: i64| -> Vec<Value> {
        let rules = policy["spec"]["ingress"].as_array().unwrap().iter();
        let opens = |rule: &&Value| {
            rule["ports"].as_array().unwrap().iter().any(|one| one["port"].as_i64() == Some(port))
        };
        rules.filter(opens).map(|rule| rule["from"].clone()).collect()
    };
    let clients = from(3306);
    assert_eq!(clients.len(), 1);
    assert_eq!(clients[0][0]["podSelector"]["matchLabels"][names::COMPONENT], "proxy");
    for port in [4567, 4568, 4444] {
        assert_eq!(from(port)[0][0]["podSelector"]["matchLabels"][names::COMPONENT], "member");
    }
    let operator = &from(8199)[0][0];
    assert_eq!(operator["namespaceSelector"]["matchLabels"]["kubernetes.io/metadata.name"], "quartet-system");
}

#[test]
fn one_member_may_be_evicted_and_only_while_all_others_are_synced() {
    let most = |members, can_lose_one| {
        let budget = disruption_budget::members(&valid(|_| {}), members, can_lose_one)?;
        value(budget)["spec"]["maxUnavailable"].as_i64()
    };
    assert_eq!(
        [most(3, true), most(3, false), most(1, true), most(0, false)],
        [Some(1), Some(0), None, None]
    );
    assert!(disruption_budget::proxies(&valid(|spec| spec.proxy.replicas = 1)).is_none());
}

fn text(secret: &Secret, key: &str) -> String {
    String::from_utf8(secret.data.as_ref().unwrap()[key].0.clone()).unwrap()
}

fn secret(data: &[(&str, &str)]) -> Secret {
    let data = data.iter().map(|(key, value)| ((*key).to_owned(), crate::children::secrets::text(value)));
    Secret { data: Some(data.collect()), ..Secret::default() }
}

fn passwords_secret(valid: &Valid, seen: &LiveCluster, fresh: &str) -> Secret {
    secrets::passwords(valid, seen, fresh, Timestamp::UNIX_EPOCH)
}

#[test]
fn generated_passwords_differ_and_do_not_change() {
    let two = |spec: &mut GaleraClusterSpec| {
        spec.users.push(galera_cluster::User {
            name: "other_app".into(),
            database: None,
            password_secret_ref: None,
            ..galera_cluster::User::default()
        });
    };
    let valid = valid(two);
    let mut seen = LiveCluster::default();
    let made = secrets::user_credentials(&valid, &seen, "fresh");
    assert_eq!(made[1].metadata.name.as_deref(), Some("shop-user-other-app"));
    assert_eq!(
        (text(&made[0], "host"), text(&made[0], "database")),
        ("shop.default.svc".into(), "beauty".into())
    );
    let passwords = passwords_secret(&valid, &seen, "fresh");
    assert_eq!(text(&passwords, "app"), text(&made[0], "password"));
    assert_ne!(text(&passwords, "app"), text(&passwords, "other_app"));
    assert_ne!(text(&passwords, "app"), text(&passwords_secret(&valid, &seen, "another"), "app"));
    seen.own_secrets =
        made.into_iter().map(|secret| (secret.metadata.name.clone().unwrap(), secret)).collect();
    assert_eq!(passwords_secret(&valid, &seen, "another").data, passwords.data);
}

#[test]
fn a_users_secret_has_urls_with_the_password_that_the_user_supplies() {
    let valid = valid(|spec| {
        spec.users[0].password_secret_ref = Some(SecretKeyRef { name: "own".into(), key: "word".into() });
    });
    let made = |password: &str| {
        let mut seen = LiveCluster::default();
        let own = serde_json::from_value(json!({"data": {"word": crate::children::secrets::text(password)}}));
        seen.user_secrets.insert("own".into(), own.unwrap());
        secrets::user_credentials(&valid, &seen, "fresh").remove(0)
    };

    let secret = made("a@b\n");
    assert_eq!(text(&secret, "uri"), "mysql://app:a%40b@shop.default.svc:3306/beauty");
    assert_eq!(
        text(&secret, "jdbc-uri"),
        "jdbc:mariadb://shop.default.svc:3306/beauty?user=app&password=a@b"
    );
    assert!(!made("a&b").data.unwrap().contains_key("jdbc-uri"));
}

#[test]
fn an_invalid_generated_password_is_replaced_by_the_one_in_effect() {
    let cluster = cluster().settled();
    let (valid, mut seen) = (cluster.valid(), cluster.seen());
    let in_effect = passwords_secret(&valid, &seen, "fresh");
    for name in ["shop-user-app", "shop-proxy-stats"] {
        let data = seen.own_secrets.get_mut(name).unwrap().data.as_mut().unwrap();
        data.insert("password".into(), ByteString(vec![0xff, 0xfe]));
    }
    assert_eq!(passwords_secret(&valid, &seen, "fresh").data, in_effect.data);
    let [user] = &secrets::user_credentials(&valid, &seen, "fresh")[..] else { panic!("one user") };
    assert_eq!(text(user, "password"), text(&in_effect, "app"));
    assert!(!text(&secrets::stats(&valid, &seen, "fresh"), "password").is_empty());
}

#[test]
fn the_generated_secret_of_a_removed_user_is_deleted() {
    let mut cluster = cluster().settled();
    let mut wanted = cluster.secrets.clone();
    assert!(wanted.remove("shop-user-app").is_some());
    cluster.resource.spec.users.clear();
    cluster.settle();
    assert!(cluster.secrets.keys().eq(wanted.keys()), "no other Secret is deleted");
}

#[test]
fn existing_secrets_keep_their_data_and_uid() {
    let cluster = cluster().settled();
    let (valid, seen) = (cluster.valid(), cluster.seen());
    let made = [passwords_secret(&valid, &seen, "fresh"), secrets::stats(&valid, &seen, "fresh")];
    let all: Vec<Secret> =
        made.into_iter().chain(secrets::user_credentials(&valid, &seen, "fresh")).collect();
    assert_eq!(all.len(), 3);
    for secret in all {
        let live = &seen.own_secrets[secret.metadata.name.as_deref().unwrap()];
        assert_eq!((&secret.data, &secret.metadata.uid), (&live.data, &live.metadata.uid));
        assert!(secret.metadata.uid.is_some());
    }
}

#[test]
fn a_referenced_password_is_used_and_kept_when_its_secret_is_deleted() {
    let valid = valid(|spec| {
        let named = SecretKeyRef { name: "mine".into(), key: "word".into() };
        spec.users[0].password_secret_ref = Some(named);
    });
    let mut seen = LiveCluster::default();
    seen.user_secrets.insert("mine".into(), secret(&[("word", "first")]));
    let passwords = passwords_secret(&valid, &seen, "fresh");
    assert_eq!(text(&passwords, "app"), "first");
    assert_eq!(text(&secrets::user_credentials(&valid, &seen, "fresh")[0], "password"), "first");
    seen.user_secrets.insert("shop-user-app".into(), secret(&[]));
    assert!(secrets::user_credentials(&valid, &seen, "fresh").is_empty(), "that name is in use");
    seen.own_secrets.insert("shop-passwords".into(), passwords);
    seen.user_secrets.clear();
    assert_eq!(text(&passwords_secret(&valid, &seen, "fresh"), "app"), "first");
}

#[test]
fn an_earlier_manager_grants_nothing_to_a_reader_and_only_replication_restarts_members() {
    let (owner, reader) =
        (valid(|_| {}), valid(|spec| spec.users[0].access = quartet_crds::common::Access::ReadOnly));
    assert!(!settings::text(&reader, 3, &settings::HistoryStart::default()).contains("\"database\""));
    assert!(
        text(&passwords_secret(&reader, &LiveCluster::default(), "fresh"), "privileges.json")
            .contains("beauty")
    );
    assert_eq!(settings::restart_hash(&reader), settings::restart_hash(&owner));
    let consumer = valid(|spec| spec.users[0].replication = true);
    assert_ne!(settings::restart_hash(&consumer), settings::restart_hash(&owner));
    assert_ne!(settings::schema(&consumer), settings::schema(&owner));
}

#[test]
fn extra_rights_change_the_schema_and_only_the_additions_have_them() {
    let plain = valid(|spec| spec.users[0].access = quartet_crds::common::Access::ReadOnly);
    let mut extended = plain.clone();
    let user = &mut extended.spec.users[0];
    (user.also_databases, user.monitor) = (vec!["beauty".into(), "test".into()], true);

    assert_eq!(
        text(&passwords_secret(&extended, &LiveCluster::default(), "fresh"), "additions.json"),
        r#"{"extraRights":{"app":{"alsoDatabases":["test"],"monitor":true}}}"#
    );
    assert_eq!(settings::privileges(&extended), settings::privileges(&plain));
    assert_ne!(settings::schema(&extended), settings::schema(&plain));
    assert_eq!(settings::restart_hash(&extended), settings::restart_hash(&plain));
}

#[test]
fn the_revision_increases_with_every_change_of_schema_or_passwords() {
    let at = |second| Timestamp::from_second(second).unwrap();
    let mut seen = LiveCluster::default();
    seen.user_secrets.insert("mine".into(), secret(&[("password", "first")]));
    let named = |spec: &mut GaleraClusterSpec| {
        let named = SecretKeyRef { name: "mine".into(), key: "password".into() };
        spec.users[0].password_secret_ref = Some(named);
    };
    let (one, other) = (
        valid(named),
        valid(|spec| {
            named(spec);
            spec.databases[0].init_sql = Some("SELECT 1".into());
        }),
    );
    let revision = |seen: &mut LiveCluster, valid: &Valid, second| {
        let made = secrets::passwords(valid, seen, "fresh", at(second));
        assert_eq!(text(&made, "quartet.schema"), settings::schema(valid));
        let revision: i64 = text(&made, "quartet.revision").parse().unwrap();
        seen.own_secrets.insert("shop-passwords".into(), made);
        revision
    };
    assert_eq!(revision(&mut seen, &one, 100), 100);
    assert_eq!(revision(&mut seen, &one, 200), 100, "no change");
    assert_eq!(revision(&mut seen, &other, 50), 101, "increases even if the clock went back");
    seen.user_secrets.insert("mine".into(), secret(&[("password", "second")]));
    assert_eq!(revision(&mut seen, &other, 300), 300);
    seen.own_secrets.clear();
    assert_eq!(revision(&mut seen, &other, 400), 400, "deleted and created again");
}

#[test]
fn statistics_credentials_are_generated_unless_the_spec_names_valid_ones() {
    let mut seen = LiveCluster::default();
    let generated = secrets::stats(&valid(|_| {}), &seen, "fresh");
    assert_eq!(text(&generated, "username"), "stats");
    let naming =
        valid(|spec| spec.proxy.stats.credentials_secret_ref = Some(SecretRef { name: "mine".into() }));
    seen.user_secrets.insert("mine".into(), secret(&[("username", "me"), ("password", "")]));
    assert_eq!(secrets::stats(&naming, &seen, "fresh"), generated, "an invalid Secret is ignored completely");
    seen.user_secrets.insert("mine".into(), secret(&[("username", "me"), ("password", "first")]));
    let named = secrets::stats(&naming, &seen, "fresh");
    assert_eq!((text(&named, "username"), text(&named, "password")), ("me".into(), "first".into()));
    seen.own_secrets.insert("shop-proxy-stats".into(), named.clone());
    seen.user_secrets.clear();
    assert_eq!(secrets::stats(&naming, &seen, "another").data, named.data);
}

/// The annotation makes the kubelet refresh the mounted files.
#[test]
fn the_annotation_of_running_pods_changes_with_their_mounted_files() {
    let cluster = cluster().settled();
    let hash = |settings: &str, password: &str| {
        let passwords = secret(&[("app", password)]);
        let pods =
            pod_annotations(&cluster.valid(), &cluster.seen(), settings, &passwords, &Secret::default());
        assert_eq!(pods.len(), 3);
        pods[0].metadata.annotations.as_ref().unwrap()[names::MOUNTED_HASH].clone()
    };
    assert_eq!(hash("a", "b"), hash("a", "b"));
    assert_ne!(hash("a", "b"), hash("a", "c"));
    assert_ne!(hash("a", "b"), hash("c", "b"));
}

#[test]
fn the_console_user_has_a_database_only_if_it_may_write() {
    let with = |write: bool| {
        let console = Some(User { password: "derived".to_owned(), write });
        let valid = Valid { console, ..valid(|_| {}) };
        let made = secrets::passwords(&valid, &LiveCluster::default(), "fresh", Timestamp::UNIX_EPOCH);
        assert_eq!(text(&made, "quartet-console"), "derived");
        serde_json::from_str::<Settings>(&settings::text(&valid, 3, &settings::HistoryStart::default()))
            .unwrap()
    };
    let database = |settings: &Settings| settings.users.last().unwrap().database.clone();
    assert_eq!(database(&with(false)), None);
    assert!(with(false).databases.iter().all(|database| database.name != "quartet_console"));
    assert_eq!(database(&with(true)).as_deref(), Some("quartet_console"));
    assert_eq!(with(true).databases.last().unwrap().name, "quartet_console");
}
