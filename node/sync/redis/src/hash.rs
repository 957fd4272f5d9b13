//! The commands for hashes.

use std::collections::HashSet;

use bytes::Bytes;

use crate::Reply;
use crate::collection::{Collection, Edit, Elements, bulk, limited};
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
                let is_new = self.hash()?.get(field).is_none();
                if is_new {
                    self.set_fields(&[[field.clone(), value.clone()]])?;
                    self.becomes_durable = true;
                }
                flag(is_new)
            }
            ("hdel", _) => self.remove_names(Collection::Hash, arguments)?,
            ("hincrby", [field, amount]) => {
                let amount = number(amount)?;
                let before = self.hash()?.get(field).map_or(Ok(0), number);
                let sum = sum(before.map_err(|_| Reply::error("hash value is not an integer"))?, amount)?;
                self.set_fields(&[[field.clone(), sum.to_string().into()]])?;
                Reply::Integer(sum)
            }
            ("hincrbyfloat", [field, amount]) => {
                let amount = Float::parse(amount)?;
                if amount.rounded.is_infinite() {
                    return Err(Reply::error("value is NaN or Infinity"));
                }
                let before = Float::parse(self.hash()?.get(field).unwrap_or(b"0"));
                let sum = before.map_err(|_| Reply::error("hash value is not a float"))?.plus(amount)?;
                self.set_fields(&[[field.clone(), sum.clone()]])?;
                Reply::Bulk(sum)
            }
            ("hrandfield", _) => self.random_pairs(Collection::Hash, arguments, b"withvalues", bulk)?,
            ("hscan", _) => self.scan_pairs(Collection::Hash, arguments, |value| Some(bulk(value)))?,
            _ => read(&self.hash()?, name, arguments)?,
        })
    }

    /// Empty if there is no value.
    fn hash(&self) -> Result<Elements, Reply> {
        self.collection(Collection::Hash)
    }

    /// Returns how many are new.
    fn set_fields(&mut self, given: &[[Bytes; 2]]) -> Result<usize, Reply> {
        let hash = self.hash()?;
        let before = hash.get_all(given.iter().map(|[field, _]| &**field));

        let mut added = HashSet::new();
        let mut edit = Edit::default();
        for ([field, value], before) in given.iter().zip(before) {
            if before.is_none() {
                added.insert(&**field);
            }
            edit.set(field, value);
        }
        self.change(hash, &edit).map(|()| added.len())
    }
}

fn read(hash: &Elements, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
    Ok(match (name, arguments) {
        ("hget", [field]) => hash.get(field).map_or(Reply::NIL, bulk),
        ("hexists", [field]) => flag(hash.get(field).is_some()),
        ("hstrlen", [field]) => Reply::count(hash.get(field).map_or(0, <[u8]>::len)),
        ("hlen", []) => Reply::count(hash.len()),
        ("hkeys", []) => Reply::Array(limited(hash.iter().map(|(field, _)| bulk(field)))?),
        ("hvals", []) => Reply::Array(limited(hash.iter().map(|(_, value)| bulk(value)))?),
        ("hgetall", []) => {
            Reply::Map(limited(hash.iter().flat_map(|(field, value)| [bulk(field), bulk(value)]))?)
        }
        ("hmget", fields) => {
            let values = hash.get_all(fields.iter().map(|field| &**field));
            Reply::Array(limited(values.into_iter().map(|value| value.map_or(Reply::NIL, bulk)))?)
        }
        _ => return Err(Reply::syntax_error()),
    })
}
