//! Parses and classifies statements.

use pg_query::protobuf::{
    AlterTableType, DiscardMode, ScanToken, Token, TransactionStmt, TransactionStmtKind, VariableSetKind,
    VariableSetStmt,
};
use pg_query::{Node, NodeEnum};

use super::depth::Depth;
use super::effects::Effects;
use super::expression::{is_one_of, kind, names, statement_sql};
use super::placement::KeyType;
use super::scan::Scan;
use super::schema::Schema;
use crate::wire::{SqlError, SqlState};

#[derive(Clone, Debug)]
pub(crate) struct Statement {
    pub(crate) text: String,
    /// Characters before it in the client's message. Positions in errors count from there.
    pub(crate) offset: usize,
    /// The statement to plan. For EXPLAIN, the explained statement.
    pub(crate) node: NodeEnum,
    pub(crate) depth: Depth,
    pub(crate) scan: Scan,
    pub(crate) action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Needs a plan.
    Query,
    /// Needs the plan of the explained statement.
    Explain,
    Transaction(Step),
    /// Changes the session or the transaction. With the name of the setting, if it is about one.
    Set(Option<String>),
    DiscardAll,
    CloseAll,
    /// One prepared statement, or all of them.
    Deallocate(Option<String>),
    /// Runs on shard 0.
    FirstShard,
    AllShards(Command),
    /// Fails when it is its turn.
    Refused(SqlError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// DDL.
    Definition,
    Truncate,
    Lock,
    /// PostgreSQL may not allow it in a transaction.
    Maintenance,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Begin,
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
}

const DEFINITIONS: &str = "AlterCollationStmt AlterDefaultPrivilegesStmt AlterDomainStmt AlterEnumStmt AlterExtensionStmt \
    AlterFunctionStmt AlterObjectSchemaStmt AlterOwnerStmt AlterPolicyStmt AlterRoleSetStmt AlterRoleStmt AlterSeqStmt \
    AlterStatsStmt AlterTableStmt AlterTypeStmt CommentStmt CompositeTypeStmt CreateCastStmt CreateDomainStmt CreateEnumStmt \
    CreateExtensionStmt CreateFunctionStmt CreatePolicyStmt CreateRangeStmt CreateRoleStmt CreateSchemaStmt CreateSeqStmt \
    CreateStatsStmt CreateStmt CreateTrigStmt DefineStmt DropOwnedStmt DropRoleStmt DropStmt GrantRoleStmt GrantStmt IndexStmt \
    ReassignOwnedStmt RenameStmt ViewStmt";

/// The tokens of a text, and one after its end. None if it is not valid.
pub(crate) fn tokens(text: &str) -> Vec<ScanToken> {
    // `scan_tokens` has undefined behavior for a text without tokens.
    pg_query::scan_tokens(&format!("{text}\n;")).unwrap_or_default()
}

/// Parses the statements of a text, in order.
pub(crate) fn read(text: &str) -> Result<Vec<Statement>, SqlError> {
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

/// For a text with one statement. Positions in the syntax tree are those in `text`.
pub(crate) fn read_one(text: &str) -> Result<Statement, SqlError> {
    let unsupported = |why: &str| {
        SqlError::unsupported(format!("cannot rewrite this statement for the shards: {why}"), "Simplify it.")
    };
    read(text).map_err(|error| unsupported(&error.message))?.pop().ok_or_else(|| unsupported("it is empty"))
}

pub(crate) struct ExplainOptions {
    /// ANALYZE.
    pub(crate) runs: bool,
    pub(crate) is_text: bool,
}

pub(crate) fn explain_options(statement: &Statement) -> ExplainOptions {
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
        let scan = Scan::of(&node);
        if scan.temporary {
            let hint =
                "A temporary table would exist only on one of several connections. Use a regular table.";
            action = Action::Refused(SqlError::unsupported("temporary tables are not supported", hint));
        }
        Self { text: text.to_owned(), offset, node, depth, scan, action }
    }

    /// Whether PostgreSQL returns the result. The router runs all other statements itself.
    pub(crate) fn returns_result(&self) -> bool {
        matches!(self.action, Action::Query | Action::Explain | Action::FirstShard)
    }

    pub(crate) fn is_start_transaction(&self) -> bool {
        matches!(&self.node, NodeEnum::TransactionStmt(step) if step.kind() == TransactionStmtKind::TransStmtStart)
    }

    /// Whether a failed transaction accepts it.
    pub(crate) fn ends_failure(&self) -> bool {
        use TransactionStmtKind::{
            TransStmtCommit, TransStmtPrepare, TransStmtRollback, TransStmtRollbackTo,
        };
        let NodeEnum::TransactionStmt(step) = &self.node else { return false };
        matches!(step.kind(), TransStmtCommit | TransStmtPrepare | TransStmtRollback | TransStmtRollbackTo)
    }

    /// Its name, if it is meant only for transaction blocks.
    pub(crate) fn needs_block(&self) -> Option<&'static str> {
        match &self.node {
            NodeEnum::VariableSetStmt(set) if set.is_local => Some("SET LOCAL"),
            NodeEnum::VariableSetStmt(set) if set.name == "TRANSACTION" => Some("SET TRANSACTION"),
            NodeEnum::ConstraintsSetStmt(_) => Some("SET CONSTRAINTS"),
            NodeEnum::LockStmt(_) => Some("LOCK TABLE"),
            _ => None,
        }
    }

    /// Whether it needs space on a shard.
    pub(crate) fn adds_data(&self) -> bool {
        let builds = matches!(
            self.node,
            NodeEnum::CreateStmt(_)
                | NodeEnum::IndexStmt(_)
                | NodeEnum::ReindexStmt(_)
                | NodeEnum::ClusterStmt(_)
        );
        builds || !self.scan.adds_to.is_empty()
    }

    /// The text for shards other than 0. An object may be missing there, after a CREATE INDEX CONCURRENTLY that failed.
    pub(crate) fn lenient_text(&self) -> Result<String, SqlError> {
        let NodeEnum::DropStmt(drop) = &self.node else { return Ok(self.text.clone()) };
        // The deparser puts IF EXISTS before this word, where PostgreSQL rejects it.
        if let Some(word) = tokens(&self.text).iter().find(|token| token.token() == Token::Concurrently) {
            let (start, rest) = self.text.split_at(word.end.unsigned_abs() as usize);
            return Ok(format!("{start} {}{rest}", if drop.missing_ok { "" } else { "IF EXISTS " }));
        }
        statement_sql(NodeEnum::DropStmt(pg_query::protobuf::DropStmt { missing_ok: true, ..drop.clone() }))
    }

    /// Rejects DDL that cannot be checked after it has run.
    pub(crate) fn check_definition(&self, schema: &Schema) -> Result<(), SqlError> {
        let (table, parts) = match &self.node {
            NodeEnum::IndexStmt(index) if index.unique && index.concurrent => {
                (&index.relation, &index.index_params)
            }
            NodeEnum::AlterTableStmt(alter) => (&alter.relation, &alter.cmds),
            _ => return Ok(()),
        };
        let table = table.as_ref().and_then(|table| schema.table(&table.relname));
        // A default is computed when a row is inserted. That of a new column is checked after the statement.
        let computes = |part: &&Node| {
            let later = [AlterTableType::AtColumnDefault, AlterTableType::AtAddColumn];
            !matches!(&part.node, Some(NodeEnum::AlterTableCmd(it)) if later.contains(&it.subtype()))
        };
        let mut scans = parts.iter().filter(computes).filter_map(|part| part.node.as_ref()).map(Scan::of);
        let on_first = Effects::SEQUENCE | Effects::LOCK | Effects::DYNAMIC;
        if table.is_some() && self.depth.with_stack(|| scans.any(|it| schema.called(&it).has_any(on_first))) {
            let why = "a sequence, an advisory lock or a function that builds statements cannot change the rows of a \
                       sharded or reference table";
            return Err(SqlError::unsupported(why, "Create a new table and copy the rows."));
        }
        let Some(sharding) = table.and_then(|table| table.placement.sharding.as_ref()) else { return Ok(()) };
        let (column, mut parts) = (&sharding.column, parts.iter().filter_map(|part| part.node.as_ref()));
        if matches!(self.node, NodeEnum::IndexStmt(_)) {
            if parts.any(|part| matches!(part, NodeEnum::IndexElem(part) if part.name == *column)) {
                return Ok(());
            }
            let why = format!("a unique index must include the sharding column \"{column}\"");
            return Err(SqlError::unsupported(why, "Each shard can enforce it only for its own rows."));
        }
        let changes_kind = |part: &NodeEnum| {
            let NodeEnum::AlterTableCmd(command) = part else { return false };
            let Some(NodeEnum::ColumnDef(new)) = command.def.as_ref().and_then(|it| it.node.as_ref()) else {
                return false;
            };
            let kind = new.type_name.as_ref().and_then(|name| KeyType::of_name(&names(&name.names).pop()?));
            command.subtype() == AlterTableType::AtAlterColumnType
                && command.name == *column
                && kind != Some(sharding.key)
        };
        if parts.any(changes_kind) {
            let why =
                format!("the new type of the sharding column \"{column}\" would move rows to other shards");
            return Err(SqlError::unsupported(why, "Create a new table and copy the rows."));
        }
        Ok(())
    }
}

fn action(node: &NodeEnum) -> Result<Action, SqlError> {
    Ok(match node {
        NodeEnum::SelectStmt(select) if select.into_clause.is_some() => {
            return Err(unsupported("SELECT INTO", "Create the table first, then insert the rows."));
        }
        NodeEnum::SelectStmt(_)
        | NodeEnum::InsertStmt(_)
        | NodeEnum::UpdateStmt(_)
        | NodeEnum::DeleteStmt(_)
        | NodeEnum::MergeStmt(_) => Action::Query,
        NodeEnum::ExplainStmt(_) => Action::Explain,
        NodeEnum::TransactionStmt(step) => Action::Transaction(transaction(step)?),
        NodeEnum::VariableSetStmt(set) => setting(set)?,
        NodeEnum::ConstraintsSetStmt(_) => Action::Set(None),
        NodeEnum::DiscardStmt(discard) if discard.target() == DiscardMode::DiscardAll => Action::DiscardAll,
        NodeEnum::DiscardStmt(_) | NodeEnum::VariableShowStmt(_) | NodeEnum::NotifyStmt(_) => {
            Action::FirstShard
        }
        // Connection pools send these two.
        NodeEnum::ClosePortalStmt(close) if close.portalname.is_empty() => Action::CloseAll,
        NodeEnum::UnlistenStmt(_) => Action::FirstShard,
        NodeEnum::DeallocateStmt(one) => Action::Deallocate((!one.isall).then(|| one.name.clone())),
        NodeEnum::TruncateStmt(_) => Action::AllShards(Command::Truncate),
        NodeEnum::LockStmt(_) => Action::AllShards(Command::Lock),
        NodeEnum::IndexStmt(index) if index.concurrent => Action::AllShards(Command::Maintenance),
        NodeEnum::DropStmt(drop) if drop.concurrent => Action::AllShards(Command::Maintenance),
        NodeEnum::VacuumStmt(_) | NodeEnum::ReindexStmt(_) | NodeEnum::ClusterStmt(_) => {
            Action::AllShards(Command::Maintenance)
        }
        NodeEnum::AlterRoleStmt(alter) if alter.options.iter().any(is_password) => {
            return Err(unsupported("changing a password in SQL", "Change it in the user's Secret."));
        }
        NodeEnum::CopyStmt(_) => {
            return Err(unsupported("COPY", "Use INSERT with many rows in VALUES, or SELECT."));
        }
        NodeEnum::CreateTableAsStmt(_) => {
            return Err(unsupported("CREATE TABLE AS", "Create the table first, then insert the rows."));
        }
        NodeEnum::PrepareStmt(_) | NodeEnum::ExecuteStmt(_) => {
            return Err(unsupported("PREPARE in SQL", "Use the prepared statements of the client library."));
        }
        NodeEnum::DeclareCursorStmt(_) | NodeEnum::FetchStmt(_) | NodeEnum::ClosePortalStmt(_) => {
            return Err(unsupported("DECLARE CURSOR", "Read the rows in parts, with WHERE and LIMIT."));
        }
        NodeEnum::CreatedbStmt(_) | NodeEnum::DropdbStmt(_) => {
            return Err(unsupported(
                "creating or dropping a database",
                "Add the database to spec.databases of the ShardedDatabase.",
            ));
        }
        other => {
            let kind = kind(other);
            if !is_one_of(DEFINITIONS, &kind) {
                let hint = "The documentation of ShardedDatabase lists the supported statements.";
                return Err(unsupported(&format!("this kind of statement ({kind})"), hint));
            }
            Action::AllShards(Command::Definition)
        }
    })
}

fn is_password(option: &Node) -> bool {
    matches!(&option.node, Some(NodeEnum::DefElem(option)) if option.defname == "password")
}

fn unsupported(what: &str, hint: &str) -> SqlError {
    SqlError::unsupported(format!("{what} is not supported by ShardedDatabase"), hint)
}

fn transaction(step: &TransactionStmt) -> Result<Step, SqlError> {
    use TransactionStmtKind as Kind;
    let name = step.savepoint_name.clone();
    match step.kind() {
        _ if step.chain => Err(unsupported("AND CHAIN", "Start the next transaction with BEGIN.")),
        Kind::TransStmtBegin | Kind::TransStmtStart => Ok(Step::Begin),
        Kind::TransStmtCommit => Ok(Step::Commit),
        Kind::TransStmtRollback => Ok(Step::Rollback),
        Kind::TransStmtSavepoint => Ok(Step::Savepoint(name)),
        Kind::TransStmtRelease => Ok(Step::Release(name)),
        Kind::TransStmtRollbackTo => Ok(Step::RollbackTo(name)),
        _ => Err(unsupported("PREPARE TRANSACTION", "Use COMMIT. It is atomic over all shards.")),
    }
}

fn setting(set: &VariableSetStmt) -> Result<Action, SqlError> {
    match set.kind() {
        _ if set.name == "TRANSACTION SNAPSHOT" => {
            Err(unsupported("SET TRANSACTION SNAPSHOT", "A snapshot belongs to one shard."))
        }
        _ if set.name.to_lowercase().starts_with("quartet.") => {
            Err(unsupported(&format!("setting {}", set.name), "The router uses this setting."))
        }
        VariableSetKind::VarSetMulti | VariableSetKind::VarResetAll => Ok(Action::Set(None)),
        _ => Ok(Action::Set(Some(set.name.to_lowercase()))),
    }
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
            super::super::shared_time(&text, Some("''"));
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
