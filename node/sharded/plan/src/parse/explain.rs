//! The options of EXPLAIN.

use pg_query::NodeEnum;

use crate::parse::node::names;
use crate::parse::statement::Statement;

pub struct ExplainOptions {
    /// ANALYZE.
    pub runs: bool,
    pub is_text: bool,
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
            let value = names(option.arg.map(|it| *it).as_slice()).concat().to_lowercase();
            found.runs |= option.defname == "analyze" && !matches!(&value[..], "false" | "off");
            found.is_text &= option.defname != "format" || value == "text";
        }
    });
    found
}
