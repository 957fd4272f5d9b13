//! The tested ShardedDatabase, and clients of its router.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Secret;
use quartet_crds::sharded_database::ShardedDatabase;
use tokio_postgres::{Config, NoTls};

use crate::faults::target::Target;
use crate::subject::{Kind, Subject};
use crate::wait::until;
use crate::witness::Application;

/// Includes waiting for a new primary.
const STATEMENT: Duration = Duration::from_secs(12);
const CONNECT: Duration = Duration::from_secs(3);

pub type Cluster = Subject<ShardedDatabase>;

impl Kind for ShardedDatabase {
    const READY_DEADLINE: Duration = Duration::from_mins(5);
}

/// A client of the router. Reconnects after an error.
pub struct Client {
    config: Config,
    timeout: Duration,
    connected: Option<tokio_postgres::Client>,
    application: Application,
}

impl Subject<ShardedDatabase> {
    /// A client with the connection string from the Secret of the user `app`, and the Service's IP address, because
    /// this machine cannot resolve its name. `service` is that of all shards or of one shard.
    pub async fn client(&self, service: &str) -> Result<Client> {
        let secret = self.stage.api::<Secret>().get(&format!("{}-app", self.name)).await?;
        let uri = secret.data.as_ref().and_then(|data| data.get("uri")).context("the Secret has no uri")?;
        let mut config: Config = std::str::from_utf8(&uri.0)?.parse()?;
        config.hostaddr(self.stage.service_address(service).await?.parse()?).connect_timeout(CONNECT);
        Ok(Client { config, timeout: STATEMENT, connected: None, application: self.application() })
    }

    /// The pod of a shard's primary, from the status.
    pub async fn primary(&self, shard: usize) -> Result<Target> {
        let status = self.status().await?;
        let primary = status.shards.get(shard).and_then(|shard| shard.primary.clone());
        self.stage.target(&primary.with_context(|| format!("shard {shard} has no primary"))?).await
    }
}

impl Client {
    /// Sets the timeout, for statements that take long.
    #[must_use]
    pub fn waiting(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// A client with the same settings, and a connection of its own.
    pub(crate) fn another(&self) -> Self {
        Self {
            config: self.config.clone(),
            timeout: self.timeout,
            connected: None,
            application: self.application.clone(),
        }
    }

    async fn connected(&mut self) -> Result<&tokio_postgres::Client> {
        if self.connected.as_ref().is_none_or(tokio_postgres::Client::is_closed) {
            let connecting = tokio::time::timeout(self.timeout, self.config.connect(NoTls));
            let (client, connection) = connecting.await.context("connecting timed out")??;
            tokio::spawn(connection);
            self.connected = Some(client);
        }
        self.connected.as_ref().context("not connected")
    }

    /// Returns the rows as text.
    pub async fn rows(&mut self, query: &str) -> Result<Vec<String>> {
        let asked = tokio::time::timeout(self.timeout, self.connected().await?.simple_query(query)).await;
        let answer = asked.context("the statement timed out").and_then(|answer| Ok(answer?));
        if answer.is_err() {
            self.connected = None;
        }
        let row = |message| match message {
            tokio_postgres::SimpleQueryMessage::Row(row) => {
                let values = (0..row.len()).map(|column| row.get(column).unwrap_or("NULL").to_owned());
                Some(values.collect::<Vec<_>>().join("|"))
            }
            _ => None,
        };
        Ok(answer.with_context(|| query.to_owned())?.into_iter().filter_map(row).collect())
    }

    /// Inserts rows from number `next` on until one is confirmed. Returns the time since `since`.
    pub async fn write_on(
        &mut self,
        confirmed: &mut Vec<i64>,
        next: &mut i64,
        since: Instant,
        within: Duration,
    ) -> Result<Duration> {
        until("a confirmed write", within, async || {
            let id = *next;
            // Never repeat an insert with an unknown outcome.
            *next += 1;
            let insert = format!("INSERT INTO data VALUES ({id}, 'v{id}')");
            self.application.clone().attempt(self.rows(&insert), Result::is_ok).await?;
            confirmed.push(id);
            Ok(since.elapsed())
        })
        .await
    }
}
