//! The data formats of COPY: text, CSV and binary, as in "File Formats" of PostgreSQL's manual for COPY. Pure.
//!
//! The router finds the end and the key of each row. PostgreSQL checks the options and reads the values.

mod encode;
mod field;
mod lines;
mod options;
mod split;
#[cfg(test)]
mod tests;

pub(crate) use encode::Encoder;
pub(crate) use field::KeyField;
pub(crate) use lines::Lines;
pub(crate) use options::{Format, Options};
pub(crate) use split::{Piece, Splitter};

const SIGNATURE: &[u8] = b"PGCOPY\n\xff\r\n\0";
