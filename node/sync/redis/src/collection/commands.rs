//! What the commands for collections have in common.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;

use super::{Collection, Edit, Elements, Pair, packed_bytes};
use crate::operation::{Slot, number};
use crate::program::{Filter, cursor};
use crate::{REPLY_BYTES_MAX, Reply, key};

const REPEATED_PICKS_MAX: u64 = 1 << 16;
/// A page of a scan goes through so many pairs, unless the command has a `COUNT`.
const PAGE_PAIRS: usize = 100;
/// Limits for a page, whatever its `COUNT`.
const PAGE_PAIRS_MAX: usize = 1 << 15;
const PAGE_BYTES_MAX: usize = 1 << 20;

impl Slot {
    /// Removes fields or members, and replies how many of them existed.
    pub(crate) fn remove_names(&mut self, kind: Collection, names: &[Bytes]) -> Result<Reply, Reply> {
        let elements = self.collection(kind)?;
        let items = elements.get_all(names.iter().map(|name| &**name));

        let mut removed = HashSet::new();
        let mut edit = Edit::default();
        for (name, item) in names.iter().zip(items) {
            if item.is_some() && removed.insert(&**name) {
                edit.remove(name);
            }
        }
        self.change(elements, &edit)?;
        Ok(Reply::count(removed.len()))
    }

    /// `pairs` are different ones of `elements`.
    pub(crate) fn remove_pairs<'a>(
        &mut self,
        elements: &Elements,
        pairs: impl IntoIterator<Item = Pair<'a>>,
    ) -> Result<(), Reply> {
        let mut edit = Edit::default();
        for (name, _) in pairs {
            edit.remove(name);
        }
        self.change(elements.clone(), &edit)
    }

    /// Answers `HSCAN` and its like. `second` gives the reply for the second item of a pair, if it has one.
    pub(crate) fn scan_pairs(
        &self,
        kind: Collection,
        arguments: &[Bytes],
        second: fn(&[u8]) -> Option<Reply>,
    ) -> Result<Reply, Reply> {
        let (from, options) = arguments.split_first().ok_or_else(Reply::syntax_error)?;
        let from = cursor(from)?;
        let elements = self.collection(kind)?;
        let options = if elements.len() == 0 { &[] } else { options };
        let pattern = Filter::parse(options, false)?.pattern;

        let (pairs, next) = match &self.large {
            Some(large) => page(large, from, page_pairs(options)),
            None => (elements.iter().collect(), 0),
        };
        let found = pairs.into_iter().filter(|(name, _)| key::matches(&pattern, name));
        let items = found.flat_map(|(name, item)| [Some(bulk(name)), second(item)]).flatten();
        Ok(Reply::array([Reply::bulk(next.to_string()), Reply::array(items)]))
    }

    /// Answers `HRANDFIELD` and its like. With `option`, the reply has the second items too.
    pub(crate) fn random_pairs(
        &self,
        kind: Collection,
        arguments: &[Bytes],
        option: &[u8],
        second: fn(&[u8]) -> Reply,
    ) -> Result<Reply, Reply> {
        let count = arguments.first().map_or(Ok(1), |count| number(count))?;
        if arguments.len() > 2 || arguments.get(1).is_some_and(|given| !given.eq_ignore_ascii_case(option)) {
            return Err(Reply::syntax_error());
        }

        let elements = self.collection(kind)?;
        let mut picks = pick(&elements, count)?.into_iter();
        Ok(match arguments {
            [] => picks.next().map_or(Reply::NIL, |(name, _)| bulk(name)),
            [_] => Reply::Array(limited(picks.map(|(name, _)| bulk(name)))?),
            _ => Reply::Pairs(limited(picks.flat_map(|(name, item)| [bulk(name), second(item)]))?),
        })
    }
}

pub(crate) fn bulk(item: &[u8]) -> Reply {
    Reply::Bulk(Bytes::copy_from_slice(item))
}

/// Collects the items of a reply, and stops as soon as they are too large.
pub(crate) fn limited<T: FromIterator<Reply>>(items: impl Iterator<Item = Reply>) -> Result<T, Reply> {
    let mut bytes = 0;
    let counted = items.map(|item| {
        bytes += item.size_bytes();
        if bytes > REPLY_BYTES_MAX { Err(Reply::too_large()) } else { Ok(item) }
    });
    counted.collect()
}

/// Random pairs. With a negative count, they may repeat.
pub(crate) fn pick(elements: &Elements, count: i64) -> Result<Vec<Pair<'_>>, Reply> {
    let len = elements.len();
    let random = RandomState::new();
    let below = |end: usize, draw: u64| usize::try_from(random.hash_one(draw).checked_rem(end as u64)?).ok();

    let ranks: Vec<usize> = match usize::try_from(count).map(|count| count.min(len)) {
        Ok(count) if count > REPLY_BYTES_MAX / size_of::<Reply>() => return Err(Reply::too_large()),
        Ok(count) => {
            // Floyd's algorithm for a sample without repetition.
            let mut ranks = HashSet::with_capacity(count);
            for last in len - count..len {
                if !ranks.insert(below(last + 1, last as u64).unwrap_or(last)) {
                    ranks.insert(last);
                }
            }
            ranks.into_iter().collect()
        }
        Err(_) if count.unsigned_abs() > REPEATED_PICKS_MAX => {
            return Err(Reply::error(format!("the count must be at least -{REPEATED_PICKS_MAX}")));
        }
        Err(_) => (0..count.unsigned_abs()).filter_map(|draw| below(len, draw)).collect(),
    };

    if elements.is_large() {
        return Ok(ranks.into_iter().filter_map(|rank| elements.iter_from(rank).next()).collect());
    }
    let all: Vec<_> = elements.iter().collect();
    Ok(ranks.into_iter().map(|rank| all[rank]).collect())
}

/// The optional count of `SPOP`, `LPOP` and their like.
pub(crate) fn pop_count(arguments: &[Bytes]) -> Result<i64, Reply> {
    match arguments {
        [] => Ok(1),
        [count] => number(count)
            .ok()
            .filter(|count| *count >= 0)
            .ok_or_else(|| Reply::error("value is out of range, must be positive")),
        _ => Err(Reply::syntax_error()),
    }
}

/// The options must be valid.
fn page_pairs(options: &[Bytes]) -> usize {
    let given = options.as_chunks::<2>().0.iter().rfind(|[option, _]| option.eq_ignore_ascii_case(b"count"));
    let given = given.and_then(|[_, count]| usize::try_from(number(count).ok()?).ok());
    given.unwrap_or(PAGE_PAIRS).min(PAGE_PAIRS_MAX)
}

/// Also returns the next cursor, or 0 at the end. Pairs with the same position are on the same page.
fn page(large: &Elements, from: u64, count: usize) -> (Vec<Pair<'_>>, u64) {
    let mut pairs = Vec::new();
    let mut bytes = 0;
    let mut last_position = None;
    for (position, pair) in large.iter_from_position(from) {
        let is_full = pairs.len() >= count || bytes >= PAGE_BYTES_MAX;
        if is_full && last_position != Some(position) {
            return (pairs, position);
        }
        pairs.push(pair);
        bytes += packed_bytes(pair);
        last_position = Some(position);
    }
    (pairs, 0)
}
