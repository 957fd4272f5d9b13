//! No query may reach a member more than 1 s after it stopped being Primary and Synced, on any connection.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use kube::ResourceExt;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use quartet_client::galera::CHECK_PORT;
use serde_json::json;
use tokio::task::JoinSet;

use super::stand::{LoadedCluster, MEMBERS, SOON, all_except};
use crate::faults::Fault;
use crate::faults::network::disconnect;
use crate::galera_cluster::Cluster;
use crate::load::bank::Account;
use crate::stage::Stage;
use crate::told::Told;
use crate::wait::until;

/// Time until the kubelet updates changed settings in pods.
const RELOAD_DEADLINE: Duration = Duration::from_mins(2);
const REACHED_AT_MOST: Duration = Duration::from_secs(1);
const CLIENTS: usize = 12;
const PACE: Duration = Duration::from_millis(10);
/// Key for members outside the Primary component, which reject every query and do not report their name.
const OUTSIDE: &str = "";
const DIRECT_PACE: Duration = Duration::from_millis(20);
/// If a member gets no queries for this time, no client is connected to it.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// Isolates each member from its peers, then desynchronizes each. It still responds, but must get no queries.
pub(super) async fn no_query_reaches_an_unusable_member(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create_balanced(&stage).await?;
    let cluster = &test.cluster;
    // After a reload, HAProxy's old process keeps these connections, but no longer checks the members.
    let mut clients = Clients::start(&cluster.balanced_account().await?);
    for member in 0..MEMBERS {
        clients.reach(&cluster.pod(member)).await?;
    }
    reload(&test).await?;
    for member in 0..MEMBERS {
        clients.reach(&cluster.pod(member)).await?;
        let direct = cluster.direct_account(member).await?.connect().await?;
        let cuts = cut_from_peers(cluster, member).await?;
        let since = first_failure(direct).await.with_context(|| format!("member {member} isolated"))?;
        check_no_queries(&test, &clients, member, since, "isolated").await?;
        // The cause changes when its manager restarts the server.
        cluster.tells(Told::Ready, &[&cluster.pod(member)]).await?;
        for cut in cuts {
            cut.heal().await?;
        }
        test.wait_recovered().await?;
    }
    for member in 0..MEMBERS {
        clients.reach(&cluster.pod(member)).await?;
        let since = desync(cluster, member).await?;
        check_no_queries(&test, &clients, member, since, "not Synced").await?;
        cluster.sql(member, "SET GLOBAL wsrep_desync = OFF").await?;
        test.wait_recovered().await?;
    }
    test.finish().await.map(drop)
}

async fn check_no_queries(
    test: &LoadedCluster,
    clients: &Clients,
    member: u16,
    since: Instant,
    how: &str,
) -> Result<()> {
    // Wait longer than allowed, to detect late queries.
    tokio::time::sleep_until((since + 3 * REACHED_AT_MOST).into()).await;
    test.load.wait_served(SOON).await?;
    let last = clients.last_reached(&test.cluster.pod(member)).context("it never got a query")?;
    let after = last.saturating_duration_since(since);
    println!("    member {member} {how}: last query after {after:.2?}");
    ensure!(after <= REACHED_AT_MOST, "member {member} got a query {after:?} after it was {how}");
    Ok(())
}

/// Changes a setting of the proxies. The reload must not break connections.
async fn reload(test: &LoadedCluster) -> Result<()> {
    let (before, started) = (reloads(&test.cluster).await?, Instant::now());
    test.cluster.change(json!({"proxy": {"balance": "leastconn"}})).await?;
    until("all proxies to have reloaded", RELOAD_DEADLINE, async || {
        let now = reloads(&test.cluster).await?;
        let reloaded = now.len() == before.len()
            && now.iter().all(|(proxy, now)| before.get(proxy).is_some_and(|before| now > before));
        ensure!(reloaded, "{before:?}, now {now:?}");
        Ok(())
    })
    .await?;
    test.load.wait_served(SOON).await?;
    test.load.with_report(|report| {
        let broken = report.disconnects(started);
        ensure!(broken.is_empty(), "a reload of the proxies broke these clients' connections: {broken:?}");
        Ok(())
    })
}

/// The number of reloads of each proxy, by pod.
async fn reloads(cluster: &Cluster) -> Result<BTreeMap<String, u64>> {
    let mut all = BTreeMap::new();
    for pod in cluster.proxy_pods().await? {
        let url = cluster.stage.pod_url(&pod.name_any(), CHECK_PORT).await?;
        let status = cluster.stage.get_json(&format!("{url}/status")).await?;
        all.insert(pod.name_any(), status["reloads"].as_u64().context("the status lacks `reloads`")?);
    }
    Ok(all)
}

async fn cut_from_peers(cluster: &Cluster, apart: u16) -> Result<Vec<Fault>> {
    let one = cluster.target(apart).await?;
    let mut cuts = Vec::new();
    for other in all_except(apart) {
        cuts.push(disconnect(&one, &cluster.target(other).await?).await?);
    }
    Ok(cuts)
}

/// Queries the member directly until it leaves the Primary component. Returns the time of the failed query.
async fn first_failure(mut direct: Conn) -> Result<Instant> {
    let (started, mut ticks) = (Instant::now(), tokio::time::interval(DIRECT_PACE));
    while started.elapsed() < SOON {
        ticks.tick().await;
        let at = Instant::now();
        if direct.query_drop("SELECT COUNT(*) FROM accounts").await.is_err() {
            return Ok(at);
        }
    }
    anyhow::bail!("it still accepts queries")
}

/// Desynchronizes the member. Returns the server's own time, because the response takes a while.
async fn desync(cluster: &Cluster, member: u16) -> Result<Instant> {
    let time = cluster.sql(member, "SET GLOBAL wsrep_desync = ON; SELECT UNIX_TIMESTAMP(SYSDATE(6))").await?;
    let at: f64 = time.first().context("no time returned")?.parse()?;
    let ago = SystemTime::now().duration_since(UNIX_EPOCH + Duration::from_secs_f64(at))?;
    Instant::now().checked_sub(ago).context("the time is before this machine's start")
}

/// Clients that query repeatedly on persistent connections, and record when each member last got a query.
struct Clients {
    account: Account,
    last: Arc<Mutex<BTreeMap<String, Instant>>>,
    tasks: JoinSet<()>,
}

impl Clients {
    fn start(account: &Account) -> Self {
        let mut clients = Self { account: account.clone(), last: Arc::default(), tasks: JoinSet::new() };
        for _ in 0..CLIENTS {
            clients.add();
        }
        clients
    }

    fn add(&mut self) {
        let (account, last) = (self.account.clone(), Arc::clone(&self.last));
        self.tasks.spawn(async move {
            loop {
                // Reconnect after any error.
                query(&account, &last).await.ok();
                tokio::time::sleep(PACE).await;
            }
        });
    }

    fn last_query(&self, member: &str) -> Option<Instant> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner).get(member).copied()
    }

    /// The last query to this member, which is the only one that can be outside the Primary component.
    fn last_reached(&self, apart: &str) -> Option<Instant> {
        self.last_query(apart).max(self.last_query(OUTSIDE))
    }

    /// Waits until the member gets queries. Adds clients if needed: they do not return to a former donor.
    async fn reach(&mut self, member: &str) -> Result<()> {
        let since = Instant::now();
        let mut added = since;
        until(&format!("a query to {member}"), SOON, async || {
            let reached = self.last_query(member).is_some_and(|last| last > since);
            if !reached && added.elapsed() >= IDLE_MAX {
                self.add();
                added = Instant::now();
            }
            ensure!(reached, "no query yet");
            Ok(())
        })
        .await
    }
}

/// Errors of the server count too: they show that the query has reached it.
async fn query(account: &Account, last: &Mutex<BTreeMap<String, Instant>>) -> Result<()> {
    let note = |member: &str, sent| {
        last.lock().unwrap_or_else(PoisonError::into_inner).insert(member.to_owned(), sent);
    };
    let sent = Instant::now();
    let connected = account.connect().await;
    if is_outside(&connected) {
        note(OUTSIDE, sent);
    }
    let (mut conn, sent) = (connected?, Instant::now());
    let named = conn.query_first::<String, _>("SELECT @@wsrep_node_name").await;
    if is_outside(&named) {
        note(OUTSIDE, sent);
    }
    let member = named?.context("no name")?;
    let mut ticks = tokio::time::interval(PACE);
    loop {
        ticks.tick().await;
        let sent = Instant::now();
        let answered = conn.query_drop("SELECT COUNT(*) FROM accounts").await;
        if matches!(answered, Ok(()) | Err(mysql_async::Error::Server(_))) {
            note(&member, sent);
        }
        answered?;
    }
}

/// Whether the error is that of a member outside the Primary component, which rejects even the query for its name.
fn is_outside<T>(answer: &Result<T, mysql_async::Error>) -> bool {
    const NOT_READY: u16 = 1047;
    matches!(answer, Err(mysql_async::Error::Server(error)) if error.code == NOT_READY)
}
