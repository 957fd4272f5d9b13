//! Recognizes DDL that runs no stored code, or none that concerns the session.

use pg_query::protobuf::{AlterTableType, ColumnDef, ConstrType};
use pg_query::{Node, NodeEnum};

use crate::parse::action::{Action, Command};
use crate::parse::effects::Effects;
use crate::parse::expression::is_one_of;
use crate::parse::node::names;
use crate::parse::scan::Scan;
use crate::parse::statement::Statement;
use crate::schema::database::Schema;

/// PostgreSQL's own, beside those that the grammar knows. Another name may be that of a domain.
const PLAIN_TYPES: &str =
    "bool bytea date float4 float8 inet int2 int4 int8 json jsonb text timestamptz tsvector uuid";

impl Statement {
    /// Whether it is DDL that computes no value for a row, whatever the database has. It has no effects on the
    /// session, and uses no plans of code.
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

    /// Whether it is DDL that neither runs code with effects on the session, nor attaches such code to anything. After it,
    /// `schema` still answers this question for the next command, although it lacks the new definitions.
    ///
    /// For example, a new foreign key between two tables qualifies, unless a trigger of one of them changes a setting.
    pub fn avoids_session_code(&self, schema: &Schema) -> bool {
        // These define no function, and the scan finds every function, type and relation that they attach.
        let shows_its_code = matches!(
            self.node,
            NodeEnum::AlterEnumStmt(_)
                | NodeEnum::AlterOwnerStmt(_)
                | NodeEnum::AlterSeqStmt(_)
                | NodeEnum::AlterTableStmt(_)
                | NodeEnum::CommentStmt(_)
                | NodeEnum::CreateEnumStmt(_)
                | NodeEnum::CreateSeqStmt(_)
                | NodeEnum::CreateStmt(_)
                | NodeEnum::DropStmt(_)
                | NodeEnum::GrantStmt(_)
                | NodeEnum::IndexStmt(_)
        );
        let as_change = Scan { changes: 1, ..self.scan.clone() };
        shows_its_code && schema.effects(&as_change).on_session() == Effects::default()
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
                | AlterTableType::AtDisableTrig
                | AlterTableType::AtDisableTrigAll
                | AlterTableType::AtDisableTrigUser
                | AlterTableType::AtDropColumn
                | AlterTableType::AtDropConstraint
                | AlterTableType::AtDropNotNull
                | AlterTableType::AtEnableRowSecurity
                | AlterTableType::AtEnableTrig
                | AlterTableType::AtEnableTrigAll
                | AlterTableType::AtEnableTrigUser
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
