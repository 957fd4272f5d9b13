//! The options of EXPLAIN.

use pg_query::NodeEnum;
use pg_query::protobuf::Token;

use crate::parse::node::names;
use crate::parse::statement::Statement;
use crate::parse::tokens::tokens;

pub struct ExplainOptions {
    /// ANALYZE.
    pub runs: bool,
    pub is_text: bool,
}

/// Splits a text with EXPLAIN ANALYZE into the command with its options, and the statement.
pub fn explained(text: &str) -> Option<(&str, &str)> {
    let tokens =
        tokens(text).into_iter().filter(|it| !matches!(it.token(), Token::SqlComment | Token::CComment));
    let mut tokens = tokens.skip_while(|it| it.token() != Token::Explain).skip(1);
    if tokens.next()?.token() == Token::Ascii40 {
        tokens.find(|it| it.token() == Token::Ascii41)?;
    }
    text.split_at_checked(tokens.find(|it| it.token() != Token::Verbose)?.start.unsigned_abs() as usize)
}

pub fn explain_options(statement: &Statement) -> ExplainOptions {
    let mut found = ExplainOptions { runs: false, is_text: true };
    statement.depth.with_stack(|| {
        let mut parsed = pg_query::parse(&statement.text, 0).into_iter().flat_map(|it| it.protobuf.stmts);
        let Some(NodeEnum::ExplainStmt(explain)) = parsed.find_map(|raw| raw.stmt?.node) else {
            return;
        };
        for option in explain.options {
            let Some(NodeEnum::DefElem(option)) = option.node else { continue };
            let is_zero = matches!(option.arg.as_ref().and_then(|it| it.node.as_ref()), Some(NodeEnum::Integer(it)) if it.ival == 0);
            let value = names(option.arg.map(|it| *it).as_slice()).concat().to_lowercase();
            if option.defname == "analyze" { found.runs = !is_zero && !matches!(&value[..], "false" | "off"); }
            found.is_text &= option.defname != "format" || value == "text";
        }
    });
    found
}
