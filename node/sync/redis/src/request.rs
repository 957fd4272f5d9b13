//! Finds requests in the bytes of a connection, without copying them.

use std::ops::Range;

pub const REQUEST_BYTES_MAX: usize = 8 << 20;
const ARGUMENTS_MAX: usize = 1 << 16;
const INLINE_BYTES_MAX: usize = 4096;
/// A type, a number and the end of the line.
const HEADER_BYTES_MAX: usize = 24;

#[derive(Debug, PartialEq, Eq)]
pub enum Parsed {
    /// The request has so many bytes.
    Complete(usize),
    /// The request has at least so many bytes.
    Incomplete(usize),
    /// The connection cannot continue.
    Invalid(&'static str),
}

/// Parses the first request. `arguments` gets their positions; an empty line has none.
pub fn parse(input: &[u8], arguments: &mut Vec<Range<usize>>) -> Parsed {
    arguments.clear();
    let parsed = match input.first() {
        None => Err(Parsed::Incomplete(1)),
        Some(b'*') => array(input, arguments),
        Some(_) => inline(input, arguments),
    };
    parsed.map_or_else(|other| other, Parsed::Complete)
}

/// Parses an integer as Redis does: no spaces, no `+`, and no leading zeros.
pub fn integer(text: &[u8]) -> Option<i64> {
    match text {
        [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..] => str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    }
}

fn array(input: &[u8], arguments: &mut Vec<Range<usize>>) -> Result<usize, Parsed> {
    let (count, mut at) = header(input, 0, "invalid multibulk length")?;
    if count > ARGUMENTS_MAX {
        return Err(Parsed::Invalid("a request may have at most 65536 arguments"));
    }
    for _ in 0..count {
        if input.get(at).is_some_and(|kind| *kind != b'$') {
            return Err(Parsed::Invalid("expected '$'"));
        }
        let (length, start) = header(input, at, "invalid bulk length")?;
        at = start.saturating_add(length).saturating_add(2);
        if at > REQUEST_BYTES_MAX {
            return Err(Parsed::Invalid("a request may have at most 8 MiB"));
        }
        if input.get(at - 2..at).ok_or(Parsed::Incomplete(at))? != b"\r\n" {
            return Err(Parsed::Invalid("an argument is longer than its length"));
        }
        arguments.push(start..at - 2);
    }
    Ok(at)
}

/// The number in the line that begins at `at`, and the start of the next line.
fn header(input: &[u8], at: usize, invalid: &'static str) -> Result<(usize, usize), Parsed> {
    let mut number = 0_usize;
    for end in at + 1..at + HEADER_BYTES_MAX {
        match input.get(end..).unwrap_or_default() {
            [] | [b'\r'] => return Err(Parsed::Incomplete(input.len() + 1)),
            [b'\r', b'\n', ..] if end > at + 1 => return Ok((number, end + 2)),
            [digit @ b'0'..=b'9', ..] => {
                number = number.saturating_mul(10).saturating_add(usize::from(digit - b'0'));
            }
            _ => break,
        }
    }
    Err(Parsed::Invalid(invalid))
}

fn inline(input: &[u8], arguments: &mut Vec<Range<usize>>) -> Result<usize, Parsed> {
    let Some(end) = input.iter().take(INLINE_BYTES_MAX).position(|byte| *byte == b'\n') else {
        return Err(if input.len() < INLINE_BYTES_MAX {
            Parsed::Incomplete(input.len() + 1)
        } else {
            Parsed::Invalid("too big inline request")
        });
    };
    let mut at = 0;
    for word in input[..end].split(u8::is_ascii_whitespace) {
        // A web page could make a browser send commands in the body of a request.
        if at == 0 && (word.eq_ignore_ascii_case(b"POST") || word.eq_ignore_ascii_case(b"Host:")) {
            return Err(Parsed::Invalid("this port is for Redis clients, not for HTTP"));
        }
        if word.contains(&b'"') || word.contains(&b'\'') {
            return Err(Parsed::Invalid("quotes in inline requests are not supported"));
        }
        if !word.is_empty() {
            arguments.push(at..at + word.len());
        }
        at += word.len() + 1;
    }
    Ok(end + 1)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::Reply;

    proptest! {
        #[test]
        fn a_request_is_read_back_only_when_it_is_complete(sent in vec(vec(any::<u8>(), 0..20), 0..5)) {
            let (mut input, mut found) = (Vec::new(), Vec::new());
            Reply::array(sent.iter().cloned().map(Reply::bulk)).write(false, &mut input);
            let length = input.len();
            for cut in 0..length {
                let parsed = parse(&input[..cut], &mut found);
                prop_assert!(matches!(parsed, Parsed::Incomplete(needed) if cut < needed && needed <= length));
            }
            input.extend(b"*1\r\n");
            prop_assert_eq!(parse(&input, &mut found), Parsed::Complete(length));
            prop_assert_eq!(found.into_iter().map(|range| input[range].to_vec()).collect::<Vec<_>>(), sent);
        }

        #[test]
        fn any_input_makes_progress_or_is_refused(input in "(\\*[0-3]\r\n)?([*$a -]|[0-9]{1,25}|\r\n|\r){0,12}") {
            let mut found = Vec::new();
            match parse(input.as_bytes(), &mut found) {
                Parsed::Complete(length) => {
                    prop_assert!((1..=input.len()).contains(&length) && found.iter().all(|it| it.end <= length));
                }
                Parsed::Incomplete(needed) => prop_assert!(input.len() < needed && needed <= REQUEST_BYTES_MAX),
                Parsed::Invalid(_) => {}
            }
        }
    }
}
