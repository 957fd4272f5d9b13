//! Sends the actions of a transaction to the homes of their keys.
//!
//! Those of one key are one program, and those of one partition one [run](quartet_redis::run). Either takes effect as a
//! whole. With several partitions, there are three steps:
//!
//! 1. All keys are locked, in the order of the partitions.
//! 2. Each home tries all its actions without effect. The transaction ends here if one lacks room, unless others free as
//!    much. Reads that no write precedes in their partition get their replies now.
//! 3. The writes go to their homes in the order sent, neighbors of one partition as one run. These are not refused for
//!    room. If one fails, the earlier ones stay, and the outcome is unknown.
//!
//! A `RENAME` or `MSETNX` over several partitions is replaced by its writes, after a trial has answered its questions.
//! A transaction of many plain writes is first tried as a [`burst`].

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use futures::future::join_all;
use prost::Message as _;
use quartet_cache::{Failure, Outcome};
use quartet_redis::run::{Action, Mode, Report, Run};
use quartet_redis::{Reply, multi_key};

use super::{Destination, Item, Transaction, too_large};
use crate::service::cache::LockedKeys;
use crate::service::redis::burst::{self, Write};
use crate::service::redis::cache::{Attempt, Work, attempt, failure, full, unavailable};
use crate::service::redis::run::encode_within_limit;
use crate::service::transit::{SMALL_BYTES, with_margin};

/// The items of one run.
struct Part {
    partition: u32,
    items: Vec<Item>,
}

/// The runs that are not sent yet, in their order.
#[derive(Default)]
struct Runs(VecDeque<Part>);

impl Transaction<'_> {
    pub(super) async fn execute(&mut self, items: Vec<Item>) -> Result<(), Reply> {
        let mut names = BTreeMap::<u32, Vec<String>>::new();
        for key in &self.keys {
            names.entry(key.partition).or_default().push(key.name.clone());
        }
        let Some((&partition, _)) = names.first_key_value() else { return Ok(()) };

        if self.keys.len() == 1 && !items.iter().any(|item| item.action.needs_run()) {
            return self.execute_program(&items).await;
        }
        if names.len() == 1 {
            return self.send(&[Part { partition, items }], Mode::Checked, None).await.map(drop);
        }

        if let Some(replies) = self.send_as_burst(&items).await {
            return self.keep(&items, replies?).await.map_err(|_| Reply::unknown());
        }

        let locked = self.lock_and_try(names, &items).await?;

        let mut has_effect = false;
        let written = self.write_in_order(items, &locked, &mut has_effect).await;
        written.map_err(|error| if has_effect { Reply::unknown() } else { error })
    }

    /// Executes a transaction that has only one key.
    async fn execute_program(&mut self, items: &[Item]) -> Result<(), Reply> {
        let name = self.key(0).name.clone();
        let steps: Vec<_> = items.iter().map(|item| item.action.step.clone()).collect();

        let mut reply_bytes_max = SMALL_BYTES;
        loop {
            self.memory.hold(reply_bytes_max).await?;
            let works = [Work { name: &name, steps: &steps, reply_bytes_max }];
            match attempt(self.service, &works, false).await.pop().ok_or_else(Reply::unknown)?? {
                Attempt::TooLarge(bytes) => reply_bytes_max = with_margin(bytes),
                Attempt::Done(replies) => {
                    return self.keep(items, replies).await.map_err(|_| Reply::unknown());
                }
            }
        }
    }

    /// See [`burst::send`].
    async fn send_as_burst(&self, items: &[Item]) -> Option<Result<Vec<Reply>, Reply>> {
        let mut writes = Vec::new();
        for Item { action: Action { keys, step, .. }, .. } in items {
            let key = self.key(*keys.first().filter(|_| burst::is_plain(step))?);
            writes.push(Write { name: &key.name, partition: key.partition, step });
        }
        burst::send(self.service, &writes).await
    }

    /// Steps 1 and 2. They wait for memory only without the locks, because the requests that have it may wait for these keys.
    async fn lock_and_try(
        &mut self,
        names: BTreeMap<u32, Vec<String>>,
        items: &[Item],
    ) -> Result<LockedKeys, Reply> {
        let reply_count = self.replies.len();
        loop {
            let locked = self.service.cache.lock_together(names.clone()).await.ok_or_else(unavailable)?;
            self.memory.begin_trial();
            let tried = self.try_all(items, &locked).await;
            if self.memory.end_trial() {
                return tried.map(|()| locked);
            }

            drop(locked);
            self.replies = vec![None; reply_count];
            self.memory.hold(0).await?;
        }
    }

    /// Step 2: the trial, which has no effect.
    async fn try_all(&mut self, items: &[Item], locked: &LockedKeys) -> Result<(), Reply> {
        let added_bytes = self.memory.added_bytes;
        let mut tried: Vec<Item> = Vec::with_capacity(items.len());
        let mut written_partitions = BTreeSet::new();
        for item in items {
            if item.writes {
                written_partitions.extend(item.action.keys.iter().map(|key| self.key(*key).partition));
            }
            match self.partition_of(&item.action) {
                Some(partition) if !written_partitions.contains(&partition) => tried.push(item.clone()),
                Some(_) => tried.push(Item { destination: Destination::Nobody, ..item.clone() }),
                None => {
                    let (writes, _) = self.decide(&item.action, &tried, locked).await?;
                    tried.extend(writes);
                }
            }
        }

        let parts = self.by_partition(tried);
        let reports = self.send(&parts, Mode::Trial, Some(locked)).await?;
        // The renamed values are read again.
        self.memory.added_bytes = self.memory.added_bytes.min(added_bytes);
        // So writes with small replies need not wait in step 3.
        self.memory.reserve(2 * SMALL_BYTES).await?;

        let grows = reports.iter().map(|report| report.growth_bytes).sum::<i64>() > 0;
        if grows && reports.iter().any(|report| report.is_full) { Err(full()) } else { Ok(()) }
    }

    /// Step 3: the writes. Sets `has_effect` after the first run that writes, so that the caller can judge an error.
    async fn write_in_order(
        &mut self,
        items: Vec<Item>,
        locked: &LockedKeys,
        has_effect: &mut bool,
    ) -> Result<(), Reply> {
        let mut runs = Runs::default();
        for item in items {
            let is_answered = item.destination.position().is_some_and(|at| self.replies[at].is_some());
            if is_answered {
                continue;
            }
            if let Some(partition) = self.partition_of(&item.action) {
                runs.add(partition, item);
                continue;
            }

            self.send_runs(&mut runs, locked, has_effect).await?;
            let (writes, reply) = self.decide(&item.action, &[], locked).await?;
            for write in writes {
                runs.add(self.key(write.action.keys[0]).partition, write);
            }
            self.keep(&[item], vec![reply]).await?;
        }
        self.send_runs(&mut runs, locked, has_effect).await
    }

    async fn send_runs(
        &mut self,
        runs: &mut Runs,
        locked: &LockedKeys,
        has_effect: &mut bool,
    ) -> Result<(), Reply> {
        while let Some(part) = runs.0.pop_front() {
            let writes = part.writes();
            self.send(&[part], Mode::Admitted, Some(locked)).await?;
            *has_effect |= writes;
        }
        Ok(())
    }

    /// The writes and the reply that a command over several partitions has after the `unsent` items.
    async fn decide(
        &mut self,
        command: &Action,
        unsent: &[Item],
        locked: &LockedKeys,
    ) -> Result<(Vec<Item>, Reply), Reply> {
        let mut items = writes_that_matter(unsent, &command.keys);
        let first = self.replies.len();
        for action in multi_key::questions(command).unwrap_or_default() {
            items.push(Item {
                action,
                writes: false,
                destination: Destination::Transaction(self.expect_reply()),
            });
        }

        let parts = self.by_partition(items);
        self.send(&parts, Mode::Trial, Some(locked)).await?;
        let answers: Vec<_> =
            self.replies.drain(first..).map(|answer| answer.unwrap_or_else(Reply::unknown)).collect();

        let (writes, reply) = multi_key::decide(command, &answers);
        let item = |action| Item { action, writes: true, destination: Destination::Nobody };
        Ok((writes.into_iter().map(item).collect(), reply))
    }

    /// Sends the runs at once, and keeps their replies. Those with large replies are repeated when there is memory.
    async fn send(
        &mut self,
        parts: &[Part],
        mode: Mode,
        locked: Option<&LockedKeys>,
    ) -> Result<Vec<Report>, Reply> {
        self.memory.hold(parts.len() * SMALL_BYTES).await?;
        let first_reports =
            join_all(parts.iter().map(|part| self.request(part, mode, SMALL_BYTES, locked))).await;

        let mut reports = Vec::with_capacity(parts.len());
        for (part, report) in parts.iter().zip(first_reports) {
            let mut report = report?;
            while report.oversize_bytes > 0 {
                let reply_bytes_max = with_margin(report.oversize_bytes);
                self.memory.hold(reply_bytes_max).await?;
                report = self.request(part, mode, reply_bytes_max, locked).await?;
            }
            if let Some(error) = report.error {
                return Err(Reply::Error(error));
            }

            let replies = std::mem::take(&mut report.replies).into_replies();
            let kept = self.keep(&part.items, replies).await;
            kept.map_err(|error| if mode == Mode::Trial { error } else { Reply::unknown() })?;
            reports.push(report);
        }
        Ok(reports)
    }

    /// Sends one run. A run has its own list of keys, so the positions in its actions are translated.
    async fn request(
        &self,
        part: &Part,
        mode: Mode,
        reply_bytes_max: usize,
        locked: Option<&LockedKeys>,
    ) -> Result<Report, Reply> {
        let mut names = Vec::new();
        let mut positions = HashMap::new();
        let mut actions = Vec::with_capacity(part.items.len());
        for Item { action, destination, .. } in &part.items {
            let mut keys = Vec::with_capacity(action.keys.len());
            for key in &action.keys {
                let next = u32::try_from(names.len()).map_err(|_| too_large())?;
                let position = *positions.entry(*key).or_insert(next);
                if position == next {
                    names.push(self.key(*key).name.clone());
                }
                keys.push(position);
            }
            actions.push(Action {
                keys,
                step: action.step.clone(),
                is_silent: *destination == Destination::Nobody,
            });
        }

        let run = Run { actions, reply_bytes_max: reply_bytes_max as u64, mode: mode.into() };
        let encoded = encode_within_limit(&run, &names)?;

        match self.service.cache.update_together(part.partition, names, encoded, locked).await {
            Outcome::Updated(answer) => Report::decode(answer).map_err(|_| Reply::unknown()),
            Outcome::Failed(Failure::Unknown) if mode == Mode::Trial || !part.writes() => Err(unavailable()),
            other => Err(failure(&other)),
        }
    }

    /// Stores the reply of each item at its destination, and counts its memory.
    async fn keep(&mut self, items: &[Item], replies: Vec<Reply>) -> Result<(), Reply> {
        for (item, reply) in items.iter().zip(replies) {
            match item.destination {
                Destination::Nobody => {}
                Destination::Client(at) => self.replies[at] = Some(self.memory.keep(reply).await?),
                Destination::Transaction(at) => {
                    if let Reply::Bulk(dump) = &reply {
                        self.count_added(dump.len())?;
                    }
                    self.replies[at] = Some(reply);
                }
            }
        }
        Ok(())
    }

    /// None if its keys are in several partitions.
    fn partition_of(&self, action: &Action) -> Option<u32> {
        let mut partitions = action.keys.iter().map(|key| self.key(*key).partition);
        let first = partitions.next()?;
        partitions.all(|other| other == first).then_some(first)
    }

    /// Each item must have its keys in one partition.
    fn by_partition(&self, items: Vec<Item>) -> Vec<Part> {
        let mut parts = BTreeMap::<u32, Vec<Item>>::new();
        for item in items {
            parts.entry(self.key(item.action.keys[0]).partition).or_default().push(item);
        }
        parts.into_iter().map(|(partition, items)| Part { partition, items }).collect()
    }
}

impl Destination {
    fn position(self) -> Option<usize> {
        match self {
            Self::Nobody => None,
            Self::Client(at) | Self::Transaction(at) => Some(at),
        }
    }
}

impl Part {
    fn writes(&self) -> bool {
        self.items.iter().any(|item| item.writes)
    }
}

impl Runs {
    /// A read joins the latest run of its partition, so that it does not separate the writes of another one.
    fn add(&mut self, partition: u32, item: Item) {
        let candidates = if item.writes { 1 } else { self.0.len() };
        match self.0.iter_mut().rev().take(candidates).find(|run| run.partition == partition) {
            Some(run) => run.items.push(item),
            None if item.writes => self.0.push_back(Part { partition, items: vec![item] }),
            None => self.0.push_front(Part { partition, items: vec![item] }),
        }
    }
}

/// The writes on which the values of these keys depend, also through a rename.
fn writes_that_matter(items: &[Item], keys: &[u32]) -> Vec<Item> {
    let mut keys: BTreeSet<u32> = keys.iter().copied().collect();
    let mut writes = Vec::new();
    for item in items.iter().rev().filter(|item| item.writes) {
        if item.action.keys.iter().any(|key| keys.contains(key)) {
            keys.extend(&item.action.keys);
            writes.push(Item { destination: Destination::Nobody, ..item.clone() });
        }
    }
    writes.reverse();
    writes
}
