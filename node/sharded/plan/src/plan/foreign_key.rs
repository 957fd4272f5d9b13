//! Rejects a foreign key before shards check existing rows against it. They would report rows of other shards as missing.

use pg_query::protobuf::{ConstrType, Constraint};
use pg_query::{Node, NodeEnum};
use quartet_pgwire::SqlError;

use crate::parse::statement::Statement;
use crate::schema::database::Schema;

impl Statement {
    /// The catalog has the last word, after the statement: it also knows the columns of a primary key.
    pub fn check_foreign_keys(&self, schema: &Schema) -> Result<(), SqlError> {
        let NodeEnum::AlterTableStmt(alter) = &self.node else { return Ok(()) };
        let Some(table) = &alter.relation else { return Ok(()) };
        if alter.cmds.iter().flat_map(constraints).all(|key| may_be_local(schema, &table.relname, key)) {
            return Ok(());
        }
        Err(SqlError::unsupported(
            format!(
                "a foreign key of \"{}\" would refer to rows that may be on another shard",
                table.relname
            ),
            "It must refer to a reference table, or include the sharding columns of two tables with the same rule.",
        ))
    }
}

fn constraints(command: &Node) -> Vec<&Constraint> {
    match &command.node {
        Some(NodeEnum::AlterTableCmd(command)) => command.def.as_deref().map_or_default(constraints),
        Some(NodeEnum::ColumnDef(column)) => column.constraints.iter().flat_map(constraints).collect(),
        Some(NodeEnum::Constraint(key)) if key.contype() == ConstrType::ConstrForeign => vec![key],
        _ => Vec::new(),
    }
}

fn may_be_local(schema: &Schema, table: &str, key: &Constraint) -> bool {
    let target = key.pktable.as_ref().map_or("", |target| &target.relname);
    let sharding = |name: &str| schema.table(name).map(|table| table.placement.sharding.as_ref());
    let is =
        |column: &Node, name: &str| matches!(&column.node, Some(NodeEnum::String(it)) if it.sval == name);
    match (sharding(table), sharding(target)) {
        // PostgreSQL reports a table that does not exist.
        _ if !schema.relations.contains_key(table) || !schema.relations.contains_key(target) => true,
        (None, None) | (_, Some(None)) => true,
        (Some(Some(own)), Some(Some(other))) => {
            let pairs_keys = |(at, column): (usize, &Node)| {
                is(column, &own.column) && key.pk_attrs.get(at).is_none_or(|it| is(it, &other.column))
            };
            own.is_colocated_with(other) && key.fk_attrs.iter().enumerate().any(pairs_keys)
        }
        _ => false,
    }
}
