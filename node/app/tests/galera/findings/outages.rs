//! Clients fail, although the server is healthy.

use std::time::Duration;

use quartet_client::findings::FindingKind::RequestsFailing;
use quartet_security::Mode;
use quartet_test_support::{until, until_true, within};

use super::super::proxy::Proxy;
use super::{Cluster, SPEC, Shape, run, start};

const BALANCED_PORT: u16 = 3300;

#[tokio::test(flavor = "multi_thread")]
async fn a_member_reports_that_the_proxies_cannot_reach_its_port() {
    let mut cluster = Cluster::new(Shape { members: 1, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    // For a proxy, this is like a firewall that rejects connections to port 3306.
    cluster.config = "port = 3309";
    cluster.start_all().await;
    let proxy = Proxy::start(&cluster);

    let has_finding = async || {
        proxy.connect(BALANCED_PORT, SPEC.password).await.unwrap_err();
        cluster.findings(0).await.pop()
    };
    let finding = within(Duration::from_mins(3), has_finding).await.expect("nothing is reported");
    assert_eq!(finding.kind, RequestsFailing);
    assert!(finding.cause.contains("from the proxies to its port 3306"), "{finding:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_database_is_created_again_and_recorded() {
    let cluster = start(1, "").await;
    let recreation = async || cluster.admin(0).journal().await.unwrap().last_recreation;
    assert_eq!(recreation().await, None);

    // New settings are applied a second time after 30 s, which can repair only one of these.
    let mut before = None;
    for _ in 0..2 {
        run(&cluster, 0, "DROP DATABASE shop").await;
        let is_new = async || recreation().await.filter(|last| Some(last.at) != before);
        let last = until("the database is created again", is_new).await;
        assert_eq!(last.databases, ["shop"]);
        before = Some(last.at);

        let tables = "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'shop'";
        until_true("initSql has run again", async || cluster.rows(0, tables).await.len() == 3).await;
    }
    cluster.assert_no_finding(0);
}
