//! The pops that may have several keys: `LMOVE`, `BLPOP`, `LMPOP` and their relatives.
//!
//! Each is made of [steps for single keys](crate::multi_key). Nothing blocks here: a blocking pop that finds no element answers
//! nil, as it does in a transaction, and its connection repeats it.

use std::time::Duration;

use bytes::Bytes;

use super::End;
use crate::command::{Command, lowercase};
use crate::float::parse_score;
use crate::multi_key::step;
use crate::operation::number;
use crate::run::Action;
use crate::{REPLY_BYTES_MAX, Reply};

/// The steps that add a moved element. They are no pushes, because a full room must not refuse them.
pub(crate) const MOVE_LEFT: &str = "list move left";
pub(crate) const MOVE_RIGHT: &str = "list move right";
/// A longer timeout counts as none.
const TIMEOUT_MAX: Duration = Duration::from_hours(100 * 365 * 24);

/// The arguments of such a command.
pub struct Pop<'a> {
    /// The first of these lists that has an element is used.
    pub sources: &'a [Bytes],
    from: End,
    result: Yield<'a>,
    /// How long a blocking pop waits for an element. None for the other pops.
    pub timeout: Option<Duration>,
}

/// What a pop does with the elements.
enum Yield<'a> {
    /// It answers with the key and one element.
    One,
    /// It answers with the key and up to so many elements.
    Many(i64),
    /// It adds one element to this end of this list, and answers with the element.
    Moved(End, &'a Bytes),
}

impl<'a> Pop<'a> {
    /// None for all other commands. The errors and their order are those of Redis.
    pub fn parse(arguments: &'a [Bytes]) -> Option<Result<Self, Reply>> {
        let (name, rest) = arguments.split_first()?;
        let (pop, timeout) = match (Command::named(name)?.name, rest) {
            ("rpoplpush" | "brpoplpush", [source, destination, timeout @ ..]) => {
                (Ok(Self::moving(source, End::Right, End::Left, destination)), timeout.first())
            }
            ("lmove" | "blmove", [source, destination, from, to, timeout @ ..]) => {
                let pop = end(from).and_then(|from| Ok(Self::moving(source, from, end(to)?, destination)));
                (pop, timeout.first())
            }
            (name @ ("blpop" | "brpop"), [sources @ .., timeout]) => {
                let from = End::of_command(&name[1..]);
                (Ok(Self { sources, from, result: Yield::One, timeout: None }), Some(timeout))
            }
            ("lmpop", _) => (Self::of_many(rest), None),
            ("blmpop", [timeout, rest @ ..]) => (Self::of_many(rest), Some(timeout)),
            _ => return None,
        };
        Some(pop.and_then(|pop| Ok(Self { timeout: timeout.map(|text| seconds(text)).transpose()?, ..pop })))
    }

    fn moving(source: &'a Bytes, from: End, to: End, destination: &'a Bytes) -> Self {
        Self {
            sources: std::slice::from_ref(source),
            from,
            result: Yield::Moved(to, destination),
            timeout: None,
        }
    }

    /// `NUMKEYS KEY… LEFT|RIGHT [COUNT N]`
    fn of_many(arguments: &'a [Bytes]) -> Result<Self, Reply> {
        let (key_count, rest) = arguments.split_first().ok_or_else(Reply::syntax_error)?;
        let key_count = usize::try_from(positive("numkeys", key_count)?).unwrap_or(usize::MAX);
        let Some((sources, [from, options @ ..])) = rest.split_at_checked(key_count) else {
            return Err(Reply::syntax_error());
        };

        let from = end(from)?;
        let (count, unknown) = match options {
            [option, count, rest @ ..] if option.eq_ignore_ascii_case(b"count") => {
                (positive("count", count)?, rest)
            }
            _ => (1, options),
        };
        if !unknown.is_empty() {
            return Err(Reply::syntax_error());
        }
        Ok(Self { sources, from, result: Yield::Many(count), timeout: None })
    }

    /// The sources, and then the destination of a move.
    pub(crate) fn keys(&self) -> Vec<&'a Bytes> {
        let mut keys: Vec<_> = self.sources.iter().collect();
        if let Yield::Moved(_, destination) = self.result {
            keys.push(destination);
        }
        keys
    }

    /// Reads the elements that each source would give, and the type of a destination. `keys`: the positions of [`Self::keys`].
    pub(crate) fn questions(&self, keys: &[u32]) -> Vec<Action> {
        let count = if let Yield::Many(count) = self.result { count } else { 1 };
        let range = if self.from == End::Left { [0, count - 1] } else { [-count, -1] };
        let range = range.map(|index| Bytes::from(index.to_string()));

        let is_source = |at: usize| at < self.sources.len();
        let question = |(at, key): (usize, &u32)| {
            if is_source(at) { step(*key, "lrange", &range) } else { step(*key, "llen", &[]) }
        };
        keys.iter().enumerate().map(question).collect()
    }

    /// The writes and the reply, for the answers to [`Self::questions`].
    pub(crate) fn decide(&self, keys: &[u32], answers: &[Reply]) -> (Vec<Action>, Reply) {
        for ((source, key), answer) in self.sources.iter().zip(keys).zip(answers) {
            let Reply::Array(found) = answer else { return (Vec::new(), answer.clone()) };
            let mut elements = found.clone().into_replies();
            if self.from == End::Right {
                elements.reverse();
            }
            let Some(Reply::Bulk(first)) = elements.first().cloned() else { continue };

            let name = if self.from == End::Left { "lpop" } else { "rpop" };
            let pop = step(*key, name, &[elements.len().to_string().into()]);
            let (writes, reply) = match (&self.result, keys, answers) {
                // The push comes first, so that a list that is rotated keeps its TTL.
                (Yield::Moved(to, _), [_, destination], [_, Reply::Integer(_)]) => {
                    let name = if *to == End::Left { MOVE_LEFT } else { MOVE_RIGHT };
                    (vec![step(*destination, name, std::slice::from_ref(&first)), pop], Reply::Bulk(first))
                }
                (Yield::Moved(..), ..) => (Vec::new(), Reply::wrong_type()),
                (Yield::One, ..) => (vec![pop], Reply::array([source.clone(), first].map(Reply::Bulk))),
                (Yield::Many(_), ..) => {
                    (vec![pop], Reply::array([Reply::Bulk(source.clone()), Reply::array(elements)]))
                }
            };
            return if reply.size_bytes() > REPLY_BYTES_MAX {
                (Vec::new(), Reply::too_large())
            } else {
                (writes, reply)
            };
        }
        (Vec::new(), if matches!(self.result, Yield::Moved(..)) { Reply::NIL } else { Reply::nil_array() })
    }
}

fn end(word: &[u8]) -> Result<End, Reply> {
    match lowercase(word).as_str() {
        "left" => Ok(End::Left),
        "right" => Ok(End::Right),
        _ => Err(Reply::syntax_error()),
    }
}

fn positive(name: &str, text: &[u8]) -> Result<i64, Reply> {
    let number = number(text).ok().filter(|number| *number > 0);
    number.ok_or_else(|| Reply::error(format!("{name} should be greater than 0")))
}

/// A timeout of 0 means that the pop waits for ever.
fn seconds(text: &[u8]) -> Result<Duration, Reply> {
    let seconds = parse_score(text).map_err(|_| Reply::error("timeout is not a float or out of range"))?;
    if seconds < 0.0 {
        return Err(Reply::error("timeout is negative"));
    }
    let timeout =
        Duration::try_from_secs_f64(seconds.abs()).map_err(|_| Reply::error("timeout is out of range"))?;
    Ok(if timeout.is_zero() { TIMEOUT_MAX } else { timeout.min(TIMEOUT_MAX) })
}
