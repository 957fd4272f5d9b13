//! What the commands do with the value of one key. Errors and the order of checks are those of Redis 7.0.

use bytes::Bytes;

use crate::Reply;
use crate::command::{Command, Step, lowercase, shown};
use crate::request::integer;

/// One key while a program runs. Time stands still meanwhile.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Slot {
    pub value: Option<Bytes>,
    /// Above 0.
    pub ttl_ms: Option<i64>,
    pub unix_ms: i64,
    pub value_bytes_max: usize,
    pub is_changed: bool,
    pub is_ttl_changed: bool,
    /// The key was made with `NX`.
    pub becomes_durable: bool,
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
        let (value, ttl_ms) = match (Command::of(&self.arguments).ok()?.name, self.arguments.get(2..)?) {
            ("get" | "exists" | "strlen" | "type", []) => return Some(Simple::Read),
            ("del", []) => return Some(Simple::Delete),
            ("set", [value]) => (value, None),
            ("set", [value, unit, time]) => {
                (value, Some(slot.ttl("set", Unit::named(&lowercase(unit))?, time).ok()?))
            }
            ("setex", [time, value]) => (value, Some(slot.ttl("setex", Unit::Ex, time).ok()?)),
            _ => return None,
        };
        let ttl_ms = ttl_ms.map(u64::try_from).transpose().ok()?;
        Some(Simple::Set { value: value.clone(), ttl_ms })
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

/// Of `SET` and `GETEX`.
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
    /// For all steps but scripts.
    pub fn apply(&mut self, step: &Step) -> Reply {
        self.try_apply(&step.arguments).unwrap_or_else(|error| error)
    }

    fn try_apply(&mut self, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let name = Command::of(arguments)?.name;
        let (exists, old) = (self.value.is_some(), self.value.clone().map_or(Reply::NIL, Reply::Bulk));
        Ok(match (name, arguments.get(2..).unwrap_or_default()) {
            ("get", []) => old,
            ("exists", []) => flag(exists),
            ("strlen", []) => Reply::count(self.value.as_ref().map_or(0, Bytes::len)),
            ("type", []) => Reply::Status(if exists { "string" } else { "none" }.into()),
            ("ttl" | "pttl", []) => Reply::Integer(match self.ttl_ms {
                None => {
                    if exists {
                        -1
                    } else {
                        -2
                    }
                }
                Some(ms) if name == "ttl" => ms.saturating_add(500) / 1000,
                Some(ms) => ms,
            }),
            ("del" | "getdel", []) => {
                self.set_ttl(Some(0));
                if name == "del" { flag(exists) } else { old }
            }
            ("persist", []) => {
                let expires = self.ttl_ms.is_some();
                self.set_ttl(None);
                flag(expires)
            }
            ("set", [value, options @ ..]) => {
                let options = Options::parse(options, true)?;
                let is_set = self.set(name, value, &options)?;
                if options.get {
                    old
                } else if is_set {
                    Reply::ok()
                } else {
                    Reply::NIL
                }
            }
            ("setex", [time, value]) => {
                self.set(name, value, &Options { expiry: Some((Unit::Ex, time)), ..Options::default() })?;
                Reply::ok()
            }
            ("setnx", [value]) => {
                flag(self.set(name, value, &Options { exists: Some(false), ..Options::default() })?)
            }
            ("getex", options) => {
                match Options::parse(options, false)? {
                    Options { expiry: Some((unit, time)), .. } if exists => {
                        self.set_ttl(Some(self.ttl(name, unit, time)?));
                    }
                    Options { inverts_ttl: true, .. } => self.set_ttl(None),
                    _ => {}
                }
                old
            }
            ("expire" | "pexpire", [time, options @ ..]) => flag(self.expire(name, time, options)?),
            ("incr", []) => self.add(1)?,
            ("decr", []) => self.add(-1)?,
            ("incrby", [amount]) => self.add(number(amount)?)?,
            ("decrby", [amount]) => self.add(
                number(amount)?.checked_neg().ok_or_else(|| Reply::error("decrement would overflow"))?,
            )?,
            ("append", [more]) => {
                let joined = [self.value.as_deref().unwrap_or_default(), more].concat();
                let length = Reply::count(joined.len());
                self.store(joined.into())?;
                length
            }
            _ => return Err(Reply::syntax_error()),
        })
    }

    fn set(&mut self, name: &str, value: &Bytes, options: &Options) -> Result<bool, Reply> {
        let ttl_ms = options.expiry.map(|(unit, time)| self.ttl(name, unit, time)).transpose()?;
        if options.exists.is_some_and(|exists| exists != self.value.is_some()) {
            return Ok(false);
        }
        // A copy, so that the value does not keep the whole request in memory.
        self.store(Bytes::copy_from_slice(value))?;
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
        let ms = number(time)?.checked_mul(if name == "expire" { 1000 } else { 1 });
        let ms = ms.filter(|ms| ms.checked_add(self.unix_ms).is_some()).ok_or_else(|| invalid_time(name))?;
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
        let sum = self.value.as_deref().map_or(Ok(0), number)?.checked_add(amount);
        let sum = sum.ok_or_else(|| Reply::error("increment or decrement would overflow"))?;
        self.store(sum.to_string().into())?;
        Ok(Reply::Integer(sum))
    }

    fn store(&mut self, value: Bytes) -> Result<(), Reply> {
        check_size(&value, self.value_bytes_max)?;
        (self.value, self.is_changed) = (Some(value), true);
        Ok(())
    }

    /// A time that has passed deletes the value.
    fn set_ttl(&mut self, ttl_ms: Option<i64>) {
        if self.value.is_none() || (ttl_ms.is_none() && self.ttl_ms.is_none()) {
            return;
        }
        (self.ttl_ms, self.is_changed, self.is_ttl_changed) = (ttl_ms, true, true);
        if ttl_ms.is_some_and(|ms| ms <= 0) {
            (self.value, self.ttl_ms) = (None, None);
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
    match value.len() {
        bytes if bytes <= bytes_max => Ok(()),
        bytes => Err(Reply::error(format!("a value may have at most {bytes_max} bytes, not {bytes}"))),
    }
}

pub fn number(text: &[u8]) -> Result<i64, Reply> {
    integer(text).ok_or_else(|| Reply::error("value is not an integer or out of range"))
}

fn flag(is_set: bool) -> Reply {
    Reply::Integer(is_set.into())
}

fn invalid_time(name: &str) -> Reply {
    Reply::error(format!("invalid expire time in '{name}' command"))
}
