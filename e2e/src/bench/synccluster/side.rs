//! A measured system and its operation, with what is done before and after each round.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use futures::future::try_join_all;

use super::super::rates::{self, Client as _, Length, Run};
use super::clients::{Client, Work};
use super::jetstream::JetStream;
use super::members::{Members, System};
use super::{etcd, redis, script};
use crate::wait::until;

const SOON: Duration = Duration::from_mins(1);
/// The number of clients that fill a queue.
const PUBLISHERS: usize = 8;

pub(super) struct Side<'a> {
    name: &'a str,
    members: &'a Members,
    work: Work,
    /// The folder with the programs of Redis, or the client of etcd.
    tool: &'a Path,
    opened: Cell<usize>,
}

impl<'a> Side<'a> {
    pub(super) fn new(name: &'a str, members: &'a Members, work: Work, tool: &'a Path) -> Self {
        Self { name, members, work, tool, opened: Cell::new(0) }
    }

    /// Clients use the members in turn. So a single client has another one in each round, and reaches the leader in only one
    /// of three.
    fn next_turn(&self) -> usize {
        self.opened.replace(self.opened.get() + 1)
    }

    /// Publishes the messages for this number of operations.
    async fn fill(&self, operations: usize, batch: usize) -> Result<()> {
        if self.members.system() == System::JetStream {
            JetStream::open(self.members.addresses()[0]).await?.create_consumer().await?;
        }
        let publish = async |number| {
            let mut client = self.members.client(number, Work::Publish(batch), number).await?;
            for _ in (number..operations).step_by(PUBLISHERS) {
                client.operate().await?;
            }
            anyhow::Ok(())
        };
        try_join_all((0..PUBLISHERS).map(publish)).await.map(drop)
    }

    /// JetStream deletes messages after it has confirmed their acknowledgements. That must not slow down the next round.
    async fn wait_empty(&self) -> Result<()> {
        until("the queue to be empty", SOON, async || {
            let left = self.members.client(0, self.work, 0).await?.backlog().await?;
            ensure!(left == 0, "{left} messages are left");
            Ok(())
        })
        .await
    }
}

impl rates::Peer for Side<'_> {
    type Client = Client;

    fn name(&self) -> &str {
        self.name
    }

    async fn client(&self, number: usize) -> Result<Client> {
        self.members.client(self.next_turn(), self.work, number).await
    }

    fn cpu_seconds(&self) -> Result<f64> {
        self.members.cpu_seconds()
    }

    async fn measure(&self, clients: usize, length: Length) -> Result<Run> {
        match (self.work, length) {
            (work, Length::Time(duration)) if self.members.system() == System::Etcd => {
                let members = self.members.addresses();
                let endpoints: Vec<_> =
                    (0..clients).map(|_| members[self.next_turn() % members.len()]).collect();
                etcd::measure(self.members, self.tool, work, &endpoints, duration).await
            }
            (Work::Redis(test, pipeline), Length::Time(duration)) => {
                redis::measure(self.tool, self.members, test, clients, pipeline, duration).await
            }
            (Work::Script(keys), Length::Time(duration)) => {
                script::measure(self.tool, self.members, keys, clients, duration).await
            }
            (Work::Jobs(library), Length::Operations(jobs)) => {
                redis::run_jobs(self.members, library, clients, jobs).await
            }
            (Work::Publish(batch), _) => {
                let run = rates::run(self, clients, length).await?;
                self.members.client(0, self.work, 0).await?.purge().await?;
                run.of_items(batch)
            }
            (Work::Consume(batch), Length::Operations(operations)) => {
                self.fill(operations, batch).await?;
                let run = rates::run(self, clients, length).await?;
                self.wait_empty().await?;
                run.of_items(batch)
            }
            (Work::Redis(..) | Work::Script(_) | Work::Consume(_) | Work::Jobs(_), _) => {
                bail!("{:?} cannot run for {length:?}", self.work)
            }
            _ => rates::run(self, clients, length).await,
        }
    }
}
