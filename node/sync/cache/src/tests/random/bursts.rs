//! Bursts that set one key in each of two partitions to the same, growing number. Each partition is a cluster with faults of
//! its own. After a client has seen a number, no key may show a lower one.

use super::{Rng, Run, seeds};
use crate::Outcome;
use crate::tests::bursts::is_granted;

const KEY: &str = "burst";
/// After so many steps without an answer, the sender gives up.
const STEPS_MAX: u64 = 30;

/// What the sender of a burst does, as the Redis port does it.
struct Sender {
    at: u16,
    number: u64,
    is_writing: bool,
    /// The present request in each partition.
    requests: [u64; 2],
}

struct Read {
    partition: usize,
    at: u16,
    id: u64,
    /// The highest number that was seen before it began.
    seen_before: u64,
}

struct Schedule {
    partitions: [Run; 2],
    rng: Rng,
    sender: Option<Sender>,
    reads: Vec<Read>,
    seen: u64,
    /// Breaks the rule: the values stay, although some writes were sent.
    always_cancels: bool,
    written: u64,
    found: u64,
    stale: u64,
}

impl Schedule {
    fn run(seed: u64, always_cancels: bool) -> Self {
        let mut schedule = Self {
            partitions: [partition(seed), partition(seed + 1000)],
            rng: Rng::new(seed),
            sender: None,
            reads: Vec::new(),
            seen: 0,
            always_cancels,
            written: 0,
            found: 0,
            stale: 0,
        };
        for step in 1..4000 {
            for run in &mut schedule.partitions {
                // With faults at every step, few bursts would get their locks.
                if step % 4 == 0 { run.step(step) } else { run.cluster.run_for(5000) }
            }
            schedule.send(step);
            schedule.read();
        }
        schedule
    }

    fn is_awake(&self, at: u16) -> bool {
        self.partitions.iter().all(|run| !run.cluster.nodes[usize::from(at)].is_suspended)
    }

    fn send(&mut self, step: u64) {
        let Some(sender) = self.sender.take() else {
            let at = u16::try_from(self.rng.below(3)).unwrap();
            if self.is_awake(at) {
                let lock = |run: &mut Run| run.cluster.lock_burst(at, &step.to_string(), &[KEY]);
                let requests = self.partitions.each_mut().map(lock);
                self.sender = Some(Sender { at, number: step, is_writing: false, requests });
            }
            return;
        };

        let outcome = |partition: usize| {
            self.partitions[partition].cluster.answers.get(&(sender.at, sender.requests[partition])).cloned()
        };
        match outcome(0).zip(outcome(1)).filter(|_| self.is_awake(sender.at)) {
            Some((first, second)) => self.advance(&sender, is_granted(&first) && is_granted(&second)),
            None if step < sender.number + STEPS_MAX => self.sender = Some(sender),
            None if self.is_awake(sender.at) => self.advance(&sender, false),
            None => {}
        }
    }

    fn advance(&mut self, sender: &Sender, is_successful: bool) {
        let Sender { at, number, is_writing, .. } = *sender;
        let id = number.to_string();

        if is_successful && !is_writing {
            let write = |run: &mut Run| run.cluster.transact(at, &id, &[KEY], Some(number), true);
            if self.rng.below(20) > 0 {
                let requests = self.partitions.each_mut().map(write);
                self.sender = Some(Sender { at, number, is_writing: true, requests });
                return;
            }
            // Only one write leaves. Half of these senders die, and the others unlock.
            write(&mut self.partitions[usize::try_from(self.rng.below(2)).unwrap()]);
            if self.rng.below(2) == 0 {
                return;
            }
        } else if is_successful {
            self.seen = self.seen.max(number);
            self.written += 1;
        }

        let has_sent_writes = is_writing || is_successful;
        for run in &mut self.partitions {
            if has_sent_writes && !self.always_cancels {
                run.cluster.unlock(at, &id);
            } else {
                run.cluster.cancel_burst(at, &id);
            }
        }
    }

    fn read(&mut self) {
        for read in std::mem::take(&mut self.reads) {
            match self.partitions[read.partition].cluster.answers.remove(&(read.at, read.id)) {
                None => self.reads.push(read),
                Some(Outcome::Found(found)) => {
                    let number: u64 = std::str::from_utf8(&found.value).unwrap().parse().unwrap();
                    self.stale += u64::from(number < read.seen_before);
                    self.seen = self.seen.max(number);
                    self.found += 1;
                }
                Some(_) => {}
            }
        }

        let at = u16::try_from(self.rng.below(3)).unwrap();
        let partition = usize::try_from(self.rng.below(2)).unwrap();
        if self.is_awake(at) {
            let id = self.partitions[partition].cluster.get(at, KEY);
            self.reads.push(Read { partition, at, id, seen_before: self.seen });
        }
    }
}

/// A lost or late message keeps the key locked for seconds, so this network has fewer of them than that of the other schedules.
fn partition(seed: u64) -> Run {
    let mut run = Run::new(seed, None);
    let mut weather = Rng::new(seed);
    run.cluster.bytes_per_second = u64::MAX;
    run.cluster.delay = Box::new(move || match weather.below(1000) {
        0 => None,
        1 | 2 => Some(weather.below(3_000_000)),
        _ => Some(100 + weather.below(2000)),
    });
    run
}

#[test]
fn no_random_schedule_shows_an_old_value_after_a_write_of_the_same_burst() {
    let mut written = 0;
    let mut found = 0;
    for seed in 0..seeds() {
        let schedule = Schedule::run(seed, false);
        assert_eq!(schedule.stale, 0, "seed {seed}");
        written += schedule.written;
        found += schedule.found;
    }
    assert!(written > 10 * seeds() && found > 100 * seeds(), "{written} bursts, {found} reads");
}

#[test]
fn the_schedules_detect_values_that_stay_without_their_write() {
    assert!((0..100).any(|seed| Schedule::run(seed, true).stale > 0));
}
