//! The commands for one set.

use std::collections::HashSet;

use bytes::Bytes;

use crate::Reply;
use crate::collection::Collection::Set;
use crate::collection::{Pair, get, pairs, pick, pop_count};
use crate::operation::{Slot, flag};

pub(crate) const COMMANDS: [&str; 9] =
    ["sadd", "srem", "spop", "scard", "sismember", "smismember", "smembers", "srandmember", "sscan"];

impl Slot {
    pub(crate) fn apply_to_set(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let given = arguments.iter().map(|member| &**member);
        Ok(match (name, arguments) {
            ("sadd", _) => {
                let set = self.collection(Set)?;
                let mut new: HashSet<&[u8]> = given.clone().collect();
                let mut all: Vec<Pair> = pairs(&set).collect();
                for (member, _) in &all {
                    new.remove(*member);
                }
                let added = new.len();
                all.extend(given.filter(|member| new.remove(*member)).map(|member| (member, &b""[..])));
                if added > 0 {
                    self.store_pairs(Set, &all)?;
                }
                Reply::count(added)
            }
            ("srem", _) => self.remove_pairs(Set, given)?,
            ("spop", _) => {
                let (count, set) = (pop_count(arguments)?, self.collection(Set)?);
                let picks = pick(&set, count)?;
                self.remove_pairs(Set, picks.iter().map(|(member, _)| *member))?;
                let mut picks = picks.iter().map(|(member, _)| Reply::bulk(member.to_vec()));
                if arguments.is_empty() { picks.next().unwrap_or(Reply::NIL) } else { Reply::set(picks) }
            }
            ("scard", []) => Reply::count(pairs(&self.collection(Set)?).count()),
            ("sismember", [member]) => flag(get(&self.collection(Set)?, member).is_some()),
            ("smismember", _) => {
                let set = self.collection(Set)?;
                let all: HashSet<_> = pairs(&set).map(|(member, _)| member).collect();
                Reply::array(given.map(|member| flag(all.contains(member))))
            }
            ("smembers", []) => {
                let set = self.collection(Set)?;
                Reply::set(pairs(&set).map(|(member, _)| Reply::Bulk(set.slice_ref(member))))
            }
            ("srandmember", [] | [_]) => self.random_pairs(Set, arguments, b"", Reply::Bulk)?,
            ("sscan", _) => self.scan_pairs(Set, arguments, |_| None)?,
            _ => return Err(Reply::syntax_error()),
        })
    }
}
