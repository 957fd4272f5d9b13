//! Writes rows in the formats of COPY.

use bytes::{Buf, BufMut, BytesMut};

use super::{Format, Options, Piece, SIGNATURE};

pub(crate) struct Encoder {
    options: Options,
    /// For each column: whether it is always quoted.
    quoted: Vec<bool>,
    /// For each byte: whether it needs a backslash, or quotes around its value.
    special: [bool; 256],
}

impl Encoder {
    pub(crate) fn new(options: &Options, columns: &[String]) -> Self {
        let mut special = [false; 256];
        let own = if options.format == Format::Csv { &[options.quote][..] } else { b"\\\x08\t\x0b\x0c" };
        for byte in [options.delimiter, b'\n', b'\r'].iter().chain(own) {
            special[usize::from(*byte)] = true;
        }
        let quoted = columns.iter().map(|column| options.applies("force_quote", column)).collect();
        Self { options: options.clone(), quoted, special }
    }

    /// What binary data has before and after its rows.
    pub(crate) fn binary_frame() -> (Vec<u8>, &'static [u8]) {
        ([SIGNATURE, &[0; 8]].concat(), &[0xff, 0xff])
    }

    /// `row`: the body of a DataRow, in binary for the binary format.
    pub(crate) fn row(&self, row: &[u8], out: &mut BytesMut) {
        if self.options.format == Format::Binary {
            out.put_slice(row);
        } else {
            self.values(row, out);
            out.put_u8(b'\n');
        }
    }

    /// The piece with further columns before its own. `row` has their values, or their names for a header.
    pub(crate) fn extend(&self, row: &[u8], piece: &Piece) -> Piece {
        let out = &mut BytesMut::new();
        let (mut row, mut bytes) = (row, &piece.bytes[..]);
        if self.options.format != Format::Binary {
            self.values(row, out);
            out.put_u8(self.options.delimiter);
        } else if !piece.is_header {
            out.put_u16(row.try_get_u16().unwrap_or(0) + bytes.try_get_u16().unwrap_or(0));
            out.put_slice(row);
        }
        out.put_slice(bytes);
        piece.with_bytes(out.split().freeze())
    }

    fn values(&self, row: &[u8], out: &mut BytesMut) {
        let mut rest = row.get(2..).unwrap_or_default();
        for (at, quoted) in self.quoted.iter().enumerate() {
            if at > 0 {
                out.put_u8(self.options.delimiter);
            }
            let length = rest.try_get_i32().ok().and_then(|length| usize::try_from(length).ok());
            match length.and_then(|length| rest.split_off(..length)) {
                None => out.put_slice(self.options.null.as_bytes()),
                Some(value) if self.options.format == Format::Csv => self.csv(value, *quoted, out),
                Some(value) => self.text(value, out),
            }
        }
    }

    fn text(&self, mut value: &[u8], out: &mut BytesMut) {
        while let Some(at) = value.iter().position(|byte| self.special[usize::from(*byte)]) {
            let letter = match value[at] {
                control @ 8..=13 => b"btnvfr"[usize::from(control - 8)],
                other => other,
            };
            out.put_slice(&value[..at]);
            out.put_slice(&[b'\\', letter]);
            value = &value[at + 1..];
        }
        out.put_slice(value);
    }

    fn csv(&self, value: &[u8], quoted: bool, out: &mut BytesMut) {
        let Options { quote, escape, .. } = self.options;
        let is_ambiguous =
            value == self.options.null.as_bytes() || (self.quoted.len() == 1 && value == b"\\.");
        if !quoted && !is_ambiguous && !value.iter().any(|byte| self.special[usize::from(*byte)]) {
            return out.put_slice(value);
        }
        out.put_u8(quote);
        for &byte in value {
            if byte == quote || byte == escape {
                out.put_u8(escape);
            }
            out.put_u8(byte);
        }
        out.put_u8(quote);
    }
}
