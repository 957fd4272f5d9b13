//! Buckets in host names, with the SDK for JavaScript.

use std::process::Command;

use jiff::{SignedDuration, Timestamp};
use quartet_security::Mode;
use quartet_test_support::certificates::Certificates;
use quartet_test_support::installed::{node_modules, run, tests_folder};
use quartet_test_support::{Cluster, Process, free_ports};

use super::{client, configured};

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

#[test]
fn dev_serves_buckets_under_localhost_and_its_console_uploads_into_them() {
    let folder = tempfile::tempdir().unwrap();
    let first = std::iter::repeat_with(|| free_ports(8)).find(|ports| ports[7] == ports[0] + 7).unwrap()[0];
    let (console, mut dev) = (format!("127.0.0.1:{}", first + 7), Process::dev(folder.path()));
    dev.command.args(["--partitions=1", "--redis-base=0", "--console", &console]).args(
        [("s3", 0), ("storage", 3), ("http", 6)].map(|(name, at)| format!("--{name}-base={}", first + at)),
    );
    assert!(dev.start_until("Ready."));
    let key = [("AWS_ACCESS_KEY_ID", "quartet"), ("AWS_SECRET_ACCESS_KEY", "quartet-dev")];
    run(script(first).args(["dev", &format!("http://{console}")]).envs(key));
}
