//! Random schedules of requests and faults, whose histories a checker verifies.

mod bursts;
mod sharing;

use std::collections::BTreeMap;

use quartet_history::cache::{CacheAnswer, CacheOperation, CacheRequest, Violation, check};
use quartet_history::{Operation, Outcome as Known};
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};

use super::cluster::{Broken, Cluster, SUM, TIMEOUT};
use crate::{Failure, Found, Outcome};

struct Rng(SplitMix64);

impl Rng {
    fn new(seed: u64) -> Self {
        Self(SplitMix64::seed_from_u64(seed))
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.0.next_u64() % limit
    }
}

struct Pending {
    at: u16,
    id: u64,
    operation: CacheOperation,
}

struct Run {
    cluster: Cluster,
    rng: Rng,
    pending: Vec<Pending>,
    history: Vec<CacheOperation>,
}

impl Run {
    fn new(seed: u64, broken: Option<Broken>) -> Self {
        let mut rng = Rng::new(seed);
        let mut cluster = Cluster::new(3);
        cluster.broken = broken;
        cluster.clears = rng.below(2) == 0;
        cluster.is_like_redis = seed % 2 == 1;
        for node in &mut cluster.nodes {
            node.speed = [950, 1000, 1050][usize::try_from(rng.below(3)).unwrap()];
        }
        let (mut weather, loss) = (Rng::new(rng.0.next_u64()), rng.below(60));
        // In some schedules, answers often come after a read was repeated.
        let usual_delay_us = if seed % 5 == 3 { 300_000 } else { 2_000 };
        if seed % 5 == 4 {
            cluster.bytes_per_second = 1500;
        }
        cluster.delay = Box::new(move || {
            let delay = match weather.below(50) {
                0 => weather.below(3_000_000),
                _ => 100 + weather.below(usual_delay_us),
            };
            (weather.below(1000) >= loss).then_some(delay)
        });
        cluster.elect(0);
        Self { cluster, rng, pending: Vec::new(), history: Vec::new() }
    }

    fn step(&mut self, value: u64) {
        let at = u16::try_from(self.rng.below(3)).unwrap();
        match self.rng.below(2000) {
            0..=3 => self.cluster.elect(at),
            4 => {
                self.cluster.nodes[usize::from((at + 1) % 3)].deaf_until_us = self.cluster.now_us + 5_000_000;
                self.cluster.elect(at);
            }
            5..=12 => {
                let for_us = self.rng.below(4_000_000);
                self.cluster.suspend(at, for_us);
            }
            13..=14 => {
                self.cluster.restart(at);
                self.pending.retain(|pending| {
                    if pending.at == at {
                        self.history.push(pending.operation.clone());
                    }
                    pending.at != at
                });
            }
            15..=24 => {
                let other = u16::try_from(self.rng.below(3)).unwrap();
                self.cluster.cut.insert((at, other));
            }
            25..=54 => self.cluster.cut.clear(),
            _ if !self.cluster.nodes[usize::from(at)].is_suspended => self.ask(at, value),
            _ => {}
        }
        let pause = if self.rng.below(20) == 0 { 500_000 } else { 5_000 };
        let pause = self.rng.below(pause);
        self.cluster.run_for(pause);
        self.collect();
    }

    fn ask(&mut self, at: u16, value: u64) {
        // Lines of the rare keys outlast their own leases.
        let keys = if self.rng.below(3) == 0 { 10 } else { 2 };
        let key = self.rng.below(keys).to_string();
        let start_us = self.cluster.now_us;
        let (request, id) = match self.rng.below(10) {
            0 => (CacheRequest::Delete { key: key.clone() }, self.cluster.write(at, &key, None, None)),
            1 | 2 => {
                let ttl_ms = (self.rng.below(3) == 0).then(|| 1 + self.rng.below(3000));
                let id = self.cluster.write(at, &key, Some(&value.to_string()), ttl_ms);
                (CacheRequest::Put { key, value }, id)
            }
            _ => {
                self.hit(at, &key);
                (CacheRequest::Get { key: key.clone() }, self.cluster.get(at, &key))
            }
        };
        let operation =
            Operation { client: u32::from(at), start_us, end_us: None, request, outcome: Known::Unknown };
        self.pending.push(Pending { at, id, operation });
    }

    /// A hit has no version, so it is recorded only if that of its value is known.
    fn hit(&mut self, at: u16, key: &str) -> Option<()> {
        let (now, start_us) = (self.cluster.clock(at), self.cluster.now_us);
        let value = self.cluster.nodes[usize::from(at)].cache.hit(now, key)?;
        let value = std::str::from_utf8(&value).unwrap().parse().unwrap();
        let put = CacheRequest::Put { key: key.into(), value };
        let CacheAnswer::Written { version } =
            *self.history.iter().rfind(|it| it.request == put)?.answer()?
        else {
            return None;
        };
        let (request, outcome) =
            (CacheRequest::Get { key: key.into() }, Known::Answered(CacheAnswer::Found { value, version }));
        self.history.push(Operation {
            client: at.into(),
            start_us,
            end_us: Some(start_us),
            request,
            outcome,
        });
        Some(())
    }

    fn collect(&mut self) {
        let (answers, end_us) = (&mut self.cluster.answers, self.cluster.now_us);
        for mut pending in std::mem::take(&mut self.pending) {
            let Some(outcome) = answers.remove(&(pending.at, pending.id)) else {
                self.pending.push(pending);
                continue;
            };
            pending.operation.end_us = Some(end_us);
            pending.operation.outcome = match outcome {
                Outcome::Found(Found { value, version, .. }) => {
                    let value = std::str::from_utf8(&value).unwrap().parse().unwrap();
                    Known::Answered(CacheAnswer::Found { value, version })
                }
                Outcome::Updated(_) => panic!("no update was sent"),
                Outcome::Missing => Known::Answered(CacheAnswer::Missing),
                Outcome::Written { version, .. } => Known::Answered(CacheAnswer::Written { version }),
                Outcome::Failed(Failure::Unknown) => Known::Unknown,
                Outcome::Failed(_) => Known::Failed,
            };
            self.history.push(pending.operation);
        }
    }

    fn verdict(mut self) -> (Vec<CacheOperation>, Result<(), Violation>) {
        for value in 1..1500 {
            self.step(value);
        }
        self.cluster.run_for(20_000_000);
        self.collect();
        self.history.extend(self.pending.into_iter().map(|pending| pending.operation));
        let verdict = check(&self.history);
        (self.history, verdict)
    }
}

fn seeds() -> u64 {
    quartet_test_support::sized(12, 200)
}

#[test]
fn no_random_schedule_causes_a_stale_read() {
    let (mut found, mut written, mut answered) = (0, 0, 0);
    for seed in 0..seeds() {
        let (history, verdict) = Run::new(seed, None).verdict();
        assert_eq!(verdict, Ok(()), "seed {seed}");
        for answer in history.iter().filter_map(Operation::answer) {
            answered += 1;
            found += u64::from(matches!(answer, CacheAnswer::Found { .. }));
            written += u64::from(matches!(answer, CacheAnswer::Written { .. }));
        }
    }
    // Schedules in which no request succeeds prove nothing.
    assert!(
        found > 200 * seeds() && written > 100 * seeds(),
        "{found} found, {written} written of {answered}"
    );
}

#[test]
fn no_random_schedule_loses_an_update_of_a_durable_key_or_reads_an_old_value() {
    let number = |bytes: &[u8]| std::str::from_utf8(bytes).unwrap().parse::<u64>().unwrap();
    let mut answered = 0;
    for seed in 0..seeds() {
        let (mut run, mut pending, mut sums, mut highest) = (Run::new(seed, None), Vec::new(), Vec::new(), 0);
        for value in 1..1000 {
            let at = u16::try_from(run.rng.below(3)).unwrap();
            if !run.cluster.nodes[usize::from(at)].is_suspended {
                let id =
                    if run.rng.below(3) == 0 { run.cluster.increment(at) } else { run.cluster.get(at, SUM) };
                pending.push((at, id, highest));
            }
            run.step(value);
            pending.retain(|(at, id, before)| {
                match run.cluster.answers.remove(&(*at, *id)) {
                    None => return true,
                    Some(Outcome::Updated(sum)) => {
                        let sum = number(&sum);
                        assert!(sum > *before && !sums.contains(&sum), "seed {seed}: a lost update");
                        highest = highest.max(sum);
                        sums.push(sum);
                    }
                    Some(Outcome::Found(found)) => {
                        assert!(number(&found.value) >= *before, "seed {seed}: a stale read");
                    }
                    Some(other) => assert!(matches!(other, Outcome::Failed(_)), "seed {seed}: {other:?}"),
                }
                false
            });
        }
        answered += sums.len() as u64;
    }
    assert!(answered > 50 * seeds(), "{answered} updates");
}

/// A transaction that sets its keys to one value.
struct Sent {
    at: u16,
    id: u64,
    keys: Vec<&'static str>,
    value: u64,
    start_us: u64,
}

impl Sent {
    /// Adds a put for each key to the history. Returns the previous values that were not lost.
    fn record(&self, run: &mut Run, outcome: Option<&Outcome>) -> BTreeMap<&'static str, String> {
        let mut before = BTreeMap::new();
        for (at, key) in self.keys.iter().enumerate() {
            let known = match outcome {
                Some(Outcome::Updated(answer)) => {
                    let line = std::str::from_utf8(answer).unwrap().lines().nth(at).unwrap();
                    let (version, value) = line.split_once(' ').unwrap();
                    if !value.is_empty() {
                        before.insert(*key, value.to_owned());
                    }
                    Known::Answered(CacheAnswer::Written { version: version.parse().unwrap() })
                }
                None | Some(Outcome::Failed(Failure::Unknown)) => Known::Unknown,
                Some(_) => Known::Failed,
            };
            run.history.push(Operation {
                client: self.at.into(),
                start_us: self.start_us,
                end_us: outcome.map(|_| run.cluster.now_us),
                request: CacheRequest::Put { key: (*key).into(), value: self.value },
                outcome: known,
            });
        }
        before
    }
}

/// Keys 0 and 1 also get all other requests. Only transactions write `left` and `right`, and always both.
#[test]
fn no_random_schedule_mixes_transactions_or_lets_a_line_outlast_one() {
    let choices = [&["left", "0", "right"][..], &["right", "1", "left"], &["1", "0"], &["0", "1"]];
    let mut pairs = 0;
    for seed in 0..seeds() {
        let mut run = Run::new(seed, None);
        let mut pending: Vec<Sent> = Vec::new();
        for step in 1..1000 {
            let at = u16::try_from(run.rng.below(3)).unwrap();
            if run.rng.below(3) == 0 && !run.cluster.nodes[usize::from(at)].is_suspended {
                let keys = choices[usize::try_from(run.rng.below(4)).unwrap()].to_vec();
                let (value, start_us) = (1_000_000 + step, run.cluster.now_us);
                let id = run.cluster.transact(at, &value.to_string(), &keys, Some(value), false);
                pending.push(Sent { at, id, keys, value, start_us });
                // Its locks leave the lines in place, and later writes must still recall them.
                run.cluster.read_all(at, &format!("reader {step}"), &["0", "1"]);
            }
            run.step(step);

            pending.retain(|sent| {
                let Some(outcome) = run.cluster.answers.remove(&(sent.at, sent.id)) else { return true };
                let before = sent.record(&mut run, Some(&outcome));
                if let (Some(left), Some(right)) = (before.get("left"), before.get("right")) {
                    assert_eq!(left, right, "seed {seed}");
                    pairs += 1;
                }
                false
            });
        }

        for sent in pending {
            sent.record(&mut run, None);
        }
        run.history.extend(run.pending.into_iter().map(|pending| pending.operation));
        assert_eq!(check(&run.history), Ok(()), "seed {seed}");
    }
    assert!(pairs > 20 * seeds(), "{pairs} pairs");
}

#[test]
fn no_random_schedule_lets_a_request_pass_a_transaction_that_outlasts_its_timeout() {
    let mut long_waits = 0;
    for seed in 0..seeds() {
        let mut run = Run::new(seed, None);
        for round in 0..2 {
            let (at, holder) = (u16::try_from(run.rng.below(3)).unwrap(), format!("holder {round}"));
            let keys = vec!["0", "5"];
            run.cluster.transact(at, &holder, &keys, None, false);

            let first = 1000 * round;
            for value in first + 1..first + 800 {
                run.step(value);
                if value % 20 == 0 && !run.cluster.nodes[usize::from(at)].is_suspended {
                    run.cluster.renew_locks(at, &holder);
                }
            }

            let (value, start_us) = (1_000_000 + round, run.cluster.now_us);
            let id = run.cluster.transact(at, &holder, &keys, Some(value), true);
            run.cluster.run_for(500_000);
            let outcome = run.cluster.answers.remove(&(at, id));
            Sent { at, id, keys, value, start_us }.record(&mut run, outcome.as_ref());
            run.cluster.unlock(at, &holder);
        }

        // Over slow links, the home needs long for the queued requests, because each recalls a line.
        for _ in 0..1200 {
            run.cluster.run_for(100_000);
            run.collect();
        }
        assert_eq!(run.pending.len(), 0, "seed {seed}: requests without an answer");
        assert_eq!(check(&run.history), Ok(()), "seed {seed}");

        let answered = run.history.iter().filter(|operation| operation.answer().is_some());
        let waits = answered.filter_map(|operation| Some(operation.end_us? - operation.start_us));
        long_waits += waits.filter(|wait_us| u128::from(*wait_us) > TIMEOUT.as_micros()).count() as u64;
    }
    assert!(long_waits > 20 * seeds(), "{long_waits} long waits");
}

#[test]
fn the_checker_detects_each_broken_rule() {
    for broken in [
        Broken::IgnoreRecalls,
        Broken::ConfirmAlways,
        Broken::StopClockWhileSuspended,
        Broken::FetchOlderValues,
    ] {
        let detected = (0..100).any(|seed| Run::new(seed, Some(broken)).verdict().1.is_err());
        assert!(detected, "{broken:?}");
    }
}
