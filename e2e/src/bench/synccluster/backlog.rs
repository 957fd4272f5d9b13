//! What a backlog of a million messages costs: while it grows, for a member that has none of it, and at a restart.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use quartet_client::SyncClient;
use serde_json::{Value, json};

use super::super::http::Connection;
use super::super::processor::memory_mib;
use super::clients::Work;
use super::members::{Members, System};
use crate::bench::rates::Client as _;
use crate::paths::Paths;
use crate::progress::Progress;
use crate::scenarios::limits::sync_cluster::{body, drain, name};
use crate::wait::until;

const MESSAGES: usize = 1_000_000;
const MESSAGE_BYTES: usize = 1024;
const BATCH: usize = 100;
const CLIENTS: usize = 4;
/// Each has its own lock.
const LOCKERS: usize = 32;
/// Paces the locks, so that they leave the cores to the backlog.
const LOCK_PAUSE: Duration = Duration::from_millis(2);
const DEADLINE: Duration = Duration::from_mins(5);

pub(in crate::bench) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    let (program, mut rows) = (System::QuartetOpen.program(paths, progress).await?, Vec::new());
    for queues in [1, 40] {
        let mut members = Members::start(3, &program, &crate::bench::data(paths)).await?;
        let row = measure(&mut members, queues).await?;
        progress.note(&row.to_string());
        rows.push(row);
    }
    Ok(json!({
        "method": "three members, of which one is down while the messages are published; the highest resident memory \
            of a process; a pause is the longest time to lock and unlock; the messages are read with the first member down",
        "messages": MESSAGES, "message_bytes": MESSAGE_BYTES, "backlog": rows,
    }))
}

async fn measure(members: &mut Members, queues: usize) -> Result<Value> {
    let addresses = members.addresses();
    let client = SyncClient::new(&addresses[2].to_string())?;
    // A new partition accepts commands of queues when its leader has seen all members.
    try_join_all((0..queues).map(|queue| drain(&client, queue, MESSAGE_BYTES))).await?;
    members.kill(2);
    let publishers = (0..CLIENTS).map(|client| publish(addresses[client % 2], client, queues));
    let (publish_s, publish_pause_s) = beside_locks(members, try_join_all(publishers)).await?;
    let peak = |members: &Members, index| memory_mib(&[members.process_folder(index)?], "VmHWM:");
    let publish_mib = peak(members, 0)?.max(peak(members, 1)?);

    members.start_again(2);
    let (catch_up_s, catch_up_pause_s) = beside_locks(members, has_all(addresses[2])).await?;
    let (receiver_mib, sender_mib) = (peak(members, 2)?, peak(members, 0)?.max(peak(members, 1)?));

    members.kill(1);
    members.start_again(1);
    let began = Instant::now();
    has_all(addresses[1]).await?;
    let (restart_s, restart_mib) = (began.elapsed().as_secs_f64(), peak(members, 1)?);

    members.kill(0);
    let drained = try_join_all((0..queues).map(|queue| drain(&client, queue, MESSAGE_BYTES))).await?;
    let mut numbers = drained.into_iter().flatten().collect::<Vec<_>>();
    numbers.sort_unstable();
    ensure!(numbers.iter().copied().eq(0..MESSAGES), "{} of {MESSAGES} messages came back", numbers.len());
    Ok(json!({
        "queues": queues, "publish_s": publish_s, "publish_pause_s": publish_pause_s, "publish_mib": publish_mib,
        "catch_up_s": catch_up_s, "catch_up_pause_s": catch_up_pause_s, "receiver_mib": receiver_mib,
        "sender_mib": sender_mib, "restart_s": restart_s, "restart_mib": restart_mib,
        "drain_mib": peak(members, 1)?.max(peak(members, 2)?),
    }))
}

/// The seconds that `work` takes, and the longest that a lock takes meanwhile.
async fn beside_locks<T>(members: &Members, work: impl Future<Output = Result<T>>) -> Result<(f64, f64)> {
    let mut lockers = try_join_all((0..LOCKERS).map(|number| members.client(0, Work::Lock, number))).await?;
    // Waits for elections.
    for locker in &mut lockers {
        until("a lock", DEADLINE, async || locker.operate().await).await?;
    }
    let (began, longest) = (Instant::now(), Cell::new(Duration::ZERO));
    let lock = async {
        for number in (0..LOCKERS).cycle() {
            let began = Instant::now();
            lockers[number].operate().await?;
            longest.set(longest.get().max(began.elapsed()));
            tokio::time::sleep(LOCK_PAUSE).await;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        done = work => drop(done?),
        failed = lock => failed?,
    }
    Ok((began.elapsed().as_secs_f64(), longest.get().as_secs_f64()))
}

async fn publish(address: SocketAddr, client: usize, queues: usize) -> Result<()> {
    let mut connection = Connection::open(address).await?;
    for batch in (client..MESSAGES / BATCH).step_by(CLIENTS) {
        let message = |number| format!(r#"{{"body":"{}"}}"#, body(batch * BATCH + number, MESSAGE_BYTES));
        let messages = (0..BATCH).map(message).collect::<Vec<_>>().join(",");
        let request = format!(r#"{{"queue":"{}","messages":[{messages}]}}"#, name(batch % queues));
        let (status, answer) = connection.post("/queue/publish", &request).await?;
        ensure!(status == 200, "{status} {}", String::from_utf8_lossy(&answer));
    }
    Ok(())
}

async fn has_all(address: SocketAddr) -> Result<()> {
    until("a member to have all messages", DEADLINE, async || {
        let mut connection = Connection::open(address).await?;
        let metrics = String::from_utf8(connection.get("/metrics").await?.1)?;
        let bytes = metrics.lines().find_map(|line| line.strip_prefix("state_bytes ")?.parse::<f64>().ok());
        let is_ready = connection.get("/readyz").await?.0 == 200;
        ensure!(is_ready && bytes >= Some(1.02e9), "it has {bytes:?} bytes");
        Ok(())
    })
    .await
}
