//! Transactions on durable [counters](crate::tests::counters) that share jobs, beside readers that hold lines.

use std::collections::{BTreeMap, BTreeSet};

use super::{Run, seeds};
use crate::tests::counters::{COUNTER, Use};
use crate::{Failure, Outcome};

const COUNTERS: u64 = 12;

struct Sent {
    at: u16,
    id: u64,
    name: String,
    uses: Vec<Use>,
    /// The highest values that clients had seen when it was sent.
    seen_before: BTreeMap<u64, u64>,
}

struct Schedule {
    seed: u64,
    run: Run,
    pending: Vec<Sent>,
    seen: BTreeMap<u64, u64>,
    /// Each counter with the values that its increments have returned.
    increments: BTreeSet<(u64, u64)>,
    /// The transactions whose clients were told that they had no effect.
    refused: BTreeSet<String>,
}

impl Schedule {
    /// Sends a plain read, or a transaction. Most of those increment counter 0.
    fn send(&mut self, name: String) {
        let Run { rng, cluster, .. } = &mut self.run;
        let at = u16::try_from(rng.below(3)).unwrap();
        if cluster.nodes[usize::from(at)].is_suspended {
            return;
        }

        let other = 2 + rng.below(COUNTERS - 2);
        let (uses, id) = if rng.below(4) == 0 {
            let counter = rng.below(COUNTERS);
            (vec![(counter, false)], cluster.get(at, &format!("{COUNTER}{counter}")))
        } else {
            let uses = match rng.below(8) {
                0 => vec![(other, true), (0, false)],
                1 => vec![(other, true), (1, true)],
                _ => vec![(0, true), (other, rng.below(2) == 0)],
            };
            let id = cluster.count(at, &name, &uses);
            (uses, id)
        };
        self.pending.push(Sent { at, id, name, uses, seen_before: self.seen.clone() });
    }

    fn collect(&mut self) {
        for sent in std::mem::take(&mut self.pending) {
            match self.run.cluster.answers.remove(&(sent.at, sent.id)) {
                None => self.pending.push(sent),
                Some(Outcome::Updated(values)) => self.check(&sent, &values),
                Some(Outcome::Found(found)) => self.check(&sent, &found.value),
                Some(Outcome::Failed(Failure::Unknown)) => {}
                Some(Outcome::Failed(_)) => _ = self.refused.insert(sent.name),
                Some(other) => panic!("seed {}: {other:?}", self.seed),
            }
        }
    }

    fn check(&mut self, sent: &Sent, values: &[u8]) {
        let values =
            std::str::from_utf8(values).unwrap().split(' ').map(|value| value.parse::<u64>().unwrap());
        for (&(counter, increments), value) in sent.uses.iter().zip(values) {
            let least = sent.seen_before.get(&counter).copied().unwrap_or(0) + u64::from(increments);
            assert!(value >= least, "seed {}: an old value", self.seed);
            assert!(
                !increments || self.increments.insert((counter, value)),
                "seed {}: a lost update",
                self.seed
            );

            let seen = self.seen.entry(counter).or_default();
            *seen = value.max(*seen);
        }
    }
}

#[test]
fn no_random_schedule_loses_or_repeats_a_transaction_that_shares_a_job() {
    let mut followers = 0;
    for seed in 0..seeds() {
        let mut schedule = Schedule {
            seed,
            run: Run::new(seed, None),
            pending: Vec::new(),
            seen: BTreeMap::new(),
            increments: BTreeSet::new(),
            refused: BTreeSet::new(),
        };
        schedule.run.cluster.counters.is_unreliable = true;
        for step in 1..1000 {
            if schedule.run.rng.below(8) == 0 {
                for client in 0..schedule.run.rng.below(16) {
                    schedule.send(format!("{step}-{client}"));
                }
            }
            schedule.run.step(step);
            schedule.collect();
        }
        schedule.run.cluster.run_for(20_000_000);
        schedule.collect();

        let mut applied = BTreeSet::new();
        for entry in &schedule.run.cluster.counters.entries {
            followers += entry.len() as u64 - 1;
            for name in entry {
                assert!(applied.insert(name), "seed {seed}: {name} was applied twice");
                assert!(!schedule.refused.contains(name), "seed {seed}: {name} was refused and applied");
            }
        }
    }
    assert!(followers > 20 * seeds(), "{followers} followers");
}
