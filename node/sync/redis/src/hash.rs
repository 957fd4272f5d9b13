//! Hashes. To the cache and the log, a hash is a value like any other: a mark, and then its fields and their values in
//! the order of insertion, each after its length. No string may begin with the mark. Never change this format.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;

use crate::command::wrong_count;
use crate::float::Float;
use crate::operation::{Slot, flag, number, sum};
use crate::program::{Filter, cursor};
use crate::{Reply, key};

/// Random bytes that are not UTF-8.
const MARK: &[u8; 16] = b"\xff\xd3\xa8\xca\xdc\x91\xd5\xfc\xe7\xc1\xaf\xb1\xc5\xbb\x87\xe7";
const PICKS_MAX: u64 = 1 << 16;

type Pair<'a> = (&'a [u8], &'a [u8]);

pub fn is_hash(value: &[u8]) -> bool {
    value.starts_with(MARK)
}

/// Nothing for a string.
pub(crate) fn pairs(value: &[u8]) -> impl Iterator<Item = Pair<'_>> {
    let mut rest = value.strip_prefix(MARK).unwrap_or_default();
    let mut next = move || {
        let (length, after) = rest.split_first_chunk()?;
        let item;
        (item, rest) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        Some(item)
    };
    std::iter::from_fn(move || Some((next()?, next()?)))
}

fn get<'a>(hash: &'a [u8], field: &[u8]) -> Option<&'a [u8]> {
    pairs(hash).find(|(name, _)| *name == field).map(|(_, value)| value)
}

impl Slot {
    pub(crate) fn apply_to_hash(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
        Ok(match (name, arguments) {
            ("hset" | "hmset", _) => {
                let (given, []) = arguments.as_chunks() else { return Err(wrong_count(name)) };
                let added = self.set_fields(given)?;
                if name == "hset" { Reply::count(added) } else { Reply::ok() }
            }
            ("hsetnx", [field, value]) => {
                let is_new = get(&self.hash()?, field).is_none();
                if is_new {
                    self.set_fields(&[[field.clone(), value.clone()]])?;
                    self.becomes_durable = true;
                }
                flag(is_new)
            }
            ("hdel", _) => {
                let (hash, fields) = (self.hash()?, arguments.iter().map(|it| &**it).collect::<HashSet<_>>());
                let (gone, kept): (Vec<_>, Vec<_>) =
                    pairs(&hash).partition(|(field, _)| fields.contains(field));
                if !gone.is_empty() {
                    self.store_pairs(&kept)?;
                }
                Reply::count(gone.len())
            }
            ("hincrby", [field, amount]) => {
                let amount = number(amount)?;
                let before = get(&self.hash()?, field).map_or(Ok(0), number);
                let sum = sum(before.map_err(|_| Reply::error("hash value is not an integer"))?, amount)?;
                self.set_fields(&[[field.clone(), sum.to_string().into()]])?;
                Reply::Integer(sum)
            }
            ("hincrbyfloat", [field, amount]) => {
                let amount = Float::parse(amount)?;
                if amount.rounded.is_infinite() {
                    return Err(Reply::error("value is NaN or Infinity"));
                }
                let before = Float::parse(get(&self.hash()?, field).unwrap_or(b"0"));
                let sum = before.map_err(|_| Reply::error("hash value is not a float"))?.plus(amount)?;
                self.set_fields(&[[field.clone(), sum.clone()]])?;
                Reply::Bulk(sum)
            }
            ("hrandfield", _) => self.pick_fields(arguments)?,
            ("hscan", [position, options @ ..]) => {
                cursor(position).and_then(|_| read(&self.hash()?, name, options))?
            }
            _ => read(&self.hash()?, name, arguments)?,
        })
    }

    /// Empty if there is no value.
    fn hash(&self) -> Result<Bytes, Reply> {
        match &self.value {
            Some(value) if !is_hash(value) => Err(Reply::wrong_type()),
            value => Ok(value.clone().unwrap_or_default()),
        }
    }

    /// Returns how many are new.
    fn set_fields(&mut self, given: &[[Bytes; 2]]) -> Result<usize, Reply> {
        let hash = self.hash()?;
        let mut new: HashMap<&[u8], &[u8]> =
            given.iter().map(|[field, value]| (&**field, &**value)).collect();
        let mut all: Vec<_> =
            pairs(&hash).map(|(field, old)| (field, new.remove(field).unwrap_or(old))).collect();
        let added = new.len();
        all.extend(given.iter().filter_map(|[field, _]| new.remove_entry(&**field)));
        self.store_pairs(&all).map(|()| added)
    }

    fn store_pairs(&mut self, pairs: &[Pair]) -> Result<(), Reply> {
        if pairs.is_empty() {
            self.set_ttl(Some(0));
            return Ok(());
        }
        let items = pairs.iter().flat_map(|(field, value)| [field, value]);
        let mut hash =
            Vec::with_capacity(MARK.len() + items.clone().map(|item| 4 + item.len()).sum::<usize>());
        hash.extend_from_slice(MARK);
        for item in items {
            hash.extend_from_slice(&u32::try_from(item.len()).unwrap_or(u32::MAX).to_le_bytes());
            hash.extend_from_slice(item);
        }
        self.store(hash.into())
    }

    fn pick_fields(&self, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let count = arguments.first().map_or(Ok(1), |count| number(count))?;
        let items = match arguments {
            [] | [_] => 1,
            [_, option] if option.eq_ignore_ascii_case(b"withvalues") => 2,
            _ => return Err(Reply::syntax_error()),
        };
        let (hash, random) = (self.hash()?, RandomState::new());
        let mut picks: Vec<_> = pairs(&hash).collect();
        if let Ok(count) = usize::try_from(count) {
            picks.sort_by_cached_key(|(field, _)| random.hash_one(field));
            picks.truncate(count);
        } else if count.unsigned_abs() <= PICKS_MAX {
            let pick = |at| {
                picks
                    .get(usize::try_from(random.hash_one(at).checked_rem(picks.len() as u64)?).ok()?)
                    .copied()
            };
            picks = (count..0).filter_map(pick).collect();
        } else {
            return Err(Reply::error(format!("the count must be at least -{PICKS_MAX}")));
        }
        let picks = picks.into_iter().flat_map(|(field, value)| [field, value].into_iter().take(items));
        let mut picks = picks.map(|item| Reply::Bulk(hash.slice_ref(item)));
        Ok(match arguments {
            [] => picks.next().unwrap_or(Reply::NIL),
            [_] => Reply::array(picks),
            _ => Reply::Pairs(picks.collect()),
        })
    }
}

fn read(hash: &Bytes, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
    let bulk = |item: &[u8]| Reply::Bulk(hash.slice_ref(item));
    let both = |(field, value): Pair| [bulk(field), bulk(value)];
    Ok(match (name, arguments) {
        ("hget", [field]) => get(hash, field).map_or(Reply::NIL, bulk),
        ("hexists", [field]) => flag(get(hash, field).is_some()),
        ("hstrlen", [field]) => Reply::count(get(hash, field).map_or(0, <[u8]>::len)),
        ("hlen", []) => Reply::count(pairs(hash).count()),
        ("hkeys", []) => Reply::array(pairs(hash).map(|(field, _)| bulk(field))),
        ("hvals", []) => Reply::array(pairs(hash).map(|(_, value)| bulk(value))),
        ("hgetall", []) => Reply::Map(pairs(hash).flat_map(both).collect()),
        ("hmget", fields) => {
            let all: HashMap<_, _> = pairs(hash).collect();
            Reply::array(fields.iter().map(|field| all.get(&**field).copied().map_or(Reply::NIL, bulk)))
        }
        ("hscan", options) => {
            let pattern = Filter::parse(if hash.is_empty() { &[] } else { options }, false)?.pattern;
            let found = pairs(hash).filter(|(field, _)| key::matches(&pattern, field));
            Reply::array([Reply::bulk("0"), Reply::array(found.flat_map(both))])
        }
        _ => return Err(Reply::syntax_error()),
    })
}
