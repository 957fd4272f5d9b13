//! Checks DDL before it runs, and adapts it for the shards.

use pg_query::protobuf::{AlterTableType, IndexElem, Token};
use pg_query::{Node, NodeEnum};

use super::block;
use super::effects::Effects;
use super::expression::{is_one_of, names, statement_sql};
use super::placement::KeyType;
use super::scan::Scan;
use super::schema::Schema;
use super::statement::{Statement, tokens};
use crate::wire::SqlError;

impl Statement {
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

    /// Whether the code that it runs cannot have a result that counts on other shards than 0.
    pub(crate) fn computes_only_on_first_shard(&self, schema: &Schema) -> bool {
        let is_unsharded = |name: &String| schema.table(name).is_none() && !schema.partial.contains(name);
        match &self.node {
            NodeEnum::TruncateStmt(_) => true,
            NodeEnum::AlterTableStmt(alter) => {
                alter.relation.iter().all(|table| is_unsharded(&table.relname))
            }
            NodeEnum::IndexStmt(index) => index.relation.iter().all(|table| is_unsharded(&table.relname)),
            NodeEnum::DoStmt(block) => {
                block::definitions(block).iter().flatten().all(|it| it.computes_only_on_first_shard(schema))
            }
            _ => false,
        }
    }

    /// The effects of the code that a command runs for rows, and of its triggers.
    pub(crate) fn effects_of_command(&self, schema: &Schema) -> Effects {
        match &self.node {
            NodeEnum::AlterTableStmt(_)
            | NodeEnum::AlterDomainStmt(_)
            | NodeEnum::IndexStmt(_)
            | NodeEnum::TruncateStmt(_) => schema.effects(&Scan { changes: 1, ..self.scan.clone() }),
            _ => Effects::default(),
        }
    }

    /// Rejects DDL that cannot be checked after it has run.
    pub(crate) fn check_definition(&self, schema: &Schema) -> Result<(), SqlError> {
        let (table, parts) = match &self.node {
            NodeEnum::IndexStmt(index) if index.unique && index.concurrent => {
                (&index.relation, &index.index_params)
            }
            NodeEnum::AlterTableStmt(alter) => (&alter.relation, &alter.cmds),
            NodeEnum::DoStmt(block) => {
                return block::definitions(block)
                    .iter()
                    .flatten()
                    .try_for_each(|it| it.check_definition(schema));
            }
            _ => return Ok(()),
        };
        let table = table.as_ref().and_then(|table| schema.table(&table.relname));
        // A default is computed when a row is inserted. That of a new column is checked after the statement.
        let computes = |part: &&Node| {
            let later = [AlterTableType::AtColumnDefault, AlterTableType::AtAddColumn];
            !matches!(&part.node, Some(NodeEnum::AlterTableCmd(it)) if later.contains(&it.subtype()))
        };
        let mut scans = parts.iter().filter(computes).filter_map(|part| part.node.as_ref()).map(Scan::of);
        if table.is_some() && self.depth.with_stack(|| scans.any(|it| schema.called(&it).needs_first_shard()))
        {
            let why = "a sequence, an advisory lock or a function that builds statements cannot change the rows of a \
                       sharded or reference table";
            return Err(SqlError::unsupported(why, "Create a new table and copy the rows."));
        }
        let Some(sharding) = table.and_then(|table| table.placement.sharding.as_ref()) else { return Ok(()) };
        let (column, mut parts) = (&sharding.column, parts.iter().filter_map(|part| part.node.as_ref()));
        if matches!(self.node, NodeEnum::IndexStmt(_)) {
            if parts.any(
                |part| matches!(part, NodeEnum::IndexElem(part) if part.name == *column && is_exact(part)),
            ) {
                return Ok(());
            }
            let why = format!(
                "a unique index must include the sharding column \"{column}\" with an exact comparison"
            );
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

/// Whether the index is certain to tell all different keys apart.
fn is_exact(part: &IndexElem) -> bool {
    let is_known = |words, name: &[Node]| names(name).last().is_none_or(|name| is_one_of(words, name));
    is_known("C POSIX default", &part.collation)
        && is_known(
            "int2_ops int4_ops int8_ops uuid_ops text_ops text_pattern_ops varchar_ops varchar_pattern_ops",
            &part.opclass,
        )
}
