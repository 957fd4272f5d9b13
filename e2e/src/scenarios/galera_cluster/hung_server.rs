//! A server hangs while its manager still responds. Clients must not wait for it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use quartet_client::galera;
use quartet_crds::galera_cluster::MemberState;

use super::stand::{LoadedCluster, MEMBERS, SERVER, SOON};
use crate::faults::process;
use crate::load::bank::Account;
use crate::load::{Clients, Stop};
use crate::stage::Stage;
use crate::told::Told;
use crate::wait::{throughout, until};

/// Less than a minute, after which the manager restarts a hanging server. Here the same server must recover.
const PAUSE: Duration = Duration::from_secs(20);
const REACHED_AT_MOST: Duration = Duration::from_secs(1);
/// For clients that are not connected to the hanging server.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The manager uses the server's last status for 5 s.
const REPORTED_SYNCED_MAX: Duration = Duration::from_secs(7);
/// After that, the operator needs up to 10 s to update the status of a healthy cluster.
const SHOWN_SYNCED_MAX: Duration = Duration::from_secs(15);

pub(super) async fn clients_do_not_wait(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create(&stage).await?;
    for member in 0..MEMBERS {
        pause_server(&test, member).await.with_context(|| format!("server of member {member} paused"))?;
    }
    test.finish().await.map(drop)
}

async fn pause_server(test: &LoadedCluster, member: u16) -> Result<()> {
    let (cluster, restarts) = (&test.cluster, test.cluster.member_restarts().await?);
    let name = cluster.pod(member);
    let readers = Readers::start(&cluster.balanced_account().await?);
    readers.reach(&name).await?;
    let pause = process::pause_named(&cluster.target(member).await?, SERVER).await?;
    let since = Instant::now();
    wait_not_synced(test, member).await?;
    cluster.tells(Told::Ready, &[&name, "the server has not responded"]).await?;
    let left = PAUSE.saturating_sub(since.elapsed());
    throughout("the member is not reported as Synced", left, async || check_not_synced(test, member).await)
        .await?;
    // The group has removed the member, so writes succeed again.
    test.load.wait_served(SOON).await?;
    let healed = Instant::now();
    pause.heal().await?;
    test.wait_recovered().await?;
    ensure!(cluster.member_restarts().await? == restarts, "a pod was restarted");

    let record = readers.stop().await?;
    let held = record.held(&name, since, healed).context("no client was connected to it")?;
    let others = record.longest_of_others(&name, since, healed);
    let writers = test.load.with_report(|report| report.longest_wait(since, healed));
    println!(
        "    member {member} hung: its clients waited {held:.2?}, others at most {others:.2?}, \
         writers {writers:.2?}"
    );
    ensure!(
        held <= REACHED_AT_MOST,
        "a client waited for the hanging server until {held:?} after it stopped"
    );
    ensure!(others <= WAIT_MAX, "a client of another server waited for {others:?}");
    Ok(())
}

/// Waits until neither the manager nor the resource's status reports the member as Synced.
async fn wait_not_synced(test: &LoadedCluster, member: u16) -> Result<()> {
    until("the manager to detect the hang", REPORTED_SYNCED_MAX, async || {
        check_not_synced(test, member).await
    })
    .await?;
    let noticed = test.cluster.wait_status("a member that is not Synced", SHOWN_SYNCED_MAX, |status| {
        let shown = status.members.iter().find(|shown| shown.ordinal == i32::from(member));
        let shown = shown.context("the status lacks the member")?;
        let comment = shown.wsrep_local_state_comment.as_deref();
        let synced = shown.state == MemberState::Synced || shown.wsrep_ready || comment == Some("Synced");
        ensure!(!synced, "the status shows {:?}, {comment:?}", shown.state);
        Ok(())
    });
    noticed.await.map(drop)
}

async fn check_not_synced(test: &LoadedCluster, member: u16) -> Result<()> {
    let state = test.cluster.peer(member).await?.state;
    ensure!(state != galera::MemberState::Synced, "its manager reports Synced");
    Ok(())
}

/// A query. The first one on a connection includes connecting.
#[derive(Clone, Debug)]
struct Query {
    began: Instant,
    ended: Instant,
    /// The member that was queried. None for the first query of a connection.
    member: Option<String>,
}

#[derive(Clone, Debug, Default)]
struct Record(Vec<Query>);

impl Record {
    /// The time from `since` until the last client that waited for the member got a response or an error.
    fn held(&self, member: &str, since: Instant, until: Instant) -> Option<Duration> {
        let its = self.during(since, until).filter(|query| query.member.as_deref() == Some(member));
        its.map(|query| query.ended.saturating_duration_since(since)).max()
    }

    /// The longest query to another or a not yet known member.
    fn longest_of_others(&self, member: &str, since: Instant, until: Instant) -> Duration {
        let others = self.during(since, until).filter(|query| query.member.as_deref() != Some(member));
        others.map(|query| query.ended - query.began).max().unwrap_or_default()
    }

    fn during(&self, since: Instant, until: Instant) -> impl Iterator<Item = &Query> {
        self.0.iter().filter(move |query| query.ended > since && query.began < until)
    }
}

const CLIENTS: usize = 12;
const PACE: Duration = Duration::from_millis(10);
/// Longer than any pause, so that every query ends and is recorded.
const QUERY_DEADLINE: Duration = Duration::from_mins(1);
const STOP_DEADLINE: Duration = Duration::from_secs(75);
const QUERIES_MAX: usize = 1_000_000;

/// Clients that read repeatedly on persistent connections. Reads do not wait for the group.
struct Readers {
    record: Arc<Mutex<Record>>,
    clients: Clients,
}

impl Readers {
    fn start(account: &Account) -> Self {
        let (record, mut clients) = (Arc::<Mutex<Record>>::default(), Clients::default());
        for _ in 0..CLIENTS {
            let (account, record) = (account.clone(), Arc::clone(&record));
            clients.add(async move |stop| {
                while !stop.is_requested() {
                    // Reconnect after any error.
                    read(&account, &record, &stop).await.ok();
                    tokio::time::sleep(PACE).await;
                }
                Ok(())
            });
        }
        Self { record, clients }
    }

    /// Waits until there are connections to all members.
    async fn reach(&self, member: &str) -> Result<()> {
        let since = Instant::now();
        until(&format!("connections to all members, including {member}"), SOON, async || {
            let record = self.record.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let recent = record.0.into_iter().filter(|query| query.began > since);
            let answered: BTreeSet<_> = recent.filter_map(|query| query.member).collect();
            let all = answered.contains(member) && answered.len() == usize::from(MEMBERS);
            ensure!(all, "only {answered:?} responded");
            Ok(())
        })
        .await
    }

    /// Stops all clients after their current query.
    async fn stop(mut self) -> Result<Record> {
        self.clients.stop(STOP_DEADLINE).await?;
        let record = self.record.lock().unwrap_or_else(PoisonError::into_inner).clone();
        ensure!(record.0.len() < QUERIES_MAX, "the record of the readers is full");
        Ok(record)
    }
}

async fn read(account: &Account, record: &Mutex<Record>, stop: &Stop) -> Result<()> {
    let note = |began: Instant, member: Option<&str>| {
        let query = Query { began, ended: Instant::now(), member: member.map(str::to_owned) };
        let Record(queries) = &mut *record.lock().unwrap_or_else(PoisonError::into_inner);
        if queries.len() < QUERIES_MAX {
            queries.push(query);
        }
    };
    let began = Instant::now();
    let connected = with_deadline(async {
        let mut conn = account.connect().await?;
        let member = conn.query_first::<String, _>("SELECT @@wsrep_node_name").await?;
        Ok((conn, member.context("no name")?))
    });
    let connected = connected.await;
    note(began, None);
    let (mut conn, member) = connected?;
    let mut ticks = tokio::time::interval(PACE);
    while !stop.is_requested() {
        ticks.tick().await;
        let began = Instant::now();
        let answered =
            with_deadline(async { Ok(conn.query_drop("SELECT COUNT(*) FROM accounts").await?) }).await;
        note(began, Some(&member));
        answered?;
    }
    Ok(conn.disconnect().await?)
}

async fn with_deadline<T>(query: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(QUERY_DEADLINE, query).await.context("no response")?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_of_the_member_and_of_others_are_distinguished() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let query = |member: Option<&str>, (began, ended): (u64, u64)| Query {
            began: at(began),
            ended: at(ended),
            member: member.map(str::to_owned),
        };
        let record = Record(vec![
            query(Some("one"), (0, 90)),
            query(Some("one"), (95, 900)),
            query(Some("other"), (95, 120)),
            query(None, (150, 700)),
            query(Some("one"), (5000, 9000)),
        ]);
        let (since, until) = (at(100), at(4000));
        assert_eq!(record.held("one", since, until), Some(Duration::from_millis(800)));
        assert_eq!(record.longest_of_others("one", since, until), Duration::from_millis(550));
        assert_eq!(record.held("none", since, until), None);
        // A query that lasts beyond the period counts with its full duration.
        assert_eq!(record.held("one", since, at(5001)), Some(Duration::from_millis(8900)));
    }
}
