//! SyncCluster: messages come back, and no number is given twice.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quartet_backup::{Restore, Target};
use quartet_client::lock::{Acquire, Mode, Renew};
use quartet_client::queue::{Consume, Publish, Settle};
use quartet_client::{ClientError, SyncClient};
use quartet_test_support::installed::run;
use quartet_test_support::{Cluster, Founder, random, sized, until};
use tokio::task::JoinSet;

use super::model::{Model, Values};
use super::{Remote, back_up_again, choose_backup, launch, restore_error, restored, with_wrong_key};
use crate::bucket::{back_up, checked, choose, set_restore, set_target};

pub(super) const ROLE: &[&str] = &["sync", "--partitions", "3"];
pub(super) const QUEUES: usize = 6;

/// The highest fencing token, message ID or receipt so far.
pub(super) type Highest = Arc<AtomicU64>;

pub(super) fn acquire(resource: &str, owner: &str, wait_ms: u64) -> Acquire {
    let (resource, owner) = (resource.into(), owner.into());
    Acquire { resource, owner, mode: Mode::Exclusive, ttl_ms: Some(3_600_000), wait_ms: Some(wait_ms) }
}

fn consume(queue: &str, max: u32, wait_ms: u64) -> Consume {
    Consume { queue: queue.into(), max: Some(max), wait_ms: Some(wait_ms), visibility_timeout_ms: Some(1000) }
}

/// Repeats a request with one idempotency key until its outcome is known.
pub(super) async fn once<T>(
    client: &SyncClient,
    ask: impl AsyncFn(&SyncClient) -> Result<T, ClientError>,
) -> T {
    let client = client.keyed(uuid::Uuid::new_v4());
    let answer =
        async || Some(ask(&client).await).filter(|it| !it.as_ref().is_err_and(ClientError::is_retryable));
    until("an answer", answer).await.unwrap()
}

/// The body of a message is its name, followed by as many spaces as its value.
fn read(body: &str) -> (String, u64) {
    (body.trim_end().to_owned(), (body.len() - body.trim_end().len()) as u64)
}

pub(super) async fn work(
    client: SyncClient,
    queue: String,
    model: Model,
    highest: Highest,
    mut random: fastrand::Rng,
) {
    let saw = |number: &str| highest.fetch_max(number.parse().unwrap(), Ordering::SeqCst);
    for number in (0..).take_while(|_| model.goes_on()) {
        // The large ones stay on disk after a restore.
        let spaces = if number % 16 == 15 { 600_000 } else { random.usize(..4000) };
        let name = format!("{queue}-{number}");
        let publish = Publish::one(&queue, name.clone() + &" ".repeat(spaces));
        if let Some(published) = model.change(&name, Some(spaces as u64), client.publish(&publish)).await {
            saw(&published.msg_id.unwrap());
        }
        if random.u8(..3) == 0 {
            for message in client.consume(&consume(&queue, 1, 0)).await.map_or_default(|it| it.messages) {
                saw(&message.receipt);
                // The others stay in flight.
                if random.bool() {
                    let (name, _) = read(message.body.as_ref().unwrap());
                    model.change(&name, None, client.ack(&Settle::all(&queue, &[message]))).await;
                }
            }
        }
        if let Ok(grant) = client.acquire(&acquire(&name, &queue, 0)).await {
            saw(&grant.fencing_token.to_string());
        }
    }
}

/// Takes all messages, including those that were in flight. Their order is checked by their IDs.
pub(super) async fn drain(members: &Cluster) -> Values {
    let mut found = Values::new();
    for number in 0..QUEUES {
        let (client, queue) = (members.sync(number), format!("q{number}"));
        let mut ids = Vec::new();
        let is_drained = async || {
            let consume = Consume { visibility_timeout_ms: Some(600_000), ..consume(&queue, 100, 0) };
            let messages = once(&client, async |client| client.consume(&consume).await).await.messages;
            for message in &messages {
                let (name, value) = read(message.body.as_ref().unwrap());
                let place: u64 = name.split_once('-').unwrap().1.parse().unwrap();
                ids.push((message.msg_id.parse::<u64>().unwrap(), place));
                assert_eq!(found.insert(name, value), None, "{message:?} came twice");
            }
            if !messages.is_empty() {
                once(&client, async |client| client.ack(&Settle::all(&queue, &messages)).await).await;
            }
            client.queue(&queue).await.ok().filter(|now| now.ready + now.in_flight == 0)
        };
        until("the queue is empty", is_drained).await;
        ids.sort_unstable();
        assert!(ids.is_sorted_by_key(|(_, place)| *place), "{queue}: {ids:?}");
    }
    found
}

/// New numbers of all partitions are above all earlier ones, also for an owner that held its lock in the backup.
pub(super) async fn check_numbers(members: &Cluster, highest: &Highest) {
    let before = highest.load(Ordering::SeqCst);
    for number in 0..12 {
        let (client, name) = (members.sync(number), format!("probe-{number}"));
        let grant = once(&client, async |client| client.acquire(&acquire(&name, "prober", 0)).await).await;
        once(&client, async |client| client.publish(&Publish::one(&name, "probe")).await).await;
        let consume = Consume { visibility_timeout_ms: Some(600_000), ..consume(&name, 1, 0) };
        let messages = once(&client, async |client| client.consume(&consume).await).await.messages;
        once(&client, async |client| client.ack(&Settle::all(&name, &messages)).await).await;
        for new in
            [grant.fencing_token, messages[0].msg_id.parse().unwrap(), messages[0].receipt.parse().unwrap()]
        {
            assert!(before < new && new < 1 << 53, "{new} follows {before}");
            highest.fetch_max(new, Ordering::SeqCst);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_has_the_messages_and_every_restore_has_higher_numbers() {
    let mut old = launch(ROLE, 3, Founder::Peers, None);
    let (remote, mut random) = (Remote::start("synccluster").await, random());
    let target = remote.target("old");
    set_target(old.folder(), &target);
    old.all_ready().await;
    let (model, highest, mut clients) = (Model::default(), Highest::default(), JoinSet::new());
    check_numbers(&old, &highest).await;
    for number in 0..QUEUES {
        let (client, queue) = (old.sync(number), format!("q{number}"));
        clients.spawn(work(client, queue, model.clone(), highest.clone(), random.fork()));
    }
    model.changes(200).await;

    remote.interrupt_backup(&mut old, random.u64(10_000..100_000)).await;

    let first = old.sync(0);
    let held = once(&first, async |client| client.acquire(&acquire("held", "a", 0)).await).await;
    let (waiter, poller) = (first.clone(), first.clone());
    tokio::spawn(async move { waiter.acquire(&acquire("held", "b", 600_000)).await });
    tokio::spawn(async move { poller.consume(&consume("idle", 1, 600_000)).await });
    until("a client waits", async || first.lock("held").await.ok().filter(|it| it.waiters.len() == 1)).await;
    until("a consumer waits", async || first.queue("idle").await.ok().filter(|it| it.waiting == 1)).await;
    let admin = old.admin(random.usize(..3));
    let (name, allowed) = model.during(back_up_again(&admin, &target)).await;
    model.changes(50).await;
    model.end(clients).await;
    drop(old);

    let restore = remote.restore("latest");
    let mut new = launch(ROLE, sized(3, 5), Founder::Operator, Some(&restore));
    new.found().await;
    let chosen = choose_backup(&new, &restore).await;
    assert_eq!(chosen.chosen.as_ref().unwrap().backup, name);
    remote.proxy.hold_after(random.u64(10_000..100_000));
    new.start_member(0);
    remote.proxy.holds().await;
    assert!(!new.found().await && new.ready_members().await == 0);
    new.start_member(0);
    remote.proxy.release();
    until("the cluster is created", async || new.found().await.then_some(())).await;
    new.start_member(random.usize(..3));
    new.all_ready().await;

    let first = new.sync(0);
    let renew =
        Renew { resource: "held".into(), owner: "a".into(), fencing_token: held.fencing_token, ttl_ms: None };
    let lost = async || first.renew(&renew).await.err().filter(|error| !error.is_retryable());
    assert_eq!(until("the old token is refused", lost).await.code(), Some("lost"));
    assert!(once(&first, async |client| client.locks("").await).await.locks.is_empty());
    assert_eq!(once(&first, async |client| client.queue("idle").await).await.waiting, 0);
    check_numbers(&new, &highest).await;
    let target = remote.target("new");
    set_target(new.folder(), &target);
    back_up(&new.admin(1), &target).await.unwrap();
    let restored = drain(&new).await;
    allowed.check(&restored);

    (0..new.count()).for_each(|member| new.start_member(member));
    new.all_ready().await;
    assert_eq!(drain(&new).await, Values::new(), "it was restored again");
    drop(new);

    for (restore, count) in [(chosen, 1), (remote.restore("new"), 3)] {
        let again = launch(ROLE, count, Founder::Peers, Some(&restore));
        if restore.chosen.is_none() {
            choose_backup(&again, &restore).await;
        }
        again.all_ready().await;
        check_numbers(&again, &highest).await;
        assert_eq!(drain(&again).await, restored);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn small_and_large_lists_are_restored_in_their_order() {
    let redis = |cluster: &Cluster, command: &str| {
        run(Command::new("redis-cli").args(["-p", &cluster.redis[0].to_string()]).args(command.split(' ')))
    };
    let old = launch(&["sync"], 1, Founder::Peers, None);
    let remote = Remote::start("synccluster").await;
    let target = remote.target("old");
    set_target(old.folder(), &target);
    old.all_ready().await;

    let numbers: Vec<_> = (0..5000).map(|number| number.to_string()).collect();
    redis(&old, &format!("RPUSH large {}", numbers.join(" ")));
    for command in ["LPUSH large first", "LMOVE large small RIGHT LEFT", "LPUSH small a", "EXPIRE small 3600"]
    {
        redis(&old, command);
    }
    let restore = remote.restore(&back_up(&old.admin(0), &target).await.unwrap());

    let new = launch(&["sync"], 1, Founder::Peers, Some(&restore));
    choose_backup(&new, &restore).await;
    new.all_ready().await;
    assert_eq!(redis(&new, "LRANGE large 0 -1"), format!("first\n{}\n", numbers[..4999].join("\n")));
    assert_eq!(redis(&new, "RPUSH small b"), "3\n");
    assert_eq!(redis(&new, "LRANGE small 0 -1"), "a\n4999\nb\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_fails_says_why_and_creates_no_cluster() {
    let old = launch(ROLE, 1, Founder::Peers, None);
    let remote = Remote::start("synccluster").await;
    let target = remote.target("old");
    let wrong = Target { s3: with_wrong_key(&target.s3), revision: "0".into(), ..target.clone() };
    set_target(old.folder(), &wrong);
    old.all_ready().await;
    once(&old.sync(0), async |client| client.publish(&Publish::one("q0", "q0-0")).await).await;
    let error = back_up(&old.admin(0), &wrong).await.unwrap_err();
    assert!(error.contains("SignatureDoesNotMatch"), "{error}");
    set_target(old.folder(), &target);
    let name = back_up(&old.admin(0), &target).await.unwrap();

    let restore = remote.restore(&name);
    let other = launch(&["sync", "--partitions", "2"], 1, Founder::Peers, Some(&restore));
    let error = choose(&other.admin(0), other.folder(), &restore).await.unwrap_err();
    assert!(error.starts_with("spec.partitions is 2, but must be 3"), "{error}");
    assert!(!other.found().await);

    let mut new = launch(ROLE, 1, Founder::Operator, Some(&restore));
    let chosen = choose_backup(&new, &restore).await;
    let (backup, piece) = (remote.folder("old").child(&name), "group-2/00000000");
    let good = backup.get(piece).await.unwrap();
    // A restart forgets what was loaded, and ends the pause after a failure.
    let fails = async |new: &mut Cluster, words: &[&str]| {
        new.start_member(0);
        let admin = new.admin(0);
        until(&format!("an error with {words:?}"), async || restore_error(&admin, words).await).await;
        new.found().await;
        assert!(!new.found().await && new.ready_members().await == 0);
        let tells_cause = async || {
            let refusal = new.sync(0).acquire(&acquire("early", "a", 0)).await.unwrap_err().to_string();
            words.iter().all(|word| refusal.contains(word)).then_some(())
        };
        until("clients learn the cause", tells_cause).await;
    };
    backup.delete(vec![piece.into()]).await.unwrap();
    fails(&mut new, &[piece, "is missing"]).await;
    let mut damaged = good.to_vec();
    damaged[random().usize(..good.len())] ^= 1;
    backup.put(piece, damaged).await.unwrap();
    fails(&mut new, &[piece, "is damaged"]).await;
    backup.put(piece, good).await.unwrap();
    set_restore(new.folder(), &Restore { s3: with_wrong_key(&chosen.s3), ..chosen.clone() });
    fails(&mut new, &["SignatureDoesNotMatch"]).await;
    let mut early = chosen.clone();
    early.chosen.as_mut().unwrap().at += Duration::from_hours(1);
    set_restore(new.folder(), &early);
    fails(&mut new, &["chosen.at is", "must not be after"]).await;
    set_restore(new.folder(), &chosen);
    new.all_ready().await;
    assert_eq!(drain(&new).await, [("q0-0".to_owned(), 0)].into());
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn every_listed_backup_is_restored_after_faults_of_the_bucket() {
    let old = launch(ROLE, 1, Founder::Peers, None);
    let remote = Remote::start("synccluster").await;
    old.all_ready().await;
    let (mut run, mut written) = (remote.run(&old), Values::new());
    let change = async || {
        let name = format!("q{0}-{0}", written.len());
        let publish = Publish::one(format!("q{}", written.len()), name.clone() + &" ".repeat(5000));
        once(&old.sync(0), async |client| client.publish(&publish).await).await;
        written.insert(name, 5000);
        written.clone()
    };
    for (restore, data) in run.back_up(change).await {
        assert_eq!(drain(&restored(&mut run, ROLE, &restore).await).await, data);
    }

    // A member that does not check makes no request, and a new checker reads no data again.
    remote.proxy.rules().requests.clear();
    assert_eq!(run.member.checked_backups(false).await.unwrap().catalog, None);
    run.member.checked_backups(true).await.unwrap();
    let checks = checked(&run.member).await.checks;
    assert_eq!((checks.verified.len(), checks.damaged.len()), (2, 1));
    // Two for each backup, the cause of the damage, and up to three for the names.
    let requests = remote.proxy.rules().requests.clone();
    assert!(requests.len() <= 10 && remote.proxy.count(&["group-"]) == 0, "{requests:?}");
}
