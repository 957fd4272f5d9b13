//! Real consumers of one shard's changes, and the comparison of their rows with those of the primary.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use quartet_test_support::{Process, Server, Signal, until, within};

use super::{SLOW, Source};
use crate::shard::streams::{GAP, psql};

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
}

pub(super) struct Consumer {
    pub(super) program: Program,
    pub(super) shard: usize,
    pub(super) slot: String,
    /// The rows that were written before its stream began.
    earlier: BTreeSet<i64>,
    sink: Sink,
}

enum Sink {
    /// The login of the subscription's own database, which is named after the slot.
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
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let slot = format!("{program:?}_{}", COUNT.fetch_add(1, Ordering::Relaxed)).to_lowercase();
        let login = source.login(shard);
        until("the shard has the user", async || {
            psql(&format!("{login} replication=database"), "IDENTIFY_SYSTEM").ok()
        })
        .await;

        let sink = match program {
            Program::Subscription => subscribe(&source.subscriber, &login, &slot),
            Program::RecvLogical => receive(source, &login, &slot),
        };
        let earlier = source.rows(shard).await;
        Self { program, shard, slot, earlier, sink }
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

    /// A new `pg_recvlogical` has no position of its own, and continues at that of its slot.
    pub(super) fn restart(&mut self) {
        if let Sink::File(process, _) = &mut self.sink {
            process.kill();
            process.start();
        }
    }

    /// Waits until it has the rows that the primary has now, or the error. Fails for any other result.
    pub(super) async fn outcome(&self, source: &Source) -> Outcome {
        let expected = &source.rows(self.shard).await - &self.earlier;
        let settled = async || {
            if self.has_error(source) {
                return Some(None);
            }
            Some(self.rows()).filter(|rows| rows.is_superset(&expected)).map(Some)
        };
        let Some(settled) = within(SLOW, settled).await else {
            panic!("{} has no error, and lacks {:?}", self.slot, &expected - &self.rows());
        };
        let Some(seen) = settled else { return Outcome::Ended };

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

    fn has_error(&self, source: &Source) -> bool {
        let log = match &self.sink {
            Sink::Database(_) => source.subscriber.process.output(),
            Sink::File(process, _) => process.output(),
        };
        log.contains(&format!("\"{}\" {GAP}", self.slot))
    }
}

fn subscribe(subscriber: &Server, source: &str, slot: &str) -> Sink {
    let server = format!("host=127.0.0.1 port={} user=postgres", subscriber.port);
    psql(&server, &format!("CREATE DATABASE {slot}")).unwrap();
    let login = format!("{server} dbname={slot}");
    psql(&login, "CREATE TABLE data (id bigint PRIMARY KEY)").unwrap();
    let subscribe = format!(
        "CREATE SUBSCRIPTION {slot} CONNECTION '{source}' PUBLICATION changes WITH (copy_data = false)"
    );
    psql(&login, &subscribe).unwrap();
    Sink::Database(login)
}

fn receive(source: &Source, login: &str, slot: &str) -> Sink {
    psql(
        &format!("{login} replication=database"),
        &format!("CREATE_REPLICATION_SLOT {slot} LOGICAL test_decoding"),
    )
    .unwrap();

    let folder = source.cluster.folder.path();
    let file = folder.join(slot);
    let mut command = Command::new("pg_recvlogical");
    command
        .args([
            "--start",
            "--verbose",
            "--status-interval=1",
            "--fsync-interval=1",
            "--slot",
            slot,
            "--dbname",
            login,
            "--file",
        ])
        .arg(&file);
    let mut process = Process::logged(command, folder.join(format!("log-{slot}")));
    // It repeats every connection except its first one, so no fault may come before that.
    assert!(process.start_until("starting log streaming"), "{}", process.output());
    Sink::File(Box::new(process), file)
}
