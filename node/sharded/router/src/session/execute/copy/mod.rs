//! Runs COPY.

mod complete;
mod export;
mod import;
mod streams;

use bytes::BufMut;
use pg_query::NodeEnum;
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::{Backend, SqlError, SqlState, put_list};
use quartet_plan::catalog::Catalog;
use quartet_plan::catalog::snapshot::Relation;
use quartet_plan::{Table, TableCopy};

use super::{Execution, Executor};
use crate::copy::{Format, Options};
use crate::instance::QueryError;

/// COPY to or from a table.
#[derive(Clone, Copy)]
struct Job<'a> {
    execution: Execution<'a>,
    catalog: &'a Catalog,
    target: &'a TableCopy<'a>,
    options: &'a Options,
}

impl Executor<'_> {
    pub(in crate::session) async fn copy(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
        let statement = execution.statement;
        let NodeEnum::CopyStmt(copy) = &statement.node else { return Ok(String::new()) };
        let options = Options::read(&copy.options);
        if copy.relation.is_none() {
            return self.export_query(statement, &options).await;
        }
        let catalog = self.catalog_for(statement).await?;
        let target = TableCopy::new(&catalog.schema, statement, copy)?;
        let job = Job { execution, catalog: &catalog, target: &target, options: &options };
        if copy.is_from { self.import(job).await } else { self.export_table(job).await }
    }

    /// Sends CopyInResponse or CopyOutResponse.
    pub(super) fn announce_copy(&mut self, response: Backend, options: &Options, columns: usize) {
        let format = u8::from(options.format == Format::Binary);
        response.write_with(&mut self.client.out, |out| {
            out.put_u8(format);
            put_list(out, &vec![format; columns], |out, format| out.put_u16((*format).into()));
        });
    }
}

impl Job<'_> {
    fn relation(&self, table: &Table) -> Result<&Relation, SqlError> {
        let mut relations = self.catalog.snapshot.relations.iter();
        let found =
            relations.find(|it| it.name == table.name && self.catalog.placements.contains_key(&it.oid));
        found.ok_or_else(|| {
            SqlError::new(SqlState::UNDEFINED_TABLE, format!("table {} not found", self.target.path))
        })
    }

    /// The columns of the data.
    fn columns(&self, table: &Table) -> Result<Vec<String>, SqlError> {
        let (relation, named) = (self.relation(table)?, &self.target.columns);
        for (at, name) in named.iter().enumerate() {
            let (code, why) = match relation.column(name) {
                None => {
                    (SqlState::UNDEFINED_COLUMN, format!("of relation \"{}\" does not exist", table.name))
                }
                Some(it) if it.generated => {
                    (SqlState::INVALID_COLUMN_REFERENCE, "is a generated column".into())
                }
                _ if named[..at].contains(name) => {
                    (SqlState::DUPLICATE_COLUMN, "specified more than once".into())
                }
                _ => continue,
            };
            return Err(SqlError::new(code, format!("column \"{name}\" {why}")));
        }
        let all = relation.columns.iter().filter(|it| !it.generated).map(|it| it.name.clone());
        Ok(if named.is_empty() { all.collect() } else { named.clone() })
    }
}

fn list<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    names.into_iter().map(|name| escape_identifier(name)).collect::<Vec<_>>().join(", ")
}
