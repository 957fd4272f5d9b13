//! A proxy with the installed HAProxy.

use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;

use mysql_async::{Conn, OptsBuilder};
use quartet_client::galera::CHECK_PORT;
use quartet_test_support::{Process, free_address, node, until_true};
use serde_json::json;

use super::member::Cluster;

pub(super) const DEFAULT_PORT: u16 = 3306;
const MEMBER: &str = "127.0.0.2";

/// It runs until it is dropped.
pub(super) struct Proxy {
    pub(super) address: Ipv4Addr,
    _process: Process,
}

impl Proxy {
    pub(super) fn start(cluster: &Cluster) -> Self {
        let address = free_address();
        let folder = cluster.folder().join(address.to_string());
        fs::create_dir(&folder).unwrap();

        let mut command = Command::new("unshare");
        command
            .args(["--user", "--map-root-user", "--pid", "--kill-child"])
            .arg(node().get_program())
            .args(["galera-proxy", &format!("--http={address}:{CHECK_PORT}")])
            .env("QUARTET_SETTINGS", cluster.folder().join("settings.json"))
            .env("QUARTET_STATS_CREDENTIALS", &folder)
            .env("QUARTET_RUN_DIR", &folder);
        let mut process = Process::logged(command, folder.join("log"));
        assert!(process.start_until("accepting clients"));
        Self { address, _process: process }
    }

    /// As the user `app`, without TLS.
    pub(super) async fn connect(&self, port: u16, password: &str) -> mysql_async::Result<Conn> {
        let address = OptsBuilder::default().ip_or_hostname(self.address.to_string()).tcp_port(port);
        Conn::new(address.prefer_socket(false).user(Some("app")).pass(Some(password)).db_name(Some("shop")))
            .await
    }
}

#[tokio::test]
async fn a_proxy_raises_an_alert_for_lost_members_but_not_for_those_that_have_not_started() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let settings = json!({
        "name": "shop", "namespace": "default", "clusterName": "shop", "members": [MEMBER, "127.0.0.3"], "sst": "rsync",
        "schema": "1", "users": [], "databases": [], "proxy": {"balance": "roundrobin"},
    });
    fs::write(path("settings.json"), settings.to_string()).unwrap();

    let mut command = Command::new("unshare");
    command
        .args(["--user", "--map-root-user", "--net", "--pid", "--kill-child"])
        .args(["sh", "-c", r#"ip link set lo up && exec "$0" galera-proxy --http=127.0.0.1:1024"#])
        .arg(node().get_program())
        .env("QUARTET_SETTINGS", path("settings.json"))
        .env("QUARTET_STATS_CREDENTIALS", folder.path())
        .env("QUARTET_RUN_DIR", folder.path());
    let mut proxy = Process::logged(command, path("log"));
    assert!(proxy.start_until("accepting clients"));

    // Another HAProxy answers the checks, as the manager of a Synced member does.
    let answers = format!(
        "frontend checks\n mode http\n bind {MEMBER}:{CHECK_PORT}\n http-request return status 200\n"
    );
    fs::write(path("member.cfg"), answers).unwrap();
    let mut command = Command::new("nsenter");
    command.arg(format!("--target={}", proxy.id().unwrap()));
    command
        .args(["--user", "--preserve-credentials", "--net", "haproxy", "-q", "-n", "50", "-f"])
        .arg(path("member.cfg"));
    let member = Process::spawn(command);

    for server in ["members/shop-0 is UP", "writer/shop-0 is UP"] {
        until_true(server, async || proxy.output().contains(server)).await;
    }
    assert!(!proxy.output().contains("ALERT") && !proxy.output().contains("ERROR"));

    drop(member);
    until_true("the loss is logged", async || proxy.output().contains("'members' has no server available"))
        .await;
}
