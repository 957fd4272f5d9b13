//! Recognizes DDL that runs no stored code, whatever the database has.

use pg_query::protobuf::{AlterTableType, ColumnDef, ConstrType};
use pg_query::{Node, NodeEnum};

use crate::parse::action::{Action, Command};
use crate::parse::expression::is_one_of;
use crate::parse::node::names;
use crate::parse::statement::Statement;

/// PostgreSQL's own, beside those that the grammar knows. Another name may be that of a domain.
const PLAIN_TYPES: &str =
    "bool bytea date float4 float8 inet int2 int4 int8 json jsonb text timestamptz tsvector uuid";

impl Statement {
    /// Whether it is DDL that computes no value for a row. It has no effects on the session, and uses no plans of code.
    pub fn is_passive(&self) -> bool {
        if self.action != Action::AllShards(Command::Definition) {
            return false;
        }
        match &self.node {
            NodeEnum::CreateStmt(create) => create.partbound.is_none(),
            NodeEnum::CreateSchemaStmt(create) => create.schema_elts.is_empty(),
            NodeEnum::AlterTableStmt(alter) => alter.cmds.iter().all(is_passive_change),
            NodeEnum::IndexStmt(index) => {
                let is_column = |part: &Node| matches!(&part.node, Some(NodeEnum::IndexElem(part)) if part.expr.is_none());
                index.where_clause.is_none() && index.index_params.iter().all(is_column)
            }
            NodeEnum::AlterEnumStmt(_)
            | NodeEnum::AlterFunctionStmt(_)
            | NodeEnum::AlterOwnerStmt(_)
            | NodeEnum::AlterSeqStmt(_)
            | NodeEnum::CommentStmt(_)
            | NodeEnum::CompositeTypeStmt(_)
            | NodeEnum::CreateEnumStmt(_)
            | NodeEnum::CreateFunctionStmt(_)
            | NodeEnum::CreatePolicyStmt(_)
            | NodeEnum::CreateSeqStmt(_)
            | NodeEnum::CreateTrigStmt(_)
            | NodeEnum::DropStmt(_)
            | NodeEnum::GrantStmt(_)
            | NodeEnum::RenameStmt(_)
            | NodeEnum::ViewStmt(_) => true,
            _ => false,
        }
    }
}

fn is_passive_change(change: &Node) -> bool {
    let Some(NodeEnum::AlterTableCmd(change)) = &change.node else { return false };
    match (change.subtype(), change.def.as_ref().and_then(|definition| definition.node.as_ref())) {
        (AlterTableType::AtAddColumn, Some(NodeEnum::ColumnDef(column))) => is_plain_column(column),
        (AlterTableType::AtAddConstraint, Some(constraint)) => is_plain_constraint(constraint),
        (kind, _) => matches!(
            kind,
            AlterTableType::AtChangeOwner
                | AlterTableType::AtColumnDefault
                | AlterTableType::AtDropColumn
                | AlterTableType::AtDropConstraint
                | AlterTableType::AtDropNotNull
                | AlterTableType::AtEnableRowSecurity
                | AlterTableType::AtForceRowSecurity
                | AlterTableType::AtSetNotNull
        ),
    }
}

fn is_plain_column(column: &ColumnDef) -> bool {
    let has_plain_type = column.type_name.as_ref().is_some_and(|name| match &names(&name.names)[..] {
        [name] => is_one_of(PLAIN_TYPES, name),
        [schema, _] => schema == "pg_catalog",
        _ => false,
    });
    has_plain_type && column.constraints.iter().filter_map(|part| part.node.as_ref()).all(is_plain_constraint)
}

fn is_plain_constraint(constraint: &NodeEnum) -> bool {
    let NodeEnum::Constraint(constraint) = constraint else { return false };
    match constraint.contype() {
        ConstrType::ConstrNull
        | ConstrType::ConstrNotnull
        | ConstrType::ConstrPrimary
        | ConstrType::ConstrUnique => true,
        ConstrType::ConstrDefault => {
            constraint.raw_expr.as_ref().is_some_and(|value| matches!(value.node, Some(NodeEnum::AConst(_))))
        }
        _ => false,
    }
}
