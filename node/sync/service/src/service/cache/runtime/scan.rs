//! Lists or counts the keys of a partition at its home, for commands such as `SCAN`.
//!
//! The keys are in three places: the log, the home's memory, and lines that the home has *lent* to members.

use bytes::Bytes;
use prost::Message as _;
use quartet_cache::Cache;
use quartet_cache::job::{Change, Done};
use quartet_redis::program::{Page, Scan};

use super::{Runtime, clock};

impl Runtime {
    /// The result of a job that scans. None while the durable keys are not known.
    pub(super) fn scan(&self, cache: &mut Cache, partition: u32, scan: &Scan) -> Option<Done> {
        let answer = self.encoded_page(cache, partition, scan)?;
        Some(Done { value: None, change: Change::None, existed: false, answer, shared: Vec::new() })
    }

    fn encoded_page(&self, cache: &mut Cache, partition: u32, scan: &Scan) -> Option<Bytes> {
        let durable = self.0.log.keys(partition)?;
        let now = clock::now();
        let lent = cache.lent_keys(partition).take_while(|_| scan.with_lent);
        if scan.counts {
            let count = durable.count_with(scan, cache.stored_keys(now, partition).chain(lent));
            return Some(Page { count, ..Page::default() }.encode_to_vec().into());
        }

        let known = scan.merge(&durable.page(scan), lent);
        let from_window = cache
            .sorted_keys(now, partition, scan.from)
            .and_then(|(window, end)| scan.merge_window(&known, window, end));
        if let Some(page) = from_window {
            return Some(page.encode_to_vec().into());
        }

        // Without a sorted window, a page goes through all keys in memory. A long scan gets a window for its next pages.
        let page = scan.merge(&known, cache.stored_keys(now, partition));
        if let Some(positions) = scan.window_after(&page) {
            cache.sort_keys(now, partition, positions, Scan::position);
        }
        Some(page.encode_to_vec().into())
    }
}
