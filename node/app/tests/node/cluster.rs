//! SyncClusters of separate processes, with members that are killed, stopped and restarted.

use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quartet_client::lock::{Acquire, Mode, Release, Renew};
use quartet_client::{ClientError, SyncClient};
use quartet_test_support::{Cluster, FILES, MEMBERS, Process, Signal, free_port, pause, until, until_true};

async fn start() -> Cluster {
    Cluster::start(&["sync", "--partitions", "4"]).await
}

async fn leader_of(cluster: &Cluster, resource: &str) -> usize {
    let partition = quartet_client::partition_of(resource, 4);
    let status = cluster.sync(0).status().await.unwrap();
    usize::from(status.partitions[usize::from(partition)].leader.unwrap())
}

fn acquire(resource: &str, owner: &str, ttl_ms: u64, wait_ms: u64) -> Acquire {
    Acquire {
        resource: resource.into(),
        owner: owner.into(),
        mode: Mode::Exclusive,
        ttl_ms: Some(ttl_ms),
        wait_ms: Some(wait_ms),
    }
}

fn renew(resource: &str, owner: &str, fencing_token: u64) -> Renew {
    Renew { resource: resource.into(), owner: owner.into(), fencing_token, ttl_ms: Some(60_000) }
}

/// Retries retryable errors, as a client would.
async fn retried<T>(mut ask: impl AsyncFnMut() -> Result<T, ClientError>) -> T {
    let answer = async || Some(ask().await).filter(|it| !it.as_ref().is_err_and(ClientError::is_retryable));
    until("an answer", answer).await.unwrap()
}

#[tokio::test]
async fn a_lock_survives_the_loss_of_its_leader_and_of_all_members() {
    let mut cluster = start().await;
    let held = cluster.sync(0).acquire(&acquire("orders", "a", 60_000, 0)).await.unwrap();
    for member in 0..MEMBERS {
        let refused = cluster.sync(member).acquire(&acquire("orders", "b", 60_000, 0)).await.unwrap_err();
        assert_eq!(refused.code(), Some("held"), "through member {member}");
        let shown = cluster.sync(member).lock("orders").await.unwrap();
        assert_eq!(shown.holders[0].fencing_token, held.fencing_token);
    }

    let leader = leader_of(&cluster, "orders").await;
    let other = (leader + 1) % MEMBERS;
    cluster.kill(leader);
    let client = cluster.sync(other);
    let renewed = retried(async || client.renew(&renew("orders", "a", held.fencing_token)).await).await;
    assert_eq!(renewed.fencing_token, held.fencing_token);
    cluster.start_member(leader);
    cluster.all_ready().await;

    cluster.start_all();
    cluster.all_ready().await;
    let refused = cluster.sync(0).acquire(&acquire("orders", "b", 60_000, 0)).await.unwrap_err();
    assert_eq!(refused.code(), Some("held"));
    let renewed = cluster.sync(1).renew(&renew("orders", "a", held.fencing_token)).await.unwrap();
    assert_eq!(renewed.fencing_token, held.fencing_token);
    let release = Release { resource: "orders".into(), owner: "a".into(), fencing_token: None };
    cluster.sync(2).release(&release).await.unwrap();
    let next = cluster.sync(0).acquire(&acquire("orders", "b", 60_000, 0)).await.unwrap();
    assert!(next.fencing_token > held.fencing_token);
}

#[tokio::test]
async fn ready_members_lead_equal_shares_of_the_partitions_also_after_a_restart() {
    let mut cluster = Cluster::start(&["sync", "--partitions", "12"]).await;
    let shares = async |cluster: &Cluster| {
        let mut shares = Vec::new();
        for member in 0..MEMBERS {
            let status = cluster.sync(member).status().await.unwrap();
            shares.push(status.partitions.iter().filter(|it| it.leader == Some(status.member)).count());
        }
        shares
    };
    assert_eq!(shares(&cluster).await, [4, 4, 4]);
    cluster.kill(0);
    until("the others lead all partitions", async || {
        let status = cluster.sync(1).status().await.ok()?;
        status.partitions.iter().all(|it| it.leader.is_some_and(|leader| leader != 0)).then_some(())
    })
    .await;
    cluster.start_member(0);
    cluster.all_ready().await;
    assert_eq!(shares(&cluster).await, [4, 4, 4]);
}

/// Acquires two locks, always in the same order, and releases them. This can never deadlock.
async fn work_in_order(client: SyncClient, owner: String, ended: Arc<AtomicBool>) -> u32 {
    let mut rounds = 0;
    while !ended.load(Ordering::Relaxed) {
        for resource in ["first", "second"] {
            let mut ask = acquire(resource, &owner, 60_000, 60_000);
            if resource == "first" && rounds % 2 == 0 {
                ask.mode = Mode::Shared;
            }
            client.acquire(&ask).await.unwrap();
        }
        for resource in ["first", "second"] {
            let release = Release { resource: resource.into(), owner: owner.clone(), fencing_token: None };
            client.release(&release).await.unwrap();
        }
        rounds += 1;
    }
    rounds
}

#[tokio::test]
async fn a_deadlock_ends_with_an_error_for_one_owner() {
    let cluster = start().await;
    let ended = Arc::new(AtomicBool::new(false));
    let workers: Vec<_> = (0..12)
        .map(|worker| {
            let client = cluster.sync(worker % MEMBERS);
            tokio::spawn(work_in_order(client, format!("worker-{worker}"), Arc::clone(&ended)))
        })
        .collect();
    for owners in 2..=5 {
        let lock = |at: usize| format!("ring-{owners}-{}", at % owners);
        let owner = |at: usize| format!("owner-{owners}-{at}");
        let mut waiting = FuturesUnordered::new();
        for at in 0..owners {
            cluster.sync(at % MEMBERS).acquire(&acquire(&lock(at), &owner(at), 60_000, 0)).await.unwrap();
        }
        let closed = Instant::now();
        for at in 0..owners {
            let (client, ask) =
                (cluster.sync(at % MEMBERS), acquire(&lock(at + 1), &owner(at), 60_000, 60_000));
            waiting.push(async move { (at, client.acquire(&ask).await) });
        }
        let (victim, answer) = waiting.next().await.unwrap();
        println!("a deadlock of {owners}: detected after {} ms", closed.elapsed().as_millis());
        let Err(ClientError::Refused { status: 409, body }) = answer else { panic!("{answer:?}") };
        assert_eq!(body.error.code, "deadlock");
        let cycle: Vec<_> = (0..owners).map(|at| owner((victim + at) % owners)).collect();
        assert_eq!(body.cycle, Some(cycle));
        cluster.sync(0).release_owner(&owner(victim)).await.unwrap();
        while let Some((at, answer)) = waiting.next().await {
            answer.unwrap();
            cluster.sync(0).release_owner(&owner(at)).await.unwrap();
        }
    }
    ended.store(true, Ordering::Relaxed);
    for worker in workers {
        assert!(worker.await.unwrap() > 0, "no other owner was affected");
    }
}

#[tokio::test]
async fn a_waiter_gets_the_lock_when_it_expires() {
    let cluster = start().await;
    let asked = Instant::now();
    let dead = cluster.sync(0).acquire(&acquire("orders", "dead", 1500, 0)).await.unwrap();
    let next = cluster.sync(1).acquire(&acquire("orders", "next", 1500, 30_000)).await.unwrap();
    assert!(next.fencing_token > dead.fencing_token);
    assert!(asked.elapsed() >= Duration::from_millis(1500), "the lock expired early");
}

#[tokio::test]
async fn a_waiter_whose_connection_closes_is_removed() {
    let cluster = start().await;
    let client = cluster.sync(0);
    client.acquire(&acquire("orders", "a", 60_000, 0)).await.unwrap();
    // A separate client, so that dropping the request closes its connection.
    let waiter = cluster.sync(1);
    let waiting = tokio::spawn(async move { waiter.acquire(&acquire("orders", "b", 60_000, 60_000)).await });
    let waiters =
        async |count: usize| (client.lock("orders").await.unwrap().waiters.len() == count).then_some(());
    until("it waits", async || waiters(1).await).await;
    waiting.abort();
    until("it has left", async || waiters(0).await).await;
}

#[tokio::test]
async fn a_member_raises_its_limit_of_open_files() {
    let cluster = start().await;
    let idle: Vec<_> =
        (0..FILES + 64).map(|_| TcpStream::connect(("127.0.0.1", cluster.http[0])).unwrap()).collect();
    cluster.sync(0).acquire(&acquire("orders", "a", 60_000, 0)).await.unwrap();
    drop(idle);
}

#[tokio::test]
async fn a_graceful_shutdown_returns_only_retryable_errors() {
    let mut cluster = start().await;
    let leader = leader_of(&cluster, "orders").await;
    let leaving = cluster.sync(leader);
    let held = leaving.acquire(&acquire("orders", "a", 60_000, 0)).await.unwrap();
    let waiter = leaving.clone();
    let waiting = tokio::spawn(async move { waiter.acquire(&acquire("orders", "b", 60_000, 60_000)).await });
    until("it waits", async || leaving.lock("orders").await.unwrap().waiters.pop()).await;

    cluster.members[leader].signal(Signal::TERM);
    let ended = waiting.await.unwrap().unwrap_err();
    assert_eq!((ended.status(), ended.is_retryable()), (Some(503), true), "{ended}");
    let other = cluster.sync((leader + 1) % MEMBERS);
    let mut renewals = 0;
    while cluster.members[leader].runs() {
        let renewed = other.renew(&renew("orders", "a", held.fencing_token)).await;
        match renewed {
            Ok(_) => renewals += 1,
            Err(error) => assert_eq!(error.status(), Some(503), "{error}"),
        }
        pause().await;
    }
    assert!(renewals > 0);
    assert!(cluster.members[leader].ended().await.success());
    assert_ne!(retried(async || other.status().await).await.partitions[0].leader, u16::try_from(leader).ok());
}

#[tokio::test]
async fn a_second_signal_ends_the_member_at_once() {
    let mut cluster = start().await;
    // With requests, a graceful shutdown would take 30 s.
    let busy = cluster.sync(0);
    let traffic = tokio::spawn(async move {
        loop {
            let _ = busy.lock("orders").await;
            pause().await;
        }
    });
    cluster.members[0].signal(Signal::TERM);
    let client = cluster.sync(0);
    until_true("it is not ready", async || !client.is_ready().await.unwrap()).await;
    cluster.members[0].signal(Signal::TERM);
    assert!(cluster.members[0].ended().await.success());
    let log = cluster.members[0].output();
    assert!(log.contains("INFO draining") && !log.contains("INFO stopped"), "{log}");
    traffic.abort();
}

#[tokio::test]
async fn dev_keeps_its_data_between_runs_also_at_another_address() {
    let data = tempfile::tempdir().unwrap();
    let mut token = 0;
    for listen in ["127.0.0.1", "127.0.0.2"] {
        let (mut dev, port) = (Process::dev(data.path()), free_port());
        dev.command.args(["--listen", listen, "--http-base", &port.to_string()]);
        dev.kill_signal = Signal::KILL;
        dev.start();
        let client = SyncClient::new(&format!("http://{listen}:{port}")).unwrap();
        let granted = retried(async || client.acquire(&acquire("orders", "a", 60_000, 0)).await).await;
        if token == 0 {
            token = granted.fencing_token;
        }
        assert_eq!(granted.fencing_token, token, "the grant is still there");
    }
}
