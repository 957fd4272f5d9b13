//! Real consumers of one shard's changes, and the comparison of their rows with those of the primary.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::JoinHandle;

use quartet_test_support::{Process, Server, Signal, until, until_true, within};

use super::{SLOW, Source};
use crate::shard::streams::{GAP, psql};

const STARTED: &str = "starting log streaming";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Program {
    Subscription,
    RecvLogical,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It has all rows of the primary, and no other.
    Continues,
    /// It has received the router's error.
    Ended,
    /// It has received that error for the slot with which it was copying its table.
    CopyEnded,
}

/// How a slot is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Creation {
    ByConsumer,
    /// As a failover slot. Routers do not see this.
    BySql,
}

pub(super) struct Consumer {
    pub(super) program: Program,
    pub(super) shard: usize,
    pub(super) slot: String,
    /// The rows that were written before its stream began.
    earlier: BTreeSet<i64>,
    /// The length of the subscriber's log when the table was last published.
    published_at: usize,
    sink: Sink,
}

enum Sink {
    /// The login of the subscription's own database. It is named after the slot, as are the subscription and its publication.
    Database(String),
    File(Box<Process>, PathBuf),
}

/// The server of all subscriptions.
pub(super) fn subscriber() -> Server {
    let options = ["-U", "postgres", "-A", "trust"];
    let settings = [
        "wal_retrieve_retry_interval=500ms",
        "wal_receiver_status_interval=1s",
        "max_logical_replication_workers=6",
    ];
    quartet_test_support::Postgres::create(&options, "").start(&settings)
}

impl Consumer {
    pub(super) async fn start(source: &Source, program: Program, shard: usize) -> Self {
        let slot = unique(&format!("{program:?}").to_lowercase());
        until("the shard has the user", async || source.replicate(shard, "IDENTIFY_SYSTEM").ok()).await;

        let sink = match program {
            Program::Subscription => subscribe(source, shard, &slot).await,
            Program::RecvLogical => receive(source, shard, &slot),
        };
        let earlier = source.rows(shard).await;
        Self { program, shard, slot, earlier, published_at: 0, sink }
    }

    /// Stops it for good, and drops its slot.
    pub(super) async fn remove(&mut self, source: &Source) {
        self.stop();
        until_true("the slot is dropped", async || {
            let dropped = source.replicate(self.shard, &format!("DROP_REPLICATION_SLOT {}", self.slot));
            dropped.err().is_none_or(|error| error.contains("does not exist"))
        })
        .await;
    }

    /// Replaces a `pg_recvlogical` with a new one, whose new slot has the same name.
    pub(super) async fn create_again(&mut self, source: &Source, creation: Creation) {
        self.remove(source).await;
        if creation == Creation::BySql {
            source.create_by_sql(self.shard, &self.slot);
        }
        self.sink = receive(source, self.shard, &self.slot);
        self.earlier = source.rows(self.shard).await;
    }

    /// Makes `data` a table that is newly published, and that the subscription has never had. It then needs a
    /// [refresh](Self::refresh), which copies all rows.
    pub(super) async fn publish_again(&mut self, source: &Source) {
        let owner = source.cluster.session().await;
        let publication = format!("ALTER PUBLICATION {}", self.slot);
        owner.batch_execute(&format!("{publication} DROP TABLE data")).await.unwrap();
        self.refresh().join().unwrap().unwrap();
        self.sql("TRUNCATE data");
        self.earlier.clear();
        self.published_at = source.subscriber.process.output().len();

        owner.batch_execute(&format!("{publication} ADD TABLE data")).await.unwrap();
        // The answer comes when a failover can no longer lose the publication's table.
        source.replicate(self.shard, "TABLE pg_publication_tables").unwrap();
    }

    /// Runs in the background, because it waits while a replica is away.
    pub(super) fn refresh(&self) -> JoinHandle<Result<String, String>> {
        let login = self.database().to_owned();
        let refresh = format!("ALTER SUBSCRIPTION {} REFRESH PUBLICATION", self.slot);
        std::thread::spawn(move || psql(&login, &refresh))
    }

    /// Runs in the subscription's database.
    pub(super) fn sql(&self, sql: &str) -> String {
        psql(self.database(), sql).unwrap()
    }

    fn database(&self) -> &str {
        let Sink::Database(login) = &self.sink else { panic!("{} is no subscription", self.slot) };
        login
    }

    /// Closes its connection.
    pub(super) fn stop(&mut self) {
        match &mut self.sink {
            Sink::Database(_) => self.set_running(false),
            Sink::File(process, _) => process.kill(),
        }
    }

    /// A stopped `pg_recvlogical` keeps its connection, and a disabled subscription does not.
    pub(super) fn set_running(&self, is_running: bool) {
        match &self.sink {
            Sink::Database(login) => {
                let action = if is_running { "ENABLE" } else { "DISABLE" };
                psql(login, &format!("ALTER SUBSCRIPTION {} {action}", self.slot)).unwrap();
            }
            Sink::File(process, _) => process.signal(if is_running { Signal::CONT } else { Signal::STOP }),
        }
    }

    /// A new `pg_recvlogical` creates its slot if that is missing. It has no position of its own, and continues at the slot's.
    pub(super) async fn restart(&mut self) {
        let Sink::File(process, _) = &mut self.sink else { return };
        process.kill();
        let known = process.output().len();
        process.start();
        until_true("it starts or fails", async || {
            !process.runs() || process.output()[known..].contains(STARTED)
        })
        .await;
    }

    /// Waits until it has the rows that the primary has now, or the error. Fails for any other result.
    pub(super) async fn outcome(&self, source: &Source) -> Outcome {
        let expected = &source.rows(self.shard).await - &self.earlier;
        let settled = async || {
            if let Some(ended) = self.error(source) {
                return Some(Err(ended));
            }
            Some(self.rows()).filter(|rows| rows.is_superset(&expected)).map(Ok)
        };
        let seen = match within(SLOW, settled).await {
            Some(Ok(seen)) => seen,
            Some(Err(ended)) => return ended,
            None => panic!("{} has no error, and lacks {:?}", self.slot, &expected - &self.rows()),
        };

        // A consumer can get a row before its commit is visible on the primary.
        let what = format!("the primary has every row that {} has seen", self.slot);
        until(&what, async || source.rows(self.shard).await.is_superset(&seen).then_some(())).await;
        Outcome::Continues
    }

    fn rows(&self) -> BTreeSet<i64> {
        match &self.sink {
            Sink::Database(login) => {
                psql(login, "TABLE data").unwrap().lines().map(|id| id.parse().unwrap()).collect()
            }
            Sink::File(_, file) => {
                let text = std::fs::read_to_string(file).unwrap_or_default();
                let id = |line: &str| {
                    line.strip_prefix("table public.data: INSERT: id[bigint]:")?
                        .strip_suffix('\n')?
                        .parse()
                        .ok()
                };
                text.split_inclusive('\n').filter_map(id).collect()
            }
        }
    }

    fn error(&self, source: &Source) -> Option<Outcome> {
        let log = match &self.sink {
            Sink::Database(_) => source.subscriber.process.output(),
            Sink::File(process, _) => process.output(),
        };
        if log.contains(&format!("\"{}\" {GAP}", self.slot)) {
            return Some(Outcome::Ended);
        }
        if self.program == Program::RecvLogical {
            return None;
        }

        let oid = self.sql(&format!("SELECT oid FROM pg_subscription WHERE subname = '{}'", self.slot));
        let copy = format!("\"pg_{}_sync_", oid.trim());
        let mut lines = log[self.published_at..].lines();
        lines.any(|line| line.contains(&copy) && line.contains(GAP)).then_some(Outcome::CopyEnded)
    }
}

fn unique(prefix: &str) -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    format!("{prefix}_{}", COUNT.fetch_add(1, Ordering::Relaxed))
}

async fn subscribe(source: &Source, shard: usize, slot: &str) -> Sink {
    let publish = format!("CREATE PUBLICATION {slot} FOR TABLE data");
    source.cluster.session().await.batch_execute(&publish).await.unwrap();

    let server = format!("host=127.0.0.1 port={} user=postgres", source.subscriber.port);
    psql(&server, &format!("CREATE DATABASE {slot}")).unwrap();
    let login = format!("{server} dbname={slot}");
    psql(&login, "CREATE TABLE data (id bigint PRIMARY KEY)").unwrap();
    let connection = source.login(shard);
    let subscribe = format!(
        "CREATE SUBSCRIPTION {slot} CONNECTION '{connection}' PUBLICATION {slot} WITH (copy_data = false)"
    );
    psql(&login, &subscribe).unwrap();
    Sink::Database(login)
}

fn receive(source: &Source, shard: usize, slot: &str) -> Sink {
    let folder = source.cluster.folder.path();
    let name = unique(slot);
    let file = folder.join(&name);
    let mut command = Command::new("pg_recvlogical");
    command.args(["--create-slot", "--if-not-exists", "--plugin=test_decoding", "--slot", slot]);
    command.args(["--start", "--verbose", "--status-interval=1", "--fsync-interval=1"]);
    command.args(["--dbname", &source.login(shard), "--file"]).arg(&file);

    let mut process = Process::logged(command, folder.join(format!("log-{name}")));
    // It repeats every connection except its first one, so no fault may come before that.
    assert!(process.start_until(STARTED), "{}", process.output());
    Sink::File(Box::new(process), file)
}
