//! Replaces the literals of a text with parameters.

use std::fmt::Write;

use bytes::Bytes;
use pg_query::protobuf::Token;
use quartet_pgwire::{Bind, Type};

use crate::parse::clock::is_now_input;
use crate::parse::tokens::tokens;

/// The template of a text, and the values and types of its parameters.
pub(crate) fn without_literals(text: &str) -> Option<(String, Bind, Vec<u32>)> {
    let (mut template, mut bind) = (String::with_capacity(text.len() + 16), Bind::default());
    let (mut copied, mut before, mut types) = (0, Token::Nul, Vec::new());
    for token in tokens(text) {
        let (kind, span) =
            (token.token(), token.start.unsigned_abs() as usize..token.end.unsigned_abs() as usize);
        let follows_operator = starts_expression(std::mem::replace(&mut before, kind));
        let (value, cast) = match (kind, text.get(span.clone())) {
            (Token::Param, _) => return None,
            (Token::Iconst | Token::Fconst, Some(number)) if follows_operator && is_whole(number) => {
                (number, "")
            }
            // As the literal, it is no key.
            (Token::Fconst, Some(number)) if follows_operator && number.contains('.') => {
                (number, "::numeric")
            }
            (Token::Sconst, Some(literal)) if follows_operator => {
                let inner = literal.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
                let Some(inner) = inner.filter(|it| !it.contains('\'') && !is_now_input(it.as_bytes()))
                else {
                    continue;
                };
                (inner, "")
            }
            _ => continue,
        };
        types.push(if kind == Token::Sconst { 0 } else { Type::INT8.oid() });
        bind.values.push(Some(Bytes::copy_from_slice(value.as_bytes())));
        write!(template, "{} ${}{cast} ", text.get(copied..span.start)?, bind.values.len()).ok()?;
        copied = span.end;
    }
    template.push_str(text.get(copied..)?);
    Some((template, bind, types))
}

/// After other tokens, a literal may be part of the syntax, as in `interval '1 day'`.
fn starts_expression(token: Token) -> bool {
    use Token::{
        And, Ascii40, Ascii42, Ascii43, Ascii44, Ascii45, Ascii47, Ascii60, Ascii61, Ascii62, Between,
        GreaterEquals, Ilike, LessEquals, Like, Limit, NotEquals, Offset, Op, Select,
    };
    // ( , * + - / < = >
    matches!(token, Ascii40 | Ascii44 | Ascii42 | Ascii43 | Ascii45 | Ascii47 | Ascii60 | Ascii61 | Ascii62)
        || matches!(token, LessEquals | GreaterEquals | NotEquals | Op)
        || matches!(token, And | Between | Like | Ilike | Limit | Offset | Select)
}

/// Whether PostgreSQL would print this `bigint` as it is written.
fn is_whole(number: &str) -> bool {
    number.bytes().all(|byte| byte.is_ascii_digit())
        && (number == "0" || !number.starts_with('0'))
        && number.parse::<i64>().is_ok()
}
