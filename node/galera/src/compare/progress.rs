//! Which chunk to compare next, and what the results mean. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use super::Findings;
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
    scans: BTreeMap<Table, Scan>,
    /// Tables take turns, so that a large one does not delay the others.
    turns: VecDeque<Table>,
    /// A table is removed only when all its chunks were equal, or it is gone.
    differing: BTreeSet<Table>,
}

#[derive(Debug)]
struct Scan {
    changed: Option<u64>,
    /// None: all chunks were equal.
    after: Option<RowKey>,
    rows: u16,
    /// Checksums that only one member had in each of the last `comparisons`, and whether it was this member.
    suspects: BTreeSet<(u64, bool)>,
    comparisons: u8,
    /// Its next turn, if it has failed or differs.
    retry_at: Instant,
}

impl Progress {
    /// Compares all tables again after the next list.
    pub(super) fn restart(&mut self) {
        self.scans.clear();
        self.turns.clear();
    }

    /// Tables start again after DDL. Those that failed or differ get their next turn.
    pub(super) fn listed(&mut self, tables: Definitions, now: Instant) {
        self.differing.retain(|table| tables.contains_key(table));
        self.scans.retain(|table, scan| scan.changed.is_some() && tables.get(table) == Some(&scan.changed));
        self.turns.retain(|table| tables.contains_key(table));
        let waiting: BTreeSet<Table> = self.turns.iter().cloned().collect();
        for (table, changed) in tables {
            let new = Scan {
                changed,
                after: Some(vec![]),
                rows: FIRST_ROWS,
                retry_at: now,
                suspects: [].into(),
                comparisons: 0,
            };
            let scan = self.scans.entry(table.clone()).or_insert(new);
            if scan.after.is_some() && scan.retry_at <= now && !waiting.contains(&table) {
                self.turns.push_back(table);
            }
        }
    }

    pub(super) fn take_turn(&mut self) -> Option<ChunkRequest> {
        let table = self.turns.pop_front()?;
        let scan = self.scans.get(&table)?;
        Some(ChunkRequest { after: scan.after.clone()?, rows: scan.rows, table })
    }

    /// `chunks`: of this member and the other one. None if one could not be read.
    pub(super) fn compared(&mut self, table: Table, chunks: Option<[Chunk; 2]>, retry_at: Instant) {
        let Some(scan) = self.scans.get_mut(&table) else { return };
        scan.retry_at = retry_at;
        let Some([own, other]) = chunks else {
            // The rows may be too large for one statement's time.
            (scan.rows, scan.comparisons) = (scan.rows.div_ceil(4), 0);
            return;
        };
        let unequal = own.checksums.symmetric_difference(&other.checksums);
        let suspects = unequal.map(|checksum| (*checksum, own.checksums.contains(checksum)));
        scan.suspects = suspects.filter(|it| scan.comparisons == 0 || scan.suspects.contains(it)).collect();
        if scan.suspects.is_empty() {
            // Rows can differ in another way after a repair, so that chunk is compared once more.
            if scan.comparisons < CONFIRMATIONS {
                (scan.after, scan.rows) = (own.last, ROWS_MAX.min(2 * scan.rows));
            }
            scan.comparisons = 0;
        } else {
            scan.comparisons = CONFIRMATIONS.min(scan.comparisons + 1);
        }
        if scan.comparisons == CONFIRMATIONS {
            self.differing.insert(table);
        } else if scan.after.is_none() {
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

    pub(super) fn findings(&self) -> Findings {
        Findings {
            differing: self.differing.iter().take(NAMES_MAX).map(Table::to_string).collect(),
            unverified: Some(self.scans.values().filter(|scan| scan.after.is_some()).count()),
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
            let chunks = read().map(|rows| Chunk { checksums: rows.into(), last: None });
            progress.compared(request.table, Some(chunks), Instant::now());
        }
        (progress.findings().differing.len(), progress.findings().unverified)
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
    fn a_difference_stays_until_the_table_was_equal() {
        let mut progress = Progress::default();
        progress.listed(defined_at(1), Instant::now());
        assert_eq!(compare(&mut progress, || [[1, 2], [1, 3]]), (1, Some(1)));
        progress.listed(defined_at(1), Instant::now());
        assert_eq!(compare(&mut progress, || [[1, 4], [1, 5]]), (1, Some(1)));
        progress.restart();
        progress.listed(defined_at(2), Instant::now());
        let table = progress.take_turn().unwrap().table;
        let later = Instant::now() + std::time::Duration::from_hours(1);
        progress.compared(table, None, later);
        progress.listed(defined_at(2), Instant::now());
        assert_eq!(progress.take_turn(), None, "it is too early to try again");
        assert_eq!(progress.findings().differing, ["shop.items"]);
        progress.listed(defined_at(2), later);
        assert_eq!(compare(&mut progress, || [[1, 2]; 2]), (0, Some(0)));
        progress.listed(defined_at(2), Instant::now());
        assert_eq!(progress.take_turn(), None, "it was not changed");
    }
}
