//! Runs queries of the system catalog so that they do not show the guards.

use quartet_plan::{Action, Statement, without_database_of_catalogs};

use super::prepared::Prepared;
use super::response::without_position;
use super::{Execution, Executor};
use crate::schema::guard;
use crate::session::filter::Filter;
use crate::shards::connection::QueryError;

impl Executor<'_> {
    /// A shard's own Service shows everything.
    pub(super) async fn reads_catalog(&mut self, statement: &Statement) -> Result<bool, QueryError> {
        let may =
            statement.action == Action::Query && self.context.direct.is_none() && !self.client.has_filter();
        if !may || !guard::reads_catalog(statement) {
            return Ok(false);
        }
        // A user's table may have a name like those of the catalog.
        let catalog = self.catalog().await?;
        let mut names = statement.scan.relations.iter().filter(|(schema, _)| schema.is_empty());
        Ok(!names.any(|(_, name)| catalog.schema.relations.contains_key(name)))
    }

    pub(super) async fn introspect(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
        let statement = execution.statement;
        let text = match without_database_of_catalogs(&statement.text) {
            Some(text) => {
                // PostgreSQL rejects the name of another database.
                Box::pin(self.describe(execution.prepared)).await?;
                guard::without_guards(&Statement { text, ..statement.clone() })
            }
            None => guard::without_guards(statement),
        };
        let hiding = text.map(|text| {
            Prepared::new(Some(Statement { text, ..statement.clone() }), execution.prepared.types(), false)
        });
        self.client.begin_filter(Filter::Definitions);
        let tag = match &hiding {
            Some(prepared) => {
                let statement = prepared.statement.as_ref().unwrap_or(statement);
                Box::pin(self.query(Execution { prepared, statement, ..execution }))
                    .await
                    .map_err(without_position)
            }
            None => Box::pin(self.query(execution)).await,
        };
        self.client.end_filter();
        tag
    }
}
