//! Selects members of a sorted set by rank, by score or by name.

use std::ops::{self, Bound, RangeBounds};

use bytes::Bytes;

use super::score;
use crate::collection::{Elements, Pair};
use crate::command::lowercase;
use crate::operation::number;
use crate::{REPLY_BYTES_MAX, Reply};

pub(super) struct Selection<'a> {
    range: Range<'a>,
    is_reversed: bool,
    offset: i64,
    /// Negative: all members.
    count: i64,
    pub(super) with_scores: bool,
}

enum Range<'a> {
    /// The first and the last rank. Negative ones count from the end.
    Ranks(i64, i64),
    Scores((Bound<f64>, Bound<f64>)),
    Names((Bound<Name<'a>>, Bound<Name<'a>>)),
}

#[derive(PartialEq, PartialOrd)]
enum Name<'a> {
    BeforeAll,
    Text(&'a [u8]),
    AfterAll,
}

impl<'a> Selection<'a> {
    pub(super) fn first(count: i64, is_reversed: bool) -> Self {
        Self { range: Range::Ranks(0, -1), is_reversed, offset: 0, count, with_scores: false }
    }

    /// `ZRANGE` has options for what the other commands say in their names.
    pub(super) fn parse(command: &str, arguments: &'a [Bytes]) -> Result<Self, Reply> {
        let ([from, to], mut options) = arguments.split_first_chunk::<2>().ok_or_else(Reply::syntax_error)?;
        let mut this = Self::first(-1, command.starts_with("zrev"));
        let (mut by_score, mut by_name) =
            (command.ends_with("score") || command == "zcount", command.contains("lex"));
        while let [option, rest @ ..] = options {
            options = rest;
            let may_choose = command == "zrange" && !by_score && !by_name;
            match (lowercase(option).as_str(), rest) {
                ("withscores", _) => this.with_scores = true,
                ("limit", [offset, count, rest @ ..]) => {
                    (this.offset, this.count, options) = (number(offset)?, number(count)?, rest);
                }
                ("rev", _) if command == "zrange" && !this.is_reversed => this.is_reversed = true,
                ("byscore", _) if may_choose => by_score = true,
                ("bylex", _) if may_choose => by_name = true,
                _ => return Err(Reply::syntax_error()),
            }
        }
        let (min, max) = if this.is_reversed { (to, from) } else { (from, to) };
        this.range = if by_score {
            Range::Scores((score_bound(min)?, score_bound(max)?))
        } else if by_name && this.with_scores {
            return Err(Reply::error("syntax error, WITHSCORES not supported in combination with BYLEX"));
        } else if by_name {
            Range::Names((name_bound(min)?, name_bound(max)?))
        } else if this.count == -1 {
            this.offset = 0;
            Range::Ranks(number(from)?, number(to)?)
        } else {
            return Err(Reply::error(
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        };
        Ok(this)
    }

    /// The selected pairs, in the order of the reply.
    pub(super) fn pairs<'s>(&self, set: &'s Elements) -> Result<Vec<Pair<'s>>, Reply> {
        let ranks = self.ranks(set);
        if ranks.len() > REPLY_BYTES_MAX / size_of::<Reply>() {
            return Err(Reply::too_large());
        }

        let mut pairs: Vec<_> = set.iter_from(ranks.start).take(ranks.len()).collect();
        if self.is_reversed {
            pairs.reverse();
        }
        Ok(pairs)
    }

    /// The selected ranks, counted from the lowest score.
    pub(super) fn ranks(&self, set: &Elements) -> ops::Range<usize> {
        let matching = match &self.range {
            Range::Ranks(first, last) => self.between_ranks(*first, *last, set.len()),
            Range::Scores((min, max)) => {
                let start = set.partition_point(|(_, item)| !is_from(min.as_ref(), &score(item)));
                start..set.partition_point(|(_, item)| is_up_to(max.as_ref(), &score(item)))
            }
            Range::Names((min, max)) => {
                let start = set.partition_point(|(member, _)| !is_from(min.as_ref(), &Name::Text(member)));
                start..set.partition_point(|(member, _)| is_up_to(max.as_ref(), &Name::Text(member)))
            }
        };

        let offset = usize::try_from(self.offset).unwrap_or(usize::MAX).min(matching.len());
        let count = usize::try_from(self.count).unwrap_or(usize::MAX).min(matching.len() - offset);
        let start = if self.is_reversed { matching.end - offset - count } else { matching.start + offset };
        start..start + count
    }

    fn between_ranks(&self, first: i64, last: i64, len: usize) -> ops::Range<usize> {
        let from_start =
            |rank: i64| if rank < 0 { rank + i64::try_from(len).unwrap_or(i64::MAX) } else { rank };
        let within = |rank: i64| usize::try_from(rank).unwrap_or(0).min(len);

        let start = within(from_start(first));
        let end = within(from_start(last).saturating_add(1));
        if self.is_reversed { len - end..len - start } else { start..end }
    }
}

fn is_from<T: PartialOrd>(min: Bound<&T>, value: &T) -> bool {
    RangeBounds::<T>::contains(&(min, Bound::Unbounded), value)
}

fn is_up_to<T: PartialOrd>(max: Bound<&T>, value: &T) -> bool {
    RangeBounds::<T>::contains(&(Bound::Unbounded, max), value)
}

/// As in Redis, spaces may precede the number, and no number means 0.
fn score_bound(text: &[u8]) -> Result<Bound<f64>, Reply> {
    let excluded = text.strip_prefix(b"(");
    let score = match excluded.unwrap_or(text) {
        [] => Some(0.0),
        digits => str::from_utf8(digits.trim_ascii_start()).ok().and_then(|it| it.parse::<f64>().ok()),
    };
    let score = score.filter(|it| !it.is_nan()).ok_or_else(|| Reply::error("min or max is not a float"))?;
    Ok(if excluded.is_some() { Bound::Excluded(score) } else { Bound::Included(score) })
}

fn name_bound(text: &[u8]) -> Result<Bound<Name<'_>>, Reply> {
    Ok(match text {
        b"-" => Bound::Excluded(Name::BeforeAll),
        b"+" => Bound::Excluded(Name::AfterAll),
        [b'(', name @ ..] => Bound::Excluded(Name::Text(name)),
        [b'[', name @ ..] => Bound::Included(Name::Text(name)),
        _ => return Err(Reply::error("min or max not valid string range item")),
    })
}
