//! Clients that transfer money between accounts on two shards, and an audit of what they were told.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use jiff::Timestamp;
use quartet_test_support::{WAIT_TIMEOUT, pause, until};
use serde_json::json;
use tokio::task::JoinSet;
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::cluster::{Cluster, Layout, connect};

/// Half of them are on each shard.
const ACCOUNTS: i64 = 20;
const OPENING_BALANCE: i64 = 1000;
const WRITERS: i64 = 4;

pub(crate) fn layout(shards: [usize; 2]) -> Layout {
    let range = json!([{"shard": 0, "to": ACCOUNTS / 2}, {"shard": 1, "from": ACCOUNTS / 2}]);
    let tables = json!([
        {"table": "accounts", "column": "id", "range": range},
        {"table": "entries", "column": "account", "range": range},
    ]);
    Layout {
        routers: 3,
        shards: shards.into(),
        init_sql: "CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint NOT NULL); \
                   CREATE TABLE entries (account bigint, transfer bigint, amount bigint, PRIMARY KEY (account, transfer))",
        tables: serde_json::from_value(tables).unwrap(),
        ..Layout::default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Outcome {
    Confirmed,
    /// With the error, which says that nothing has changed.
    Failed(String),
    Unknown(String),
}

/// Each transfer adds two rows to `entries`. Everything about it follows from its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Transfer(i64);

impl Transfer {
    /// In ascending order, so that there are no deadlocks.
    fn accounts(self) -> [i64; 2] {
        let first = self.0 * 7 % ACCOUNTS;
        let second = (first + 1 + self.0 % (ACCOUNTS - 1)) % ACCOUNTS;
        [first.min(second), first.max(second)]
    }

    fn shards(self) -> [i64; 2] {
        self.accounts().map(|account| account / (ACCOUNTS / 2))
    }

    /// The last one commits.
    fn statements(self) -> Vec<String> {
        let (number, [from, to]) = (self.0, self.accounts());
        let amount = if number % 3 == 0 { 0 } else { 1 + number % 50 };
        let entries =
            format!("INSERT INTO entries VALUES ({from}, {number}, -{amount}), ({to}, {number}, {amount})");
        if amount == 0 {
            return vec![entries];
        }
        vec![
            "BEGIN".into(),
            format!("UPDATE accounts SET balance = balance - {amount} WHERE id = {from}"),
            format!("UPDATE accounts SET balance = balance + {amount} WHERE id = {to}"),
            entries,
            "COMMIT".into(),
        ]
    }
}

#[derive(Default)]
struct Records {
    transfers: Vec<(Transfer, Outcome)>,
    /// When each transfer began and ended.
    times: BTreeMap<Transfer, (Timestamp, Timestamp)>,
    sums: Vec<i64>,
    hanging: Vec<String>,
    /// How many transfers or sums each client has ended, with any outcome.
    turns: BTreeMap<i64, usize>,
}

#[derive(Clone)]
struct Shared {
    records: Arc<Mutex<Records>>,
    closing: Arc<AtomicBool>,
    ports: Vec<u16>,
}

pub(crate) struct Bank {
    shared: Shared,
    clients: JoinSet<()>,
}

impl Bank {
    pub(crate) async fn open(cluster: &Cluster) -> Self {
        let accounts: Vec<_> = (0..ACCOUNTS).map(|id| format!("({id}, {OPENING_BALANCE})")).collect();
        let insert = format!("INSERT INTO accounts VALUES {} ON CONFLICT DO NOTHING", accounts.join(", "));
        until("the accounts exist", async || cluster.session().await.batch_execute(&insert).await.ok()).await;
        let shared = Shared { records: Arc::default(), closing: Arc::default(), ports: cluster.ports() };
        let mut clients = JoinSet::new();
        for client in 0..=WRITERS {
            shared.records.lock().unwrap().turns.insert(client, 0);
            clients.spawn(shared.clone().run(client));
        }
        let bank = Self { shared, clients };
        bank.goes_on().await;
        bank
    }

    /// Waits until a further transfer between the shards is confirmed, and a further sum is read.
    pub(crate) async fn goes_on(&self) {
        let records = || self.shared.records.lock().unwrap();
        let (transfers, sums) = {
            let records = records();
            (records.transfers.len(), records.sums.len())
        };
        let counts = |(transfer, outcome): &(Transfer, Outcome)| {
            *outcome == Outcome::Confirmed && transfer.shards() == [0, 1]
        };
        until("transfers and sums go on", async || {
            let records = records();
            (records.transfers[transfers..].iter().any(counts) && records.sums.len() > sums).then_some(())
        })
        .await;
    }

    /// Waits until every client has had answers to what it is doing now, and to what it does next.
    pub(crate) async fn all_are_answered(&self) {
        let turns = || self.shared.records.lock().unwrap().turns.clone();
        let before = turns();
        until("every client gets an answer", async || {
            turns().iter().all(|(client, now)| *now > before[client] + 1).then_some(())
        })
        .await;
    }

    /// What the transfers that were not confirmed got instead.
    pub(crate) fn errors(&self) -> Vec<String> {
        let records = self.shared.records.lock().unwrap();
        records
            .transfers
            .iter()
            .filter(|(_, it)| *it != Outcome::Confirmed)
            .map(|it| format!("{it:?}"))
            .collect()
    }

    pub(crate) async fn close(&mut self) {
        self.shared.closing.store(true, Ordering::Relaxed);
        std::mem::take(&mut self.clients).join_all().await;
    }

    /// For a cluster that was restored to a moment between these times: it has the earlier transfers, and no later ones.
    pub(crate) async fn audit_restored(mut self, cluster: &Cluster, from: Timestamp, to: Timestamp) {
        self.close().await;
        {
            let Records { transfers, times, .. } = &mut *self.shared.records.lock().unwrap();
            for (transfer, outcome) in transfers {
                match times[transfer] {
                    (began, _) if began > to => *outcome = Outcome::Failed("after the point".into()),
                    (_, ended) if ended >= from => *outcome = Outcome::Unknown("at the point".into()),
                    _ => {}
                }
            }
        }
        self.audit(cluster).await;
    }

    /// Stops the clients, and compares what they were told with the rows on the primaries.
    pub(crate) async fn audit(mut self, cluster: &Cluster) {
        self.close().await;
        let (mut entries, mut findings) = (BTreeMap::<i64, usize>::new(), Vec::new());
        for shard in 0..cluster.shards.len() {
            for transfer in read(cluster, shard, "SELECT transfer FROM entries").await {
                *entries.entry(transfer).or_default() += 1;
            }
            let unbalanced = format!(
                "SELECT id FROM accounts \
                 WHERE balance <> {OPENING_BALANCE} + (SELECT coalesce(sum(amount), 0) FROM entries WHERE account = id)"
            );
            for account in read(cluster, shard, &unbalanced).await {
                findings.push(("balance and entries differ", format!("account {account}")));
            }
        }
        let records = self.shared.records.lock().unwrap();
        for (transfer, outcome) in &records.transfers {
            let finding = match (outcome, entries.get(&transfer.0).unwrap_or(&0)) {
                (Outcome::Confirmed | Outcome::Unknown(_), 2)
                | (Outcome::Failed(_) | Outcome::Unknown(_), 0) => {
                    continue;
                }
                (Outcome::Confirmed, _) => "confirmed, but lost",
                (Outcome::Failed(_), _) => "failed, but written",
                (Outcome::Unknown(_), _) => "half a transfer",
            };
            findings.push((finding, format!("{transfer:?} on shards {:?}: {outcome:?}", transfer.shards())));
        }
        let wrong = records.sums.iter().filter(|sum| **sum != ACCOUNTS * OPENING_BALANCE);
        findings.extend(wrong.map(|sum| ("wrong sum", sum.to_string())));
        findings.extend(records.hanging.iter().map(|statement| ("no answer", statement.clone())));
        let confirmed =
            records.transfers.iter().filter(|(_, outcome)| *outcome == Outcome::Confirmed).count();
        println!(
            "{confirmed} of {} transfers were confirmed, {} sums read",
            records.transfers.len(),
            records.sums.len()
        );
        let mut kinds = BTreeMap::<_, Vec<_>>::new();
        for (kind, example) in findings {
            kinds.entry(kind).or_default().push(example);
        }
        for (kind, all) in &kinds {
            println!("{kind}: {} times, such as {:#?}", all.len(), &all[..all.len().min(5)]);
        }
        assert!(kinds.is_empty(), "{:?}", kinds.keys());
    }
}

/// The first column, once the shard's primary has no prepared transaction.
async fn read(cluster: &Cluster, shard: usize, query: &str) -> Vec<i64> {
    until("no transaction is in doubt", async || {
        let primary = cluster.shards[shard][cluster.primary(shard).await].superuser().await?;
        primary.query("SELECT FROM pg_prepared_xacts", &[]).await.ok().filter(Vec::is_empty)?;
        Some(primary.query(query, &[]).await.ok()?.iter().map(|row| row.get(0)).collect())
    })
    .await
}

/// Waits until the transactions that are prepared now have ended, while clients prepare further ones.
pub(crate) async fn nothing_stays_in_doubt(cluster: &Cluster) {
    for shard in 0..cluster.shards.len() {
        let prepared = async || -> Option<Vec<String>> {
            let primary = cluster.shards[shard][cluster.primary(shard).await].superuser().await?;
            let rows = primary.query("SELECT gid FROM pg_prepared_xacts", &[]).await.ok()?;
            Some(rows.iter().map(|row| row.get(0)).collect())
        };
        let before = until("the primary answers", async || prepared().await).await;
        let ended = |now: &Vec<String>| !now.iter().any(|name| before.contains(name));
        until("prepared transactions end", async || prepared().await.filter(ended)).await;
    }
}

impl Shared {
    /// The client with the last number reads sums.
    async fn run(mut self, client: i64) {
        let mut session: Option<Client> = None;
        let first = usize::try_from(client).unwrap() % self.ports.len();
        self.ports.rotate_left(first);
        let mut next = client;
        while !self.closing.load(Ordering::Relaxed) {
            // Leaves processor time to the servers.
            pause().await;
            let Some(open) = session.as_ref().filter(|session| !session.is_closed()) else {
                self.ports.rotate_left(1);
                session = connect(&self.ports).await;
                continue;
            };
            let usable = if client == WRITERS {
                self.sum(open).await
            } else {
                next += WRITERS;
                let began = Timestamp::now();
                let usable = self.transfer(open, Transfer(next)).await;
                self.records.lock().unwrap().times.insert(Transfer(next), (began, Timestamp::now()));
                usable
            };
            session = session.filter(|_| usable);
            *self.records.lock().unwrap().turns.entry(client).or_default() += 1;
        }
    }

    /// False if the session cannot be used any more.
    async fn sum(&self, session: &Client) -> bool {
        let answer = self.ask(session, "SELECT sum(balance) FROM accounts").await;
        for message in answer.iter().flatten() {
            if let SimpleQueryMessage::Row(row) = message {
                self.records.lock().unwrap().sums.push(row.get(0).unwrap().parse().unwrap());
            }
        }
        !matches!(answer, Err(Outcome::Unknown(_)))
    }

    async fn transfer(&self, session: &Client, transfer: Transfer) -> bool {
        let statements = transfer.statements();
        for (at, statement) in statements.iter().enumerate() {
            let outcome = match self.ask(session, statement).await {
                Ok(_) => continue,
                Err(Outcome::Unknown(error)) if at + 1 < statements.len() => Outcome::Failed(error),
                Err(outcome) => outcome,
            };
            self.records.lock().unwrap().transfers.push((transfer, outcome));
            return self.ask(session, "ROLLBACK").await.is_ok();
        }
        self.records.lock().unwrap().transfers.push((transfer, Outcome::Confirmed));
        true
    }

    async fn ask(&self, session: &Client, statement: &str) -> Result<Vec<SimpleQueryMessage>, Outcome> {
        let Ok(answer) = tokio::time::timeout(WAIT_TIMEOUT, session.simple_query(statement)).await else {
            self.records.lock().unwrap().hanging.push(statement.into());
            return Err(Outcome::Unknown("no answer".into()));
        };
        answer.map_err(|error| match error.as_db_error() {
            Some(error) => {
                let text = format!("{statement}: {} {}", error.code().code(), error.message());
                let is_definite = error.parsed_severity() == Some(Severity::Error)
                    && *error.code() != SqlState::TRANSACTION_RESOLUTION_UNKNOWN;
                if is_definite { Outcome::Failed(text) } else { Outcome::Unknown(text) }
            }
            None => Outcome::Unknown(format!("{statement}: {error}")),
        })
    }
}
