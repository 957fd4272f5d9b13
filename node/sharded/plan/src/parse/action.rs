//! The kinds of statements, and which of them are rejected.

use pg_query::protobuf::{
    AlterPublicationAction, DiscardMode, ObjectType, SelectStmt, TransactionStmt, TransactionStmtKind,
    VariableSetKind, VariableSetStmt,
};
use pg_query::{Node, NodeEnum};
use quartet_pgwire::{SqlError, SqlState};

use crate::parse::expression::is_one_of;
use crate::parse::node::kind;
use crate::parse::print::sql;
use crate::parse::tokens::KEY_SETTINGS;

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
    /// PREPARE TRANSACTION.
    Prepare,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
}

/// Those that work with several shards.
const DEFINITIONS: &str = "AlterCollationStmt AlterDefaultPrivilegesStmt AlterDomainStmt AlterEnumStmt AlterExtensionStmt \
    AlterFunctionStmt AlterObjectSchemaStmt AlterOwnerStmt AlterPolicyStmt AlterRoleSetStmt AlterRoleStmt AlterSeqStmt \
    AlterStatsStmt AlterTableStmt AlterTypeStmt CommentStmt CompositeTypeStmt CreateCastStmt CreateDomainStmt CreateEnumStmt \
    CreateExtensionStmt CreateFunctionStmt CreatePolicyStmt CreateRangeStmt CreateRoleStmt CreateSchemaStmt CreateSeqStmt \
    CreateStatsStmt CreateStmt CreateTrigStmt DefineStmt DropOwnedStmt DropRoleStmt DropStmt GrantRoleStmt GrantStmt IndexStmt \
    ReassignOwnedStmt RenameStmt ViewStmt AlterDatabaseSetStmt AlterDatabaseRefreshCollStmt AlterObjectDependsStmt \
    AlterOperatorStmt AlterTsconfigurationStmt AlterTsdictionaryStmt CreateConversionStmt CreateTableAsStmt RefreshMatViewStmt \
    RuleStmt SelectStmt DoStmt CreatePublicationStmt AlterPublicationStmt";

pub(crate) fn action(node: &NodeEnum) -> Result<Action, SqlError> {
    Ok(match node {
        _ if creates_table(node) => Action::AllShards(Command::Definition),
        NodeEnum::SelectStmt(_)
        | NodeEnum::InsertStmt(_)
        | NodeEnum::UpdateStmt(_)
        | NodeEnum::DeleteStmt(_)
        | NodeEnum::MergeStmt(_)
        | NodeEnum::DoStmt(_)
        | NodeEnum::CallStmt(_) => Action::Query,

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

        NodeEnum::CopyStmt(copy) if copy.is_program || !copy.filename.is_empty() => {
            return Err(unsupported(
                "COPY with a file or program",
                "Use STDIN or STDOUT, or \\copy in psql.",
            ));
        }
        NodeEnum::CopyStmt(_) => Action::Copy,
        NodeEnum::AlterTableStmt(alter) if alter.cmds.iter().any(detaches_concurrently) => {
            Action::AllShards(Command::Maintenance)
        }
        NodeEnum::GrantStmt(it) if it.objtype() == ObjectType::ObjectLargeobject => Action::FirstShard,
        NodeEnum::CommentStmt(it) if it.objtype() == ObjectType::ObjectLargeobject => Action::FirstShard,
        NodeEnum::AlterOwnerStmt(it) if it.object_type() == ObjectType::ObjectLargeobject => {
            Action::FirstShard
        }
        NodeEnum::PrepareStmt(_) => Action::Prepare,
        NodeEnum::ExecuteStmt(_) => Action::Execute,
        NodeEnum::DeclareCursorStmt(_) => Action::Declare,
        NodeEnum::FetchStmt(_) => Action::Fetch,
        NodeEnum::ClosePortalStmt(_) => Action::Close,
        _ => check_not_owned(node).map(|()| Action::AllShards(Command::Definition))?,
    })
}

pub(crate) fn check_support(
    action: &Action,
    node: &NodeEnum,
    is_temporary: bool,
    shards: u16,
) -> Result<(), SqlError> {
    let (what, hint) = match (action, node) {
        (Action::Refused(error), _) => return Err(error.clone()),
        _ if shards == 1 => return Ok(()),
        (Action::Explain, NodeEnum::ExecuteStmt(_) | NodeEnum::DeclareCursorStmt(_)) => {
            ("EXPLAIN of EXECUTE or DECLARE".into(), "Explain the query itself.")
        }
        (Action::Explain, _) if creates_table(node) && !is_temporary => {
            ("EXPLAIN of CREATE TABLE AS".into(), "Explain its query.")
        }
        (_, NodeEnum::SelectStmt(select)) if select.into_clause.is_none() && into_table(select) => {
            ("SELECT INTO with UNION, INTERSECT or EXCEPT".into(), "Use CREATE TABLE AS.")
        }
        (_, NodeEnum::VariableSetStmt(set)) if set.name == "TRANSACTION SNAPSHOT" => (
            "SET TRANSACTION SNAPSHOT".into(),
            "A snapshot belongs to one shard. Run pg_dump without --jobs.",
        ),
        (Action::AllShards(Command::Definition), _) if !is_one_of(DEFINITIONS, &kind(node)) => (
            format!("this kind of statement ({})", kind(node)),
            "The documentation of ShardedDatabase lists the supported statements.",
        ),
        _ => return Ok(()),
    };
    Err(SqlError::unsupported(format!("{what} is not supported with several shards"), hint))
}

/// Rejects changes of what the resource and the routers decide.
fn check_not_owned(node: &NodeEnum) -> Result<(), SqlError> {
    Err(match node {
        NodeEnum::AlterRoleStmt(alter) if alter.options.iter().any(is_password) => {
            unsupported("changing a password in SQL", "Change it in the user's Secret.")
        }
        NodeEnum::CreatedbStmt(_) | NodeEnum::DropdbStmt(_) => unsupported(
            "creating or dropping a database",
            "Add the database to spec.databases of the ShardedDatabase, and to alsoDatabases of this user in spec.users. \
             Then let the program use it without creating or dropping it.",
        ),
        NodeEnum::RenameStmt(it) if it.rename_type() == ObjectType::ObjectDatabase => unsupported(
            "renaming a database",
            "The databases are those in spec.databases of the ShardedDatabase.",
        ),
        NodeEnum::AlterDatabaseStmt(_) => unsupported(
            "changing the options of a database",
            "The routers limit the connections. ALTER DATABASE … SET works.",
        ),
        NodeEnum::AlterDatabaseSetStmt(alter) => return alter.setstmt.iter().try_for_each(check_default),
        NodeEnum::CreatePublicationStmt(it) if it.for_all_tables || it.pubobjects.iter().any(is_schema) => {
            needs_tables()
        }
        NodeEnum::AlterPublicationStmt(it)
            if it.action() != AlterPublicationAction::ApDropObjects
                && it.pubobjects.iter().any(is_schema) =>
        {
            needs_tables()
        }
        NodeEnum::CreateSubscriptionStmt(_) => {
            unsupported("a subscription", "It would miss rows after a failover.")
        }
        _ => return Ok(()),
    })
}

fn is_schema(object: &Node) -> bool {
    matches!(&object.node, Some(NodeEnum::PublicationObjSpec(object)) if object.pubtable.is_none())
}

/// PostgreSQL would only say that a superuser is needed.
fn needs_tables() -> SqlError {
    let why = "permission denied to publish all tables; as an owner, run CREATE PUBLICATION name FOR TABLE table, ...";
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, why).hint(
        "For Debezium, then set publication.name to that name, and publication.autocreate.mode to disabled.",
    )
}

/// No session could begin with another value of these, not even to undo the change.
fn check_default(set: &VariableSetStmt) -> Result<(), SqlError> {
    let is = |values| {
        set.args
            .iter()
            .all(|it| sql(it).is_ok_and(|it| is_one_of(values, it.to_lowercase().trim_matches('\''))))
    };
    match &set.name.to_lowercase()[..] {
        "client_encoding" if !is("utf8 utf-8 unicode") => {
            Err(unsupported("this client_encoding", "Use UTF8."))
        }
        "standard_conforming_strings" if !is("on true") => {
            Err(unsupported("turning off standard_conforming_strings", "Write backslashes with E'…'."))
        }
        _ => setting(set).map(drop),
    }
}

pub(crate) fn creates_table(node: &NodeEnum) -> bool {
    matches!(node, NodeEnum::CreateTableAsStmt(_))
        || matches!(node, NodeEnum::SelectStmt(select) if into_table(select))
}

fn detaches_concurrently(part: &Node) -> bool {
    let Some(NodeEnum::AlterTableCmd(command)) = &part.node else { return false };
    matches!(command.def.as_deref(), Some(Node { node: Some(NodeEnum::PartitionCmd(it)) }) if it.concurrent)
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
        Kind::TransStmtBegin | Kind::TransStmtStart => Ok(Step::Begin),
        Kind::TransStmtCommit => Ok(Step::Commit),
        Kind::TransStmtRollback => Ok(Step::Rollback),
        Kind::TransStmtPrepare => Ok(Step::Prepare),
        Kind::TransStmtSavepoint => Ok(Step::Savepoint(name)),
        Kind::TransStmtRelease => Ok(Step::Release(name)),
        Kind::TransStmtRollbackTo => Ok(Step::RollbackTo(name)),
        _ => Err(unsupported("PREPARE TRANSACTION", "Use COMMIT. It is atomic over all shards.")),
    }
}

fn setting(set: &VariableSetStmt) -> Result<Action, SqlError> {
    match set.kind() {
        kind if KEY_SETTINGS.contains(&&set.name.to_lowercase()[..]) => {
            if kind == VariableSetKind::VarSetValue && !set.is_local {
                return Err(unsupported(
                    &format!("setting {} for a session", set.name),
                    "Use SET LOCAL in a transaction.",
                ));
            }
            Ok(Action::Set(Some(set.name.to_lowercase())))
        }
        _ if set.name.to_lowercase().starts_with("quartet.") => {
            Err(unsupported(&format!("setting {}", set.name), "The router uses this setting."))
        }
        VariableSetKind::VarSetMulti | VariableSetKind::VarResetAll => Ok(Action::Set(None)),
        _ => Ok(Action::Set(Some(set.name.to_lowercase()))),
    }
}
