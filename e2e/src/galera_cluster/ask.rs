//! Queries to single members: in their pods, through the server's socket, without a proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use jiff::Timestamp;
use mysql_async::prelude::Queryable;
use quartet_client::galera::{CHECK_PORT, MemberState, PeerReport};

use super::{Cluster, DATABASE, StateTransfer};
use crate::load::bank::Account;
use crate::wait::until;

const SOCKET: &str = "/run/mysqld/mysqld.sock";
/// Enough for one of two proxies to use each of its members.
const CONNECTIONS: usize = 12;
const PEER_DEADLINE: Duration = Duration::from_secs(1);

/// The status variables `wsrep_%` of a server.
#[derive(Clone, Debug)]
pub struct Server(pub BTreeMap<String, String>);

impl Server {
    pub fn value(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub fn is_primary(&self) -> bool {
        self.value("wsrep_cluster_status") == "Primary"
    }

    pub fn is_synced(&self) -> bool {
        self.is_primary() && self.value("wsrep_local_state_comment") == "Synced"
    }
}

impl Cluster {
    /// Returns the rows with columns separated by tabs.
    pub async fn sql(&self, ordinal: u16, statement: &str) -> Result<Vec<String>> {
        let socket = format!("--socket={SOCKET}");
        let command = ["mariadb", "--no-defaults", "--skip-ssl", &socket, "-N", "-B", "-e", statement];
        let text = self.stage.exec(&self.pod(ordinal), &command).await?;
        Ok(text.lines().map(str::to_owned).collect())
    }

    pub async fn server(&self, ordinal: u16) -> Result<Server> {
        let rows = self.sql(ordinal, "SHOW GLOBAL STATUS LIKE 'wsrep_%'").await?;
        let values = rows.iter().filter_map(|row| row.split_once('\t'));
        Ok(Server(values.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()))
    }

    /// The manager's report to its peers, with its routing state.
    pub async fn peer(&self, ordinal: u16) -> Result<PeerReport> {
        let url = self.stage.pod_url(&self.pod(ordinal), CHECK_PORT).await?;
        Ok(serde_json::from_value(self.stage.get_json(&format!("{url}/peer")).await?)?)
    }

    /// How the member caught up after its server crashed at `since`. Its manager must have survived.
    pub async fn state_transfer(&self, ordinal: u16, since: Timestamp) -> Result<StateTransfer> {
        let log = self.stage.log_since(&self.pod(ordinal), since).await?;
        StateTransfer::of(&log).with_context(|| format!("the log of member {ordinal} since {since}"))
    }

    /// Waits until these members are Synced, in a component without others.
    pub async fn synced(&self, members: impl IntoIterator<Item = u16>, deadline: Duration) -> Result<()> {
        let members: Vec<_> = members.into_iter().collect();
        until(&format!("members {members:?} to be Synced"), deadline, async || {
            // Ask the managers first: starting a client in a pod takes processor time from the recovery.
            for ordinal in members.iter().copied() {
                if let Ok(Ok(report)) = tokio::time::timeout(PEER_DEADLINE, self.peer(ordinal)).await {
                    ensure!(report.state == MemberState::Synced, "member {ordinal}: {:?}", report.state);
                }
            }
            for ordinal in members.iter().copied() {
                let server = self.server(ordinal).await.with_context(|| format!("member {ordinal}"))?;
                let size = server.value("wsrep_cluster_size");
                ensure!(
                    server.is_synced(),
                    "member {ordinal}: {}",
                    server.value("wsrep_local_state_comment")
                );
                ensure!(size == members.len().to_string(), "member {ordinal} sees {size} members");
            }
            Ok(())
        })
        .await
    }

    /// Waits until all members have the same position, then compares their tables. No client may write.
    pub async fn equal_everywhere(&self, replicas: u16, tables: &[&str], deadline: Duration) -> Result<()> {
        until("all members to commit the same transactions", deadline, async || {
            let servers = try_join_all((0..replicas).map(|ordinal| self.server(ordinal))).await?;
            let committed: BTreeSet<_> =
                servers.iter().map(|server| server.value("wsrep_last_committed")).collect();
            ensure!(committed.len() == 1, "last committed: {committed:?}");
            Ok(())
        })
        .await?;
        let named: Vec<_> = tables.iter().map(|table| format!("{DATABASE}.{table}")).collect();
        let ask = format!("CHECKSUM TABLE {}", named.join(", "));
        let sums = try_join_all((0..replicas).map(|ordinal| self.sql(ordinal, &ask))).await?;
        let first = sums.first().context("a cluster has members")?;
        let known = first.len() == tables.len() && !first.iter().any(|sum| sum.ends_with("NULL"));
        ensure!(known, "a table is missing: {first:?}");
        ensure!(sums.iter().all(|other| other == first), "the members differ: {sums:?}");
        Ok(())
    }

    /// Checks that port 3306 of both Services leads to the writer, and port 3300 to all members.
    pub async fn check_routing(&self) -> Result<()> {
        let status = self.status().await?;
        for account in [self.account().await?, self.writer_account().await?] {
            let served = serving_members(&account).await?;
            ensure!(
                served.iter().eq(&status.primary),
                "{served:?} serve, and the writer is {:?}",
                status.primary
            );
        }

        let served = serving_members(&self.balanced_account().await?).await?;
        ensure!(served.len() == status.members.len(), "balanced connections went only to {served:?}");
        Ok(())
    }
}

async fn serving_members(account: &Account) -> Result<BTreeSet<String>> {
    let mut served = BTreeSet::new();
    for _ in 0..CONNECTIONS {
        let mut conn = account.connect().await?;
        served.extend(conn.query_first::<String, _>("SELECT @@wsrep_node_name").await?);
        conn.disconnect().await?;
    }
    Ok(served)
}
