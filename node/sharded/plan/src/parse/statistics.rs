//! `quartet.activity` and `quartet.tables`. Clients use them like views, and the shards have them as functions.
//!
//! Real views would break pg_dump through routers of version 0.2, which do not hide their rules.

use pg_query::protobuf::{FuncCall, ScanToken, Token};
use pg_query::{Node, NodeEnum};

use crate::parse::node::{function_name, items};
use crate::parse::tokens::tokens;
use crate::parse::tree::{Part, walk};

pub(crate) const ACTIVITY: &str = "quartet.activity";
pub(crate) const STATISTICS: [&str; 2] = [ACTIVITY, "quartet.tables"];

pub(crate) fn is_statistics(schema: &str, name: &str) -> bool {
    schema == "quartet" && STATISTICS.contains(&&format!("{schema}.{name}")[..])
}

/// The call, if an item of FROM is one of the two functions.
pub(crate) fn statistics_call(item: &Node) -> Option<&FuncCall> {
    let Some(NodeEnum::RangeFunction(range)) = &item.node else { return None };
    let ([only], false) = (&range.functions[..], range.ordinality) else { return None };
    let Some(NodeEnum::FuncCall(call)) = &items(only).first()?.node else { return None };
    (call.args.is_empty() && STATISTICS.contains(&&function_name(call)[..])).then_some(call)
}

/// The text of the statements, with a call in the place of each such name.
pub(crate) fn with_calls<'a>(text: &str, statements: impl Iterator<Item = &'a NodeEnum>) -> String {
    let mut views = Vec::new();
    for statement in statements {
        walk(statement, |part| match part {
            Part::Listed(it) if is_statistics(&it.schemaname, &it.relname) => views.push(it),
            _ => {}
        });
    }
    let (mut tokens, mut text) = (tokens(text), text.to_owned());
    tokens.retain(|token| !matches!(token.token(), Token::SqlComment | Token::CComment));
    let end = |token: &ScanToken| token.end.unsigned_abs() as usize;
    for (at, pair) in tokens.windows(2).enumerate().rev() {
        let Some(view) = views.iter().find(|view| view.location == pair[1].start) else { continue };
        let name_tokens = if view.catalogname.is_empty() { 3 } else { 5 };
        let Some(last) = tokens.get(at + name_tokens) else { continue };

        text.insert_str(end(last), "()");
        if pair[0].token() == Token::Table {
            text.replace_range(pair[0].start.unsigned_abs() as usize..end(&pair[0]), "SELECT * FROM");
        }
    }
    text
}
