//! Finds DO blocks that only change definitions, as migrations write them. Such a block runs on all shards.
//!
//! It must take the same path on each, so it may depend only on the system catalog.

use pg_query::NodeEnum;
use pg_query::protobuf::{DoStmt, ScanToken, Token};

use super::action::{Action, Command};
use super::expression::{is_one_of, is_random, names, only_reads};
use super::statement::{Statement, read_one, tokens};

const CATALOGS: &str = "pg_type pg_enum pg_class pg_namespace pg_attribute pg_constraint pg_index pg_indexes pg_proc \
    pg_trigger pg_tables pg_views pg_policy pg_policies pg_roles pg_extension";
const LOOKUPS: &str = "to_regclass to_regtype to_regproc to_regnamespace to_regrole current_schema";

/// The DDL in the block. `None` if it has none, or does anything else.
pub(super) fn definitions(block: &DoStmt) -> Option<Vec<Statement>> {
    let body = body(block)?;
    let mut tokens = tokens(&body);
    tokens.retain(|token| !matches!(token.token(), Token::SqlComment | Token::CComment));
    let mut found = Vec::new();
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
                "if" | "elsif" if is_equal_everywhere(text(&rest[..then?])?) => &rest[then? + 1..],
                "when" if text(&rest[..then?])?.split_whitespace().all(is_about_names) => &rest[then? + 1..],
                _ => {
                    found.push(read_one(text(command)?).ok().filter(is_plain_definition)?);
                    &[]
                }
            };
        }
    }
    (!found.is_empty()).then_some(found)
}

pub(super) fn body(block: &DoStmt) -> Option<String> {
    block.args.iter().find_map(|argument| match argument.node.as_ref()? {
        NodeEnum::DefElem(it) if it.defname == "as" => names(std::slice::from_ref(it.arg.as_deref()?)).pop(),
        _ => None,
    })
}

fn is_equal_everywhere(condition: &str) -> bool {
    read_one(&format!("SELECT {condition}")).is_ok_and(|Statement { scan, .. }| {
        let is_known = |name: &String| (only_reads(name) && !is_random(name)) || is_one_of(LOOKUPS, name);
        let is_catalog =
            |(schema, name): &(String, String)| schema == "information_schema" || is_one_of(CATALOGS, name);
        !scan.writes
            && !scan.timed
            && scan.functions.iter().all(is_known)
            && scan.relations.iter().all(is_catalog)
    })
}

/// A word of an exception handler. Other errors may depend on the rows of a shard.
fn is_about_names(word: &str) -> bool {
    let word = word.to_lowercase();
    word == "or" || word.starts_with("duplicate_") || word.starts_with("undefined_")
}

/// The router prepares the others in ways that it cannot inside of a block.
fn is_plain_definition(statement: &Statement) -> bool {
    let is_plain = match &statement.node {
        NodeEnum::RefreshMatViewStmt(_) => false,
        _ if statement.check_support(2).is_err() => false,
        NodeEnum::CreateStmt(create) => {
            !create.table_elts.iter().any(|part| matches!(part.node, Some(NodeEnum::TableLikeClause(_))))
        }
        NodeEnum::AlterTableStmt(_) => !statement.scan.timed,
        NodeEnum::CreateTableAsStmt(_) | NodeEnum::SelectStmt(_) | NodeEnum::DoStmt(_) => false,
        _ => true,
    };
    is_plain
        && statement.action == Action::AllShards(Command::Definition)
        && statement.scan.temporary.is_none()
}
