//! The messages of COPY, and notifications.

use std::io::Write;

use bytes::{Buf, Bytes, BytesMut};
use postgres_protocol::IsNull;
use postgres_protocol::message::frontend;

use super::{Client, WAIT_TIMEOUT, report, text};

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Copied {
    /// The body of CopyInResponse or CopyOutResponse.
    pub(crate) formats: Option<Bytes>,
    pub(crate) data: Vec<u8>,
    /// The command tag, or the SQLSTATE.
    pub(crate) end: String,
    pub(crate) message: String,
    /// The line that the context of the error names.
    pub(crate) line: Option<u64>,
}

impl Client {
    /// Sends the chunks if the server asks for data, as libpq does. With `fails`, it then gives up.
    pub(crate) fn copy(&mut self, sql: &str, extended: bool, chunks: &[&[u8]], fails: bool) -> Copied {
        let (mut out, mut copied) = (BytesMut::new(), Copied::default());
        if extended {
            frontend::parse("", sql, [], &mut out).unwrap();
            assert!(frontend::bind("", "", [], [(); 0], |(), _| Ok(IsNull::No), [], &mut out).is_ok());
            frontend::execute("", 0, &mut out).unwrap();
            frontend::sync(&mut out);
        } else {
            frontend::query(sql, &mut out).unwrap();
        }
        loop {
            self.stream.write_all(&out.split()).unwrap();
            match self.frame(WAIT_TIMEOUT).unwrap() {
                (b'G', body) => {
                    copied.formats = Some(body);
                    for chunk in chunks {
                        frontend::CopyData::new(*chunk).unwrap().write(&mut out);
                    }
                    if fails {
                        frontend::copy_fail("no more", &mut out).unwrap();
                    } else {
                        frontend::copy_done(&mut out);
                    }
                    if extended {
                        frontend::sync(&mut out);
                    }
                }
                (b'H', body) => copied.formats = Some(body),
                (b'd', body) => copied.data.extend_from_slice(&body),
                (b'C', mut body) => copied.end = text(&mut body),
                (b'E', body) => {
                    let context = body.split(|byte| *byte == 0).find(|field| field.starts_with(b"WCOPY"));
                    let context = String::from_utf8_lossy(context.unwrap_or_default()).into_owned();
                    let number =
                        context.split(", line ").nth(1).and_then(|rest| rest.split([',', ':']).next());
                    copied.line = number.map(|number| number.parse().unwrap());
                    let error = report(body);
                    (copied.end, copied.message) = (error.code, error.message);
                }
                (b'Z', mut body) => {
                    self.status = body.get_u8().into();
                    return copied;
                }
                _ => {}
            }
        }
    }

    /// Waits for a notification, and returns its channel and payload.
    pub(crate) fn notification(&mut self) -> (String, String) {
        let (tag, mut body) = self.frame(WAIT_TIMEOUT).unwrap();
        assert_eq!(tag, b'A', "{body:?}");
        body.advance(4);
        (text(&mut body), text(&mut body))
    }
}
