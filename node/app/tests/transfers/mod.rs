//! Random faults during the long transfers of all four kinds.
//!
//! In each round one of three members needs a copy, which a [`Link`] slows down: for seconds, or for a minute in the long
//! tier. Then the sender, the receiver or the third member is killed or paused. Afterwards the cluster must serve again
//! by itself, and in the end it must have every acknowledged write.
//!
//! `QUARTET_FAULTS` sets the number of rounds, and `QUARTET_TRANSFER_SECONDS` the time before each fault.

pub(crate) mod raft;
mod slow;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quartet_test_support::{Link, Signal, Speed, random, signal, sized, until_true};
use tokio::task::JoinSet;

pub(crate) const MEMBERS: usize = 3;
pub(crate) const SLOW: Speed = Speed::BytesPerSecond(160 << 10);
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// A paused member accepts a request, but does not answer.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// A cluster of three members.
pub(crate) trait Subject {
    fn link(&self) -> &Link;
    /// Stops a member, and makes sure that it needs a transfer. Returns this member.
    async fn prepare(&mut self, random: &mut fastrand::Rng) -> usize;
    /// The member that sends the transfer.
    async fn sender(&self, receiver: usize) -> usize;
    /// The first of the member's processes.
    fn process(&self, member: usize) -> u32;
    fn start(&mut self, member: usize);
    fn kill(&mut self, member: usize);
    /// Waits until all members serve, and have their copies.
    async fn recover(&self);
    /// The writes that the member has.
    async fn written(&self, member: usize) -> BTreeSet<u64>;
}

#[derive(Clone, Copy, Debug)]
enum Victim {
    Sender,
    Receiver,
    Third,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Pause,
}

/// `rounds`: their number outside of the long tier.
pub(crate) async fn run(mut subject: impl Subject, writer: Writer, rounds: u64) {
    let mut random = random();
    let victims = [Victim::Sender, Victim::Receiver, Victim::Third];
    let mut cases = [Fault::Kill, Fault::Pause].map(|fault| victims.map(|victim| (fault, victim))).concat();
    random.shuffle(&mut cases);
    let rounds = variable("QUARTET_FAULTS").unwrap_or(sized(rounds, cases.len() as u64));
    let slow_for = Duration::from_secs(variable("QUARTET_TRANSFER_SECONDS").unwrap_or(sized(1, 60)));

    for (_, &(fault, victim)) in (0..rounds).zip(cases.iter().cycle()) {
        writer.goes_on().await;
        let receiver = subject.prepare(&mut random).await;
        subject.link().set(SLOW);
        subject.start(receiver);
        subject.link().carries_a_transfer().await;
        tokio::time::sleep(slow_for).await;

        let sender = subject.sender(receiver).await;
        let member = match victim {
            Victim::Sender => sender,
            Victim::Receiver => receiver,
            Victim::Third => (0..MEMBERS).find(|member| ![sender, receiver].contains(member)).unwrap(),
        };
        // Some end before the others notice them.
        let lasts = Duration::from_millis(random.u64(..sized(8_000, 25_000)));
        println!("{sender} sends to {receiver}: {fault:?} {victim:?} for {lasts:.1?}");
        inject(&mut subject, fault, member, lasts).await;

        let ended = Instant::now();
        subject.link().set(Speed::Full);
        subject.recover().await;
        println!("all members serve after {:.1?}", ended.elapsed());
    }
    audit(&subject, writer).await;
}

/// The cluster accepts writes, and each member has all that were acknowledged.
pub(crate) async fn audit(subject: &impl Subject, writer: Writer) {
    writer.goes_on().await;
    let acknowledged = writer.stop();

    for member in 0..MEMBERS {
        let written = subject.written(member).await;
        let lost: Vec<_> = acknowledged.difference(&written).collect();
        assert!(lost.is_empty(), "member {member} lacks {lost:?}");
    }
    println!("{} writes were acknowledged", acknowledged.len());
}

async fn inject(subject: &mut impl Subject, fault: Fault, member: usize, lasts: Duration) {
    let processes = family(subject.process(member));
    let signal_all = |which| processes.iter().for_each(|process| signal(*process, which));

    match fault {
        Fault::Kill => {
            signal_all(Signal::KILL);
            subject.kill(member);
            tokio::time::sleep(lasts).await;
            subject.start(member);
        }
        Fault::Pause => {
            signal_all(Signal::STOP);
            tokio::time::sleep(lasts).await;
            signal_all(Signal::CONT);
        }
    }
}

/// The process and its descendants.
pub(crate) fn family(process: u32) -> Vec<u32> {
    let mut all = vec![process];
    for thread in std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten() {
        let children = std::fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        all.extend(children.split_whitespace().flat_map(|child| family(child.parse().unwrap())));
    }
    all
}

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a whole number, not {text:?}")))
}

/// Writes numbers. After a failure it continues with the next number and the next member.
pub(crate) struct Writer {
    acknowledged: Arc<Mutex<BTreeSet<u64>>>,
    /// Ends the task when it is dropped.
    _task: JoinSet<()>,
}

impl Writer {
    /// `write` gets a member and a number, and returns Some if the write was acknowledged.
    pub(crate) fn start<F: Future<Output = Option<()>> + Send>(
        write: impl Fn(usize, u64) -> F + Send + 'static,
    ) -> Self {
        let acknowledged = Arc::<Mutex<BTreeSet<u64>>>::default();
        let (numbers, mut task) = (Arc::clone(&acknowledged), JoinSet::new());

        task.spawn(async move {
            let mut member = 0;
            for number in 0..u64::MAX {
                let writing = tokio::time::timeout(WRITE_TIMEOUT, write(member, number));
                if let Ok(Some(())) = writing.await {
                    numbers.lock().unwrap().insert(number);
                } else {
                    member = (member + 1) % MEMBERS;
                }
                tokio::time::sleep(WRITE_INTERVAL).await;
            }
        });
        Self { acknowledged, _task: task }
    }

    pub(crate) async fn goes_on(&self) {
        let count = || self.acknowledged.lock().unwrap().len();
        let before = count();
        until_true("writes are acknowledged", async || count() >= before + 3).await;
    }

    fn stop(self) -> BTreeSet<u64> {
        self.acknowledged.lock().unwrap().clone()
    }
}
