//! Runs queries of the system catalog so that they do not show the guards.

use quartet_plan::{Action, Statement, without_database_of_catalogs};

use super::Executor;
use crate::schema::guard;
use crate::session::execute::request::prepared::Prepared;
use crate::session::execute::request::response::without_position;
use crate::session::execute::request::{Execution, Requester};
use crate::session::filter::Filter;
use crate::shards::connection::Result;

impl Executor<'_> {
    pub(super) async fn introspect(&mut self, execution: Execution<'_>) -> Result<String> {
        let statement = execution.statement;
        let text = match without_database_of_catalogs(&statement.text) {
            Some(text) => {
                // PostgreSQL rejects the name of another database.
                Box::pin(self.requester.describe(execution.prepared)).await?;
                guard::without_guards(&Statement { text, ..statement.clone() })
            }
            None => guard::without_guards(statement),
        };
        let hiding = text.map(|text| {
            Prepared::new(Some(Statement { text, ..statement.clone() }), execution.prepared.types(), false)
        });
        self.requester.client.begin_filter(Filter::Definitions);
        let tag = match &hiding {
            Some(prepared) => {
                let statement = prepared.statement.as_ref().unwrap_or(statement);
                Box::pin(self.query(Execution { prepared, statement, ..execution }))
                    .await
                    .map_err(without_position)
            }
            None => Box::pin(self.query(execution)).await,
        };
        self.requester.client.end_filter();
        tag
    }
}

/// A shard's own Service shows everything.
pub(crate) async fn reads_catalog(requester: &mut Requester<'_>, statement: &Statement) -> Result<bool> {
    let may = statement.action == Action::Query
        && requester.context.direct.is_none()
        && !requester.client.has_filter();
    if !may || !guard::reads_catalog(statement) {
        return Ok(false);
    }
    // A user's table may have a name like those of the catalog.
    let catalog = requester.catalog().await?;
    let mut names = statement.scan.relations.iter().filter(|(schema, _)| schema.is_empty());
    Ok(!names.any(|(_, name)| catalog.schema.relations.contains_key(name)))
}
