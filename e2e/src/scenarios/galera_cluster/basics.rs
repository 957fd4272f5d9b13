//! The basic functions of a GaleraCluster: replication, routing, passwords, status, metrics, statistics.

use std::time::Duration;

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use quartet_client::galera::CHECK_PORT;

use crate::galera_cluster::Cluster;
use crate::load::bank::Account;
use crate::stage::Stage;

const MEMBERS: u16 = 3;
const SOON: Duration = Duration::from_secs(30);
const STATS_PORT: u16 = 8404;
const PRODUCTS: u32 = 500;
const TABLE: &str = "CREATE TABLE products (id INT UNSIGNED PRIMARY KEY, name VARCHAR(64) NOT NULL, \
    price DECIMAL(10,2) NOT NULL, stock INT NOT NULL, created_at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP)";

pub(super) async fn written_once_read_everywhere(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, "shop", Cluster::spec(MEMBERS)).await?;
    let account = cluster.account().await?;
    let mut conn = account.connect().await?;
    conn.query_drop(TABLE).await?;
    let products =
        (0..PRODUCTS).map(|id| (id, format!("product {id}"), format!("{}.{:02}", id, id % 100), id % 7));
    conn.exec_batch("INSERT INTO products (id, name, price, stock) VALUES (?, ?, ?, ?)", products).await?;
    conn.disconnect().await?;
    cluster.equal_everywhere(MEMBERS, &["products"], SOON).await?;
    for ordinal in 0..MEMBERS {
        let read = cluster.sql(ordinal, "SELECT COUNT(*), SUM(price) FROM beauty.products").await?;
        ensure!(read == [format!("{PRODUCTS}\t{}", sum())], "member {ordinal} reads {read:?}");
    }
    cluster.check_routing().await?;
    bad_passwords_are_rejected(&cluster).await?;
    members_are_reported(&cluster).await?;
    statistics(&cluster).await
}

/// The sum of all prices in MariaDB's format.
fn sum() -> String {
    let cents: u64 = (0..u64::from(PRODUCTS)).map(|id| id * 100 + id % 100).sum();
    format!("{}.{:02}", cents / 100, cents % 100)
}

/// Members are in the status and in the metrics.
async fn members_are_reported(cluster: &Cluster) -> Result<()> {
    let http = quartet_client::http().timeout(SOON).build()?;
    let status = cluster.status().await?;
    ensure!(status.member_summary.as_deref() == Some("3/3"), "{:?}", status.member_summary);
    ensure!(
        status.cluster.is_some() && status.version.is_some(),
        "the status lacks the cluster's UUID or version: {status:?}"
    );
    ensure!(status.members.len() == usize::from(MEMBERS), "{:?}", status.members);
    for member in &status.members {
        let is_complete = member.uuid == status.cluster
            && member.seqno.is_some_and(|seqno| seqno > 0)
            && member.wsrep_local_state_comment.as_deref() == Some("Synced")
            && member.wsrep_ready
            && member.cluster_size == Some(i32::from(MEMBERS))
            && member.flow_control_paused.is_some()
            && member.last_seen.is_some()
            && member.host.is_some();
        ensure!(is_complete, "{member:?}");
        let url = cluster.stage.pod_url(&member.name, CHECK_PORT).await?;
        let text = http.get(format!("{url}/metrics")).send().await?.error_for_status()?.text().await?;
        for line in ["galera_cluster_size 3.0\n", "galera_member_routable 1\n"] {
            ensure!(text.contains(line), "the metrics of {} lack {line:?}", member.name);
        }
    }
    Ok(())
}

/// HAProxy's statistics page requires the credentials of its Secret and lists all members.
async fn statistics(cluster: &Cluster) -> Result<()> {
    let secret = "shop-proxy-stats";
    let url = cluster.stage.service_url(secret, STATS_PORT).await?;
    let http = quartet_client::http().timeout(SOON).build()?;
    let anonymous = http.get(&url).send().await?.status();
    ensure!(anonymous == reqwest::StatusCode::UNAUTHORIZED, "without credentials: {anonymous}");
    let (user, password) =
        (cluster.secret_value(secret, "username").await?, cluster.secret_value(secret, "password").await?);
    let page =
        http.get(&url).basic_auth(user, Some(password)).send().await?.error_for_status()?.text().await?;
    for member in 0..MEMBERS {
        ensure!(page.contains(&cluster.pod(member)), "member {member} is not on the page");
    }
    Ok(())
}

async fn bad_passwords_are_rejected(cluster: &Cluster) -> Result<()> {
    let account = cluster.account().await?;
    for (user, password) in [("root", ""), ("", ""), ("app", ""), ("app", "app"), ("mysql", "")] {
        let guess = Account {
            user: user.to_owned(),
            password: password.to_owned(),
            database: String::new(),
            ..account.clone()
        };
        ensure!(guess.connect().await.is_err(), "user {user:?} could connect with password {password:?}");
    }
    Ok(())
}
