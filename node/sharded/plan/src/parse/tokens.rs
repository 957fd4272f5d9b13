//! Splits a text into tokens, with PostgreSQL's scanner.

use pg_query::protobuf::{ScanToken, Token};

/// The only settings of Quartet that clients may change.
pub const KEY_SETTINGS: [&str; 2] = ["quartet.key", "quartet.table"];

/// The tokens of a text, and one after its end. None if it is not valid.
pub fn tokens(text: &str) -> Vec<ScanToken> {
    // `scan_tokens` has undefined behavior for a text without tokens.
    pg_query::scan_tokens(&format!("{text}\n;")).unwrap_or_default()
}

/// The tokens as they are written, without comments.
pub(crate) fn spelled(text: &str) -> Vec<&str> {
    use pg_query::protobuf::Token::{CComment, SqlComment};
    let all = tokens(text).into_iter().filter(|token| !matches!(token.token(), CComment | SqlComment));
    all.map(|it| text.get(it.start.unsigned_abs() as usize..it.end.unsigned_abs() as usize).unwrap_or(";"))
        .collect()
}

/// The identifiers that a parenthesis follows.
pub(crate) fn called_names(text: &str) -> Vec<String> {
    use pg_query::protobuf::Token::{Ascii40, CComment, Ident, SqlComment};
    let mut all = tokens(text);
    all.retain(|token| !matches!(token.token(), CComment | SqlComment));
    let calls = all.windows(2).filter(|pair| (pair[0].token(), pair[1].token()) == (Ident, Ascii40));
    calls
        .filter_map(|pair| {
            text.get(pair[0].start.unsigned_abs() as usize..pair[0].end.unsigned_abs() as usize)
        })
        .map(name_of)
        .collect()
}

pub(crate) fn is(word: &str, keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword)
}

pub(crate) fn name_of(word: &str) -> String {
    word.strip_prefix('"')
        .and_then(|word| word.strip_suffix('"'))
        .map_or_else(|| word.to_lowercase(), str::to_owned)
}

/// PostgreSQL's grammar takes `quartet.table` as the name of a setting only with quotes. `None` if the text does not have it.
pub(crate) fn with_quoted_setting(text: &str) -> Option<String> {
    let (mut quoted, mut copied) = (String::new(), 0);
    for name in tokens(text).windows(3).filter(|name| name[2].token() == Token::Table) {
        let (start, end) = (name[0].start.unsigned_abs() as usize, name[2].end.unsigned_abs() as usize);
        if text.get(start..end)?.eq_ignore_ascii_case(KEY_SETTINGS[1]) {
            quoted.extend([text.get(copied..start)?, "quartet.\"table\""]);
            copied = end;
        }
    }
    (copied > 0).then(|| quoted + &text[copied..])
}

/// Turns `database.pg_catalog.name` into `pg_catalog.name`, and does the same for `information_schema`. `None` if the text has
/// no such name.
pub fn without_database_of_catalogs(sql: &str) -> Option<String> {
    let mut tokens = tokens(sql);
    tokens.retain(|token| !matches!(token.token(), Token::SqlComment | Token::CComment));
    let span = |token: &ScanToken| token.start.unsigned_abs() as usize..token.end.unsigned_abs() as usize;
    let word = |token: &ScanToken| sql.get(span(token)).unwrap_or_default();

    let (mut shorter, mut copied) = (String::new(), 0);
    for name in tokens.windows(4).filter(|name| word(&name[1]) == "." && word(&name[3]) == ".") {
        if matches!(&name_of(word(&name[2]))[..], "pg_catalog" | "information_schema") {
            // A name in quotes needs no space before it.
            shorter.extend([sql.get(copied..span(&name[0]).start)?, " "]);
            copied = span(&name[2]).start;
        }
    }
    (copied > 0).then(|| shorter + &sql[copied..])
}

/// Replaces `nextval` and `currval` with the functions that take values which shard 0 has lent.
pub fn with_lent_values(sql: &str) -> String {
    let spans: Vec<_> = tokens(sql)
        .iter()
        .map(|it| it.start.unsigned_abs() as usize..it.end.unsigned_abs() as usize)
        .collect();
    let word = |at: usize| spans.get(at).and_then(|span| sql.get(span.clone())).map_or_default(name_of);
    let (mut lent, mut copied) = (String::new(), 0);
    for at in
        (0..spans.len()).filter(|at| matches!(&word(*at)[..], "nextval" | "currval") && word(at + 1) == "(")
    {
        let first = match (&word(at.wrapping_sub(2))[..], &word(at.wrapping_sub(1))[..]) {
            ("pg_catalog", ".") => at - 2,
            (_, ".") => continue,
            _ => at,
        };
        lent.extend([&sql[copied..spans[first].start], "quartet."]);
        copied = spans[at].start;
    }
    lent + &sql[copied..]
}
