//! The binary encoding: little-endian numbers, and lengths before variable data. Decoding never panics and never
//! allocates more memory than the input justifies.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("the data is incomplete")]
    Truncated,
    #[error("{tag} is not a valid {what}")]
    UnknownTag { what: &'static str, tag: u8 },
    #[error("a string is not valid UTF-8")]
    NotText,
    #[error("{bytes} extra bytes at the end")]
    Trailing { bytes: usize },
    #[error("a frame of {bytes} bytes exceeds the limit")]
    TooLarge { bytes: u64 },
}

/// A type with a binary encoding.
pub(crate) trait Coded: Sized {
    fn write(&self, out: &mut BytesMut);
    fn read(from: &mut Reader) -> Result<Self, Malformed>;
}

pub(crate) fn encode(value: &impl Coded) -> BytesMut {
    let mut out = BytesMut::new();
    value.write(&mut out);
    out
}

/// Decodes a value that must use all bytes.
pub(crate) fn decode<T: Coded>(bytes: Bytes) -> Result<T, Malformed> {
    let mut from = Reader(bytes);
    let decoded = T::read(&mut from)?;
    match from.0.len() {
        0 => Ok(decoded),
        bytes => Err(Malformed::Trailing { bytes }),
    }
}

// Users of these macros must import `BytesMut`, `Coded`, `Malformed` and `Reader`.

/// Encodes structs field by field in the given order.
macro_rules! coded_structs {
    ($($name:ident { $($field:tt),+ })+) => {$(
        impl Coded for $name {
            fn write(&self, out: &mut BytesMut) {
                $(self.$field.write(out);)+
            }

            fn read(from: &mut Reader) -> Result<Self, Malformed> {
                Ok(Self { $($field: Coded::read(from)?),+ })
            }
        }
    )+};
}
pub(crate) use coded_structs;

/// Encodes an enum as a tag and the fields of the variant in the given order. `what` names the type in errors.
macro_rules! coded_enum {
    ($name:ident, $what:literal, $($tag:literal = $variant:ident $(($inner:ident))? $({ $($field:ident),+ })?)+) => {
        impl Coded for $name {
            fn write(&self, out: &mut BytesMut) {
                match self {
                    $(Self::$variant $(($inner))? $({ $($field),+ })? => {
                        u8::write(&$tag, out);
                        $($inner.write(out);)?
                        $($($field.write(out);)+)?
                    })+
                }
            }

            fn read(from: &mut Reader) -> Result<Self, Malformed> {
                Ok(match u8::read(from)? {
                    $($tag => Self::$variant
                        $(({ let $inner = Coded::read(from)?; $inner }))?
                        $({ $($field: Coded::read(from)?),+ })?,)+
                    tag => return Err(Malformed::UnknownTag { what: $what, tag }),
                })
            }
        }
    };
}
pub(crate) use coded_enum;

/// Payloads are slices of the input, not copies.
pub(crate) struct Reader(Bytes);

impl Reader {
    fn take(&mut self, count: usize) -> Result<Bytes, Malformed> {
        if count > self.0.len() {
            return Err(Malformed::Truncated);
        }
        Ok(self.0.split_to(count))
    }

    /// Each item has at least one byte, so a wrong count fails with `Truncated` before it uses much memory.
    fn list<T: Coded, C: FromIterator<T>>(&mut self) -> Result<C, Malformed> {
        let count = u32::read(self)?;
        (0..count).map(|_| T::read(self)).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn next_is(&self, byte: u8) -> bool {
        self.0.first() == Some(&byte)
    }
}

/// Lengths have 32 bits. All values are far smaller (see `FRAME_BYTES_MAX`).
pub(crate) fn write_count(out: &mut BytesMut, count: usize) {
    u32::try_from(count).unwrap_or(u32::MAX).write(out);
}

pub(crate) fn write_list<'a, T: Coded + 'a>(out: &mut BytesMut, items: impl ExactSizeIterator<Item = &'a T>) {
    write_count(out, items.len());
    for item in items {
        item.write(out);
    }
}

macro_rules! coded_numbers {
    ($($number:ty),+) => {$(
        impl Coded for $number {
            fn write(&self, out: &mut BytesMut) {
                out.extend_from_slice(&self.to_le_bytes());
            }

            fn read(from: &mut Reader) -> Result<Self, Malformed> {
                let mut number = [0; size_of::<Self>()];
                number.copy_from_slice(&from.take(size_of::<Self>())?);
                Ok(Self::from_le_bytes(number))
            }
        }
    )+};
}
coded_numbers!(u8, u16, u32, u64, u128);

impl Coded for bool {
    fn write(&self, out: &mut BytesMut) {
        u8::from(*self).write(out);
    }

    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        match u8::read(from)? {
            0 => Ok(false),
            1 => Ok(true),
            tag => Err(Malformed::UnknownTag { what: "flag", tag }),
        }
    }
}

impl<T: Coded> Coded for Option<T> {
    fn write(&self, out: &mut BytesMut) {
        self.is_some().write(out);
        if let Some(value) = self {
            value.write(out);
        }
    }

    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        if bool::read(from)? { T::read(from).map(Some) } else { Ok(None) }
    }
}

impl<A: Coded, B: Coded> Coded for (A, B) {
    fn write(&self, out: &mut BytesMut) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        Ok((A::read(from)?, B::read(from)?))
    }
}

impl<T: Coded> Coded for Vec<T> {
    fn write(&self, out: &mut BytesMut) {
        write_list(out, self.iter());
    }

    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        from.list()
    }
}

impl<T: Coded + Ord> Coded for BTreeSet<T> {
    fn write(&self, out: &mut BytesMut) {
        write_list(out, self.iter());
    }

    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        from.list()
    }
}

impl<K: Coded + Ord, V: Coded> Coded for BTreeMap<K, V> {
    fn write(&self, out: &mut BytesMut) {
        write_count(out, self.len());
        for (key, value) in self {
            key.write(out);
            value.write(out);
        }
    }

    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        from.list()
    }
}

impl Coded for Bytes {
    fn write(&self, out: &mut BytesMut) {
        write_count(out, self.len());
        out.extend_from_slice(self);
    }

    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        let count = u32::read(from)?;
        from.take(usize::try_from(count).map_err(|_| Malformed::Truncated)?)
    }
}

impl Coded for String {
    fn write(&self, out: &mut BytesMut) {
        write_count(out, self.len());
        out.extend_from_slice(self.as_bytes());
    }

    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        Self::from_utf8(Bytes::read(from)?.into()).map_err(|_| Malformed::NotText)
    }
}
