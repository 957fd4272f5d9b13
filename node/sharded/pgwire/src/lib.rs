//! PostgreSQL's protocol version 3. Parses only the messages that the router needs, and forwards rows unchanged. No IO.

mod error;
mod messages;

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
pub use error::{SqlError, code_of, field_of, with_position};
pub use messages::{Backend, Field, Frontend, NO_ENCRYPTION, Subject, TransactionStatus, authentication};
pub use tokio_postgres::error::SqlState;
pub use tokio_postgres::types::Type;

/// A message of a server ([`Backend`]) or of a client ([`Frontend`]).
#[derive(Clone, Debug)]
pub struct Frame<T = Backend> {
    pub tag: T,
    pub body: Bytes,
}

impl<T: Copy + Into<u8>> Frame<T> {
    pub fn write(&self, out: &mut BytesMut) {
        messages::put(out, self.tag.into(), |out| out.extend_from_slice(&self.body));
    }
}

pub fn put_text(out: &mut BytesMut, text: &str) {
    out.extend_from_slice(text.as_bytes());
    out.put_u8(0);
}

/// Appends the number of items, then the items.
pub fn put_list<T>(out: &mut BytesMut, items: &[T], put: impl Fn(&mut BytesMut, &T)) {
    // Never exceeded: item counts come from 16-bit fields or are much smaller.
    out.put_u16(u16::try_from(items.len()).unwrap_or(u16::MAX));
    for item in items {
        put(out, item);
    }
}

/// `None` is NULL.
pub fn put_value(out: &mut BytesMut, value: Option<&Bytes>) {
    match value {
        None => out.put_u32(u32::MAX),
        Some(value) => {
            out.put_u32(u32::try_from(value.len()).unwrap_or(u32::MAX));
            out.extend_from_slice(value);
        }
    }
}

pub fn put_complete(out: &mut BytesMut, tag: &str) {
    Backend::CommandComplete.write_with(out, |out| put_text(out, tag));
}

/// Reads the fields of a message in order.
pub struct Reader(Bytes);

impl Reader {
    pub fn new(body: Bytes) -> Self {
        Self(body)
    }

    pub fn remaining(&self) -> usize {
        self.0.len()
    }

    pub fn take(&mut self, count: usize) -> Result<Bytes, SqlError> {
        if count > self.0.len() {
            return Err(malformed());
        }
        Ok(self.0.split_to(count))
    }

    pub fn text(&mut self) -> Result<String, SqlError> {
        let end = self.0.iter().position(|byte| *byte == 0).ok_or_else(malformed)?;
        let text = self.0[..end].to_vec();
        self.0.advance(end + 1);
        String::from_utf8(text).map_err(|_| {
            SqlError::new(
                SqlState::CHARACTER_NOT_IN_REPERTOIRE,
                "invalid byte sequence for encoding \"UTF8\"",
            )
        })
    }

    pub fn u8(&mut self) -> Result<u8, SqlError> {
        self.0.try_get_u8().map_err(|_| malformed())
    }

    pub fn u16(&mut self) -> Result<u16, SqlError> {
        self.0.try_get_u16().map_err(|_| malformed())
    }

    pub fn u32(&mut self) -> Result<u32, SqlError> {
        self.0.try_get_u32().map_err(|_| malformed())
    }

    /// A value with its length. `None` is NULL.
    pub fn value(&mut self) -> Result<Option<Bytes>, SqlError> {
        match self.u32()? {
            u32::MAX => Ok(None),
            length => self.take(length as usize).map(Some),
        }
    }

    /// A list with its length.
    pub fn list<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, SqlError>,
    ) -> Result<Vec<T>, SqlError> {
        (0..self.u16()?).map(|_| read(self)).collect()
    }
}

fn malformed() -> SqlError {
    SqlError::new(SqlState::PROTOCOL_VIOLATION, "invalid message format")
}

/// The parameters of one execution, and the formats of its results.
#[derive(Clone, Debug, Default)]
pub struct Bind {
    pub portal: String,
    pub statement: String,
    formats: Vec<u16>,
    pub values: Vec<Option<Bytes>>,
    pub results: Vec<u16>,
    pub delivery: Delivery,
}

/// How a shard returns the rows of an execution.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Delivery {
    #[default]
    Whole,
    /// The client has sent one statement as a Query, and the shard may get it the same way.
    Simple,
    /// The client fetches them in parts. Whole, unless the router can pass that on.
    PartsWanted,
    /// They stay in the shard's portal with this name.
    Portal(Arc<str>),
}

impl Bind {
    pub fn read(body: Bytes) -> Result<Self, SqlError> {
        let mut body = Reader::new(body);
        let (portal, statement) = (body.text()?, body.text()?);
        let formats = body.list(Reader::u16)?;
        let values = body.list(Reader::value)?;
        let results = body.list(Reader::u16)?;
        if formats.len() > 1 && formats.len() != values.len() {
            return Err(malformed());
        }
        Ok(Self { portal, statement, formats, values, results, delivery: Delivery::Whole })
    }

    pub fn is_binary(&self, parameter: usize) -> bool {
        let format = if self.formats.len() == 1 { self.formats.first() } else { self.formats.get(parameter) };
        format.is_some_and(|format| *format == 1)
    }

    /// Adds parameters in binary format.
    #[must_use]
    pub fn and(&self, more: Vec<Option<Bytes>>) -> Self {
        let formats = (0..self.values.len()).map(|at| u16::from(self.is_binary(at)));
        let formats = formats.chain(more.iter().map(|_| 1)).collect();
        let values = self.values.iter().cloned().chain(more).collect();
        Self { formats, values, delivery: Delivery::Whole, ..self.clone() }
    }

    #[must_use]
    pub fn with_results(&self, results: Vec<u16>) -> Self {
        Self { results, delivery: Delivery::Whole, ..self.clone() }
    }

    pub fn server_portal(&self) -> &str {
        if let Delivery::Portal(name) = &self.delivery { name } else { "" }
    }

    pub fn write(&self, out: &mut BytesMut, statement: &str) {
        Frontend::Bind.write_with(out, |out| {
            put_text(out, self.server_portal());
            put_text(out, statement);
            put_list(out, &self.formats, |out, format| out.put_u16(*format));
            put_list(out, &self.values, |out, value| put_value(out, value.as_ref()));
            put_list(out, &self.results, |out, format| out.put_u16(*format));
        });
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    /// Mostly small numbers, so that lengths and counts are often valid.
    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        vec(prop_oneof![4 => Just(0), 3 => 0..12_u8, 1 => any::<u8>()], 0..120)
    }

    proptest! {
        #![proptest_config(Config { cases: 2000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

        #[test]
        fn a_bind_message_is_rejected_or_written_as_it_was_read(body in bytes()) {
            let Ok(bind) = Bind::read(body.clone().into()) else { return Ok(()) };
            let mut written = BytesMut::new();
            bind.write(&mut written, &bind.statement);
            prop_assert!(body[bind.portal.len()..].starts_with(&written[5..]));
        }

        #[test]
        fn only_the_position_of_an_error_is_changed(body in bytes(), position in 1..1000_usize, offset: Option<u16>) {
            let error = [format!("P{position}\0").as_bytes(), &body].concat();
            let moved = with_position(&error, offset.map(usize::from));
            prop_assert_eq!(field_of(&moved, Field::Unknown(1)), field_of(&error, Field::Unknown(1)));
            if let Some(offset) = offset {
                prop_assert_eq!(field_of(&moved, Field::Position), (position + usize::from(offset)).to_string());
            }
        }
    }
}
