//! Changes the rows of a result on their way to the client, wherever they come from.

use bytes::{BufMut, BytesMut};
use quartet_pgwire::{Backend, Reader, put_list, put_value};

use crate::schema::guard;
use crate::wire::copy::Encoder;

pub(super) enum Filter {
    /// Turns rows into the data of a COPY. The bytes are sent in the message of the first row, before that row.
    Copy(Box<Encoder>, Vec<u8>),
    /// For rows of the system catalog: shows definitions as their owners wrote them.
    Definitions,
}

impl Filter {
    /// Replaces the rows among the messages from position `start` on.
    pub(super) fn apply(&mut self, out: &mut BytesMut, start: usize) {
        let messages = out.split_off(start.min(out.len()));
        out.reserve(messages.len());

        let mut rest = &messages[..];
        // A message begins with its tag, and four bytes for its length without the tag.
        while let [tag, a, b, c, d, ..] = *rest {
            let length = (1 + u32::from_be_bytes([a, b, c, d]) as usize).min(rest.len());
            let message;
            (message, rest) = rest.split_at(length);

            match (&mut *self, Backend::from(tag)) {
                (Self::Copy(encoder, start), Backend::DataRow) => {
                    Backend::CopyData.write_with(out, |out| {
                        out.put_slice(&std::mem::take(start));
                        encoder.row(&message[5..], out);
                    });
                }
                (Self::Definitions, Backend::DataRow) if guard::may_show_guards(message) => {
                    let values =
                        Reader::new(message[5..].to_vec().into()).list(Reader::value).unwrap_or_default();
                    let values: Vec<_> =
                        values.into_iter().map(|value| value.map(guard::as_written)).collect();
                    Backend::DataRow.write_with(out, |out| {
                        put_list(out, &values, |out, value| put_value(out, value.as_ref()));
                    });
                }
                _ => out.put_slice(message),
            }
        }
    }
}
