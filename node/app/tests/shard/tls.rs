//! Routers and instances with `--tls`.

use std::process::Command;
use std::time::Instant;

use quartet_security::{Mode, Security, Sources};
use quartet_test_support::certificates::{Certificates, STEPS};
use quartet_test_support::until;
use quartet_topology::client::TopologyClient;

use super::cluster::{Cluster, Layout};

/// What psql prints, also if it fails.
fn psql(port: u16, options: &str, statement: &str) -> String {
    let login = format!("host=127.0.0.1 port={port} dbname=app {options}");
    let ran = Command::new("psql").args(["-XAtc", statement, &login]).output().unwrap();
    String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap().trim().to_owned()
}

fn as_member(tls: &Certificates) -> String {
    format!("user=quartet password=internal sslcert={} sslkey={}", tls.file("tls.crt"), tls.file("tls.key"))
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_is_turned_on_under_load_and_then_nothing_is_plain_and_only_members_reach_a_shard() {
    let mut cluster = Cluster::new(&Layout::default());
    let mut tls = Certificates::new(cluster.folder.path(), Mode::Off);
    cluster.routers[0].process.command.env("QUARTET_TLS", &tls.folder);
    for instance in &mut cluster.shards[0] {
        instance.process.command.env("QUARTET_TLS", &tls.folder);
    }
    let sources = Sources { tls: Some(tls.folder.clone()), ..Sources::default() };
    cluster.client = TopologyClient::with_security(Security::follow(sources).unwrap()).unwrap();
    cluster.start_all().await;
    let (writer, router) = (cluster.writer().await, [cluster.routers[0].http.clone()]);
    let term = cluster.term(0).await;
    for step in STEPS {
        step(&mut tls);
        tls.apply(&router).await;
        for instance in &cluster.shards[0] {
            until("an instance has the new files", async || instance.has(&tls).await.then_some(())).await;
        }
        writer.goes_on().await;
    }
    assert_eq!(cluster.term(0).await, term);
    let (old, port) = (cluster.primary(0).await, cluster.routers[0].port);
    let shard = cluster.shards[0][old].port;
    let plain = "SELECT count(*) FILTER (WHERE client_dn IS NULL), bool_or(backend_type = 'walsender') \
                 FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE client_addr IS NOT NULL";
    until("all sessions have certificates", async || {
        (psql(shard, &as_member(&tls), plain) == "0|t").then_some(())
    })
    .await;
    let other = tempfile::tempdir().unwrap();
    for (options, why) in [
        ("user=quartet password=internal sslmode=disable".to_owned(), "no encryption"),
        ("user=quartet password=internal sslmode=require".to_owned(), "requires a valid client certificate"),
        (as_member(&Certificates::new(other.path(), Mode::Enabled)) + " sslmode=require", "unknown ca"),
    ] {
        let printed = psql(shard, &options, "SELECT 1");
        assert!(printed.contains(why), "{printed}");
    }

    // The wiped instance copies the new primary.
    let killed = Instant::now();
    cluster.shards[0][old].kill();
    std::fs::remove_dir_all(cluster.shards[0][old].data()).unwrap();
    cluster.shards[0][old].start();
    writer.next_from_another(killed).await;
    cluster.streaming().await;
    let acknowledged: Vec<_> = writer.stop().await.iter().map(ToString::to_string).collect();
    tls.mode = Mode::Required;
    tls.apply(&router).await;
    let count = format!("SELECT count(*) FROM data WHERE id IN ({})", acknowledged.join(","));
    let verified = format!("user=app password=secret sslmode=verify-full sslrootcert={}", tls.file("ca.crt"));
    assert_eq!(psql(port, &verified, &count), acknowledged.len().to_string());
    assert!(psql(port, "user=app password=secret sslmode=disable", &count).contains("requires TLS"));
}
