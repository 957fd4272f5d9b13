//! Reads the sharding column of a row.

use std::borrow::Cow;

use bytes::Buf;
use memchr::memchr2;
use quartet_pgwire::SqlError;
use quartet_plan::KeyType;

use super::{Format, Options, Piece};

pub(crate) struct KeyField {
    options: Options,
    /// Among the columns of the data.
    position: usize,
    kind: KeyType,
    encoding: Option<String>,
    force_null: bool,
    force_not_null: bool,
}

impl KeyField {
    pub(crate) fn new(options: &Options, position: usize, column: &str, kind: KeyType) -> Self {
        Self {
            options: options.clone(),
            position,
            kind,
            encoding: options.encoding(),
            force_null: options.applies("force_null", column),
            force_not_null: options.applies("force_not_null", column),
        }
    }

    /// The normalized key. `None` if it is NULL, missing or not valid.
    pub(crate) fn read(&self, row: &Piece) -> Result<Option<String>, SqlError> {
        if self.options.format == Format::Binary {
            return Ok(self.binary(row.content()));
        }
        // Converted first, because escapes stand for bytes of UTF8. The bytes of LATIN1 are the first code points.
        let encoding = self.encoding.as_deref().filter(|_| !row.content().is_ascii());
        let converted =
            encoding.map(|_| row.content().iter().map(|byte| char::from(*byte)).collect::<String>());
        let row = converted.as_ref().map_or(row.content(), String::as_bytes);
        let value = if self.options.format == Format::Csv { self.csv(row) } else { self.text(row) };
        let Some(text) = value.as_deref().and_then(|value| std::str::from_utf8(value).ok()) else {
            return Ok(None);
        };
        let is_right = match encoding {
            None | Some("latin1" | "iso88591") => true,
            Some("win1252" | "windows1252") => {
                !text.contains(|letter| ('\u{80}'..'\u{a0}').contains(&letter))
            }
            Some(_) => text.is_ascii(),
        };
        if !is_right {
            let why = "in this encoding, the sharding column can contain only ASCII characters";
            return Err(SqlError::unsupported(why, "Convert the data to UTF8."));
        }
        Ok(self.kind.normalize(text))
    }

    fn binary(&self, row: &[u8]) -> Option<String> {
        let (mut rest, mut value) = (row.get(2..)?, None);
        for _ in 0..=self.position {
            let length = usize::try_from(rest.try_get_i32().ok()?).ok();
            value = length.and_then(|length| rest.split_off(..length));
        }
        let mut value = value?;
        match (self.kind, value.len()) {
            (KeyType::Integer, length @ (2 | 4 | 8)) => Some(value.get_int(length).to_string()),
            (KeyType::Integer, _) => None,
            (KeyType::Text, _) => String::from_utf8(value.to_vec()).ok(),
            (KeyType::Uuid, _) => uuid::Uuid::from_slice(value).ok().map(|id| id.to_string()),
        }
    }

    fn text<'a>(&self, mut row: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let length = |row: &[u8]| {
            let mut at = 0;
            while let Some(found) =
                row.get(at..).and_then(|rest| memchr2(self.options.delimiter, b'\\', rest))
            {
                if row[at + found] != b'\\' {
                    return at + found;
                }
                at += found + 2;
            }
            row.len()
        };
        for _ in 0..self.position {
            row = row.get(length(row) + 1..)?;
        }
        let field = &row[..length(row)];
        if field == self.options.null.as_bytes() {
            return None;
        }
        Some(if field.contains(&b'\\') { unescape(field).into() } else { field.into() })
    }

    fn csv<'a>(&self, mut row: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        for _ in 0..self.position {
            row = row.get(self.csv_field(row, |_| {}) + 1..)?;
        }
        let (field, null) = (&row[..self.csv_field(row, |_| {})], self.options.null.as_bytes());
        if !field.contains(&self.options.quote) {
            return (field != null || self.force_not_null).then_some(field.into());
        }
        let mut value = Vec::new();
        self.csv_field(field, |byte| value.push(byte));
        (value != null || !self.force_null).then_some(value.into())
    }

    /// Returns the length of the first field, and passes on the bytes of its value.
    fn csv_field(&self, row: &[u8], mut value: impl FnMut(u8)) -> usize {
        let Options { delimiter, quote, escape, .. } = self.options;
        let (mut at, mut in_quotes) = (0, false);
        while let Some(&byte) = row.get(at) {
            match row.get(at + 1) {
                _ if !in_quotes && byte == delimiter => break,
                Some(&next) if in_quotes && byte == escape && (next == escape || next == quote) => {
                    value(next);
                    at += 1;
                }
                _ if byte == quote => in_quotes = !in_quotes,
                _ => value(byte),
            }
            at += 1;
        }
        at
    }
}

fn unescape(mut rest: &[u8]) -> Vec<u8> {
    let number = |rest: &mut &[u8], radix: u32, digits_max: usize| {
        let digits = rest.iter().take(digits_max).map_while(|byte| char::from(*byte).to_digit(radix));
        let (count, value) = digits.fold((0, 0), |(count, value), digit| (count + 1, value * radix + digit));
        rest.advance(count);
        (count > 0).then_some(value.to_le_bytes()[0])
    };
    let mut value = Vec::new();
    while let Ok(byte) = rest.try_get_u8() {
        if byte != b'\\' {
            value.push(byte);
        } else if let Some(octal) = number(&mut rest, 8, 3) {
            value.push(octal);
        } else if let Ok(letter) = rest.try_get_u8() {
            value.push(match letter {
                b'x' => number(&mut rest, 16, 2).unwrap_or(b'x'),
                b'b' => 8,
                b't' => b'\t',
                b'n' => b'\n',
                b'v' => 11,
                b'f' => 12,
                b'r' => b'\r',
                other => other,
            });
        }
    }
    value
}
