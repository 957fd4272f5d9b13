//! Standard input.

use std::io::{BufRead, BufReader, Read};
use std::os::fd::AsFd;

use anyhow::{Context, ensure};
use encoding_rs_io::DecodeReaderBytesBuilder;
use quartet_input::text;

/// Stands for standard input in place of a file or a value.
pub(crate) const NAME: &str = "-";
/// The largest input that is read into memory at once.
const BYTES_MAX: u64 = 256 << 20;
const FAILED: &str = "cannot read standard input";

pub(crate) fn file() -> anyhow::Result<std::fs::File> {
    Ok(std::io::stdin().as_fd().try_clone_to_owned().context(FAILED)?.into())
}

pub(crate) fn whole() -> anyhow::Result<Vec<u8>> {
    read_all(std::io::stdin().lock())
}

/// Lines of text, without line breaks and byte order marks. Files that were joined have a mark each.
pub(crate) fn lines() -> impl Iterator<Item = anyhow::Result<String>> {
    lines_of(std::io::stdin().lock())
}

/// Reads UTF-8, or UTF-16 that has a byte order mark.
fn lines_of(mut input: impl BufRead) -> impl Iterator<Item = anyhow::Result<String>> {
    // The decoder replaces what is broken in UTF-16, and nobody would notice that the line has changed.
    let is_utf16 = matches!(input.fill_buf(), Ok([0xfe | 0xff, ..]));
    let decoded = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input);

    BufReader::new(decoded).lines().zip(1_u64..).map(move |(line, number)| {
        let line = line.with_context(|| format!("cannot read line {number} of standard input"))?;
        let is_broken = is_utf16 && line.contains(char::REPLACEMENT_CHARACTER);
        ensure!(!is_broken, "line {number} of standard input is not valid UTF-16");
        Ok(text::unmarked(&line).to_owned())
    })
}

fn read_all(input: impl Read) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(BYTES_MAX + 1).read_to_end(&mut bytes).context(FAILED)?;
    ensure!(bytes.len() as u64 <= BYTES_MAX, "{FAILED}: it has more than {} MiB", BYTES_MAX >> 20);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(saved: impl Into<Vec<u8>>) -> anyhow::Result<Vec<String>> {
        lines_of(saved.into().as_slice()).collect()
    }

    #[test]
    fn lines_are_read_as_editors_and_shells_save_them() {
        let marked = "\u{feff}ä\r\nb\n\u{feff}c";
        assert_eq!(read(marked).unwrap(), ["ä", "b", "c"]);
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(utf16).unwrap(), ["ä", "b", "c"]);
        assert!(read("").unwrap().is_empty());
        assert!(read(*b"a\ncaf\xe9\n").unwrap_err().to_string().contains("line 2"));
        assert!(read(*b"\xff\xfea\0b").unwrap_err().to_string().contains("not valid UTF-16"));
    }
}
