//! Queries for files, members and the replication queue.

use std::collections::BTreeSet;
use std::ops::Bound;

use uuid::Uuid;

use super::cursor::{After, after};
use super::file::File;
use super::files::position;
use super::message::{
    Files, Held, Keys, List, NodeSummary, Reason, Records, RowList, RowStatus, Rows, Strays, SummaryList,
    Work, WorkList, answer, query,
};
use super::node_set::NodeSet;
use super::queue::Row;
use super::state::{Naming, Outcome, invalid, majority, ordinal, refused};

/// Files that a query for records looks at, so that it does not delay other requests.
const PAGE_FILES: usize = 1000;

impl Naming {
    pub(super) fn answer(&self, query: query::Kind) -> Outcome {
        let not_found = answer::Kind::NotFound(());
        Ok(match query {
            query::Kind::Get(key) => self.files.records.get(&key).map_or(not_found, answer::Kind::File),
            query::Kind::List(list) => return self.list(&list),
            query::Kind::Rows(rows) => answer::Kind::Rows(self.rows(&rows)),
            query::Kind::Work(work) => answer::Kind::Work(self.work(&work)),
            query::Kind::Strays(strays) => answer::Kind::Keys(self.strays(strays)),
            query::Kind::Summary(()) => answer::Kind::Summary(self.summary()),
            query::Kind::Held(held) => answer::Kind::Records(self.held(&held)),
            query::Kind::Lost(limit) => {
                answer::Kind::Files(self.page(self.files.totals.lost.iter().copied(), limit))
            }
            query::Kind::Changes(index) => self.changes(index).map_or(not_found, answer::Kind::Records),
            query::Kind::Scan(after) => answer::Kind::Records(self.scan(&after)),
            query::Kind::Refill(copy) => {
                self.current_node(&copy).map_or(not_found, |node| answer::Kind::Count(self.refill(node)))
            }
            query::Kind::ShortWithout(nodes) => {
                answer::Kind::Count(self.files.totals.short_without(NodeSet(nodes)))
            }
            query::Kind::ReachedCopies(()) => {
                self.reached_copies().map_or(not_found, |copies| answer::Kind::Count(copies.into()))
            }
            query::Kind::Object(query) => {
                let unknown = || refused(Reason::Unsupported, "this version does not support the query");
                answer::Kind::Objects(self.read_objects(query.read.ok_or_else(unknown)?)?)
            }
        })
    }

    fn list(&self, List { prefix, after: text, limit }: &List) -> Outcome {
        let after = match after(text) {
            After::Nothing => Vec::new(),
            After::Name(name) => position(name, Uuid::max()),
            After::File(name, key) => position(name, key),
            After::Key(key) => {
                let gone = || invalid("after: this file no longer exists; use `next` of the previous page");
                position(&self.files.get(key).ok_or_else(gone)?.name, key)
            }
        };
        // `after` may be before the first file with the prefix.
        let found = self.files.by_name(Bound::Excluded(after.as_slice().max(prefix.as_bytes())));
        let found = found.take_while(|(name, _)| name.starts_with(prefix.as_bytes()));
        Ok(answer::Kind::Files(self.page(found.map(|(_, key)| key), *limit)))
    }

    fn page(&self, mut keys: impl Iterator<Item = Uuid>, limit: u32) -> Files {
        let files =
            keys.by_ref().take(limit as usize).filter_map(|key| self.files.records.get(key.as_bytes()));
        Files { files: files.collect(), more: keys.next().is_some() }
    }

    fn rows(&self, Rows { status, limit, started }: &Rows) -> RowList {
        let wanted = |of_row: RowStatus| status.is_none_or(|status| status == i32::from(of_row));
        let (queue, failed) = (&self.queue, self.queue.failed());
        let open_total = usize::from(wanted(RowStatus::Pending)) * (queue.len() - failed)
            + usize::from(wanted(RowStatus::Failed)) * failed;
        let open = queue.iter().filter(|(_, _, row)| wanted(row.status())).take(open_total);
        let open = open.map(|(node, key, row)| row.message(node, key, row.status()));
        let completed_total = usize::from(wanted(RowStatus::Completed)) * queue.completed.len();
        let completed = queue.completed.iter().rev().take(completed_total);
        let completed = completed.map(|(node, key, row)| row.message(*node, *key, RowStatus::Completed));
        let started = started.iter().filter_map(|copy| {
            let (node, key) = (ordinal(copy.node)?, Uuid::from_slice(&copy.key).ok()?);
            queue.get(node, key).map(|row| row.message(node, key, row.status()))
        });
        RowList {
            rows: open.chain(completed).take(*limit as usize).collect(),
            total: (open_total + completed_total) as u64,
            started: started.collect(),
        }
    }

    fn work(&self, work: &Work) -> WorkList {
        let node = u16::try_from(work.node).unwrap_or(u16::MAX);
        let limit = work.limit as usize;
        let mut list = WorkList { layout: self.layout.version, ..WorkList::default() };
        for (key, row) in self.queue.of(node, Uuid::from_slice(&work.after).ok()) {
            let due_ms = row.due_ms();
            // If the clock was set back, do not wait longer than planned.
            let waits = due_ms > work.now_ms && row.last_attempt_ms <= work.now_ms;
            if waits && !work.all {
                let sooner = list.next_due_ms == 0 || due_ms < list.next_due_ms;
                list.next_due_ms = if sooner { due_ms } else { list.next_due_ms };
            } else if list.copy.len() == limit {
                list.more = true;
                break;
            } else {
                list.copy.extend(self.files.records.get(key.as_bytes()));
            }
        }
        let from = Uuid::from_slice(&work.removed_after)
            .map_or(Bound::Included((node, Uuid::nil())), |key| Bound::Excluded((node, key)));
        let mut deleted = self.deleted.range((from, Bound::Included((node, Uuid::max()))));
        list.remove = deleted.by_ref().take(limit).map(|(_, key)| key.as_bytes().to_vec()).collect();
        list.more |= deleted.next().is_some();
        list
    }

    fn strays(&self, Strays { node, keys }: Strays) -> Keys {
        let node = u16::try_from(node).unwrap_or(u16::MAX);
        let stray = |bytes: &Vec<u8>| {
            let key = Uuid::from_slice(bytes).unwrap_or_default();
            // Blocks of deleted files are deleted by the repair. An unlisted block may be the last copy of its file.
            !self
                .files
                .get(key)
                .is_some_and(|file| file.owners.contains(node) || file.held.count() < file.copies)
                && !self.deleted.contains(&(node, key))
        };
        Keys { keys: keys.into_iter().filter(stray).collect() }
    }

    fn summary(&self) -> SummaryList {
        let totals = &self.files.totals;
        let nodes = self.nodes.iter().map(|(ordinal, node)| NodeSummary {
            node: Some(node.message()),
            pending: self.queue.len_of(*ordinal) as u64,
            copies: totals.held[usize::from(*ordinal)],
        });
        SummaryList {
            nodes: nodes.collect(),
            files: self.files.records.len() as u64,
            size_bytes: totals.size_bytes,
            layout: Some(self.layout.clone()),
            under_replicated: totals.under_replicated,
            lost: self.lost(),
        }
    }

    /// Files without a good copy do not count: waiting does not bring them back. Nor do the copies that uploads keep
    /// queueing for a slow member.
    fn refill(&self, node: u16) -> u64 {
        let is_counted = |key: &&Uuid| self.queue.get(node, **key).is_some_and(Row::may_refill);
        let lost = self.files.totals.lost.iter().filter(is_counted).count();
        (self.queue.tally(node).refill - lost) as u64
    }

    /// Uploads may have left copies queued, but only beside a majority. One that began with a lower number has none.
    fn reached_copies(&self) -> Option<u32> {
        let staying = self.staying();
        let copies = self.layout.wanted_copies(staying)?;

        let are_queued = staying.count() >= copies && self.layout.unbalanced_after.is_none();
        let are_made =
            staying.iter().all(|node| self.queue.tally(node).new_layout == 0 && self.refill(node) == 0);
        (are_queued && are_made && !self.files.totals.any_has_fewer(majority(copies))).then_some(copies)
    }

    fn held(&self, Held { node, after, until }: &Held) -> Records {
        let node = u16::try_from(*node).unwrap_or(u16::MAX);
        let due =
            self.files.after(after).take_while(|file| file.key.as_bytes().as_slice() <= until.as_slice());
        let due: Vec<File> = due.take(PAGE_FILES).collect();
        Records {
            files: due.iter().filter(|file| file.held.contains(node)).map(File::message).collect(),
            more: due.len() == PAGE_FILES,
            last: due.last().map_or_default(|file| file.key.as_bytes().to_vec()),
            ..Records::default()
        }
    }

    fn changes(&self, after_index: u64) -> Option<Records> {
        let (keys, index) = self.files.changes.after(after_index, PAGE_FILES)?;
        Some(Records { index, more: index < self.files.changes.index, ..self.records(&keys) })
    }

    fn scan(&self, after: &[u8]) -> Records {
        let keys: BTreeSet<Uuid> = self.files.after(after).take(PAGE_FILES).map(|file| file.key).collect();
        Records {
            index: self.files.changes.index,
            more: keys.len() == PAGE_FILES,
            last: keys.last().map_or_default(|key| key.as_bytes().to_vec()),
            ..self.records(&keys)
        }
    }

    fn records(&self, keys: &BTreeSet<Uuid>) -> Records {
        let mut records = Records::default();
        let completed = self.queue.completed.iter().filter(|(_, key, _)| keys.contains(key));
        let completed = completed.filter(|(_, key, _)| self.files.get(*key).is_some());
        records.rows.extend(completed.map(|(node, key, row)| row.message(*node, *key, RowStatus::Completed)));
        for key in keys {
            let Some(file) = self.files.get(*key) else {
                records.gone.push(key.as_bytes().to_vec());
                continue;
            };
            let open = file.owners.iter().filter_map(|node| Some((node, self.queue.get(node, *key)?)));
            records.rows.extend(open.map(|(node, row)| row.message(node, *key, row.status())));
            records.files.push(file.message());
        }
        records
    }
}
