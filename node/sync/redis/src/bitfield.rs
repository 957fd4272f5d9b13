//! `BITFIELD`, which treats a string as integers of any width. Bit 0 is the highest bit of the first byte.

use bytes::Bytes;

use crate::Reply;
use crate::command::lowercase;
use crate::operation::{Slot, check_length, number};
use crate::request::integer;

/// The limit of Redis. A write is limited by the size of a value too.
const OFFSET_BITS_MAX: u64 = 1 << 32;

#[derive(Clone, Copy)]
struct Field {
    is_signed: bool,
    bits: u64,
    offset: u64,
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy)]
enum Access {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

impl Slot {
    pub(crate) fn apply_to_bitfield(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let accesses = parse(arguments)?;
        let writes = accesses.iter().filter(|(_, access)| !matches!(access, Access::Get));
        let Some(written_bits) = writes.map(|(field, _)| field.offset + field.bits).max() else {
            let string = self.string()?;
            return Ok(Reply::array(accesses.iter().map(|(field, _)| reply(Some(field.read(string))))));
        };
        if name == "bitfield_ro" {
            return Err(Reply::error("BITFIELD_RO only supports the GET subcommand"));
        }

        // As in Redis, the string grows even for a write that fails.
        let mut string = self.string()?.to_vec();
        let length = string.len().max(usize::try_from(written_bits.div_ceil(8)).unwrap_or(usize::MAX));
        check_length(length, self.value_bytes_max)?;
        string.resize(length, 0);

        let replies =
            Reply::array(accesses.iter().map(|(field, access)| reply(field.access(&mut string, *access))));
        if string != self.string()? {
            self.store_string(string.into())?;
        }
        Ok(replies)
    }
}

impl Field {
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, Reply> {
        let (is_signed, bits) = match kind.split_first().map(|(letter, bits)| (letter, integer(bits))) {
            Some((b'i', Some(bits @ 1..=64))) => (true, bits.unsigned_abs()),
            Some((b'u', Some(bits @ 1..=63))) => (false, bits.unsigned_abs()),
            _ => {
                return Err(Reply::error(
                    "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
                ));
            }
        };

        // `#3` is the fourth field of this width.
        let (digits, unit) = offset.strip_prefix(b"#").map_or((offset, 1), |digits| (digits, bits));
        let offset = integer(digits).and_then(|count| u64::try_from(count).ok()?.checked_mul(unit));
        match offset {
            Some(offset) if offset < OFFSET_BITS_MAX => Ok(Self { is_signed, bits, offset }),
            _ => Err(Reply::error("bit offset is not an integer or out of range")),
        }
    }

    /// Returns the number for the reply. None if a write fails.
    fn access(self, string: &mut [u8], access: Access) -> Option<i128> {
        let old = self.read(string);
        let new = match access {
            Access::Get => return Some(old),
            Access::Set(value, overflow) if self.is_signed => self.fit(value.into(), overflow)?,
            Access::Set(value, overflow) => self.fit(value.cast_unsigned().into(), overflow)?,
            Access::Add(amount, overflow) => self.fit(old + i128::from(amount), overflow)?,
        };

        for (shift, (byte, mask)) in (0..self.bits).rev().zip(self.places()) {
            string[byte] = if (new >> shift) & 1 == 1 { string[byte] | mask } else { string[byte] & !mask };
        }
        Some(if matches!(access, Access::Set(..)) { old } else { new })
    }

    /// Bits beyond the end of the string are 0.
    fn read(self, string: &[u8]) -> i128 {
        let bits = self.places().map(|(byte, mask)| string.get(byte).is_some_and(|byte| byte & mask != 0));
        self.wrap(bits.fold(0, |number, bit| (number << 1) | i128::from(bit)))
    }

    /// The byte and the mask of each bit, the highest first.
    fn places(self) -> impl Iterator<Item = (usize, u8)> {
        (self.offset..self.offset + self.bits)
            .map(|bit| (usize::try_from(bit / 8).unwrap_or(usize::MAX), 0x80 >> (bit % 8)))
    }

    fn fit(self, number: i128, overflow: Overflow) -> Option<i128> {
        match overflow {
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Saturate => Some(number.clamp(self.min(), self.min() + (1 << self.bits) - 1)),
            Overflow::Fail => (self.wrap(number) == number).then_some(number),
        }
    }

    fn wrap(self, number: i128) -> i128 {
        (number - self.min()).rem_euclid(1 << self.bits) + self.min()
    }

    fn min(self) -> i128 {
        if self.is_signed { -(1 << (self.bits - 1)) } else { 0 }
    }
}

fn parse(mut arguments: &[Bytes]) -> Result<Vec<(Field, Access)>, Reply> {
    let mut accesses = Vec::new();
    let mut overflow = Overflow::Wrap;
    while let [operation, rest @ ..] = arguments {
        arguments = match (lowercase(operation).as_str(), rest) {
            ("get", [kind, offset, rest @ ..]) => {
                accesses.push((Field::parse(kind, offset)?, Access::Get));
                rest
            }
            ("set", [kind, offset, value, rest @ ..]) => {
                accesses.push((Field::parse(kind, offset)?, Access::Set(number(value)?, overflow)));
                rest
            }
            ("incrby", [kind, offset, amount, rest @ ..]) => {
                accesses.push((Field::parse(kind, offset)?, Access::Add(number(amount)?, overflow)));
                rest
            }
            ("overflow", [mode, rest @ ..]) => {
                overflow = match lowercase(mode).as_str() {
                    "wrap" => Overflow::Wrap,
                    "sat" => Overflow::Saturate,
                    "fail" => Overflow::Fail,
                    _ => return Err(Reply::error("Invalid OVERFLOW type specified")),
                };
                rest
            }
            _ => return Err(Reply::syntax_error()),
        };
    }
    Ok(accesses)
}

fn reply(number: Option<i128>) -> Reply {
    number.and_then(|number| number.try_into().ok()).map_or(Reply::NIL, Reply::Integer)
}
