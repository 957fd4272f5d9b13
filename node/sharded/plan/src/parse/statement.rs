//! Parses statements.

use std::sync::Arc;

use pg_query::protobuf::{DoStmt, ObjectType, TransactionStmtKind};
use pg_query::{Node, NodeEnum};
use quartet_pgwire::{Bind, SqlError, SqlState};

use crate::parse::action::{Action, Command, action, check_support, creates_table};
use crate::parse::block::conditions_and_commands;
use crate::parse::depth::Depth;
use crate::parse::expression::{is_one_of, is_random, only_reads};
use crate::parse::node::{items, names};
use crate::parse::print::statement_sql;
use crate::parse::scan::Scan;
use crate::parse::statistics::{STATISTICS, is_statistics, with_calls};
use crate::parse::tokens::with_quoted_setting;

#[derive(Clone, Debug)]
pub struct Statement {
    pub text: String,
    /// Characters before it in the client's message. Positions in errors count from there.
    pub offset: usize,
    /// The statement to plan. For EXPLAIN, the explained statement.
    pub node: NodeEnum,
    pub depth: Depth,
    pub scan: Scan,
    pub action: Action,
    /// What a shard can run in its place.
    pub lookup: Option<Arc<Lookup>>,
}

/// The query with parameters in the place of its literals.
#[derive(Debug)]
pub struct Lookup {
    pub sql: String,
    /// `bigint` for a number, 0 for a string.
    pub types: Vec<u32>,
    pub bind: Bind,
}

/// Parses the statements of a text, in order.
pub fn read(text: &str) -> Result<Vec<Statement>, SqlError> {
    let statements = match parse(text) {
        Ok(statements) => statements,
        Err(error) => return with_quoted_setting(text).map_or(Err(error), |quoted| parse(&quoted)),
    };
    let names_statistics =
        |it: &&Statement| it.scan.relations.iter().any(|(schema, name)| is_statistics(schema, name));
    let Some(first) = statements.iter().find(names_statistics) else { return Ok(statements) };
    parse(&first.depth.with_stack(|| with_calls(text, statements.iter().map(|it| &it.node))))
        .or(Ok(statements))
}

fn parse(text: &str) -> Result<Vec<Statement>, SqlError> {
    let depth = Depth::of(text)?;
    depth.with_stack(|| {
        let parsed = pg_query::parse(text, 0).map_err(|why| match why {
            pg_query::Error::Parse(message) => SqlError::new(SqlState::SYNTAX_ERROR, message),
            pg_query::Error::Conversion(_) => SqlError::new(
                SqlState::CHARACTER_NOT_IN_REPERTOIRE,
                "a statement must not contain a zero byte",
            ),
            other => SqlError::unsupported(format!("cannot read the statement: {other}"), "Simplify it."),
        })?;
        let (mut statements, mut counted, mut offset) = (Vec::new(), 0, 0);
        for raw in parsed.protobuf.stmts {
            let start = usize::try_from(raw.stmt_location).unwrap_or(0);
            let length = usize::try_from(raw.stmt_len).ok().filter(|length| *length > 0);
            let own = length.map_or(text.get(start..), |length| text.get(start..start + length));
            let (Some(own), Some(node)) = (own, raw.stmt.and_then(|node| node.node)) else {
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, "cannot parse the statement"));
            };
            offset += text.get(counted..start).map_or(0, |before| before.chars().count());
            counted = start;
            statements.push(Statement::new(own, offset, node, depth));
        }
        Ok(statements)
    })
}

/// Parses a text with one statement. Positions in the syntax tree are those in `text`.
pub fn read_one(text: &str) -> Result<Statement, SqlError> {
    let unsupported = |why: &str| {
        SqlError::unsupported(format!("cannot rewrite this statement for the shards: {why}"), "Simplify it.")
    };
    read(text).map_err(|error| unsupported(&error.message))?.pop().ok_or_else(|| unsupported("it is empty"))
}

impl Statement {
    fn new(text: &str, offset: usize, node: NodeEnum, depth: Depth) -> Self {
        let mut action = action(&node).unwrap_or_else(Action::Refused);
        let node = match node {
            NodeEnum::ExplainStmt(explain) => {
                let explained = explain.query.and_then(|query| query.node);
                if let Some(Err(refused)) = explained.as_ref().map(self::action) {
                    action = Action::Refused(refused);
                }
                explained.unwrap_or(NodeEnum::AStar(pg_query::protobuf::AStar {}))
            }
            node => node,
        };
        let mut scan = Scan::of(&node);
        if let NodeEnum::DoStmt(block) = &node
            && let Some(inner) = definitions(block)
        {
            scan.relations.extend(inner.into_iter().flat_map(|it| it.scan.relations));
            action = Action::AllShards(Command::Definition);
        }
        if creates_table(&node) && scan.temporary.is_some() && matches!(action, Action::AllShards(_)) {
            action = Action::Query;
        }
        Self { text: text.to_owned(), offset, node, depth, scan, action, lookup: None }
    }

    /// Rejects what is never supported, and what is supported only if there is one shard.
    pub fn check_support(&self, shards: u16) -> Result<(), SqlError> {
        check_support(&self.action, &self.node, self.scan.temporary.is_some(), shards)
    }

    /// Whether it reads `quartet.activity` or `quartet.tables`.
    pub fn reads_statistics(&self) -> bool {
        STATISTICS.iter().any(|name| self.scan.functions.contains(*name)) && self.scan.has_queries
    }

    /// The SQL for its syntax tree. Fails if that would parse to another tree.
    pub fn printed(&self) -> Result<String, SqlError> {
        self.depth.with_stack(|| statement_sql(self.node.clone()))
    }

    /// False for a statement from a template.
    pub fn has_tree(&self) -> bool {
        !matches!(self.node, NodeEnum::AStar(_))
    }

    /// Whether it has AND CHAIN.
    pub fn chains(&self) -> bool {
        matches!(&self.node, NodeEnum::TransactionStmt(step) if step.chain)
    }

    /// The name of the prepared statement in EXPLAIN EXECUTE or CREATE TABLE AS EXECUTE.
    pub fn inner_execute(&self) -> Option<&str> {
        let inner = match &self.node {
            NodeEnum::CreateTableAsStmt(create) => create.query.as_ref()?.node.as_ref()?,
            other => other,
        };
        match inner {
            NodeEnum::ExecuteStmt(call) if self.action != Action::Execute => Some(&call.name),
            _ => None,
        }
    }

    /// Whether PostgreSQL returns the result. The router runs all other statements itself.
    pub fn returns_result(&self) -> bool {
        matches!(
            self.action,
            Action::Query
                | Action::Explain
                | Action::FirstShard
                | Action::Execute
                | Action::Declare
                | Action::Fetch
        )
    }

    pub fn is_start_transaction(&self) -> bool {
        matches!(&self.node, NodeEnum::TransactionStmt(step) if step.kind() == TransactionStmtKind::TransStmtStart)
    }

    /// Whether a failed transaction accepts it.
    pub fn ends_failure(&self) -> bool {
        use TransactionStmtKind::{
            TransStmtCommit, TransStmtPrepare, TransStmtRollback, TransStmtRollbackTo,
        };
        let NodeEnum::TransactionStmt(step) = &self.node else { return false };
        matches!(step.kind(), TransStmtCommit | TransStmtPrepare | TransStmtRollback | TransStmtRollbackTo)
    }

    /// Its name, if it is meant only for transaction blocks.
    pub fn needs_block(&self) -> Option<&'static str> {
        match &self.node {
            NodeEnum::VariableSetStmt(set) if set.is_local => Some("SET LOCAL"),
            NodeEnum::VariableSetStmt(set) if set.name == "TRANSACTION" => Some("SET TRANSACTION"),
            NodeEnum::ConstraintsSetStmt(_) => Some("SET CONSTRAINTS"),
            NodeEnum::LockStmt(_) => Some("LOCK TABLE"),
            _ => None,
        }
    }

    /// The names that may be those of temporary relations.
    pub fn subjects(&self) -> impl Iterator<Item = &String> {
        let listed = self.listed_relations().into_iter().filter_map(|parts| {
            let (name, schema) = parts.split_last()?;
            let Some(NodeEnum::String(name)) = &name.node else { return None };
            names(schema).last().is_none_or(|it| it == "pg_temp").then_some(&name.sval)
        });
        let named = self.scan.relations.iter().filter(|(schema, _)| matches!(&schema[..], "" | "pg_temp"));
        named.map(|(_, name)| name).chain(listed)
    }

    /// Counts the other relations, too.
    pub fn subject_count(&self) -> usize {
        self.listed_relations().len() + self.scan.relations.len()
    }

    /// DROP and COMMENT have lists of words for names. For a part of a table, such as a column, this has those of the table.
    fn listed_relations(&self) -> Vec<&[Node]> {
        let (kind, objects): (_, Vec<&Node>) = match &self.node {
            NodeEnum::DropStmt(drop) => (drop.remove_type(), drop.objects.iter().collect()),
            NodeEnum::CommentStmt(comment) => {
                (comment.objtype(), comment.object.as_deref().into_iter().collect())
            }
            _ => return Vec::new(),
        };
        let is_part = matches!(
            kind,
            ObjectType::ObjectColumn
                | ObjectType::ObjectTabconstraint
                | ObjectType::ObjectTrigger
                | ObjectType::ObjectRule
                | ObjectType::ObjectPolicy
        );
        let words = objects.into_iter().map(items);
        words.map(|words| &words[..words.len().saturating_sub(is_part.into())]).collect()
    }

    /// Whether it needs space on a shard.
    pub fn adds_data(&self) -> bool {
        let builds = matches!(
            self.node,
            NodeEnum::CreateStmt(_)
                | NodeEnum::IndexStmt(_)
                | NodeEnum::ReindexStmt(_)
                | NodeEnum::ClusterStmt(_)
                | NodeEnum::RefreshMatViewStmt(_)
        );
        builds || creates_table(&self.node) || !self.scan.adds_to.is_empty()
    }
}

/// The DDL of a block that only changes definitions. It runs on all shards, so it may depend only on the system catalog.
pub(crate) fn definitions(block: &DoStmt) -> Option<Vec<Statement>> {
    let (conditions, commands) = conditions_and_commands(block)?;
    (!commands.is_empty() && conditions.iter().all(|it| is_equal_everywhere(it))).then_some(())?;
    commands.iter().map(|it| read_one(it).ok().filter(is_plain_definition)).collect()
}

const CATALOGS: &str = "pg_type pg_enum pg_class pg_namespace pg_attribute pg_constraint pg_index pg_indexes pg_proc \
    pg_trigger pg_tables pg_views pg_policy pg_policies pg_roles pg_extension";
const LOOKUPS: &str = "to_regclass to_regtype to_regproc to_regnamespace to_regrole current_schema";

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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    const PIECES: &[&str] = &[
        "SELECT 1",
        "SELECT 'a;b'",
        "SELECT $x$;$x$",
        "SELECT \"ü;\" FROM t",
        "BEGIN -- why\n",
        "SET a.b = 'é'",
        "SELECT /* ; /* ; */ */ 2",
        "SELECT E'\\';'",
    ];
    const NESTINGS: &[(&str, &str)] = &[
        ("", " + 1"),
        ("(", ")"),
        ("NOT ", ""),
        ("- ", ""),
        ("", "::text"),
        ("abs(", ")"),
        ("(SELECT ", ")"),
        ("CASE WHEN true THEN ", " END"),
        ("", " UNION SELECT 1, 2"),
        ("", " AT TIME ZONE zone"),
        ("ARRAY[", "]"),
        ("", " IS NULL"),
        ("", " COLLATE c"),
        ("1 BETWEEN 0 AND NOT ", ""),
        ("(1 OR ", " AND 2)"),
    ];

    proptest! {
        #![proptest_config(Config { cases: 64, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

        #[test]
        fn statements_are_split_where_they_end(pieces in prop::collection::vec(prop::sample::select(PIECES), 0..6)) {
            let text = pieces.join(" ;\r\n ");
            let statements = read(&text).unwrap();
            prop_assert_eq!(statements.len(), pieces.len());
            for (statement, piece) in statements.iter().zip(pieces) {
                prop_assert_eq!(statement.text.trim(), piece.trim());
                prop_assert!(text.chars().skip(statement.offset).collect::<String>().starts_with(&statement.text));
            }
        }

        #[test]
        fn no_text_causes_a_panic(text in "(SELECT|;|'|\"|\\$\\$|--|/\\*|\\(|\\)|now|\\.|\\PC| ){0,40}") {
            let statements = read(&text).unwrap_or_default();
            prop_assert!(statements.iter().all(|statement| text.contains(&statement.text)));
            crate::parse::clock::shared_time(&text, Some("''"));
        }

        #[test]
        fn no_nesting_overflows_the_stack(
            (open, close) in prop::sample::select(NESTINGS),
            levels in prop::sample::select(&[10_usize, 22, 60, 450, 990, 20_000][..]),
        ) {
            let read = read(&format!("SELECT {}1{}", open.repeat(levels), close.repeat(levels)));
            prop_assert!(levels > 60 || read.is_ok(), "{read:?}");
            prop_assert!(levels < 20_000 || read.is_err());
        }
    }
}
