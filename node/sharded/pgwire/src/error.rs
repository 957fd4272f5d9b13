//! ErrorResponse and NoticeResponse.

use bytes::{BufMut, Bytes, BytesMut};

use super::{Backend, Field, SqlState, put_text};

/// An error of the router itself. Errors of PostgreSQL are forwarded unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SqlError {
    pub code: SqlState,
    pub message: String,
    pub hint: String,
    pub fatal: bool,
    /// The function of PostgreSQL that reports this error. Drivers recognize some errors by it.
    pub routine: &'static str,
}

impl SqlError {
    pub fn new(code: SqlState, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), hint: String::new(), fatal: false, routine: "" }
    }

    /// A statement that the router does not support.
    pub fn unsupported(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { hint: hint.into(), ..Self::new(SqlState::FEATURE_NOT_SUPPORTED, message) }
    }

    pub fn fatal(code: SqlState, message: impl Into<String>) -> Self {
        Self { fatal: true, ..Self::new(code, message) }
    }

    #[must_use]
    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: hint.into(), ..self }
    }

    pub fn write(&self, out: &mut BytesMut) {
        let severity = if self.fatal { "FATAL" } else { "ERROR" };
        self.write_as(out, Backend::ErrorResponse, severity);
    }

    pub fn write_warning(&self, out: &mut BytesMut) {
        self.write_as(out, Backend::NoticeResponse, "WARNING");
    }

    fn write_as(&self, out: &mut BytesMut, message: Backend, severity: &str) {
        message.write_with(out, |out| {
            for (field, text) in [
                (Field::Severity, severity),
                (Field::PlainSeverity, severity),
                (Field::Code, self.code.code()),
                (Field::Message, &self.message),
                (Field::Hint, &self.hint),
                (Field::Routine, self.routine),
            ] {
                if !text.is_empty() {
                    out.put_u8(field.into());
                    put_text(out, text);
                }
            }
            out.put_u8(0);
        });
    }
}

/// One field of PostgreSQL's ErrorResponse or NoticeResponse. Empty if it is missing.
pub fn field_of(body: &[u8], field: Field) -> String {
    let found = body.split(|byte| *byte == 0).find_map(|part| part.strip_prefix(&[field.into()]));
    String::from_utf8_lossy(found.unwrap_or_default()).into_owned()
}

pub fn code_of(body: &[u8]) -> SqlState {
    SqlState::from_code(&field_of(body, Field::Code))
}

/// The ErrorResponse with the position of the error moved by `offset` characters, or without a position.
pub fn with_position(body: &[u8], offset: Option<usize>) -> Bytes {
    let mut out = BytesMut::new();
    for field in body.split_inclusive(|byte| *byte == 0) {
        if field.first() != Some(&Field::Position.into()) {
            out.extend_from_slice(field);
        } else if let Some((position, offset)) =
            field_of(field, Field::Position).parse::<usize>().ok().zip(offset)
        {
            out.put_u8(Field::Position.into());
            put_text(&mut out, &position.saturating_add(offset).to_string());
        }
    }
    out.freeze()
}
