//! Replies: RESP for clients, protobuf between members.

use std::fmt::Display;
use std::time::SystemTime;

use bytes::Bytes;

use crate::float::score_text;

/// The limit for the reply to one command or transaction.
pub const REPLY_BYTES_MAX: usize = 8 << 20;

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Reply {
    #[prost(message, tag = "1")]
    Nil(()),
    #[prost(string, tag = "2")]
    Status(String),
    /// Begins with a code like `ERR`.
    #[prost(string, tag = "3")]
    Error(String),
    #[prost(int64, tag = "4")]
    Integer(i64),
    #[prost(bytes = "bytes", tag = "5")]
    Bulk(Bytes),
    #[prost(message, tag = "6")]
    Array(List),
    /// Keys and values alternate.
    #[prost(message, tag = "7")]
    Map(List),
    /// The same, but keys may repeat.
    #[prost(message, tag = "8")]
    Pairs(List),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct List {
    #[prost(message, repeated, tag = "1")]
    items: Vec<Item>,
    /// The type of a [`Reply::Array`] in RESP3. Tag 2 belongs to [`crate::program::Oversize`].
    #[prost(enumeration = "Shape", tag = "3")]
    shape: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Shape {
    Array = 0,
    Set = 1,
    /// The only item is the text of a number, and stands for the whole list.
    Double = 2,
    /// A missing array, which RESP2 tells from a missing string.
    Nil = 3,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Item {
    #[prost(oneof = "Reply", tags = "1, 2, 3, 4, 5, 6, 7, 8")]
    reply: Option<Reply>,
}

impl Reply {
    pub const NIL: Self = Self::Nil(());
    /// Such a reply is no larger than the error that would replace it.
    pub const TINY_BYTES: usize = 128;

    pub fn ok() -> Self {
        Self::Status("OK".into())
    }

    /// An error with the code `ERR`.
    pub fn error(message: impl Display) -> Self {
        Self::Error(format!("ERR {message}"))
    }

    /// A refusal that no client may overlook or retry. phpredis turns `ERR` into `false`, and throws for an unknown code.
    pub fn unsupported(message: impl Display) -> Self {
        Self::Error(format!("UNSUPPORTED {message}"))
    }

    pub fn syntax_error() -> Self {
        Self::error("syntax error")
    }

    pub fn wrong_type() -> Self {
        Self::Error("WRONGTYPE Operation against a key holding the wrong kind of value".into())
    }

    /// Writes a message that the client has not asked for.
    pub fn write_push(items: &[Self], is_resp3: bool, out: &mut Vec<u8>) {
        header(if is_resp3 { b'>' } else { b'*' }, items.len(), out);
        for item in items {
            item.write(is_resp3, out);
        }
    }

    pub fn unknown() -> Self {
        Self::error("outcome unknown: the command may have taken effect, or still may")
    }

    pub fn too_large() -> Self {
        Self::error("a reply may have at most 8 MiB")
    }

    /// This reply, or an error if it is too large together with the earlier ones of its transaction.
    #[must_use]
    pub fn within_limit(self, earlier_bytes: usize) -> Self {
        let bytes = self.size_bytes();
        if bytes > Self::TINY_BYTES && earlier_bytes + bytes > REPLY_BYTES_MAX {
            Self::too_large()
        } else {
            self
        }
    }

    pub fn bulk(bytes: impl Into<Bytes>) -> Self {
        Self::Bulk(bytes.into())
    }

    pub fn count(count: usize) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    pub fn array(items: impl IntoIterator<Item = Self>) -> Self {
        Self::Array(items.into_iter().collect())
    }

    pub fn nil_array() -> Self {
        Self::Array(List { items: Vec::new(), shape: Shape::Nil.into() })
    }

    /// Whether it is a missing string or a missing array.
    pub fn is_nil(&self) -> bool {
        matches!(self, Self::Nil(())) || matches!(self, Self::Array(list) if list.shape() == Shape::Nil)
    }

    pub(crate) fn set(members: List) -> Self {
        Self::Array(List { shape: Shape::Set.into(), ..members })
    }

    /// The text of an error, or of each error in the reply to `EXEC`.
    pub fn errors(&self) -> impl Iterator<Item = &str> {
        let items = if let Self::Array(list) = self { &list.items[..] } else { &[] };
        let replies = items.iter().filter_map(|item| item.reply.as_ref()).chain([self]);
        replies.filter_map(|reply| if let Self::Error(text) = reply { Some(text.as_str()) } else { None })
    }

    pub(crate) fn double(number: f64) -> Self {
        let items = vec![Item { reply: Some(Self::bulk(score_text(number))) }];
        Self::Array(List { items, shape: Shape::Double.into() })
    }

    /// The text of a [`Self::double`].
    pub(crate) fn as_double(&self) -> Option<&Bytes> {
        let Self::Array(list) = self else { return None };
        match (list.shape(), list.iter().next()) {
            (Shape::Double, Some(Self::Bulk(text))) => Some(text),
            _ => None,
        }
    }

    /// The reply to `TIME`, by the clock of this member.
    pub fn time() -> Self {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self::array([now.as_secs(), now.subsec_micros().into()].map(|it| Self::bulk(it.to_string())))
    }

    /// Counts towards [`REPLY_BYTES_MAX`].
    pub fn size_bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Nil(()) | Self::Integer(_) => 0,
                Self::Status(text) | Self::Error(text) => text.len(),
                Self::Bulk(bytes) => bytes.len(),
                Self::Array(list) | Self::Map(list) | Self::Pairs(list) => {
                    list.iter().map(Self::size_bytes).sum()
                }
            }
    }

    pub fn write_bulk(bytes: &[u8], out: &mut Vec<u8>) {
        header(b'$', bytes.len(), out);
        out.extend_from_slice(bytes);
        out.extend_from_slice(b"\r\n");
    }

    pub fn write(&self, is_resp3: bool, out: &mut Vec<u8>) {
        match self.as_double() {
            Some(text) if is_resp3 => return line(b',', &String::from_utf8_lossy(text), out),
            Some(text) => return Self::Bulk(text.clone()).write(false, out),
            None => {}
        }
        match self {
            Self::Nil(()) => out.extend_from_slice(if is_resp3 { b"_\r\n" } else { b"$-1\r\n" }),
            Self::Array(_) if self.is_nil() => {
                out.extend_from_slice(if is_resp3 { b"_\r\n" } else { b"*-1\r\n" });
            }
            Self::Status(text) => line(b'+', text, out),
            Self::Error(text) => line(b'-', text, out),
            Self::Integer(number) => line(b':', &number.to_string(), out),
            Self::Bulk(bytes) => Self::write_bulk(bytes, out),
            Self::Pairs(list) if is_resp3 => {
                header(b'*', list.iter().count() / 2, out);
                for (at, item) in list.iter().enumerate() {
                    if at % 2 == 0 {
                        header(b'*', 2, out);
                    }
                    item.write(is_resp3, out);
                }
            }
            Self::Array(list) | Self::Map(list) | Self::Pairs(list) => {
                let count = list.iter().count();
                match self {
                    Self::Map(_) if is_resp3 => header(b'%', count / 2, out),
                    _ if is_resp3 && list.shape() == Shape::Set => header(b'~', count, out),
                    _ => header(b'*', count, out),
                }
                list.iter().for_each(|item| item.write(is_resp3, out));
            }
        }
    }
}

impl List {
    pub fn into_replies(self) -> Vec<Reply> {
        self.items.into_iter().map(|item| item.reply.unwrap_or_else(Reply::unknown)).collect()
    }

    fn iter(&self) -> impl Iterator<Item = &Reply> {
        self.items.iter().filter_map(|item| item.reply.as_ref())
    }
}

impl FromIterator<Reply> for List {
    fn from_iter<T: IntoIterator<Item = Reply>>(replies: T) -> Self {
        Self {
            items: replies.into_iter().map(|reply| Item { reply: Some(reply) }).collect(),
            ..Self::default()
        }
    }
}

/// A client's text cannot end the line.
fn line(kind: u8, text: &str, out: &mut Vec<u8>) {
    out.push(kind);
    out.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    out.extend_from_slice(b"\r\n");
}

fn header(kind: u8, mut length: usize, out: &mut Vec<u8>) {
    out.push(kind);
    let start = out.len();
    while length > 0 || out.len() == start {
        out.push(b"0123456789"[length % 10]);
        length /= 10;
    }
    out[start..].reverse();
    out.extend_from_slice(b"\r\n");
}
