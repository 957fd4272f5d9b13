//! Durable counters, and transactions that increment some and read others. The jobs trust the home's copies.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::cluster::{Cluster, PARTITION, TIMEOUT};
use crate::Outcome;
use crate::job::{Change, Done, DoneParts, Job, Task, Value};
use crate::message::{Refusal, Transaction};

/// The beginning of their keys.
pub(super) const COUNTER: &str = "counter";

/// The log.
#[derive(Default)]
pub(super) struct Counters {
    values: BTreeMap<String, u64>,
    /// The names of the transactions in each entry.
    pub(super) entries: Vec<Vec<String>>,
    /// Some jobs fail, or leave out followers.
    pub(super) is_unreliable: bool,
    jobs: usize,
}

/// Whether a transaction increments the counter with this number, or only reads it.
pub(super) type Use = (u64, bool);

impl Counters {
    pub(super) fn read(&self, job: &Job) -> Done {
        done(self.value(job), Change::None)
    }

    /// An update is the transaction's name, a space, and `+` or `=` for each key. Its answer has the values after it.
    pub(super) fn update(&mut self, job: &Job) -> Result<DoneParts, Refusal> {
        let Task::Update(first) = &job.task else { panic!("{job:?}") };
        self.jobs += 1;
        let fate = if self.is_unreliable { self.jobs % 23 } else { usize::MAX };
        match fate {
            0 => return Err(Refusal::Full),
            7 => return Err(Refusal::Unknown),
            _ => {}
        }

        let own_positions: Vec<_> = (0..job.own_parts).collect();
        let next = job.next_updates.iter().take(fate / 2);
        let next = next.map(|next| (next.transaction.update.as_ref().unwrap(), &next.positions));

        let before: Vec<_> = job.parts.iter().map(|part| self.value(part)).collect();
        let mut values = before.clone();
        let mut names = Vec::new();
        let mut answers = Vec::new();
        for (update, positions) in std::iter::once((first, &own_positions)).chain(next) {
            let (name, signs) = std::str::from_utf8(update).unwrap().split_once(' ').unwrap();
            for (sign, at) in signs.chars().zip(positions) {
                values[*at] += u64::from(sign == '+');
            }
            let answer: Vec<_> = positions.iter().map(|at| values[*at].to_string()).collect();
            answers.push(Bytes::from(answer.join(" ")));
            names.push(name.to_owned());
        }
        self.entries.push(names);

        let mut parts = Vec::new();
        for ((part, before), value) in job.parts.iter().zip(before).zip(values) {
            if value != before {
                self.values.insert(part.key.clone(), value);
            }
            parts.push(done(value, if value == before { Change::None } else { Change::Committed }));
        }
        if fate == 13 {
            return Err(Refusal::Unknown);
        }
        Ok(DoneParts { parts, answer: answers.remove(0), shared: answers })
    }

    fn value(&self, job: &Job) -> u64 {
        let in_log = self.values.get(&job.key).copied().unwrap_or(0);
        job.value.as_ref().map_or(in_log, |copy| copy.revision - 1)
    }
}

impl Cluster {
    /// The first counter must be incremented.
    pub(super) fn count(&mut self, at: u16, name: &str, uses: &[Use]) -> u64 {
        let mut transaction = Transaction::default();
        let mut update = format!("{name} ");
        for (position, (counter, increments)) in (0..).zip(uses) {
            transaction.keys.push(format!("{COUNTER}{counter}"));
            update.push(if *increments { '+' } else { '=' });
            if !increments {
                transaction.only_read.push(position);
            }
        }
        transaction.update = Some(update.into());

        let now = self.clock(at);
        let response =
            self.nodes[usize::from(at)].cache.transact(now, PARTITION, name, &transaction, TIMEOUT);
        self.answer_id(at, response)
    }
}

fn done(value: u64, change: Change) -> Done {
    let value = Some(Value { bytes: value.to_string().into(), expires_at: None, revision: value + 1 });
    Done { value, change, existed: true, answer: Bytes::new(), shared: Vec::new() }
}

#[test]
fn transactions_that_wait_for_one_durable_key_share_an_entry_in_their_order() {
    let mut cluster = Cluster::with_home(3);
    let ids: Vec<_> =
        (1..=50).map(|own| cluster.count(1, &own.to_string(), &[(0, true), (own, true)])).collect();

    for (sum, id) in (1..).zip(ids) {
        assert_eq!(cluster.outcome(1, id), Outcome::Updated(format!("{sum} 1").into()));
    }
    assert!(cluster.counters.entries.len() <= 2, "{:?}", cluster.counters.entries);
}
