//! What the commands do with the value of one key. Errors and the order of checks are those of Redis 7.0.

use bytes::Bytes;

use crate::collection::{Edit, Elements, is_collection, type_name};
use crate::command::{Command, Step, lowercase, shown};
use crate::float::Float;
use crate::request::integer;
use crate::watch::Stamp;
use crate::{Reply, list, set};

/// One key while a program runs. Time stands still meanwhile.
#[derive(Clone, Debug, Default, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Slot {
    pub value: Option<Bytes>,
    /// Above 0.
    pub ttl_ms: Option<i64>,
    pub unix_ms: i64,
    pub value_bytes_max: usize,
    pub is_changed: bool,
    pub is_ttl_changed: bool,
    /// The key was durable before the program.
    pub is_durable: bool,
    /// It was durable only because it had no TTL.
    pub is_durable_until_ttl: bool,
    /// A command such as `SET` has replaced the whole value.
    pub is_overwritten: bool,
    /// The key was made with `NX`, or by a script that may take a lock.
    pub becomes_durable: bool,
    /// The structure of a large collection. `value` is then its head.
    pub large: Option<Elements>,
    /// The memory that an evictable collection may use. None below the level for large ones.
    pub collection_bytes_max: Option<usize>,
    /// The changes of a collection so far, if the caller has set it. None after the value was replaced or deleted.
    pub edit: Option<Edit>,
    /// Identifies the value before the program.
    pub stamp: Stamp,
    /// The value has come from another key.
    pub is_renamed: bool,
    /// A push has made the list longer. A move from another list does not count.
    pub is_pushed: bool,
    /// How many elements the list has got, by pushes and moves.
    pub added_elements: usize,
    /// Scripts cannot use the commands that [need one partition](Command::needs_one_partition), because the cluster has several,
    /// or its log lacks the level.
    pub refuses_lists: bool,
}

/// A step that the cache can do without a program.
#[derive(Debug, PartialEq)]
pub enum Simple {
    /// Needs only the value, and changes nothing.
    Read,
    Set {
        value: Bytes,
        ttl_ms: Option<u64>,
    },
    Delete,
}

impl Step {
    pub fn simple(&self, unix_ms: i64) -> Option<Simple> {
        let slot = Slot { unix_ms, ..Slot::default() };
        let command = Command::of(&self.arguments).ok()?;
        let (value, ttl_ms) = match (command.name, self.arguments.get(2..)?) {
            ("ttl" | "pttl" | "expiretime" | "pexpiretime", _) => return None,
            _ if !command.writes => return Some(Simple::Read),
            ("del", []) => return Some(Simple::Delete),
            ("set", [value]) => (value, None),
            ("set", [value, unit, time]) => {
                (value, Some(slot.ttl("set", Unit::named(&lowercase(unit))?, time).ok()?))
            }
            ("setex", [time, value]) => (value, Some(slot.ttl("setex", Unit::Ex, time).ok()?)),
            ("psetex", [time, value]) => (value, Some(slot.ttl("psetex", Unit::Px, time).ok()?)),
            _ => return None,
        };
        let ttl_ms = ttl_ms.map(u64::try_from).transpose().ok()?;
        (!is_collection(value)).then(|| Simple::Set { value: value.clone(), ttl_ms })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Unit {
    Ex,
    Px,
    ExAt,
    PxAt,
}

impl Unit {
    fn named(option: &str) -> Option<Self> {
        Some(match option {
            "ex" => Self::Ex,
            "px" => Self::Px,
            "exat" => Self::ExAt,
            "pxat" => Self::PxAt,
            _ => return None,
        })
    }
}

/// The options of `SET` and `GETEX`.
#[derive(Default)]
struct Options<'a> {
    /// The key must exist, or must not.
    exists: Option<bool>,
    get: bool,
    /// `KEEPTTL` or `PERSIST`.
    inverts_ttl: bool,
    expiry: Option<(Unit, &'a [u8])>,
}

impl<'a> Options<'a> {
    fn parse(arguments: &'a [Bytes], is_set: bool) -> Result<Self, Reply> {
        let (mut options, mut arguments) = (Self::default(), arguments.iter());
        while let Some(option) = arguments.next() {
            match (lowercase(option).as_str(), is_set) {
                ("nx", true) if options.exists != Some(true) => options.exists = Some(false),
                ("xx", true) if options.exists != Some(false) => options.exists = Some(true),
                ("get", true) => options.get = true,
                ("keepttl", true) | ("persist", false) if options.expiry.is_none() => {
                    options.inverts_ttl = true;
                }
                (other, _) => {
                    let fits =
                        |unit: &Unit| !options.inverts_ttl && options.expiry.is_none_or(|it| it.0 == *unit);
                    let expiry = Unit::named(other).filter(fits).zip(arguments.next().map(|time| &**time));
                    options.expiry = Some(expiry.ok_or_else(Reply::syntax_error)?);
                }
            }
        }
        Ok(options)
    }
}

impl Slot {
    /// Runs any step except a script.
    pub fn apply(&mut self, step: &Step) -> Reply {
        self.apply_internal_step(&step.arguments)
            .unwrap_or_else(|| self.try_apply(&step.arguments))
            .unwrap_or_else(|error| error)
    }

    fn try_apply(&mut self, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let name = Command::of(arguments)?.name;
        let exists = self.value.is_some();
        Ok(match (name, arguments.get(2..).unwrap_or_default()) {
            ("exists", []) => flag(exists),
            ("type", []) => Reply::Status(self.value.as_ref().map_or("none", |it| type_name(it)).into()),
            ("ttl" | "pttl" | "expiretime" | "pexpiretime", []) => {
                let from = if name.ends_with("time") { self.unix_ms } else { 0 };
                Reply::Integer(match self.ttl_ms.map(|ms| ms.saturating_add(from)) {
                    None if exists => -1,
                    None => -2,
                    Some(ms) if name.starts_with('p') => ms,
                    Some(ms) => ms.saturating_add(500) / 1000,
                })
            }
            ("del", []) => {
                self.set_ttl(Some(0));
                flag(exists)
            }
            ("persist", []) => {
                let expires = self.ttl_ms.is_some();
                self.set_ttl(None);
                flag(expires)
            }
            ("expire" | "pexpire" | "expireat" | "pexpireat", [time, options @ ..]) => {
                flag(self.expire(name, time, options)?)
            }
            (_, rest) if name.starts_with('h') => self.apply_to_hash(name, rest)?,
            (_, rest) if name.starts_with('z') => self.apply_to_sorted_set(name, rest)?,
            (_, rest) if set::COMMANDS.contains(&name) => self.apply_to_set(name, rest)?,
            (_, rest) if list::COMMANDS.contains(&name) => self.apply_to_list(name, rest)?,
            ("bitfield" | "bitfield_ro", rest) => self.apply_to_bitfield(name, rest)?,
            (_, rest) => self.apply_to_string(name, rest)?,
        })
    }

    fn apply_to_string(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let (exists, old) = (self.value.is_some(), self.value.clone().map_or(Reply::NIL, Reply::Bulk));
        Ok(match (name, arguments) {
            ("get", []) => self.string().map(|_| old)?,
            ("strlen", []) => Reply::count(self.string()?.len()),
            ("getdel", []) => {
                self.string()?;
                self.set_ttl(Some(0));
                old
            }
            ("set", [value, options @ ..]) => {
                let options = Options::parse(options, true)?;
                match self.set(name, value, &options)? {
                    _ if options.get => old,
                    true => Reply::ok(),
                    false => Reply::NIL,
                }
            }
            ("getset", [value]) => {
                self.set(name, value, &Options { get: true, ..Options::default() }).map(|_| old)?
            }
            ("setex" | "psetex", [time, value]) => {
                let unit = if name == "setex" { Unit::Ex } else { Unit::Px };
                self.set(name, value, &Options { expiry: Some((unit, time)), ..Options::default() })?;
                Reply::ok()
            }
            ("setnx", [value]) => {
                flag(self.set(name, value, &Options { exists: Some(false), ..Options::default() })?)
            }
            ("getex", options) => {
                let options = Options::parse(options, false)?;
                self.string()?;
                match options {
                    Options { expiry: Some((unit, time)), .. } if exists => {
                        self.set_ttl(Some(self.ttl(name, unit, time)?));
                    }
                    Options { inverts_ttl: true, .. } => self.set_ttl(None),
                    _ => {}
                }
                old
            }
            ("incr", []) => self.add(1)?,
            ("decr", []) => self.add(-1)?,
            ("incrby", [amount]) => self.add(number(amount)?)?,
            ("decrby", [amount]) => self.add(
                number(amount)?.checked_neg().ok_or_else(|| Reply::error("decrement would overflow"))?,
            )?,
            ("incrbyfloat", [amount]) => {
                let sum =
                    Float::parse(if exists { self.string()? } else { b"0" })?.plus(Float::parse(amount)?)?;
                self.store(sum.clone())?;
                Reply::Bulk(sum)
            }
            ("append", [more]) => self.write_at(self.string()?.len(), more)?,
            ("setrange", [offset, part]) => {
                let offset =
                    usize::try_from(number(offset)?).map_err(|_| Reply::error("offset is out of range"))?;
                if part.is_empty() {
                    Reply::count(self.string()?.len())
                } else {
                    self.write_at(offset, part)?
                }
            }
            ("getrange" | "substr", [first, last]) => self.range(number(first)?, number(last)?)?,
            _ => return Err(Reply::syntax_error()),
        })
    }

    /// Empty if there is no value.
    pub(crate) fn string(&self) -> Result<&[u8], Reply> {
        Some(self.value.as_deref().unwrap_or_default())
            .filter(|value| !is_collection(value))
            .ok_or_else(Reply::wrong_type)
    }

    fn range(&self, first: i64, last: i64) -> Result<Reply, Reply> {
        let length = self.string()?.len();
        let index = |at: i64| {
            let distance = usize::try_from(at.unsigned_abs()).unwrap_or(usize::MAX);
            if at < 0 { length.saturating_sub(distance) } else { distance.min(length) }
        };
        let range = index(first)..length.min(index(last) + 1);
        let value = self.value.as_ref().filter(|_| !range.is_empty() && (first >= 0 || first <= last));
        Ok(Reply::Bulk(value.map_or_default(|value| value.slice(range))))
    }

    /// Replies with the new length.
    fn write_at(&mut self, offset: usize, part: &[u8]) -> Result<Reply, Reply> {
        let (old, end) = (self.string()?, offset.saturating_add(part.len()));
        let length = end.max(old.len());
        check_length(length, self.value_bytes_max)?;
        let mut new = vec![0; length];
        new[..old.len()].copy_from_slice(old);
        new[offset..end].copy_from_slice(part);
        self.store_string(new.into()).map(|()| Reply::count(length))
    }

    fn set(&mut self, name: &str, value: &Bytes, options: &Options) -> Result<bool, Reply> {
        let ttl_ms = options.expiry.map(|(unit, time)| self.ttl(name, unit, time)).transpose()?;
        if options.get {
            self.string()?;
        }
        if options.exists.is_some_and(|exists| exists != self.value.is_some()) {
            return Ok(false);
        }
        // A copy, so that the value does not keep the whole request in memory.
        self.store_string(Bytes::copy_from_slice(value))?;
        self.is_overwritten = true;
        self.becomes_durable |= options.exists == Some(false);
        if !options.inverts_ttl {
            self.set_ttl(ttl_ms);
        }
        Ok(true)
    }

    fn expire(&mut self, name: &str, time: &[u8], options: &[Bytes]) -> Result<bool, Reply> {
        let mut given = [false; 4];
        for option in options {
            let known = ["nx", "xx", "gt", "lt"].iter().position(|it| *it == lowercase(option));
            given[known.ok_or_else(|| Reply::error(format!("Unsupported option {}", shown(option))))?] = true;
        }
        let [nx, xx, gt, lt] = given;
        if nx && (xx || gt || lt) {
            return Err(Reply::error("NX and XX, GT or LT options at the same time are not compatible"));
        }
        if gt && lt {
            return Err(Reply::error("GT and LT options at the same time are not compatible"));
        }
        let ms = number(time)?.checked_mul(if name.starts_with('p') { 1 } else { 1000 });
        let at = ms.and_then(|ms| ms.checked_add(if name.ends_with("at") { 0 } else { self.unix_ms }));
        let ms = at.ok_or_else(|| invalid_time(name))?.saturating_sub(self.unix_ms);
        let is_refused = match self.ttl_ms {
            None => xx || gt || self.value.is_none(),
            Some(left) => nx || (gt && ms <= left) || (lt && ms >= left),
        };
        if !is_refused {
            self.set_ttl(Some(ms));
        }
        Ok(!is_refused)
    }

    fn add(&mut self, amount: i64) -> Result<Reply, Reply> {
        let sum = sum(if self.value.is_some() { number(self.string()?)? } else { 0 }, amount)?;
        self.store(sum.to_string().into())?;
        Ok(Reply::Integer(sum))
    }

    pub(crate) fn store_string(&mut self, value: Bytes) -> Result<(), Reply> {
        if is_collection(&value) {
            return Err(Reply::error("a string must not begin with the 16 bytes that mark a hash or a set"));
        }
        self.store(value)
    }

    pub(crate) fn store(&mut self, value: Bytes) -> Result<(), Reply> {
        check_size(&value, self.value_bytes_max)?;
        self.replace(Some(value));
        Ok(())
    }

    /// Writes a string, or deletes the value. Nothing is checked, and the TTL stays.
    pub fn replace(&mut self, value: Option<Bytes>) {
        self.value = value;
        self.large = None;
        self.edit = None;
        self.is_changed = true;
    }

    /// A time that has passed deletes the value.
    pub(crate) fn set_ttl(&mut self, ttl_ms: Option<i64>) {
        if self.value.is_none() || (ttl_ms.is_none() && self.ttl_ms.is_none()) {
            return;
        }
        (self.ttl_ms, self.is_changed, self.is_ttl_changed) = (ttl_ms, true, true);
        if ttl_ms.is_some_and(|ms| ms <= 0) {
            self.replace(None);
            self.ttl_ms = None;
        }
    }

    /// Milliseconds from now.
    fn ttl(&self, name: &str, unit: Unit, time: &[u8]) -> Result<i64, Reply> {
        let factor = if matches!(unit, Unit::Ex | Unit::ExAt) { 1000 } else { 1 };
        let from = if matches!(unit, Unit::Ex | Unit::Px) { self.unix_ms } else { 0 };
        let ms = number(time)?.checked_mul(factor).filter(|ms| *ms > 0);
        let at = ms.and_then(|ms| ms.checked_add(from)).ok_or_else(|| invalid_time(name))?;
        Ok(at.saturating_sub(self.unix_ms))
    }
}

pub fn check_size(value: &[u8], bytes_max: usize) -> Result<(), Reply> {
    check_length(value.len(), bytes_max)
}

pub(crate) fn check_length(bytes: usize, bytes_max: usize) -> Result<(), Reply> {
    match bytes {
        bytes if bytes <= bytes_max => Ok(()),
        bytes => Err(Reply::error(format!("a value may have at most {bytes_max} bytes, not {bytes}"))),
    }
}

pub fn number(text: &[u8]) -> Result<i64, Reply> {
    integer(text).ok_or_else(|| Reply::error("value is not an integer or out of range"))
}

pub(crate) fn sum(left: i64, right: i64) -> Result<i64, Reply> {
    left.checked_add(right).ok_or_else(|| Reply::error("increment or decrement would overflow"))
}

pub(crate) fn flag(is_set: bool) -> Reply {
    Reply::Integer(is_set.into())
}

fn invalid_time(name: &str) -> Reply {
    Reply::error(format!("invalid expire time in '{name}' command"))
}
