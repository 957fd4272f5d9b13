//! Checks COPY of a table.

use pg_query::protobuf::CopyStmt;
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::SqlError;

use crate::parse::effects::Effects;
use crate::parse::expression::multi_shard_error;
use crate::parse::node::names;
use crate::parse::statement::Statement;
use crate::schema::database::{Schema, Table};

/// COPY to or from a table.
pub struct TableCopy<'a> {
    /// `None` if all its rows are on shard 0.
    pub table: Option<&'a Table>,
    /// Quoted, as the statement has it.
    pub path: String,
    /// Empty if it names none.
    pub columns: Vec<String>,
    pub effects: Effects,
}

impl<'a> TableCopy<'a> {
    pub fn new(schema: &'a Schema, statement: &Statement, copy: &CopyStmt) -> Result<Self, SqlError> {
        let relation = copy.relation.clone().unwrap_or_default();
        let mut scan = statement.scan.clone();
        if copy.is_from {
            scan.changes += 1;
            scan.adds_to.insert(relation.relname.clone());
        }
        // Also for COPY TO, so that views of sharded tables are rejected.
        scan.targets.extend([relation.relname.clone()]);
        schema.check(&scan)?;
        let table = schema.table(&relation.relname);
        if table.is_some() && schema.called(&scan).needs_first_shard() {
            return Err(multi_shard_error("this function in the condition of COPY"));
        }
        let parts = [&relation.catalogname, &relation.schemaname, &relation.relname];
        let path: Vec<_> = parts.iter().filter(|it| !it.is_empty()).map(|it| escape_identifier(it)).collect();
        Ok(Self {
            table,
            path: path.join("."),
            columns: names(&copy.attlist),
            effects: schema.effects(&scan),
        })
    }
}
