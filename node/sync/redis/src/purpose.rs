//! Guesses what a new, undeclared key is for, when the room for durable keys is full. Locks and caches use the same
//! commands, and programs without declarations depend on this.
//!
//! A key is then evictable if it has a [large value](is_large_data), if a script stores only numbers in it, or if it
//! belongs to the [`Fills`] of its client and is not [short](is_short). All other guesses only decide who gets the
//! reserve. None of this is part of the replicated rules.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::collection::pairs;
use crate::float::Float;
use crate::request::integer;
use crate::{Reply, hash};

/// A lock holds a token or describes its owner.
pub const LOCK_BYTES_MAX: usize = 1 << 10;
/// If its name says that it is a lock.
const NAMED_LOCK_BYTES_MAX: usize = 16 << 10;
const TOKEN_BYTES_MAX: usize = 128;
/// Computing a value may need other cached values.
const MISSES_MAX: usize = 16;
const FAMILIES_MAX: usize = 256;
/// A later read may be that of a holder who checks its lock.
const READ_BACK_WITHIN: Duration = Duration::from_secs(1);

/// Stands for a large collection. Only its size matters.
pub(crate) static LARGE_VALUE: [u8; NAMED_LOCK_BYTES_MAX + 1] = [0; _];

pub fn is_large_data(name: &str, value: &[u8]) -> bool {
    value.len() > LOCK_BYTES_MAX && (value.len() > NAMED_LOCK_BYTES_MAX || !names_lock(name))
}

/// It could be the flag, number, time or owner of a lock, whatever commands have written it.
pub fn is_short(value: &[u8]) -> bool {
    value.len() <= TOKEN_BYTES_MAX
}

/// How a script has learned that its key is missing.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Miss {
    #[default]
    None,
    ByReading,
    ByExists,
}

/// Whether a key that a script has created could be a lock. Testing and then setting is the `NX` of Redlock and
/// Redisson. Rate limiters read first too, but store only numbers.
pub(crate) fn may_be_scripted_lock(key: &[u8], value: &[u8], miss: Miss) -> bool {
    let is_text = |value| Float::parse(value).is_err();
    let has_owner = if hash::is_hash(value) {
        pairs(value).any(|(field, value)| has_token(field) || is_text(value))
    } else {
        is_text(value)
    };
    miss == Miss::ByExists
        || (miss == Miss::ByReading && has_owner)
        || names_lock(&String::from_utf8_lossy(key))
}

/// Keys that probably come from the same place in a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Family {
    pub(crate) resembles_lock: bool,
    /// Django has written the value, and the name does not say that it is a lock.
    pub(crate) resembles_cache: bool,
    /// The hash of the first word of the name that is no number or digest.
    hash: u64,
}

impl Family {
    /// None for a large value.
    pub(crate) fn of(name: &str, value: &[u8]) -> Option<Self> {
        let (space, key) = name.split_at_checked(3).filter(|_| name.starts_with('\0')).unwrap_or(("", name));
        let mut words = key.split(|it: char| !it.is_alphanumeric());
        let word = words.find(|word| !word.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let word = word.and_then(|word| word.split(char::is_numeric).next()).unwrap_or_default();
        (value.len() <= LOCK_BYTES_MAX).then(|| Self {
            resembles_lock: resembles_lock(key, value),
            resembles_cache: is_serialized(key, value) && !names_lock(key),
            hash: xxh3_64_with_seed(word.as_bytes(), space.bytes().map(u64::from).sum()),
        })
    }
}

/// Recognizes Django's `get_or_set` among the commands of one connection: a `GET` that misses, a `SET NX` of a
/// serialized value, and then at once another `GET`.
#[derive(Default)]
pub struct Fills {
    /// Hashes of keys, the latest first.
    misses: VecDeque<u64>,
    written: Option<(u64, Bytes, Instant)>,
}

/// The part that a command may have in a fill.
#[derive(Debug, PartialEq)]
pub enum Part {
    None,
    Read(u64),
    Write(u64, Bytes),
    /// Completes the fill with this value.
    ReadBack(Bytes),
}

impl Fills {
    /// Whether [`Self::begin`] must see the next command, even if it is a hit.
    pub fn is_open(&self) -> bool {
        self.written.is_some()
    }

    pub fn begin(&mut self, database: u8, arguments: &[Bytes], now: Instant) -> Part {
        let written = self.written.take();
        let [command, key, rest @ ..] = arguments else { return Part::None };
        let hash = xxh3_64_with_seed(key, database.into());
        if command.eq_ignore_ascii_case(b"get") {
            let written = written.filter(|(of, _, at)| *of == hash && now <= *at + READ_BACK_WITHIN);
            return written.map_or(Part::Read(hash), |(_, value, _)| Part::ReadBack(value));
        }
        let has_missed = self.misses.contains(&hash);
        self.misses.retain(|missed| *missed != hash);
        match rest {
            [value, options @ ..]
                if has_missed
                    && command.eq_ignore_ascii_case(b"set")
                    && options.iter().any(|option| option.eq_ignore_ascii_case(b"nx"))
                    && is_small_data(&String::from_utf8_lossy(key), value) =>
            {
                Part::Write(hash, value.clone())
            }
            _ => Part::None,
        }
    }

    /// In place of [`Self::begin`], for a command that is no part of a fill.
    pub fn forget(&mut self, database: u8, key: &[u8]) {
        let hash = xxh3_64_with_seed(key, database.into());
        self.misses.retain(|missed| *missed != hash);
    }

    pub fn end(&mut self, part: Part, reply: &Reply, now: Instant) {
        match (part, reply) {
            (Part::Read(hash), Reply::Nil(())) => {
                self.misses.truncate(MISSES_MAX - 1);
                self.misses.push_front(hash);
            }
            (Part::Write(hash, value), Reply::Status(_)) => self.written = Some((hash, value, now)),
            _ => {}
        }
    }
}

/// The families of the latest complete fills. Their clients go on without caching if a `SET NX` sets nothing.
#[derive(Default)]
pub struct FilledFamilies(VecDeque<Family>);

impl FilledFamilies {
    pub fn insert(&mut self, name: &str, value: &[u8]) {
        if let Some(family) = Family::of(name, value).filter(|family| !self.0.contains(family)) {
            self.0.truncate(FAMILIES_MAX - 1);
            self.0.push_front(family);
        }
    }

    pub fn contains(&self, name: &str, value: &[u8]) -> bool {
        Family::of(name, value).is_some_and(|family| self.0.contains(&family))
    }
}

fn is_small_data(key: &str, value: &[u8]) -> bool {
    value.len() <= LOCK_BYTES_MAX && is_serialized(key, value) && !resembles_lock(key, value)
}

/// Django pickles all values but integers, and has a version in its keys: `PREFIX:1:KEY`.
fn is_serialized(key: &str, value: &[u8]) -> bool {
    let has_version = key.split(':').rev().skip(1).any(|part| integer(part.as_bytes()).is_some());
    matches!(value, [0x80, 2..=5, .., b'.']) || (has_version && integer(value).is_some())
}

fn resembles_lock(name: &str, value: &[u8]) -> bool {
    names_lock(name) || (is_short(value) && (has_token(value) || names_lock(&String::from_utf8_lossy(value))))
}

fn names_lock(name: &str) -> bool {
    name.to_ascii_lowercase().split(|it: char| !it.is_ascii_alphabetic()).any(|word| {
        ["lock", "mutex", "semaphore", "lease", "leader"].iter().any(|part| word.contains(part))
            && !["block", "clock", "release", "leaderboard"].iter().any(|other| word.starts_with(other))
    })
}

/// A UUID, also a pickled one, or random bytes in hexadecimal or base64.
fn has_token(value: &[u8]) -> bool {
    let is_random = |run: &[u8]| {
        let kinds = [u8::is_ascii_digit, u8::is_ascii_lowercase, u8::is_ascii_uppercase];
        let changes = run.windows(2).filter(|pair| kinds.iter().any(|is| is(&pair[0]) != is(&pair[1])));
        run.len() >= 16 && changes.count() >= 4
    };
    let mut runs = value.split(|byte| !byte.is_ascii_alphanumeric() && !b"-_+/=".contains(byte));
    runs.any(|run| run == b"UUID" || is_random(run))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pickled(text: &str) -> Vec<u8> {
        [b"\x80\x05\x8c\x01", text.as_bytes(), b"\x94."].concat()
    }

    /// Every `GET` misses, and every other command succeeds.
    fn is_fill(commands: &[&'static str], key: &'static str, value: &[u8], pause: Duration) -> bool {
        let (mut fills, mut now) = (Fills::default(), Instant::now());
        commands.iter().any(|command| {
            now += pause;
            let arguments = [(*command).into(), key.into(), Bytes::copy_from_slice(value), "NX".into()];
            let (count, reply) = if *command == "GET" { (2, Reply::NIL) } else { (4, Reply::ok()) };
            let part = fills.begin(0, &arguments[..count], now);
            let is_complete = matches!(part, Part::ReadBack(_));
            fills.end(part, &reply, now);
            is_complete
        })
    }

    #[test]
    fn only_the_whole_sequence_is_a_fill() {
        for value in [pickled("page"), b"17".into()] {
            assert!(is_fill(&["GET", "SET", "GET"], ":1:k", &value, Duration::ZERO));
            assert!(!is_fill(&["GET", "SET", "GET"], ":1:k", &value, 2 * READ_BACK_WITHIN));
            for commands in
                [&["SET", "GET"][..], &["GET", "SET", "TTL", "GET"], &["GET", "DEL", "SET", "GET"]]
            {
                assert!(!is_fill(commands, ":1:k", &value, Duration::ZERO), "{commands:?}");
            }
        }
    }

    #[test]
    fn a_lock_is_no_data_even_if_it_is_read_before_and_after() {
        for (key, value) in [
            ("orders", b"5f1c0a7e9b3d11f0a1b20242ac110002".into()),
            ("orders", b"q1Zr8Yw0Lk3mN7vB2xTgHA==".into()),
            ("orders", b"worker-1".into()),
            ("orders", b"1".into()),
            ("orders", Vec::new()),
            ("job-lock:default:report", b"ADDED:2026-01-02T03:04:05.678Z@host".into()),
            (":1:orders", pickled("0b9f6c1e-52a7-4d0c-9e55-7a1f3c2b8d64")),
            (":1:orders", pickled("locked")),
            (":1:importLock", pickled("true")),
            (":1:joblock", b"4711".into()),
            ("mutex:orders", pickled(&"owner ".repeat(1000))),
        ] {
            assert!(!is_large_data(key, &value), "{key}");
            assert!(!is_fill(&["GET", "SET", "GET"], key, &value, Duration::ZERO), "{key} {value:?}");
        }
        assert!(is_large_data(":1:block:7", &[0; 2000]) && is_large_data(":1:sherlock", &vec![0; 50_000]));
    }
}
