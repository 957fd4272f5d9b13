//! The names of the protocol's messages and of their codes. No other file contains their bytes.

use bytes::{BufMut, BytesMut};

/// Defines an enum whose variants are single bytes of the protocol.
macro_rules! codes {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident = $byte:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$about])* $variant,)*
            Unknown(u8),
        }

        impl From<u8> for $name {
            fn from(byte: u8) -> Self {
                match byte {
                    $($byte => Self::$variant,)*
                    other => Self::Unknown(other),
                }
            }
        }

        impl From<$name> for u8 {
            fn from(code: $name) -> Self {
                match code {
                    $($name::$variant => $byte,)*
                    $name::Unknown(byte) => byte,
                }
            }
        }
    };
}

codes! {
    /// A message that a server sends.
    Backend {
        Authentication = b'R',
        KeyData = b'K',
        BindComplete = b'2',
        CloseComplete = b'3',
        CommandComplete = b'C',
        CopyData = b'd',
        CopyDone = b'c',
        CopyBothResponse = b'W',
        CopyInResponse = b'G',
        CopyOutResponse = b'H',
        DataRow = b'D',
        EmptyQueryResponse = b'I',
        ErrorResponse = b'E',
        FunctionCallResponse = b'V',
        NegotiateProtocolVersion = b'v',
        NoData = b'n',
        NoticeResponse = b'N',
        NotificationResponse = b'A',
        ParameterDescription = b't',
        ParameterStatus = b'S',
        ParseComplete = b'1',
        PortalSuspended = b's',
        ReadyForQuery = b'Z',
        RowDescription = b'T',
    }
}

codes! {
    /// A message that a client sends.
    Frontend {
        Bind = b'B',
        Close = b'C',
        CopyData = b'd',
        CopyDone = b'c',
        CopyFail = b'f',
        Describe = b'D',
        Execute = b'E',
        Flush = b'H',
        FunctionCall = b'F',
        Parse = b'P',
        Query = b'Q',
        SaslResponse = b'p',
        Sync = b'S',
        Terminate = b'X',
    }
}

codes! {
    /// A field of ErrorResponse and NoticeResponse.
    Field {
        Severity = b'S',
        /// Never translated.
        PlainSeverity = b'V',
        /// The SQLSTATE.
        Code = b'C',
        Message = b'M',
        Detail = b'D',
        Hint = b'H',
        Position = b'P',
        Where = b'W',
        Schema = b's',
        Constraint = b'n',
        Routine = b'R',
    }
}

codes! {
    /// What Describe and Close refer to.
    Subject {
        Statement = b'S',
        Portal = b'P',
    }
}

codes! {
    /// The body of ReadyForQuery.
    TransactionStatus {
        Idle = b'I',
        Open = b'T',
        Failed = b'E',
    }
}

/// The response to a request for encryption that the server does not offer.
pub const NO_ENCRYPTION: u8 = b'N';

/// The first field of [`Backend::Authentication`].
pub mod authentication {
    pub const OK: u32 = 0;
    pub const SASL: u32 = 10;
    pub const SASL_CONTINUE: u32 = 11;
    pub const SASL_FINAL: u32 = 12;
}

impl Backend {
    /// Appends the message without a body.
    pub fn write(self, out: &mut BytesMut) {
        put(out, self.into(), |_| {});
    }

    pub fn write_with(self, out: &mut BytesMut, body: impl FnOnce(&mut BytesMut)) {
        put(out, self.into(), body);
    }
}

impl Frontend {
    pub fn write_with(self, out: &mut BytesMut, body: impl FnOnce(&mut BytesMut)) {
        put(out, self.into(), body);
    }
}

/// Appends a message with its length.
pub(crate) fn put(out: &mut BytesMut, tag: u8, body: impl FnOnce(&mut BytesMut)) {
    out.put_u8(tag);
    let start = out.len();
    out.put_u32(0);
    body(out);
    let length = u32::try_from(out.len() - start).unwrap_or(u32::MAX);
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use postgres_protocol::message::backend::Message;

    use super::*;

    #[test]
    fn every_byte_is_written_as_it_was_read() {
        for byte in 0..=u8::MAX {
            assert_eq!([u8::from(Backend::from(byte)), u8::from(Frontend::from(byte))], [byte; 2]);
        }
    }

    #[test]
    fn a_driver_reads_messages_under_the_same_names() {
        let read = |message: Backend| {
            let mut out = BytesMut::new();
            message.write(&mut out);
            Message::parse(&mut out).unwrap().unwrap()
        };
        assert!(matches!(read(Backend::ParseComplete), Message::ParseComplete));
        assert!(matches!(read(Backend::BindComplete), Message::BindComplete));
        assert!(matches!(read(Backend::CloseComplete), Message::CloseComplete));
        assert!(matches!(read(Backend::CopyDone), Message::CopyDone));
        assert!(matches!(read(Backend::NoData), Message::NoData));
        assert!(matches!(read(Backend::PortalSuspended), Message::PortalSuspended));
        assert!(matches!(read(Backend::EmptyQueryResponse), Message::EmptyQueryResponse));
    }
}
