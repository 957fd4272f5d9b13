//! One resource of each kind, clients that write to them, and the check that nothing acknowledged is missing.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::try_join;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use quartet_client::queue::{Consume, Publish, Settle};
use serde_json::{Value, json};

use super::tables;
use super::writes::Writes;
use crate::load::bank::Account;
use crate::scenarios::sync_cluster::held_locks::HeldLocks;
use crate::stage::Stage;
use crate::storage_cluster::Uploaded;
use crate::wait::until;
use crate::{galera_cluster, sharded_database, storage_cluster, sync_cluster};

/// For all four at once: to start, or to restart all their pods.
pub(super) const READY_DEADLINE: Duration = Duration::from_mins(10);
const SOON: Duration = Duration::from_mins(1);
pub(super) const QUEUE: &str = "numbers";

#[derive(Clone)]
pub(super) struct AllKinds {
    pub(super) sync: sync_cluster::Cluster,
    pub(super) storage: storage_cluster::Cluster,
    pub(super) galera: galera_cluster::Cluster,
    pub(super) sharded: sharded_database::Cluster,
}

impl AllKinds {
    /// `common`: fields that are added to each spec.
    pub(super) async fn apply(stage: &Stage, common: &Value) -> Result<Self> {
        let with = |mut spec: Value| {
            for (field, value) in common.as_object().into_iter().flatten() {
                spec[field] = value.clone();
            }
            spec
        };
        let mut galera = galera_cluster::Cluster::spec(3);
        galera["databases"][0]["initSql"] = json!("CREATE TABLE numbers (number BIGINT PRIMARY KEY)");
        Ok(Self {
            sync: sync_cluster::Cluster::apply(stage, "demo", with(json!({"replicas": 3}))).await?,
            storage: storage_cluster::Cluster::apply(stage, "files", with(json!({"replicas": 3}))).await?,
            galera: galera_cluster::Cluster::apply(stage, "shop", with(galera)).await?,
            sharded: sharded_database::Cluster::apply(stage, "store", with(tables::spec())).await?,
        })
    }

    pub(super) async fn change(&self, spec: &Value) -> Result<()> {
        self.sync.change(spec.clone()).await?;
        self.storage.change(spec.clone()).await?;
        self.galera.change(spec.clone()).await?;
        self.sharded.change(spec.clone()).await
    }

    /// Keeps the volumes.
    pub(super) async fn delete_with_pods(&self) -> Result<()> {
        try_join!(
            self.sync.delete_with_pods(READY_DEADLINE),
            self.storage.delete_with_pods(READY_DEADLINE),
            self.galera.delete_with_pods(READY_DEADLINE),
            self.sharded.delete_with_pods(READY_DEADLINE),
        )
        .map(drop)
    }

    pub(super) async fn ready(&self) -> Result<()> {
        self.sync.ready(READY_DEADLINE).await?;
        self.storage.ready(READY_DEADLINE).await?;
        self.galera.ready(READY_DEADLINE).await?;
        self.sharded.ready(READY_DEADLINE).await.map(drop)
    }
}

/// What the four resources have acknowledged.
pub(super) struct Data {
    pub(super) all: AllKinds,
    locks: HeldLocks,
    messages: Writes<()>,
    files: Writes<Uploaded>,
    galera_rows: Writes<()>,
    /// Through the port that leads to all members. The table has the negative numbers.
    balanced_rows: Writes<()>,
    sharded_rows: Writes<()>,
}

impl Data {
    /// Waits until the resources are Ready, and writes to each.
    pub(super) async fn fill(all: &AllKinds) -> Result<Self> {
        all.ready().await?;
        let mut data = Self {
            all: all.clone(),
            locks: HeldLocks::acquire(&all.sync, Duration::from_hours(2)).await?,
            messages: Writes::new(&all.sync),
            files: Writes::new(&all.storage),
            galera_rows: Writes::new(&all.galera),
            balanced_rows: Writes::new(&all.galera),
            sharded_rows: Writes::new(&all.sharded),
        };
        data.write_during(async { Ok(()) }).await?;
        Ok(data)
    }

    /// Writes to each resource while `work` runs, and for some time afterwards.
    pub(super) async fn write_during(&mut self, work: impl Future<Output = Result<()>>) -> Result<()> {
        let (all, ending) = (&self.all, Cell::new(false));
        let (sync, storage) = (all.sync.client().await?, all.storage.client().await?);
        let mut writer = Inserter { account: all.galera.account().await?, connection: None };
        let mut balanced = Inserter { account: all.galera.balanced_account().await?, connection: None };
        let mut router = all.sharded.client(&all.sharded.name).await?;
        let publish = async |number: i64| {
            let body = Some(number.to_string());
            sync.publish(&Publish { queue: QUEUE.to_owned(), body, ..Publish::default() }).await?;
            Ok(())
        };
        let upload = async |number: i64| {
            Uploaded::upload(&storage, &format!("file-{number}"), usize::try_from(number % 50 * 997 + 1)?)
                .await
        };

        let route = async |number: i64| router.rows(&tables::insert(number)).await.map(drop);
        try_join!(
            Box::pin(async { work.await.map(|()| ending.set(true)) }),
            Box::pin(self.messages.run(&ending, publish)),
            Box::pin(self.files.run(&ending, upload)),
            Box::pin(self.galera_rows.run(&ending, async |number| writer.insert(number).await)),
            Box::pin(self.balanced_rows.run(&ending, async |number| balanced.insert(-number).await)),
            Box::pin(self.sharded_rows.run(&ending, route)),
        )
        .map(drop)
    }

    pub(super) async fn check(self) -> Result<()> {
        let all = &self.all;
        self.locks.check_after_downtime(&all.sync).await?;
        has_all("the queue", &self.messages, &consume_all(&all.sync).await?)?;
        let storage = all.storage.client().await?;
        for file in self.files.acknowledged.values() {
            file.reads_back(&storage).await?;
        }
        all.galera.equal_everywhere(3, &["numbers"], SOON).await?;
        let rows: Vec<i64> =
            all.galera.account().await?.connect().await?.query("SELECT number FROM numbers").await?;
        has_all("the balanced port", &self.balanced_rows, &rows.iter().map(|number| -number).collect())?;
        has_all("the GaleraCluster", &self.galera_rows, &rows.into_iter().collect())?;
        tables::check(&all.sharded, &self.sharded_rows.acknowledged.into_keys().collect()).await
    }
}

/// A client of the GaleraCluster. It keeps its connection until a statement fails.
struct Inserter {
    account: Account,
    connection: Option<Conn>,
}

impl Inserter {
    async fn insert(&mut self, number: i64) -> Result<()> {
        let mut open = match self.connection.take() {
            Some(open) => open,
            None => self.account.connect().await?,
        };
        open.query_drop(format!("INSERT INTO numbers VALUES ({number})")).await?;
        self.connection = Some(open);
        Ok(())
    }
}

pub(super) fn has_all(place: &str, writes: &Writes<()>, found: &BTreeSet<i64>) -> Result<()> {
    let missing: Vec<_> = writes.acknowledged.keys().filter(|number| !found.contains(number)).collect();
    ensure!(missing.is_empty(), "{place} lacks the acknowledged writes {missing:?}");
    Ok(())
}

pub(super) async fn consume_all(cluster: &sync_cluster::Cluster) -> Result<BTreeSet<i64>> {
    let (client, mut numbers) = (cluster.client().await?, BTreeSet::new());
    until("the queue to be empty", SOON, async || {
        let consume = Consume { queue: QUEUE.to_owned(), max: Some(100), ..Consume::default() };
        let messages = client.consume(&consume).await?.messages;
        for message in &messages {
            numbers.insert(message.body.as_ref().context("a message has no body")?.parse()?);
        }
        if !messages.is_empty() {
            client.ack(&Settle::all(QUEUE, &messages)).await?;
        }
        let status = client.queue(QUEUE).await?;
        ensure!(status.ready + status.in_flight == 0, "{status:?}");
        Ok(())
    })
    .await?;
    Ok(numbers)
}
