//! The commands for one sorted set.

mod range;

use std::cmp::Ordering;
use std::collections::HashMap;

use bytes::Bytes;

use crate::collection::Collection::SortedSet;
use crate::collection::{Edit, Pair, bulk, limited, pop_count};
use crate::command::lowercase;
use crate::float::{parse_score, score_text};
use crate::operation::Slot;
use crate::{List, Reply};
use range::Selection;

impl Slot {
    pub(crate) fn apply_to_sorted_set(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
        Ok(match (name, arguments) {
            ("zadd" | "zincrby", _) => self.add_scores(arguments, name == "zincrby")?,
            ("zrem", _) => self.remove_names(SortedSet, arguments)?,
            ("zcard", []) => Reply::count(self.collection(SortedSet)?.len()),
            ("zscore", [member]) => self.collection(SortedSet)?.get(member).map_or(Reply::NIL, score_reply),
            ("zmscore", _) => {
                let set = self.collection(SortedSet)?;
                let scores = set.get_all(arguments.iter().map(|member| &**member));
                Reply::array(scores.into_iter().map(|score| score.map_or(Reply::NIL, score_reply)))
            }
            ("zrank" | "zrevrank", [member]) => {
                let set = self.collection(SortedSet)?;
                let rank =
                    set.rank(member).map(|rank| if name == "zrank" { rank } else { set.len() - 1 - rank });
                rank.map_or(Reply::NIL, Reply::count)
            }
            ("zpopmin" | "zpopmax", _) => {
                let (count, set) = (pop_count(arguments)?, self.collection(SortedSet)?);
                let found = Selection::first(count, name == "zpopmax").pairs(&set)?;
                let items = with_scores(&found)?;
                self.remove_pairs(&set, found)?;
                if arguments.is_empty() { Reply::Array(items) } else { Reply::Pairs(items) }
            }
            ("zrandmember", _) => self.random_pairs(SortedSet, arguments, b"withscores", score_reply)?,
            ("zscan", _) => {
                self.scan_pairs(SortedSet, arguments, |item| Some(Reply::bulk(score_text(score(item)))))?
            }
            _ => self.apply_to_range(name, arguments)?,
        })
    }

    fn apply_to_range(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let (selection, set) = (Selection::parse(name, arguments)?, self.collection(SortedSet)?);
        Ok(if name.starts_with("zrem") {
            let ranks = selection.ranks(&set);
            self.remove_pairs(&set, set.iter_from(ranks.start).take(ranks.len()))?;
            Reply::count(ranks.len())
        } else if name.ends_with("count") {
            Reply::count(selection.ranks(&set).len())
        } else if selection.with_scores {
            Reply::Pairs(with_scores(&selection.pairs(&set)?)?)
        } else {
            Reply::Array(limited(selection.pairs(&set)?.into_iter().map(|(member, _)| bulk(member)))?)
        })
    }

    fn add_scores(&mut self, arguments: &[Bytes], increments: bool) -> Result<Reply, Reply> {
        let ([nx, xx, gt, lt, ch, incr], given) = add_options(arguments, increments)?;
        let scores = given.iter().map(|[score, _]| parse_score(score)).collect::<Result<Vec<_>, _>>()?;

        let set = self.collection(SortedSet)?;
        let members = given.iter().map(|[_, member]| &**member);
        let before = set.get_all(members.clone()).into_iter().map(|item| item.map(score));
        let mut named: HashMap<&[u8], Option<f64>> = members.zip(before).collect();

        let mut edit = Edit::default();
        let (mut added, mut changed, mut last) = (0, 0, None);
        for ([_, member], amount) in given.iter().zip(scores) {
            let current = named.entry(&**member).or_default();
            if (nx && current.is_some()) || (xx && current.is_none()) {
                continue;
            }
            let new = current.filter(|_| incr).map_or(amount, |old| old + amount);
            match current.map(|old| new.partial_cmp(&old)) {
                None => added += 1,
                Some(None) => return Err(Reply::error("resulting score is not a number (NaN)")),
                Some(Some(order)) if (gt && order.is_le()) || (lt && order.is_ge()) => continue,
                Some(Some(order)) => changed += usize::from(order.is_ne()),
            }
            if current.is_none_or(|old| old.partial_cmp(&new).is_some_and(Ordering::is_ne)) {
                edit.set(member, &new.to_le_bytes());
            }
            (*current, last) = (Some(new), Some(new));
        }

        let is_created = set.len() == 0 && added > 0;
        self.change(set, &edit)?;
        self.becomes_durable |= nx && is_created;
        Ok(if incr {
            last.map_or(Reply::NIL, Reply::double)
        } else {
            Reply::count(added + if ch { changed } else { 0 })
        })
    }
}

const ADD_OPTIONS: [&str; 6] = ["nx", "xx", "gt", "lt", "ch", "incr"];
/// Which of [`ADD_OPTIONS`] are set.
type AddOptions = [bool; 6];

/// Also returns the scores and members after the options.
fn add_options(mut arguments: &[Bytes], increments: bool) -> Result<(AddOptions, &[[Bytes; 2]]), Reply> {
    let mut options = ADD_OPTIONS.map(|option| increments && option == "incr");
    while let [option, rest @ ..] = arguments
        && let Some(known) = ADD_OPTIONS.iter().position(|known| *known == lowercase(option))
    {
        (options[known], arguments) = (true, rest);
    }
    let (given @ [_, ..], []) = arguments.as_chunks::<2>() else { return Err(Reply::syntax_error()) };
    let [nx, xx, gt, lt, _, incr] = options;
    if nx && xx {
        Err(Reply::error("XX and NX options at the same time are not compatible"))
    } else if (nx && (gt || lt)) || (gt && lt) {
        Err(Reply::error("GT, LT, and/or NX options at the same time are not compatible"))
    } else if incr && given.len() > 1 {
        Err(Reply::error("INCR option supports a single increment-element pair"))
    } else {
        Ok((options, given))
    }
}

fn with_scores(found: &[Pair]) -> Result<List, Reply> {
    limited(found.iter().flat_map(|(member, item)| [bulk(member), score_reply(item)]))
}

pub(crate) fn score(item: &[u8]) -> f64 {
    f64::from_le_bytes(item.try_into().unwrap_or_default())
}

fn score_reply(item: &[u8]) -> Reply {
    Reply::double(score(item))
}
