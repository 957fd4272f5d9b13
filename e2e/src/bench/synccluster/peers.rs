//! Throughput of locks, queues and the cache, compared with etcd, NATS JetStream and Redis.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::super::rates::{self, Length, Plan};
use super::super::{data, settings};
use super::clients::{BODY_BYTES, Counting, Work};
use super::etcd;
use super::members::System::{
    EightPartitions, Etcd, JetStream, Quartet, QuartetOpen, QuartetTls, Redis, SyncingRedis,
};
use super::members::{Members, Program, System};
use super::redis::{self, Test};
use super::script::{self, Keys};
use super::side::Side;
use crate::paths::Paths;
use crate::progress::Progress;

const SYSTEMS: [System; 8] =
    [Quartet, QuartetOpen, QuartetTls, EightPartitions, Etcd, JetStream, Redis, SyncingRedis];
const ROUNDS: usize = 3;
const TIMED: Length = Length::Time(Duration::from_secs(2));
/// In batches, and a multiple of each number of clients.
const BACKLOG: Length = Length::Operations(512);

struct Table {
    name: &'static str,
    /// What is counted.
    unit: &'static str,
    work: Work,
    length: Length,
    systems: &'static [System],
}

const fn table(
    name: &'static str,
    unit: &'static str,
    work: Work,
    length: Length,
    systems: &'static [System],
) -> Table {
    Table { name, unit, work, length, systems }
}

/// etcd and JetStream run without logins and TLS, so they are compared with `QuartetOpen`.
const TABLES: [Table; 19] = [
    table("lock", "lock_and_unlock", Work::Lock, TIMED, &[Quartet, QuartetOpen, QuartetTls, Etcd]),
    table("handover", "handover", Work::HandOver, TIMED, &[QuartetOpen, Etcd]),
    table("publish", "message", Work::Publish(1), TIMED, &[Quartet, QuartetOpen, QuartetTls, JetStream]),
    table("publish-100", "message", Work::Publish(100), TIMED, &[QuartetOpen, JetStream]),
    table("consume-100", "message", Work::Consume(100), BACKLOG, &[QuartetOpen, JetStream]),
    table("get", "hit", Work::Redis(Test::Get, 1), TIMED, &[Quartet, QuartetOpen, QuartetTls, Redis]),
    table("get-new", "hit", Work::Redis(Test::GetNew, 1), TIMED, &[Quartet, Redis]),
    table("get-16", "hit", Work::Redis(Test::Get, 16), TIMED, &[Quartet, QuartetTls, Redis]),
    table("set", "write", Work::Redis(Test::SetWithTtl, 1), TIMED, &[Quartet, QuartetOpen, Redis]),
    table("set-16", "write", Work::Redis(Test::SetWithTtl, 16), TIMED, &[Quartet, EightPartitions, Redis]),
    table("set-durable", "write", Work::Redis(Test::SetDurable, 1), TIMED, &[Quartet, SyncingRedis]),
    table("incr-durable", "write", Work::Redis(Test::Incr, 1), TIMED, &[Quartet, SyncingRedis]),
    table("incr-multi", "increment", Work::Count(Counting::Plain), TIMED, &[Quartet]),
    table("script", "call", Work::Script(Keys::ManyEvictable), TIMED, &[Quartet, Redis]),
    table("script-durable", "call", Work::Script(Keys::OneDurable), TIMED, &[Quartet, SyncingRedis]),
    table("list", "command", Work::Redis(Test::PushAndPop(0), 1), TIMED, &[Quartet, SyncingRedis]),
    table(
        "long-list",
        "command",
        Work::Redis(Test::PushAndPop(1_000_000), 1),
        TIMED,
        &[Quartet, SyncingRedis],
    ),
    table("celery", "job", Work::Jobs("celery"), Length::Operations(1000), &[Quartet, SyncingRedis]),
    table("sidekiq", "job", Work::Jobs("sidekiq"), Length::Operations(4000), &[Quartet, SyncingRedis]),
];

pub(in crate::bench) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    let wanted = settings::selected(settings::TABLES, &TABLES.map(|table| table.name))?;
    let systems = settings::selected(settings::SYSTEMS, &SYSTEMS.map(System::name))?;
    let wanted: Vec<_> = TABLES.iter().filter(|table| wanted.contains(&table.name)).collect();
    let (mut programs, mut redis_tools) = (Vec::new(), PathBuf::new());
    for system in SYSTEMS.into_iter().filter(|it| wanted.iter().any(|table| table.systems.contains(it))) {
        if matches!(system, Redis | SyncingRedis) {
            redis_tools = system.program(paths, progress).await?.path.with_file_name("");
        }
        if systems.contains(&system.name()) {
            programs.push(system.program(paths, progress).await?);
        }
    }
    let has_etcd = programs.iter().any(|program| program.system == Etcd);
    let etcd_client = if has_etcd { etcd::compile_client(paths).await? } else { PathBuf::new() };

    let (mut tables, folder) = (serde_json::Map::new(), data(paths));
    for table in wanted {
        let tool = if table.systems.contains(&Etcd) { &etcd_client } else { &redis_tools };
        let rows = async { Ok((table.measure(&programs, tool, &folder, progress).await?, "done".into())) };
        tables.insert(table.name.to_owned(), progress.step(table.name, Box::pin(rows)).await?);
    }
    Ok(json!({
        "method": "three members each, and one Redis with a password, which syncs every write of keys without a TTL; \
            Quartet has a token and TLS between members, except as quartet-open; \
            members and clients on this machine; \
            closed-loop clients with a connection each; medians of alternating rounds; etcd with its gRPC client; \
            one queue, or one work-queue stream with three replicas, sync_interval always, a pull consumer and \
            confirmed acknowledgements; the cache with redis-benchmark on one member",
        "processors": std::thread::available_parallelism().map_or(0, std::num::NonZero::get),
        "body_bytes": BODY_BYTES,
        "throughput": tables,
    }))
}

impl Table {
    /// Starts new members, so that no table depends on an earlier one.
    async fn measure(
        &self,
        programs: &[Program],
        tool: &Path,
        folder: &Path,
        progress: &Progress,
    ) -> Result<Value> {
        let start = async |program: &Program| {
            let cache = if let Work::Script(_) = self.work { script::CACHE } else { redis::CACHE };
            let program = Program { cache, ..program.clone() };
            Members::start(program.system.members(), &program, &folder.join(program.system.name())).await
        };
        let programs = programs.iter().filter(|program| self.systems.contains(&program.system));
        let clusters = try_join_all(programs.map(start)).await?;
        let mut sides = Vec::new();
        for members in &clusters {
            sides.push(Side::new(members.system().name(), members, self.work, tool));
            if (members.system(), self.work) == (Etcd, Work::Lock) {
                sides.push(Side::new("etcd put if absent", members, Work::PutIfAbsent, tool));
            }
            if let Work::Count(_) = self.work {
                sides.push(Side::new("in MULTI", members, Work::Count(Counting::InMulti), tool));
                sides.push(Side::new(
                    "in MULTI with a second key",
                    members,
                    Work::Count(Counting::WithOwnKey),
                    tool,
                ));
            }
        }
        let clients: &[_] = match self.work {
            Work::HandOver => &[2, 64],
            Work::Redis(..) | Work::Script(_) => &[1, 50],
            Work::Count(_) => &[50],
            Work::Jobs(_) => &[8],
            _ => &[1, 64],
        };
        let plan = Plan { operation: self.unit, clients, rounds: ROUNDS, length: self.length };
        rates::compare(&sides, &plan, progress).await
    }
}
