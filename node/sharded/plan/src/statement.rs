//! Parses and classifies statements.

use pg_query::protobuf::{
    DiscardMode, ObjectType, ScanToken, SelectStmt, TransactionStmt, TransactionStmtKind, VariableSetKind,
    VariableSetStmt,
};
use pg_query::{Node, NodeEnum};
use quartet_pgwire::{SqlError, SqlState};

use super::block;
use super::depth::Depth;
use super::expression::{is_one_of, kind, names};
use super::insert::items;
use super::scan::Scan;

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
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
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
    Declare,
    /// FETCH or MOVE.
    Fetch,
    Close,
    Copy,
    Prepare,
    Execute,
    /// LISTEN or UNLISTEN.
    Listen,
    /// Runs on shard 0.
    FirstShard,
    AllShards(Command),
    /// Fails when it is its turn.
    Refused(SqlError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// DDL.
    Definition,
    Truncate,
    Lock,
    /// PostgreSQL may not allow it in a transaction.
    Maintenance,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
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
pub fn tokens(text: &str) -> Vec<ScanToken> {
    // `scan_tokens` has undefined behavior for a text without tokens.
    pg_query::scan_tokens(&format!("{text}\n;")).unwrap_or_default()
}

/// Parses the statements of a text, in order.
pub fn read(text: &str) -> Result<Vec<Statement>, SqlError> {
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
        if let NodeEnum::DoStmt(block) = &node {
            scan.relations
                .extend(block::definitions(block).into_iter().flatten().flat_map(|it| it.scan.relations));
        }
        let creates = matches!(&node, NodeEnum::CreateTableAsStmt(_))
            || matches!(&node, NodeEnum::SelectStmt(select) if into_table(select));
        match (&action, &scan.temporary) {
            (Action::AllShards(_), Some(_)) if creates => action = Action::Query,
            (Action::Explain, None) if creates => {
                action = Action::Refused(unsupported("EXPLAIN of CREATE TABLE AS", "Explain its query."));
            }
            _ => {}
        }
        Self { text: text.to_owned(), offset, node, depth, scan, action }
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
        let dropped = if let NodeEnum::DropStmt(drop) = &self.node { &drop.objects[..] } else { &[] };
        let dropped = dropped.iter().filter_map(|object| {
            let (name, schema) = items(object).split_last()?;
            let Some(NodeEnum::String(name)) = &name.node else { return None };
            names(schema).iter().all(|it| it == "pg_temp").then_some(&name.sval)
        });
        let named = self.scan.relations.iter().filter(|(schema, _)| matches!(&schema[..], "" | "pg_temp"));
        named.map(|(_, name)| name).chain(dropped)
    }

    /// Counts the other relations, too.
    pub fn subject_count(&self) -> usize {
        if let NodeEnum::DropStmt(drop) = &self.node { drop.objects.len() } else { self.scan.relations.len() }
    }

    /// Whether it needs space on a shard.
    pub fn adds_data(&self) -> bool {
        let builds = matches!(
            self.node,
            NodeEnum::CreateStmt(_)
                | NodeEnum::IndexStmt(_)
                | NodeEnum::ReindexStmt(_)
                | NodeEnum::ClusterStmt(_)
        );
        builds || !self.scan.adds_to.is_empty()
    }
}

fn action(node: &NodeEnum) -> Result<Action, SqlError> {
    Ok(match node {
        NodeEnum::SelectStmt(select) if select.into_clause.is_some() => {
            Action::AllShards(Command::Definition)
        }
        NodeEnum::SelectStmt(select) if into_table(select) => {
            return Err(unsupported("SELECT INTO with UNION, INTERSECT or EXCEPT", "Use CREATE TABLE AS."));
        }
        NodeEnum::CreateTableAsStmt(create) if create.objtype() == ObjectType::ObjectTable => {
            Action::AllShards(Command::Definition)
        }
        NodeEnum::DoStmt(block) if block::definitions(block).is_some() => {
            Action::AllShards(Command::Definition)
        }
        NodeEnum::SelectStmt(_)
        | NodeEnum::InsertStmt(_)
        | NodeEnum::UpdateStmt(_)
        | NodeEnum::DeleteStmt(_)
        | NodeEnum::MergeStmt(_)
        | NodeEnum::DoStmt(_)
        | NodeEnum::CallStmt(_) => Action::Query,
        NodeEnum::ExplainStmt(explain) if !super::utility::is_explainable(explain.query.as_deref()) => {
            return Err(unsupported("EXPLAIN of EXECUTE or DECLARE", "Explain the query itself."));
        }
        NodeEnum::ExplainStmt(_) => Action::Explain,
        NodeEnum::TransactionStmt(step) => Action::Transaction(transaction(step)?),
        NodeEnum::VariableSetStmt(set) => setting(set)?,
        NodeEnum::ConstraintsSetStmt(_) => Action::Set(None),
        NodeEnum::DiscardStmt(discard) if discard.target() == DiscardMode::DiscardAll => Action::DiscardAll,
        NodeEnum::DiscardStmt(_) | NodeEnum::VariableShowStmt(_) | NodeEnum::NotifyStmt(_) => {
            Action::FirstShard
        }
        NodeEnum::ClosePortalStmt(close) if close.portalname.is_empty() => Action::CloseAll,
        NodeEnum::ListenStmt(_) | NodeEnum::UnlistenStmt(_) => Action::Listen,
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
        NodeEnum::CopyStmt(copy) if copy.is_program || !copy.filename.is_empty() => {
            return Err(unsupported(
                "COPY with a file or program",
                "Use STDIN or STDOUT, or \\copy in psql.",
            ));
        }
        NodeEnum::CopyStmt(_) => Action::Copy,
        NodeEnum::CreateTableAsStmt(_) => {
            return Err(unsupported("CREATE MATERIALIZED VIEW", "Use a view, or CREATE TABLE AS."));
        }
        NodeEnum::PrepareStmt(_) => Action::Prepare,
        NodeEnum::ExecuteStmt(_) => Action::Execute,
        NodeEnum::DeclareCursorStmt(_) => Action::Declare,
        NodeEnum::FetchStmt(_) => Action::Fetch,
        NodeEnum::ClosePortalStmt(_) => Action::Close,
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

fn into_table(select: &SelectStmt) -> bool {
    select.into_clause.is_some() || select.larg.as_deref().is_some_and(into_table)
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
        _ if set.name == "TRANSACTION SNAPSHOT" => Err(unsupported(
            "SET TRANSACTION SNAPSHOT",
            "A snapshot belongs to one shard. Run pg_dump without --jobs.",
        )),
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
