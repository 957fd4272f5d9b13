//! Drivers connect with the values of a user's Secret, and need no further setting but its CA, if they verify the server.

use std::process::Command;

use quartet_client::login::Login;
use quartet_security::Mode;
use quartet_test_support::installed::{java_arguments, python, run, tests_folder};
use quartet_test_support::until;

use super::member::{Cluster, Shape, Spec};
use super::proxy::{DEFAULT_PORT, Proxy};

const SPEC: Spec = Spec { init_sql: "", users: &["app"], password: "p@ss:/?#%41+ =;[word]", revision: 1 };
const LOGGED_IN: &str = "app@% shop\n";

#[tokio::test(flavor = "multi_thread")]
async fn the_values_of_a_secret_work_unchanged_while_the_server_offers_tls() {
    let mut cluster = Cluster::new(Shape { members: 1, sst: "mariabackup", tls: Mode::Enabled }, &SPEC).await;
    cluster.start_all().await;
    let proxy = Proxy::start(&cluster);
    until("there is a writer", async || proxy.connect(DEFAULT_PORT, SPEC.password).await.ok()).await;

    let host = proxy.address.to_string();
    let login =
        Login { user: "app", password: SPEC.password, host: &host, port: DEFAULT_PORT, database: "shop" };
    let folder = tests_folder("galera/clients");

    let mut java = Command::new("java");
    java.args(java_arguments(&folder)).arg(folder.join("Connect.java"));
    assert_eq!(run(java.arg(login.mariadb_jdbc_uri().unwrap())), LOGGED_IN);

    // Only the member's address is in its certificate. In Kubernetes, the Service's name is too.
    let member = cluster.addresses[0].to_string();
    let uri = Login { host: &member, ..login }.mariadb_jdbc_uri().unwrap();
    let ca = cluster.folder().join("tls/ca.crt");
    let mut java = Command::new("java");
    java.args(java_arguments(&folder.join("verifying"))).arg(folder.join("Connect.java"));
    assert_eq!(run(java.arg(format!("{uri}&serverSslCert={}", ca.display()))), LOGGED_IN);

    let mut python = Command::new(python(&folder));
    python.arg(folder.join("connect.py")).args([&login.mariadb_uri(), &host, &DEFAULT_PORT.to_string()]);
    assert_eq!(run(python.args([login.user, login.password, login.database])), LOGGED_IN.repeat(2));
}
