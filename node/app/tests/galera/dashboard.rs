//! The dashboard of a GaleraCluster under a known load.

use mysql_async::prelude::Queryable;
use quartet_client::galera::CHECK_PORT;
use quartet_security::Mode;

use super::member::{Cluster, Shape, Spec};
use crate::dashboards::Dashboard;

const POD: &str = "demo-0";
const SPEC: Spec = Spec {
    init_sql: "CREATE TABLE items (id TINYINT UNSIGNED AUTO_INCREMENT PRIMARY KEY)",
    users: &["app"],
    password: "secret",
    revision: 1,
};

#[tokio::test(flavor = "multi_thread")]
async fn it_shows_the_load() {
    let mut cluster = Cluster::new(Shape { members: 1, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.start_all().await;
    let pods = [(POD.to_owned(), format!("{}:{CHECK_PORT}", cluster.addresses[0]))];
    let mut dashboard = Dashboard::open("galeracluster", &pods).await;
    dashboard.shows_no_load("Requests", "writes").await;
    dashboard.shows_no_load("Errors", "errors").await;

    dashboard.begin_load().await;
    let mut client = cluster.connect(0, "app", SPEC.password).await.unwrap();
    for _ in 0..40 {
        client.query_drop("INSERT INTO items VALUES ()").await.unwrap();
    }
    for _ in 0..3 {
        cluster.connect(0, "app", "wrong").await.unwrap_err();
    }

    dashboard.counts("Requests", &[("writes", 40)]).await;
    dashboard.counts("Transactions committed", &[(POD, 40)]).await;
    dashboard.counts("Errors", &[("errors", 3)]).await;
    dashboard.counts("Failed connections", &[(POD, 3)]).await;
    dashboard.shows("Members up", &[("up", 1.0)]).await;
    dashboard.shows("State of replication (4: synced)", &[(POD, 4.0)]).await;
    dashboard.is_plausible(&["Connections through the proxy", "Processor", "Memory"]).await;

    cluster.kill(0);
    dashboard.shows("Members up", &[("up", 0.0), ("down", 1.0)]).await;
    dashboard.shows("Fullest volume", &[]).await;
}
