//! Splits a statement into words, names, strings and signs. It can have any character set that extends ASCII. Pure.
//!
//! This scanner reads as the server does: bytes, with the quotes of a given `sql_mode`. A quoted name never looks like a keyword,
//! and a string stays a token. The scanners in `split`, `reach` and `statement` differ on these points, and say why.

/// The word of every string.
const STRING: &str = "0";
/// The word of every quoted name.
const NAME: &str = "`";

/// What `sql_mode` says about quotes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quoting {
    pub(crate) backslash_escapes: bool,
    pub(crate) double_quotes_name: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Token<'a> {
    /// The text in upper case.
    pub(crate) word: String,
    pub(crate) text: &'a [u8],
    /// The offset after it.
    pub(crate) end: usize,
}

impl Token<'_> {
    pub(crate) fn start(&self) -> usize {
        self.end - self.text.len()
    }

    /// The text without its quotes. None if it is not UTF-8.
    pub(crate) fn name(&self) -> Option<String> {
        let text = str::from_utf8(self.text).ok()?;
        if self.word != NAME {
            return Some(text.to_owned());
        }
        let quote = text.get(..1)?;
        Some(text.get(1..text.len() - 1)?.replace(&quote.repeat(2), quote))
    }
}

/// Leaves out comments, but not the contents of those that the server runs (`/*!…*/`).
pub(crate) fn tokens(statement: &[u8], quoting: Quoting) -> Vec<Token<'_>> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..);
    let mut tokens = Vec::new();
    let mut end = 0;
    let mut is_versioned = false;

    while let Some(rest @ [first, ..]) = statement.get(end..) {
        let (length, word) = match rest {
            [b'/', b'*', b'!', after @ ..] | [b'/', b'*', b'M', b'!', after @ ..] => {
                is_versioned = true;
                let version = after.iter().take_while(|byte| byte.is_ascii_digit()).count();
                (rest.len() - after.len() + version, None)
            }
            [b'*', b'/', ..] if is_versioned => {
                is_versioned = false;
                (2, None)
            }
            [b'/', b'*', after @ ..] => (2 + length_with(after, b"*/"), None),
            [b'#', ..] | [b'-', b'-', ..=b' ', ..] => (length_with(rest, b"\n"), None),
            [..=b' ', ..] => (1, None),
            [b'`', ..] => (quoted(rest, false), Some(NAME.to_owned())),
            [b'"', ..] if quoting.double_quotes_name => (quoted(rest, false), Some(NAME.to_owned())),
            [b'"' | b'\'', ..] => (quoted(rest, quoting.backslash_escapes), Some(STRING.to_owned())),
            _ => {
                let length =
                    if is_word(first) { rest.iter().take_while(|byte| is_word(byte)).count() } else { 1 };
                (length, Some(String::from_utf8_lossy(&rest[..length]).to_ascii_uppercase()))
            }
        };
        end += length;
        if let Some(word) = word {
            tokens.push(Token { word, text: &rest[..length], end });
        }
    }
    tokens
}

fn length_with(text: &[u8], end: &[u8]) -> usize {
    text.windows(end.len()).position(|window| window == end).map_or(text.len(), |at| at + end.len())
}

/// The length of the quoted text at the beginning.
fn quoted(text: &[u8], backslash_escapes: bool) -> usize {
    let quote = text[0];
    let mut at = 1;
    while let Some(&byte) = text.get(at) {
        let is_doubled = byte == quote && text.get(at + 1) == Some(&quote);
        if byte == quote && !is_doubled {
            return at + 1;
        }
        at += if is_doubled || (byte == b'\\' && backslash_escapes) { 2 } else { 1 };
    }
    text.len()
}
