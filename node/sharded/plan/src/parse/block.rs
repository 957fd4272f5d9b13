//! Splits a simple DO block, as migrations write them, into its conditions and commands.

use pg_query::NodeEnum;
use pg_query::protobuf::{DoStmt, ScanToken, Token};

use crate::parse::node::names;
use crate::parse::tokens::tokens;

/// The conditions of IF, and all other commands.
pub(crate) fn conditions_and_commands(block: &DoStmt) -> Option<(Vec<String>, Vec<String>)> {
    let body = block_body(block)?;
    let mut tokens = tokens(&body);
    tokens.retain(|token| !matches!(token.token(), Token::SqlComment | Token::CComment));
    let (mut conditions, mut commands) = (Vec::new(), Vec::new());
    for mut command in tokens.split(|token| token.token() == Token::Ascii59) {
        while let [first, rest @ ..] = command {
            let text = |part: &[ScanToken]| {
                body.get(
                    part.first()?.start.unsigned_abs() as usize..part.last()?.end.unsigned_abs() as usize,
                )
            };
            let then = rest.iter().position(|token| token.token() == Token::Then);
            command = match &text(std::slice::from_ref(first))?.to_lowercase()[..] {
                "begin" | "else" | "exception" => rest,
                "end" | "null" => &[],
                "raise" if rest.iter().all(|token| token.token() != Token::Ascii40) => &[],
                "if" | "elsif" => {
                    conditions.push(text(&rest[..then?])?.to_owned());
                    &rest[then? + 1..]
                }
                "when" if text(&rest[..then?])?.split_whitespace().all(is_about_names) => &rest[then? + 1..],
                _ => {
                    commands.push(text(command)?.to_owned());
                    &[]
                }
            };
        }
    }
    Some((conditions, commands))
}

pub(crate) fn block_body(block: &DoStmt) -> Option<String> {
    block.args.iter().find_map(|argument| match argument.node.as_ref()? {
        NodeEnum::DefElem(it) if it.defname == "as" => names(std::slice::from_ref(it.arg.as_deref()?)).pop(),
        _ => None,
    })
}

/// A word of an exception handler. Other errors may depend on the rows of a shard.
fn is_about_names(word: &str) -> bool {
    let word = word.to_lowercase();
    word == "or" || word.starts_with("duplicate_") || word.starts_with("undefined_")
}
