//! Buckets in host names, with the SDK for JavaScript.

use std::process::{Command, Stdio};

use jiff::{SignedDuration, Timestamp};
use quartet_security::Mode;

use super::{client, configured};
use crate::certificates::Certificates;
use crate::installed::{node_modules, run, tests_folder};
use crate::processes::{Cluster, Process, free_ports, until};

fn script(port: u16) -> Command {
    let (folder, mut node) = (tests_folder("s3"), client("node", port));
    node.arg(folder.join("hosts.js")).env("NODE_PATH", node_modules(&folder));
    node
}

#[tokio::test]
async fn a_request_reaches_the_bucket_that_it_names_or_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let mut tls = Certificates::new(folder.path(), Mode::Enabled);
    let names = ["*.s3.example.test".to_owned()].into();
    tls.own = tls.trusted[0].issue(&names, Timestamp::now(), SignedDuration::from_hours(1)).unwrap();
    tls.apply(&[]).await;
    let cluster = Cluster::start_with(&["storage"], vec![("QUARTET_TLS", tls.folder.clone())]).await;
    let cluster = configured(cluster).await;
    run(script(cluster.s3[0]).arg("members").env("NODE_EXTRA_CA_CERTS", tls.file("ca.crt")));
}

#[tokio::test]
async fn dev_serves_buckets_under_localhost_and_its_console_uploads_into_them() {
    let folder = tempfile::tempdir().unwrap();
    let first = std::iter::repeat_with(|| free_ports(8)).find(|ports| ports[7] == ports[0] + 7).unwrap()[0];
    let (console, log) = (format!("127.0.0.1:{}", first + 7), folder.path().join("log"));
    let mut dev = Command::new(env!("CARGO_BIN_EXE_quartet-node"));
    dev.args(["dev", "--members", "1", "--partitions=1", "--redis-base=0", "--console", &console, "--data"])
        .arg(folder.path());
    dev.args(
        [("s3", 0), ("storage", 3), ("http", 6)].map(|(name, at)| format!("--{name}-base={}", first + at)),
    );
    let _dev =
        Process(dev.stdin(Stdio::null()).stdout(std::fs::File::create(&log).unwrap()).spawn().unwrap());
    until("dev is ready", async || std::fs::read_to_string(&log).unwrap().contains("Ready.").then_some(()))
        .await;
    let key = [("AWS_ACCESS_KEY_ID", "quartet"), ("AWS_SECRET_ACCESS_KEY", "quartet-dev")];
    run(script(first).args(["dev", &format!("http://{console}")]).envs(key));
}
