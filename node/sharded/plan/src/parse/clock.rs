//! Makes SQL read the time of the whole transaction instead of that of one shard.
//!
//! Each shard starts its part of a transaction at another time. The functions of the schema `quartet` return the time
//! that the router has set, or PostgreSQL's own if there is none.

use std::ops::Range;

use pg_query::protobuf::{ScanToken, Token};

use crate::parse::tokens::tokens;

/// Replaces `now()`, `CURRENT_TIMESTAMP` and the like. Names of result columns stay the same. With `sent`, an SQL
/// literal, it also replaces `statement_timestamp()`. `None` if there is nothing to replace.
pub fn shared_time(sql: &str, sent: Option<&str>) -> Option<String> {
    let mut tokens = tokens(sql);
    tokens.retain(|token| !matches!(token.token(), Token::SqlComment | Token::CComment));
    let word = |at: usize| {
        tokens.get(at).and_then(|token| sql.get(span(token))).unwrap_or_default().to_ascii_lowercase()
    };
    let (mut shared, mut copied) = (String::new(), 0);
    for at in 0..tokens.len() {
        let before = |count: usize| word(at.wrapping_sub(count));
        let qualified = before(1) == "." && before(2).trim_matches('"') == "pg_catalog";
        if (before(1) == "." && !qualified) || before(1) == "as" {
            continue;
        }
        let (name, called) = (word(at), word(at + 1) == "(");
        // The spelling stays, so that a definition can be shown as it was written.
        let spelled = sql.get(span(&tokens[at])).unwrap_or_default();
        let (replacement, last) = match (name.trim_matches('"'), sent) {
            ("now" | "transaction_timestamp", _) if called && word(at + 2) == ")" => {
                (format!("quartet.{spelled}"), at)
            }
            ("statement_timestamp", Some(sent)) if called && word(at + 2) == ")" => {
                (format!("quartet.statement_timestamp({sent}"), at + 1)
            }
            ("current_timestamp" | "current_date" | "current_time" | "localtimestamp" | "localtime", _)
                if !name.starts_with('"') =>
            {
                (format!("quartet.{spelled}{}", if called { "" } else { "()" }), at)
            }
            _ => continue,
        };
        let first = if qualified { at - 2 } else { at };
        shared.push_str(sql.get(copied..span(&tokens[first]).start)?);
        shared.push_str(&replacement);
        copied = span(&tokens[last]).end;
    }
    (copied > 0).then(|| shared + sql.get(copied..).unwrap_or_default())
}

/// Whether PostgreSQL reads this value as the current time, if it expects a time.
pub fn is_now_input(value: &[u8]) -> bool {
    value.trim_ascii().eq_ignore_ascii_case(b"now")
}

/// The positions of the literal `'now'`.
pub fn now_literals(sql: &str) -> Vec<Range<usize>> {
    let literals = tokens(sql).into_iter().filter(|token| token.token() == Token::Sconst);
    let is_now =
        |text: &str| is_now_input(text.trim_start_matches(['e', 'E']).trim_matches(['\'', '$']).as_bytes());
    literals.map(|token| span(&token)).filter(|span| sql.get(span.clone()).is_some_and(is_now)).collect()
}

fn span(token: &ScanToken) -> Range<usize> {
    token.start.unsigned_abs() as usize..token.end.unsigned_abs() as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_of_the_clock_are_replaced() {
        let sql =
            "SELECT NOW (), pg_catalog.now(), CURRENT_TIMESTAMP(3), current_date, statement_timestamp()";
        let shared = "SELECT quartet.NOW (), quartet.now(), quartet.CURRENT_TIMESTAMP(3), \
                      quartet.current_date(), quartet.statement_timestamp('x')";
        assert_eq!(shared_time(sql, Some("'x'")).as_deref(), Some(shared));
        assert_eq!(shared_time(shared, None), None);
        let others = "SELECT 'now()', now, own.now(), \"localtime\", 1 AS current_date /* now() */";
        assert_eq!(shared_time(others, None), None);
    }
}
