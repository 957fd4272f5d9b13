//! The commands for one set.

use std::collections::HashSet;

use bytes::Bytes;

use crate::Reply;
use crate::collection::Collection::Set;
use crate::collection::{Edit, bulk, limited, pick, pop_count};
use crate::operation::{Slot, flag};

pub(crate) const COMMANDS: [&str; 9] =
    ["sadd", "srem", "spop", "scard", "sismember", "smismember", "smembers", "srandmember", "sscan"];

impl Slot {
    pub(crate) fn apply_to_set(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
        Ok(match (name, arguments) {
            ("sadd", _) => Reply::count(self.add_members(arguments)?),
            ("srem", _) => self.remove_names(Set, arguments)?,
            ("spop", _) => {
                let (count, set) = (pop_count(arguments)?, self.collection(Set)?);
                let picks = pick(&set, count)?;
                let members: Vec<_> = limited(picks.iter().map(|(member, _)| bulk(member)))?;
                self.remove_pairs(&set, picks)?;

                let mut members = members.into_iter();
                if arguments.is_empty() {
                    members.next().unwrap_or(Reply::NIL)
                } else {
                    Reply::set(members.collect())
                }
            }
            ("scard", []) => Reply::count(self.collection(Set)?.len()),
            ("sismember", [member]) => flag(self.collection(Set)?.get(member).is_some()),
            ("smismember", _) => {
                let set = self.collection(Set)?;
                let items = set.get_all(arguments.iter().map(|member| &**member));
                Reply::array(items.into_iter().map(|item| flag(item.is_some())))
            }
            ("smembers", []) => {
                Reply::set(limited(self.collection(Set)?.iter().map(|(member, _)| bulk(member)))?)
            }
            ("srandmember", [] | [_]) => self.random_pairs(Set, arguments, b"", bulk)?,
            ("sscan", _) => self.scan_pairs(Set, arguments, |_| None)?,
            _ => return Err(Reply::syntax_error()),
        })
    }

    /// Returns how many are new.
    fn add_members(&mut self, members: &[Bytes]) -> Result<usize, Reply> {
        let set = self.collection(Set)?;
        let before = set.get_all(members.iter().map(|member| &**member));

        let mut added = HashSet::new();
        let mut edit = Edit::default();
        for (member, before) in members.iter().zip(before) {
            if before.is_none() && added.insert(&**member) {
                edit.set(member, b"");
            }
        }
        self.change(set, &edit).map(|()| added.len())
    }
}
