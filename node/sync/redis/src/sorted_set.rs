//! The commands for one sorted set.

mod range;

use std::cmp::Ordering;
use std::collections::HashMap;

use bytes::Bytes;

use crate::Reply;
use crate::collection::Collection::SortedSet;
use crate::collection::{Pair, get, pairs, pop_count};
use crate::command::lowercase;
use crate::float::{parse_score, score_text};
use crate::operation::Slot;
use range::Selection;

impl Slot {
    pub(crate) fn apply_to_sorted_set(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
        Ok(match (name, arguments) {
            ("zadd" | "zincrby", _) => self.add_scores(arguments, name == "zincrby")?,
            ("zrem", _) => self.remove_pairs(SortedSet, arguments.iter().map(|member| &**member))?,
            ("zcard", []) => Reply::count(pairs(&self.collection(SortedSet)?).count()),
            ("zscore", [member]) => get(&self.collection(SortedSet)?, member).map_or(Reply::NIL, score_reply),
            ("zmscore", _) => {
                let set = self.collection(SortedSet)?;
                let all: HashMap<_, _> = pairs(&set).collect();
                Reply::array(
                    arguments.iter().map(|it| all.get(&**it).copied().map_or(Reply::NIL, score_reply)),
                )
            }
            ("zrank" | "zrevrank", [wanted]) => {
                let set = self.collection(SortedSet)?;
                let rank = pairs(&set).position(|(member, _)| *wanted == member);
                let rank =
                    rank.map(|rank| if name == "zrank" { rank } else { pairs(&set).count() - 1 - rank });
                rank.map_or(Reply::NIL, Reply::count)
            }
            ("zpopmin" | "zpopmax", _) => {
                let (count, set) = (pop_count(arguments)?, self.collection(SortedSet)?);
                let found = Selection::first(count, name == "zpopmax").apply(&set);
                self.remove_pairs(SortedSet, found.iter().map(|(member, _)| *member))?;
                let items = with_scores(&set, &found).collect();
                if arguments.is_empty() { Reply::Array(items) } else { Reply::Pairs(items) }
            }
            ("zrandmember", _) => {
                self.random_pairs(SortedSet, arguments, b"withscores", |it| score_reply(&it))?
            }
            ("zscan", _) => {
                self.scan_pairs(SortedSet, arguments, |it| Some(Reply::bulk(score_text(score(&it)))))?
            }
            _ => self.apply_to_range(name, arguments)?,
        })
    }

    fn apply_to_range(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let (selection, set) = (Selection::parse(name, arguments)?, self.collection(SortedSet)?);
        let found = selection.apply(&set);
        let members = found.iter().map(|(member, _)| *member);
        Ok(if name.starts_with("zrem") {
            self.remove_pairs(SortedSet, members)?
        } else if name.ends_with("count") {
            Reply::count(found.len())
        } else if selection.with_scores {
            Reply::Pairs(with_scores(&set, &found).collect())
        } else {
            Reply::array(members.map(|member| Reply::Bulk(set.slice_ref(member))))
        })
    }

    fn add_scores(&mut self, arguments: &[Bytes], increments: bool) -> Result<Reply, Reply> {
        let ([nx, xx, gt, lt, ch, incr], given) = add_options(arguments, increments)?;
        let scores = given.iter().map(|[score, _]| parse_score(score)).collect::<Result<Vec<_>, _>>()?;
        let set = self.collection(SortedSet)?;
        let mut named: HashMap<&[u8], Option<f64>> = given.iter().map(|[_, it]| (&**it, None)).collect();
        let mut all = Vec::new();
        for (member, item) in pairs(&set) {
            match named.get_mut(member) {
                Some(current) => *current = Some(score(item)),
                None => all.push((score(item), member)),
            }
        }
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
            (*current, last) = (Some(new), Some(new));
        }
        if added + changed > 0 {
            all.extend(named.into_iter().filter_map(|(member, score)| Some((score?, member))));
            all.sort_by(|left, right| left.partial_cmp(right).unwrap_or(Ordering::Equal));
            let all: Vec<_> = all.into_iter().map(|(score, member)| (member, score.to_le_bytes())).collect();
            self.store_pairs(
                SortedSet,
                &all.iter().map(|(member, it)| (*member, &it[..])).collect::<Vec<_>>(),
            )?;
            self.becomes_durable |= nx && set.is_empty();
        }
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

fn with_scores(set: &Bytes, found: &[Pair]) -> impl Iterator<Item = Reply> {
    found.iter().flat_map(|(member, item)| [Reply::Bulk(set.slice_ref(member)), score_reply(item)])
}

fn score(item: &[u8]) -> f64 {
    f64::from_le_bytes(item.try_into().unwrap_or_default())
}

fn score_reply(item: &[u8]) -> Reply {
    Reply::double(score(item))
}
