//! Checks DDL before it runs, and adapts it for the shards.

use pg_query::protobuf::{AlterTableType, IndexElem, ObjectType, RangeVar, Token};
use pg_query::{Node, NodeEnum};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::SqlError;

use crate::parse::action::{Action, Command};
use crate::parse::effects::Effects;
use crate::parse::expression::is_one_of;
use crate::parse::node::names;
use crate::parse::print::statement_sql;
use crate::parse::scan::Scan;
use crate::parse::statement::{Statement, definitions};
use crate::parse::tokens::tokens;
use crate::schema::database::Schema;
use crate::schema::placement::{KeyType, Sharding};

/// What CREATE INDEX CONCURRENTLY says.
#[derive(Debug)]
pub struct ConcurrentIndex {
    /// Quoted.
    pub table: String,
    pub name: Option<String>,
    pub if_missing: bool,
}

impl Statement {
    /// Whether it may drop an extension, or bring back the schema `public`, in which those of the spec are created.
    pub fn concerns_extensions(&self) -> bool {
        match &self.node {
            NodeEnum::DropStmt(drop) => {
                matches!(drop.remove_type(), ObjectType::ObjectExtension | ObjectType::ObjectSchema)
            }
            NodeEnum::DropOwnedStmt(_) => true,
            NodeEnum::CreateSchemaStmt(create) => create.schemaname == "public",
            NodeEnum::RenameStmt(rename) => {
                rename.rename_type() == ObjectType::ObjectSchema && rename.newname == "public"
            }
            _ => false,
        }
    }

    pub fn concurrent_index(&self) -> Option<ConcurrentIndex> {
        let NodeEnum::IndexStmt(index) = &self.node else { return None };
        let table = index.relation.as_ref().filter(|_| index.concurrent)?;
        Some(ConcurrentIndex {
            table: quoted(table),
            name: Some(index.idxname.clone()).filter(|name| !name.is_empty()),
            if_missing: index.if_not_exists,
        })
    }

    /// Whether the command may wait for the transactions that use a table.
    pub fn may_lock_tables(&self) -> bool {
        !self.scan.relations.is_empty()
            || matches!(self.node, NodeEnum::DropStmt(_) | NodeEnum::DoStmt(_) | NodeEnum::AlterDomainStmt(_))
    }

    /// For ALTER TABLE with SET EXPRESSION: the quoted name of the table, and the columns.
    pub fn columns_with_new_expressions(&self) -> Option<(String, Vec<&str>)> {
        let NodeEnum::AlterTableStmt(alter) = &self.node else { return None };
        let mut columns = Vec::new();
        for part in &alter.cmds {
            if let Some(NodeEnum::AlterTableCmd(command)) = &part.node
                && command.subtype() == AlterTableType::AtSetExpression
            {
                columns.push(&command.name[..]);
            }
        }
        if columns.is_empty() {
            return None;
        }
        Some((quoted(alter.relation.as_ref()?), columns))
    }

    /// Gives the index of CREATE INDEX CONCURRENTLY a name in the text, unless it has one.
    #[must_use]
    pub fn with_index_name(&self, name: &str) -> Self {
        let mut named = self.clone();
        if self.concurrent_index().is_some_and(|index| index.name.is_none())
            && let Some(word) = tokens(&self.text).iter().find(|token| token.token() == Token::Concurrently)
        {
            named
                .text
                .insert_str(word.end.unsigned_abs() as usize, &format!(" {} ", escape_identifier(name)));
        }
        named
    }

    /// The text for shards other than 0. An object may be missing there, after a CREATE INDEX CONCURRENTLY that failed.
    pub fn lenient_text(&self) -> Result<String, SqlError> {
        if let NodeEnum::CreateTableAsStmt(create) = &self.node
            && create.objtype() == ObjectType::ObjectMatview
        {
            // Only shard 0 has the rows. On the others, reading it is an error.
            let mut create = create.clone();
            create.into.iter_mut().for_each(|into| into.skip_data = true);
            return self.depth.with_stack(|| statement_sql(NodeEnum::CreateTableAsStmt(create)));
        }
        let NodeEnum::DropStmt(drop) = &self.node else { return Ok(self.text.clone()) };
        // The deparser puts IF EXISTS before this word, where PostgreSQL rejects it.
        if let Some(word) = tokens(&self.text).iter().find(|token| token.token() == Token::Concurrently) {
            let (start, rest) = self.text.split_at(word.end.unsigned_abs() as usize);
            return Ok(format!("{start} {}{rest}", if drop.missing_ok { "" } else { "IF EXISTS " }));
        }
        statement_sql(NodeEnum::DropStmt(pg_query::protobuf::DropStmt { missing_ok: true, ..drop.clone() }))
    }

    /// Whether it is a TRUNCATE of tables that have rows only on shard 0.
    pub fn truncates_only_first_shard(&self, schema: &Schema) -> bool {
        matches!(self.node, NodeEnum::TruncateStmt(_))
            && self.scan.relations.iter().all(|(_, name)| is_unsharded(schema, name))
    }

    /// Whether the code that it runs cannot have a result that counts on other shards than 0.
    pub fn computes_only_on_first_shard(&self, schema: &Schema) -> bool {
        match &self.node {
            NodeEnum::AlterTableStmt(alter) => {
                alter.relation.iter().all(|table| is_unsharded(schema, &table.relname))
            }
            NodeEnum::IndexStmt(index) => {
                index.relation.iter().all(|table| is_unsharded(schema, &table.relname))
            }
            NodeEnum::DoStmt(block) => {
                definitions(block).iter().flatten().all(|it| it.computes_only_on_first_shard(schema))
            }
            _ => false,
        }
    }

    /// The effects of the code that a command runs for rows, and of its triggers.
    pub fn effects_of_command(&self, schema: &Schema) -> Effects {
        match &self.node {
            NodeEnum::AlterTableStmt(_)
            | NodeEnum::AlterDomainStmt(_)
            | NodeEnum::IndexStmt(_)
            | NodeEnum::CreateTableAsStmt(_)
            | NodeEnum::TruncateStmt(_) => schema.effects(&Scan { changes: 1, ..self.scan.clone() }),
            _ => Effects::default(),
        }
    }

    /// Rejects code that needs shard 0, but would run for the rows of all shards.
    fn check_code(&self, schema: &Schema) -> Result<(), SqlError> {
        if matches!(
            self.node,
            NodeEnum::AlterTableStmt(_) | NodeEnum::AlterDomainStmt(_) | NodeEnum::IndexStmt(_)
        ) {
            schema.check_settings(&self.scan, schema.called(&self.scan))?;
        }
        let is_distributed = |table: &RangeVar| schema.table(&table.relname).is_some();
        let needs_first = |node: &NodeEnum| schema.called(&Scan::of(node)).needs_first_shard();
        // A default is computed when a row is inserted. That of a new column is checked after the statement.
        let computes = |part: &&NodeEnum| {
            let later = [AlterTableType::AtColumnDefault, AlterTableType::AtAddColumn];
            !matches!(part, NodeEnum::AlterTableCmd(it) if later.contains(&it.subtype()))
        };
        let is_wrong = self.depth.with_stack(|| match &self.node {
            NodeEnum::AlterTableStmt(alter) if alter.relation.iter().any(is_distributed) => {
                alter.cmds.iter().filter_map(|part| part.node.as_ref()).filter(computes).any(needs_first)
            }
            NodeEnum::IndexStmt(index) => {
                index.relation.iter().any(is_distributed) && needs_first(&self.node)
            }
            // It adds a constraint.
            NodeEnum::AlterDomainStmt(alter) if alter.subtype == "C" => {
                let shapes = schema.tables.iter().filter_map(|table| schema.shapes.get(&table.name));
                shapes.flat_map(|shape| &shape.columns).any(|column| column.domain) && needs_first(&self.node)
            }
            _ => false,
        });
        if is_wrong {
            let why = "a sequence, an advisory lock or a function that builds statements cannot change the rows of a \
                       sharded or reference table";
            return Err(SqlError::unsupported(why, "Create a new table and copy the rows."));
        }
        Ok(())
    }

    fn check_unsharded(&self, schema: &Schema, what: &str) -> Result<(), SqlError> {
        let Some((_, name)) = self.scan.relations.iter().find(|(_, name)| !is_unsharded(schema, name)) else {
            return Ok(());
        };
        Err(SqlError::unsupported(
            format!("{what} cannot involve \"{name}\", which is on several shards"),
            "It works for unsharded tables.",
        ))
    }

    /// Rejects DDL that stored code has run on shard 0, if the other shards cannot repeat it afterwards.
    pub fn check_repeatable(&self, schema: &Schema) -> Result<(), SqlError> {
        self.check_support(schema.shards)?;
        if matches!(
            self.node,
            NodeEnum::CreateExtensionStmt(_) | NodeEnum::AlterExtensionStmt(_) | NodeEnum::DoStmt(_)
        ) {
            let why = "this command in a function would run on only one shard";
            return Err(SqlError::unsupported(why, "Send it to the router as a statement of its own."));
        }
        self.check_unsharded(schema, "DDL in a function")?;
        self.check_definition(schema)
    }

    /// Whether the code of a DO or CALL may end transactions.
    pub fn code_commits(&self, effects: Effects) -> bool {
        let is_end = |word: &String| word == "call" || word.ends_with("commit") || word.ends_with("rollback");
        effects.has_any(Effects::COMMITS)
            || self
                .scan
                .functions
                .iter()
                .any(|it| it.starts_with("pg_temp") || (self.scan.is_block && is_end(it)))
    }

    /// For ATTACH PARTITION to a sharded table: the quoted name of the partition, and the table's rule.
    pub fn attached<'a>(&self, schema: &'a Schema) -> Option<(String, &'a Sharding)> {
        let NodeEnum::AlterTableStmt(alter) = &self.node else { return None };
        let NodeEnum::AlterTableCmd(command) = alter.cmds.first()?.node.as_ref()? else { return None };
        let NodeEnum::PartitionCmd(attach) = command.def.as_ref()?.node.as_ref()? else { return None };
        let partition = attach
            .name
            .as_ref()
            .filter(|it| attach.bound.is_some() && schema.table(&it.relname).is_none())?;
        let rule = schema.table(&alter.relation.as_ref()?.relname)?.placement.sharding.as_ref()?;
        Some((schema.shapes.get(&partition.relname)?.path.clone(), rule))
    }

    /// Rejects DDL that cannot be checked after it has run.
    pub fn check_definition(&self, schema: &Schema) -> Result<(), SqlError> {
        self.check_code(schema)?;
        let (table, parts) = match &self.node {
            NodeEnum::IndexStmt(index) if index.unique && index.concurrent => {
                (&index.relation, &index.index_params)
            }
            NodeEnum::CreateFunctionStmt(create)
                if schema.shards > 1 && names(&create.funcname).contains(&"pg_temp".into()) =>
            {
                let why = "a temporary function is not supported on several shards";
                return Err(SqlError::unsupported(why, "Create a regular function, and drop it afterwards."));
            }
            NodeEnum::RuleStmt(_) => return self.check_unsharded(schema, "a rule"),
            NodeEnum::AlterTableStmt(_) if self.action == Action::AllShards(Command::Maintenance) => {
                return self.check_unsharded(schema, "DETACH PARTITION CONCURRENTLY");
            }
            NodeEnum::AlterTableStmt(alter) => (&alter.relation, &alter.cmds),
            NodeEnum::DoStmt(block) => {
                return definitions(block).iter().flatten().try_for_each(|it| it.check_definition(schema));
            }
            _ => return Ok(()),
        };
        let table = table.as_ref().and_then(|table| schema.table(&table.relname));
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

fn quoted(table: &RangeVar) -> String {
    let parts =
        [&table.catalogname, &table.schemaname, &table.relname].into_iter().filter(|part| !part.is_empty());
    parts.map(|part| escape_identifier(part)).collect::<Vec<_>>().join(".")
}

fn is_unsharded(schema: &Schema, name: &str) -> bool {
    schema.table(name).is_none() && !schema.partial.contains(name)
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
