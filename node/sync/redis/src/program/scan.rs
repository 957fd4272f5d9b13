//! The pages of names that `SCAN`, `KEYS`, `DBSIZE` and `FLUSHDB` read from the home of a partition.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::POSITION_BITS;
use crate::key;

pub(crate) const POSITIONS: u64 = 1 << POSITION_BITS;
/// A page has the names of so many positions.
pub(crate) const PAGE_KEYS: usize = 2048;
/// See [`Scan::window_after`].
const WINDOW_POSITIONS: u64 = POSITIONS / 4;

/// Lists names of a partition in the order of their hashes, so that other changes do not move them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Scan {
    #[prost(uint32, tag = "1")]
    pub space: u32,
    #[prost(uint64, tag = "2")]
    pub from: u64,
    /// Also keys that the home has evicted, but other members may still have.
    #[prost(bool, tag = "3")]
    pub with_lent: bool,
    /// Keys that begin otherwise may be left out.
    #[prost(bytes = "bytes", tag = "4")]
    pub prefix: Bytes,
    /// Asks for [`Page::count`] instead of names.
    #[prost(bool, tag = "5")]
    pub counts: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Page {
    #[prost(string, repeated, tag = "1")]
    pub names: Vec<String>,
    #[prost(uint64, optional, tag = "2")]
    pub next: Option<u64>,
    /// The number of keys that are not in `names`.
    #[prost(uint64, tag = "3")]
    pub count: u64,
}

impl Scan {
    /// Clients hold it as a cursor. Never change it.
    pub fn position(name: &str) -> u64 {
        xxh3_64(name.as_bytes()) >> (64 - POSITION_BITS)
    }

    pub fn page<'a>(&self, names: impl Iterator<Item = &'a str>) -> Page {
        self.merge(&Page::default(), names)
    }

    /// The page for the names that `known` was made from, and `others`. A count includes a name as often as it is given.
    pub fn merge<'a>(&self, known: &Page, others: impl Iterator<Item = &'a str>) -> Page {
        let others = others.filter(|name| self.includes(name));
        if self.counts {
            return Page { count: known.count + others.count() as u64, ..Page::default() };
        }

        let mut first = BTreeMap::<u64, BTreeSet<&str>>::new();
        for name in &known.names {
            first.entry(Self::position(name)).or_default().insert(name.as_str());
        }

        let mut next = known.next;
        for name in others {
            let position = Self::position(name);
            if position >= self.from && next.is_none_or(|next| position < next) {
                first.entry(position).or_default().insert(name);
                if first.len() > PAGE_KEYS {
                    next = first.pop_last().map(|(position, _)| position);
                }
            }
        }
        Page { names: first.into_values().flatten().map(str::to_owned).collect(), next, count: 0 }
    }

    /// Like [`Self::merge`], but reads only what the page needs. `window`: the other names with positions from
    /// [`Self::from`] to `end`, in that order. None if the answer depends on names outside of it.
    pub fn merge_window<'a>(
        &self,
        known: &Page,
        window: impl Iterator<Item = (u64, &'a str)>,
        end: u64,
    ) -> Option<Page> {
        if self.counts {
            return None;
        }

        let known_end = known.next.unwrap_or(POSITIONS);
        let first = self.first_names(window.take_while(|(position, _)| *position < known_end));
        let page = self.merge(known, first.into_iter());
        (page.next.unwrap_or(POSITIONS) <= end).then_some(page)
    }

    /// The positions whose names are worth sorting for the pages after this one. None after the first page, where many
    /// clients stop, and if the window would not have two pages.
    pub fn window_after(&self, page: &Page) -> Option<Range<u64>> {
        let next = page.next?;
        let is_worthwhile = self.from > 0 && next.saturating_sub(self.from) <= WINDOW_POSITIONS / 2;
        is_worthwhile.then(|| next..next + WINDOW_POSITIONS)
    }

    pub(crate) fn listed_space(&self) -> u8 {
        u8::try_from(self.space).unwrap_or(u8::MAX).min(key::SCRIPTS)
    }

    pub(crate) fn includes(&self, name: &str) -> bool {
        key::is_in(self.listed_space(), name) && key::may_begin_with(name, &self.prefix)
    }

    /// The names of the page, and one that shows where the next page begins. `sorted`: by position, from [`Self::from`] on.
    pub(crate) fn first_names<T: AsRef<str>>(&self, sorted: impl Iterator<Item = (u64, T)>) -> Vec<T> {
        let mut names = Vec::new();
        let (mut positions, mut last) = (0, None);
        for (position, name) in sorted.filter(|(_, name)| self.includes(name.as_ref())) {
            names.push(name);
            positions += usize::from(last != Some(position));
            last = Some(position);
            if positions > PAGE_KEYS {
                break;
            }
        }
        names
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::durable::{Command, Put, Table};

    #[test]
    fn pages_have_each_name_that_stays_once() {
        let names: Vec<String> = (0..3 * PAGE_KEYS).map(|number| number.to_string()).collect();
        let (mut from, mut found, mut pages) = (Some(0), Vec::new(), 0);
        while let Some(position) = from {
            let passing: Vec<String> = (0..500).map(|number| format!("-{pages}-{number}")).collect();
            let all = passing.iter().chain(&names).chain(&names[..100]).map(String::as_str);
            let page = Scan { from: position, ..Scan::default() }.page(all);
            found.extend(page.names.iter().filter_map(|name| name.parse::<usize>().ok()));
            (from, pages) = (page.next, pages + 1);
        }
        found.sort_unstable();
        assert_eq!((found, pages), ((0..names.len()).collect(), 4));
    }

    /// Most are text in database 0 or 1, and begin with `a`.
    fn name(seed: u64, number: usize) -> String {
        let [space, kind, ..] = xxh3_64(format!("{seed} {number}").as_bytes()).to_le_bytes();
        let beginning: &[u8] = match kind % 32 {
            0 => b"\xff",
            1 => b"\0a",
            2 => "\u{e4}".as_bytes(),
            3..6 => b"b",
            _ => b"a",
        };
        let key = [beginning, format!("{number}:{seed}").as_bytes()].concat();
        key::name([0, 0, 0, 0, 1, 1, 1, key::SCRIPTS][usize::from(space % 8)], &key).unwrap()
    }

    fn put(table: &mut Table, name: String, value: Option<Vec<u8>>) {
        let revision = table.query(0, &name).revision;
        let put = Put { name, revision, value, bytes_max: u64::MAX, ..Put::default() };
        table.apply(0, Command { open: None, put: Some(put) });
    }

    fn scan() -> impl Strategy<Value = Scan> {
        let prefixes: Vec<&'static [u8]> = vec![b"", b"", b"", b"a", b"a1", b"b", b"c", b"\0", b"\xc3"];
        let space = select(vec![0_u32, 0, 1, 1, 2, 16, 300]);
        let from = prop_oneof![Just(0), 0..POSITIONS / 4, 0..POSITIONS, any::<u64>()];
        (space, from, select(prefixes), prop::bool::weighted(0.2)).prop_map(
            |(space, from, prefix, counts)| Scan {
                space,
                from,
                prefix: Bytes::from_static(prefix),
                counts,
                with_lent: false,
            },
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]

        #[test]
        fn pages_from_sorted_names_equal_those_from_all_names(
            seed in any::<u64>(),
            durable_count in 0..10 * PAGE_KEYS,
            cached in (0..10 * PAGE_KEYS, 0..10 * PAGE_KEYS),
            scans in prop::collection::vec((scan(), 0..2 * POSITIONS), 16),
        ) {
            let (mut table, mut durable) = (Table::default(), BTreeSet::new());
            for number in 0..durable_count {
                put(&mut table, name(seed, number), Some(vec![1]));
                durable.insert(name(seed, number));
            }
            for number in (0..durable_count).step_by(7) {
                let is_deleted = number % 2 == 0;
                put(&mut table, name(seed, number), (!is_deleted).then(|| vec![2]));
                if is_deleted {
                    durable.remove(&name(seed, number));
                }
            }
            let cached: Vec<_> = (cached.0..cached.0 + cached.1).map(|number| name(seed, number)).collect();
            let sorted: BTreeSet<_> = cached.iter().map(|name| (Scan::position(name), name.as_str())).collect();

            for (scan, end) in scans {
                let known = table.keys().page(&scan);
                prop_assert!(known == scan.page(durable.iter().map(String::as_str)), "{scan:?}");

                let expected = scan.page(durable.iter().chain(&cached).map(String::as_str));
                prop_assert!(scan.merge(&known, cached.iter().map(String::as_str)) == expected, "{scan:?}");

                let all: BTreeSet<_> = durable.iter().chain(&cached).filter(|name| scan.includes(name)).collect();
                prop_assert_eq!(table.keys().count_with(&scan, cached.iter().map(String::as_str)), all.len() as u64);

                let window = sorted.iter().copied().filter(|(position, _)| (scan.from..end).contains(position));
                let is_enough = !scan.counts && expected.next.unwrap_or(POSITIONS) <= end;
                prop_assert!(scan.merge_window(&known, window, end) == is_enough.then_some(expected), "{scan:?}");
            }
        }
    }
}
