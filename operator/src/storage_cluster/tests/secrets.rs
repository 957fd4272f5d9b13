//! Keys for S3, and the copy in MySQL.

use k8s_openapi::api::core::v1::Secret;
use quartet_client::storage::{admin::MysqlReport, s3::S3Settings};
use quartet_crds::conditions::{self, Type};
use serde_json::{Value, json};

use super::{Cluster, cluster};
use crate::{
    children::secrets::{text, value},
    console::access::User,
    fixture::condition,
    names,
    plan::Object,
    storage_cluster::s3,
};

const ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";

fn with_keys() -> Cluster {
    let keys = json!([{"name": "app"}, {"name": "reader", "buckets": ["backups"], "readOnly": true}]);
    let s3 = serde_json::from_value(json!({"buckets": [{"name": "backups"}], "keys": keys})).unwrap();
    cluster().with_spec(|spec| spec.s3 = s3).settled()
}

fn read(cluster: &Cluster, secret: &str, key: &str) -> String {
    value(&cluster.secrets[secret], key).map_or_default(|value| String::from_utf8(value.0).unwrap())
}

fn edit(cluster: &mut Cluster, secret: &str, key: &str, value: &str) {
    cluster.secrets.get_mut(secret).unwrap().data.as_mut().unwrap().insert(key.to_owned(), text(value));
    cluster.settle();
}

fn settings(cluster: &Cluster) -> S3Settings {
    serde_json::from_str(&read(cluster, "files-credentials", "s3.json")).unwrap()
}

#[test]
fn clients_and_members_get_the_same_keys() {
    let cluster = with_keys();
    let of = |key, field| read(&cluster, &format!("files-s3-{key}"), field);
    let wanted = json!({"buckets": ["backups"], "keys": [
        {"accessKeyId": of("app", ID), "secretAccessKey": of("app", SECRET), "readOnly": false},
        {"accessKeyId": of("reader", ID), "secretAccessKey": of("reader", SECRET), "buckets": ["backups"], "readOnly": true},
    ]});
    assert_eq!(json!(settings(&cluster)), wanted);
    assert!(of("app", ID) != of("reader", ID) && of("app", SECRET) != of("reader", SECRET));
    assert_eq!(
        [of("app", "AWS_ENDPOINT_URL"), of("app", "AWS_REGION")],
        ["http://files.default.svc:9000", "us-east-1"]
    );
    assert_eq!(
        s3::keys(&cluster.valid(), &cluster.seen(), "other bytes").0,
        settings(&cluster),
        "values are kept"
    );
}

#[test]
fn an_edited_key_reaches_the_pods_without_a_restart() {
    let mut cluster = with_keys();
    let pod = |cluster: &Cluster| {
        (cluster.pods[&0].uid.clone(), cluster.pods[&0].annotations[names::MOUNTED_HASH].clone())
    };
    let before = pod(&cluster);
    edit(&mut cluster, "files-s3-app", SECRET, "my secret\n");
    assert!(pod(&cluster).0 == before.0 && pod(&cluster).1 != before.1);
    for invalid in ["", "two\nlines"] {
        edit(&mut cluster, "files-s3-app", SECRET, invalid);
        assert_eq!(read(&cluster, "files-s3-app", SECRET), "my secret");
        assert_eq!(settings(&cluster).keys[0].secret_access_key, "my secret");
    }
    edit(&mut cluster, "files-s3-app", ID, "mine");
    for invalid in ["mine", "a/b"] {
        edit(&mut cluster, "files-s3-reader", ID, invalid);
        let keys = settings(&cluster).keys;
        assert!(keys[0].access_key_id == "mine" && keys[1].access_key_id != invalid);
    }
}

#[test]
fn a_removed_key_is_revoked_and_an_empty_list_allows_no_bucket() {
    let mut cluster = with_keys();
    cluster.change(|spec| {
        spec.s3.keys.remove(0);
        spec.s3.keys[0].buckets = Some(Vec::new());
    });
    cluster.settle();
    assert_eq!(
        cluster.secrets.keys().collect::<Vec<_>>(),
        ["files-admin", "files-credentials", "files-s3-reader"]
    );
    assert_eq!(
        settings(&cluster).keys.into_iter().map(|key| key.buckets).collect::<Vec<_>>(),
        [Some(Vec::new())]
    );
}

#[test]
fn the_console_can_write_only_if_that_is_enabled() {
    let cluster = cluster();
    let mut valid = cluster.valid();
    for write in [false, true] {
        valid.console = Some(User { password: "derived".to_owned(), write });
        let wanted =
            json!([{"accessKeyId": "quartet-console", "secretAccessKey": "derived", "readOnly": !write}]);
        assert_eq!(json!(s3::keys(&valid, &cluster.seen(), "").0.keys), wanted);
    }
}

#[test]
fn domains_reach_the_pods_without_a_restart_and_earlier_members_still_read_their_keys() {
    let mut cluster = with_keys();
    let (keys, pod) = (settings(&cluster), &cluster.pods[&0]);
    let (uid, mounted) = (pod.uid.clone(), pod.annotations[names::MOUNTED_HASH].clone());
    cluster.change(|spec| spec.s3.domains = vec!["S3.Example.com.:9000".into(), "localhost".into()]);
    cluster.settle();
    let wanted = r#"{"domains":["s3.example.com","localhost"],"namespace":"default"}"#;
    assert_eq!(read(&cluster, "files-credentials", "s3-hosts.json"), wanted);
    assert_eq!(settings(&cluster), keys);
    assert!(cluster.pods[&0].uid == uid && cluster.pods[&0].annotations[names::MOUNTED_HASH] != mounted);
    assert_eq!(s3::dns_names(&cluster.valid().s3), ["s3.example.com", "localhost", "*.s3.example.com"]);
}

#[test]
fn nothing_is_public_until_the_spec_says_so_and_earlier_members_still_read_their_keys() {
    let mut cluster = with_keys();
    for is_on in [false, true, false] {
        let keys = settings(&cluster);
        cluster.change(|spec| (spec.s3.buckets[0].public_read, spec.s3.keys[0].can_publish) = (is_on, is_on));
        cluster.settle();
        let list = |entry: &str| Vec::from_iter(is_on.then(|| entry.to_owned()));
        let wanted = json!({"buckets": list("backups"), "publishers": list(&keys.keys[0].access_key_id)});
        assert_eq!(read(&cluster, "files-credentials", "s3-public.json"), wanted.to_string());
        assert_eq!(settings(&cluster), keys);
    }
}

fn with_mysql(mysql: Value) -> Cluster {
    cluster().with_spec(|spec| spec.metadata.mysql = serde_json::from_value(mysql).unwrap()).settled()
}

fn provide(cluster: &mut Cluster, name: &str, key: &str, value: &str) {
    let secret = Secret { data: Some([(key.to_owned(), text(value))].into()), ..Secret::default() };
    cluster.own.state.mysql_secrets.insert(name.to_owned(), secret);
    cluster.settle();
}

fn copied(cluster: &Cluster) -> String {
    let (status, reason, message) = condition(&cluster.status().conditions, Type::MetadataCopied);
    format!("{status} {reason}: {message}")
}

#[test]
fn a_galera_cluster_is_reached_as_soon_as_it_has_the_user() {
    let mut cluster = with_mysql(json!({"galeraClusterRef": {"name": "shop"}, "database": "names"}));
    assert!(cluster.is_of(3) && copied(&cluster).starts_with("False SecretNotFound"), "{}", copied(&cluster));
    provide(&mut cluster, "shop-passwords", "storage-files", "p@ss/word\n");
    let url = "mysql://storage-files:p%40ss%2Fword@shop-writer.default.svc:3306/names";
    assert_eq!(read(&cluster, "files-credentials", "mysql-url"), url);
    assert_eq!(
        cluster.valid().members.settings["QUARTET_MYSQL_URL_FILE"],
        "/etc/quartet/credentials/mysql-url"
    );
    cluster.change(|spec| spec.metadata.mysql = None);
    cluster.settle();
    assert_eq!(conditions::find(&cluster.status().conditions, Type::MetadataCopied), None);
    assert_eq!(read(&cluster, "files-credentials", "mysql-url"), "");
}

#[test]
fn the_port_of_a_url_is_open_and_the_lag_is_reported_without_affecting_ready() {
    let mut cluster = with_mysql(json!({"urlSecretRef": {"name": "db"}}));
    assert!(cluster.is_of(3) && copied(&cluster).contains("Secret \"db\" not found"));
    provide(&mut cluster, "db", "url", "mysql://u:p@db:25060/names\n");
    assert_eq!(read(&cluster, "files-credentials", "mysql-url"), "mysql://u:p@db:25060/names");
    let policy = cluster.plan().apply.into_iter().find_map(|child| match child.object {
        Object::NetworkPolicy(policy) => Some(json!(policy.spec)),
        _ => None,
    });
    assert_eq!(policy.unwrap()["egress"][1]["ports"][2]["port"], 25060);
    let mut with = |lag_ms, synced, error: Option<&str>| {
        cluster.own.state.report.mysql =
            Some(MysqlReport { lag_ms, synced, error: error.map(str::to_owned) });
        assert!(cluster.is_settled());
        copied(&cluster)
    };
    assert_eq!(with(100, true, None), with(4000, true, None));
    assert!(with(100, true, None).starts_with("True") && with(100, false, None).starts_with("False"));
    let behind = "False MysqlBehind: The lag of the copy in MySQL is more than 1 min. Last error: refused";
    assert_eq!(with(70_000, true, Some("refused")), behind);
}

#[test]
fn a_galera_cluster_with_tls_is_reached_only_with_its_ca() {
    let mut cluster = with_mysql(json!({"galeraClusterRef": {"name": "shop"}, "database": "names"}));
    cluster.own.state.galera_needs_ca = true;
    provide(&mut cluster, "shop-passwords", "storage-files", "secret");
    assert_eq!(read(&cluster, "files-credentials", "mysql-url"), "");
    assert!(copied(&cluster).contains("waiting for the Secret \"shop-ca\""), "{}", copied(&cluster));
    provide(&mut cluster, "shop-ca", "ca.crt", "certificate");
    assert_eq!(read(&cluster, "files-credentials", "mysql-url"), "", "it is not the cluster's Secret");
    let ca = cluster.own.state.mysql_secrets.get_mut("shop-ca").unwrap();
    ca.metadata.labels = Some([(names::INSTANCE.to_owned(), "shop".to_owned())].into());
    cluster.settle();
    assert!(read(&cluster, "files-credentials", "mysql-url").starts_with("mysql://"));
}

#[test]
fn replace_after_reaches_the_members_while_one_is_down() {
    let mut cluster = cluster().settled().cut(2);
    cluster.change(|spec| spec.recovery.replace_after = Some("1 h".to_owned().into()));
    cluster.rounds(2);
    assert_eq!(read(&cluster, "files-credentials", "additions.json"), r#"{"replaceAfterSeconds":3600}"#);
}
