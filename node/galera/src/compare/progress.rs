//! Which chunk to compare next, and what the results mean. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Compared;
use super::chunk::{Chunk, ChunkRequest, Definitions, ROWS_MAX, RowKey, Table};

/// The members read at different moments, in random order. So a row that clients change is seen only by the same
/// member in at most every second comparison. After this many in a row, the members differ.
const CONFIRMATIONS: u8 = 32;
const PROBABLE: u8 = 3;
/// Chunks start small: DDL usually affects all rows, and rows can be large.
const FIRST_ROWS: u16 = 50;
const NAMES_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The last full copies of both members. The scans hold only for these.
    copies: [Uuid; 2],
    /// The tables have been listed since the last full copy.
    is_listed: bool,
    scans: BTreeMap<Table, Scan>,
    /// Tables take turns, so that a large one does not delay the others.
    turns: VecDeque<Table>,
    /// A table is removed only when all its chunks were equal, or it is gone.
    differing: BTreeSet<Table>,
}

/// The part of the [`Progress`] that survives a restart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Saved {
    copies: [Uuid; 2],
    cursors: Vec<(Table, Cursor)>,
    differing: BTreeSet<Table>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Cursor {
    /// The time of the table's last DDL.
    changed: Option<u64>,
    /// The last row that was equal. None: all chunks were equal.
    after: Option<RowKey>,
    /// DDL has changed the table, or it has differed. Other tables wait for it.
    has_priority: bool,
}

#[derive(Debug)]
struct Scan {
    cursor: Cursor,
    rows: u16,
    /// Checksums that only one member had in each of the last `comparisons`, and whether it was this member.
    suspects: BTreeSet<(u64, bool)>,
    comparisons: u8,
    /// The table's next turn, if it has failed or differs.
    retry_at: Option<Instant>,
}

impl Scan {
    fn new(cursor: Cursor) -> Self {
        Self { cursor, rows: FIRST_ROWS, suspects: BTreeSet::new(), comparisons: 0, retry_at: None }
    }
}

impl Progress {
    pub(super) fn resume(Saved { copies, cursors, differing }: Saved) -> Self {
        let is_listed = !cursors.is_empty();
        let scans = cursors.into_iter().map(|(table, cursor)| (table, Scan::new(cursor))).collect();
        Self { copies, is_listed, scans, turns: VecDeque::new(), differing }
    }

    pub(super) fn to_saved(&self) -> Saved {
        let cursors = self.scans.iter().map(|(table, scan)| (table.clone(), scan.cursor.clone())).collect();
        Saved { copies: self.copies, cursors, differing: self.differing.clone() }
    }

    /// After a full copy to either member, all tables are compared again.
    pub(super) fn set_copies(&mut self, copies: [Uuid; 2]) {
        if copies != self.copies {
            *self = Self { copies, differing: std::mem::take(&mut self.differing), ..Self::default() };
        }
    }

    /// Tables start again after DDL. Those that failed or differ get their next turn.
    pub(super) fn listed(&mut self, tables: Definitions, now: Instant) {
        self.differing.retain(|table| tables.contains_key(table));
        self.scans.retain(|table, Scan { cursor, .. }| {
            cursor.changed.is_some() && tables.get(table) == Some(&cursor.changed)
        });
        self.turns.retain(|table| tables.contains_key(table));
        let waiting: BTreeSet<Table> = self.turns.iter().cloned().collect();
        for (table, changed) in tables {
            let has_priority = self.is_listed || self.differing.contains(&table);
            let new = Scan::new(Cursor { changed, after: Some(vec![]), has_priority });
            let scan = self.scans.entry(table.clone()).or_insert(new);
            if scan.cursor.after.is_some() && scan.retry_at <= Some(now) && !waiting.contains(&table) {
                self.turns.push_back(table);
            }
        }
        self.is_listed = true;
    }

    pub(super) fn take_turn(&mut self) -> Option<ChunkRequest> {
        let has_priority = |table: &Table| self.scans.get(table).is_some_and(|scan| scan.cursor.has_priority);
        let next = self.turns.iter().position(has_priority).unwrap_or(0);
        let table = self.turns.remove(next)?;
        let scan = self.scans.get(&table)?;
        Some(ChunkRequest { after: scan.cursor.after.clone()?, rows: scan.rows, table })
    }

    /// `chunks`: this member's and the other one's. None if one could not be read.
    pub(super) fn compared(&mut self, table: Table, chunks: Option<[Chunk; 2]>, retry_at: Instant) {
        let Some(scan) = self.scans.get_mut(&table) else { return };
        scan.retry_at = Some(retry_at);
        let Some([mut own, mut other]) = chunks else {
            // The rows may be too large for one statement's time.
            (scan.rows, scan.comparisons) = (scan.rows.div_ceil(4), 0);
            return;
        };
        if let Some((ours, theirs)) = own.definition.zip(other.definition)
            && ours.server == theirs.server
        {
            own.checksums.insert(ours.checksum);
            other.checksums.insert(theirs.checksum);
        }
        let unequal = own.checksums.symmetric_difference(&other.checksums);
        let suspects = unequal.map(|checksum| (*checksum, own.checksums.contains(checksum)));
        scan.suspects = suspects.filter(|it| scan.comparisons == 0 || scan.suspects.contains(it)).collect();
        if scan.suspects.is_empty() {
            // Rows can differ in another way after a repair, so that chunk is compared once more.
            if scan.comparisons < CONFIRMATIONS {
                (scan.cursor.after, scan.rows) = (own.last, ROWS_MAX.min(2 * scan.rows));
            }
            scan.comparisons = 0;
        } else {
            scan.comparisons = CONFIRMATIONS.min(scan.comparisons + 1);
        }
        if scan.comparisons == CONFIRMATIONS {
            self.differing.insert(table);
        } else if scan.cursor.after.is_none() {
            self.differing.remove(&table);
        } else if self.is_urgent(&table) {
            self.turns.push_front(table);
        } else {
            self.turns.push_back(table);
        }
    }

    /// Whether this table probably differs, and is not reported yet.
    pub(super) fn is_urgent(&self, table: &Table) -> bool {
        self.scans.get(table).is_some_and(|scan| scan.comparisons >= PROBABLE)
            && !self.differing.contains(table)
    }

    pub(super) fn result(&self) -> Compared {
        Compared {
            differing: self.differing.iter().take(NAMES_MAX).map(Table::to_string).collect(),
            unverified: self
                .is_listed
                .then(|| self.scans.values().filter(|scan| scan.cursor.after.is_some()).count()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defined_at(changed: u64) -> Definitions {
        [(Table { database: "shop".into(), name: "items".into() }, Some(changed))].into()
    }

    /// Takes all turns. `read`: the rows of both members.
    fn compare(progress: &mut Progress, mut read: impl FnMut() -> [[u64; 2]; 2]) -> (usize, Option<usize>) {
        while let Some(request) = progress.take_turn() {
            let chunks = read().map(|rows| Chunk { checksums: rows.into(), ..Chunk::default() });
            progress.compared(request.table, Some(chunks), Instant::now());
        }
        (progress.result().differing.len(), progress.result().unverified)
    }

    #[test]
    fn a_row_that_changes_between_all_reads_neither_is_a_difference_nor_hides_one() {
        let (mut progress, mut random) = (Progress::default(), fastrand::Rng::with_seed(1));
        for changed in 0..2000 {
            progress.listed(defined_at(changed), Instant::now());
            let differs = random.bool();
            let found = compare(&mut progress, || {
                let flag = random.u64(..2);
                [[flag, 7], [1 - flag, 7 + u64::from(differs)]]
            });
            assert_eq!(found, (differs.into(), Some(differs.into())));
        }
    }

    #[test]
    fn a_restart_continues_with_changed_tables_first_and_a_full_copy_starts_again() {
        let mut progress = Progress::default();
        let turn = |progress: &mut Progress, changed| {
            let mut tables = defined_at(changed);
            tables.insert(Table { database: "shop".into(), name: "archive".into() }, Some(1));
            progress.listed(tables, Instant::now());
            let ChunkRequest { table, after, .. } = progress.take_turn().unwrap();
            let row = after.first().map_or(0, |key| key[0]);
            let chunk = || Chunk { last: (row < 2).then(|| vec![vec![row + 1]]), ..Chunk::default() };
            progress.compared(table.clone(), Some([chunk(), chunk()]), Instant::now());
            let file = serde_json::to_vec(&progress.to_saved()).unwrap();
            *progress = Progress::resume(serde_json::from_slice(&file).unwrap());
            format!("{} {row}", table.name)
        };
        let turns = [1, 2, 2, 2, 2].map(|changed| turn(&mut progress, changed));
        assert_eq!(turns, ["archive 0", "items 0", "items 1", "items 2", "archive 1"]);
        progress.set_copies([Uuid::nil(), Uuid::max()]);
        assert_eq!(turn(&mut progress, 2), "archive 0");
    }

    #[test]
    fn a_difference_stays_until_the_table_was_equal() {
        let mut progress = Progress::default();
        progress.listed(defined_at(1), Instant::now());
        assert_eq!(compare(&mut progress, || [[1, 2], [1, 3]]), (1, Some(1)));
        progress.listed(defined_at(1), Instant::now());
        assert_eq!(compare(&mut progress, || [[1, 4], [1, 5]]), (1, Some(1)));
        progress.set_copies([Uuid::max(); 2]);
        progress.listed(defined_at(2), Instant::now());
        let table = progress.take_turn().unwrap().table;
        let later = Instant::now() + std::time::Duration::from_hours(1);
        progress.compared(table, None, later);
        progress.listed(defined_at(2), Instant::now());
        assert_eq!(progress.take_turn(), None, "it is too early to try again");
        assert_eq!(progress.result().differing, ["shop.items"]);
        progress.listed(defined_at(2), later);
        assert_eq!(compare(&mut progress, || [[1, 2]; 2]), (0, Some(0)));
        progress.listed(defined_at(2), Instant::now());
        assert_eq!(progress.take_turn(), None, "it was not changed");
    }
}
