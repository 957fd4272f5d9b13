//! The commands for one list. Those that may have several keys are in [`pops`].
//!
//! A list is a [collection](crate::collection) whose names are *positions*: big-endian numbers in the order of the list. The
//! first element gets the middle of the range, and a push takes the number next to its end. So a push or a pop changes one pair,
//! however long the list is. Removed elements leave gaps, which do not matter, because commands find elements by rank.

pub mod pops;

use std::ops::Range;

use bytes::Bytes;

use crate::Reply;
use crate::collection::Collection::List;
use crate::collection::{Edit, Elements, Pair, bulk, limited, pop_count};
use crate::command::{lowercase, wrong_count};
use crate::operation::{Slot, number};

pub(crate) const COMMANDS: [&str; 13] = [
    "lpush", "rpush", "lpushx", "rpushx", "lpop", "rpop", "llen", "lindex", "lset", "lrange", "ltrim",
    "lrem", "lpos",
];
const FIRST_POSITION: u64 = 1 << 63;
/// A search from the tail reads so many elements at a time.
const CHUNK_ELEMENTS: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Left,
    Right,
}

impl End {
    /// The end that a command such as `LPUSH` or `RPOP` uses.
    fn of_command(name: &str) -> Self {
        if name.starts_with('l') { Self::Left } else { Self::Right }
    }
}

impl Slot {
    pub(crate) fn apply_to_list(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
        Ok(match (name, arguments) {
            ("lpushx" | "rpushx", _) if self.value.is_none() => Reply::Integer(0),
            ("lpush" | "rpush" | "lpushx" | "rpushx", elements) => {
                let length = self.push(End::of_command(name), elements)?;
                self.is_pushed = true;
                Reply::count(length)
            }
            ("lpop" | "rpop", [] | [_]) => self.pop(End::of_command(name), arguments)?,
            ("llen", []) => Reply::count(self.collection(List)?.len()),
            ("lindex", [_]) if self.value.is_none() => Reply::NIL,
            ("lindex", [index]) => {
                let list = self.collection(List)?;
                at_index(&list, number(index)?).map_or(Reply::NIL, |(_, element)| bulk(element))
            }
            ("lset", [index, element]) => self.set_element(index, element).map(|()| Reply::ok())?,
            ("lrange", [start, stop]) => {
                let (list, ranks) = self.list_range(start, stop)?;
                Reply::Array(limited(within(&list, ranks).map(|(_, element)| bulk(element)))?)
            }
            ("ltrim", [start, stop]) => {
                let (list, kept) = self.list_range(start, stop)?;
                self.remove_pairs(&list, within(&list, 0..kept.start).chain(list.iter_from(kept.end)))?;
                Reply::ok()
            }
            ("lrem", [count, element]) => Reply::count(self.remove_equal(number(count)?, element)?),
            ("lpos", [element, options @ ..]) => self.find_equal(element, options)?,
            _ => return Err(wrong_count(name)),
        })
    }

    /// Returns the new length.
    pub(crate) fn push(&mut self, end: End, elements: &[Bytes]) -> Result<usize, Reply> {
        let list = self.collection(List)?;
        let outermost = at_index(&list, if end == End::Left { 0 } else { -1 });
        let mut position =
            outermost.and_then(|(name, _)| name.try_into().ok()).map_or(FIRST_POSITION, u64::from_be_bytes);

        let mut edit = Edit::default();
        for element in elements {
            // The range lasts for 2^63 pushes to a list that is never empty.
            position = if end == End::Left { position.wrapping_sub(1) } else { position.wrapping_add(1) };
            edit.set(&position.to_be_bytes(), element);
        }

        let length = list.len() + elements.len();
        self.change(list, &edit)?;
        self.added_elements += elements.len();
        Ok(length)
    }

    /// `count`: the optional argument of `LPOP` and `RPOP`.
    fn pop(&mut self, end: End, count: &[Bytes]) -> Result<Reply, Reply> {
        let wanted = usize::try_from(pop_count(count)?).unwrap_or(usize::MAX);
        let list = self.collection(List)?;
        if list.len() == 0 {
            return Ok(if count.is_empty() { Reply::NIL } else { Reply::nil_array() });
        }

        let popped: Vec<_> = from_end(&list, end, wanted).take(wanted).collect();
        let mut elements: Vec<_> = limited(popped.iter().map(|(_, element)| bulk(element)))?;
        self.remove_pairs(&list, popped)?;
        Ok(if count.is_empty() { elements.pop().unwrap_or(Reply::NIL) } else { Reply::array(elements) })
    }

    fn set_element(&mut self, index: &[u8], element: &[u8]) -> Result<(), Reply> {
        if self.value.is_none() {
            return Err(Reply::error("no such key"));
        }
        let list = self.collection(List)?;
        let (name, _) = at_index(&list, number(index)?).ok_or_else(|| Reply::error("index out of range"))?;

        let mut edit = Edit::default();
        edit.set(name, element);
        self.change(list, &edit)
    }

    /// The list, and the ranks from the index `start` to `stop`, which is included.
    fn list_range(&self, start: &[u8], stop: &[u8]) -> Result<(Elements, Range<usize>), Reply> {
        let start = number(start)?;
        let stop = number(stop)?;
        let list = self.collection(List)?;

        let start = rank_of(&list, start).unwrap_or(0).min(list.len());
        let end = rank_of(&list, stop).map_or(0, |rank| rank.saturating_add(1)).clamp(start, list.len());
        Ok((list, start..end))
    }

    /// `LREM`: a negative count begins at the tail, and 0 removes all. Returns how many it has removed.
    fn remove_equal(&mut self, count: i64, wanted: &[u8]) -> Result<usize, Reply> {
        let list = self.collection(List)?;
        let end = if count < 0 { End::Right } else { End::Left };
        let equal = from_end(&list, end, CHUNK_ELEMENTS).filter(|(_, element)| *element == wanted);

        let removed: Vec<_> = equal.take(all_if_zero(count)).collect();
        let count = removed.len();
        self.remove_pairs(&list, removed)?;
        Ok(count)
    }

    /// `LPOS`.
    fn find_equal(&self, wanted: &[u8], options: &[Bytes]) -> Result<Reply, Reply> {
        let Search { rank, count, searched_max } = Search::parse(options)?;
        let list = self.collection(List)?;
        let end = if rank < 0 { End::Right } else { End::Left };

        let searched = from_end(&list, end, CHUNK_ELEMENTS).take(all_if_zero(searched_max)).enumerate();
        let equal = searched.filter(|(_, (_, element))| *element == wanted).skip(all_if_zero(rank) - 1);
        let mut indexes = equal.map(|(at, _)| Reply::count(if rank < 0 { list.len() - 1 - at } else { at }));
        Ok(match count {
            None => indexes.next().unwrap_or(Reply::NIL),
            Some(count) => Reply::Array(limited(indexes.take(all_if_zero(count)))?),
        })
    }
}

/// The options of `LPOS`.
struct Search {
    rank: i64,
    count: Option<i64>,
    searched_max: i64,
}

impl Search {
    fn parse(options: &[Bytes]) -> Result<Self, Reply> {
        let mut search = Self { rank: 1, count: None, searched_max: 0 };
        for option in options.chunks(2) {
            let [name, value] = option else { return Err(Reply::syntax_error()) };
            let not_negative = |name: &str| {
                let value = number(value).ok().filter(|value| *value >= 0);
                value.ok_or_else(|| Reply::error(format!("{name} can't be negative")))
            };
            match lowercase(name).as_str() {
                "rank" => search.rank = number(value)?,
                "count" => search.count = Some(not_negative("COUNT")?),
                "maxlen" => search.searched_max = not_negative("MAXLEN")?,
                _ => return Err(Reply::syntax_error()),
            }
            if search.rank == 0 {
                return Err(Reply::error(
                    "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to \
                     start from the end of the list",
                ));
            }
        }
        Ok(search)
    }
}

/// A negative index counts from the tail. None if that leads before the head.
fn rank_of(list: &Elements, index: i64) -> Option<usize> {
    let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    if index < 0 { list.len().checked_sub(distance) } else { Some(distance) }
}

fn at_index(list: &Elements, index: i64) -> Option<Pair<'_>> {
    list.iter_from(rank_of(list, index)?).next()
}

fn within(list: &Elements, ranks: Range<usize>) -> impl Iterator<Item = Pair<'_>> {
    list.iter_from(ranks.start).take(ranks.len())
}

/// All pairs, beginning at this end. Elements can only be read forward, so the tail is read in chunks of about `expected`.
fn from_end(list: &Elements, end: End, expected: usize) -> Box<dyn Iterator<Item = Pair<'_>> + '_> {
    if end == End::Left {
        return Box::new(list.iter());
    }
    let chunk = expected.clamp(1, CHUNK_ELEMENTS);
    let chunk_ends = (1..=list.len()).rev().step_by(chunk);
    Box::new(chunk_ends.flat_map(move |end| {
        within(list, end.saturating_sub(chunk)..end).collect::<Vec<_>>().into_iter().rev()
    }))
}

/// The size of a count for which 0 means no limit.
fn all_if_zero(count: i64) -> usize {
    usize::try_from(count.unsigned_abs()).ok().filter(|count| *count > 0).unwrap_or(usize::MAX)
}
