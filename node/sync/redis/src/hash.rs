//! The commands for hashes.

use std::collections::HashMap;

use bytes::Bytes;

use crate::Reply;
use crate::collection::{Collection, Pair, get, pairs};
use crate::command::wrong_count;
use crate::float::Float;
use crate::operation::{Slot, flag, number, sum};

pub fn is_hash(value: &[u8]) -> bool {
    Collection::of(value) == Some(Collection::Hash)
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
            ("hdel", _) => self.remove_pairs(Collection::Hash, arguments.iter().map(|it| &**it))?,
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
            ("hrandfield", _) => {
                self.random_pairs(Collection::Hash, arguments, b"withvalues", Reply::Bulk)?
            }
            ("hscan", _) => self.scan_pairs(Collection::Hash, arguments, |value| Some(Reply::Bulk(value)))?,
            _ => read(&self.hash()?, name, arguments)?,
        })
    }

    /// Empty if there is no value.
    fn hash(&self) -> Result<Bytes, Reply> {
        self.collection(Collection::Hash)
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
        self.store_pairs(Collection::Hash, &all).map(|()| added)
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
        _ => return Err(Reply::syntax_error()),
    })
}
