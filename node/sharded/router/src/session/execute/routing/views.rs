//! Runs a statement that uses views of sharded tables.
//!
//! If each shard can compute its own rows of a view, the view is used like a sharded table. Any other view is replaced
//! with its query, which then runs with the client's rights instead of those of the view's owner.

use std::collections::BTreeMap;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::catalog::Catalog;
use quartet_plan::{self as plan, ShardedView, Statement};

use super::Executor;
use crate::session::execute::request::prepared::Prepared;
use crate::session::execute::request::response::without_position;
use crate::session::execute::request::{Execution, Planned, Requester};
use crate::session::transaction::Kind;
use crate::shards::connection::Result;

/// Each round replaces one level of views.
const LEVELS_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 1 << 20;

struct View {
    query: Statement,
    may_read: bool,
    has_same_rights: bool,
    sharded: Option<ShardedView>,
}

enum Use {
    Table(Box<ShardedView>),
    Query(String),
}

impl Executor<'_> {
    pub(super) async fn through_views(&mut self, planned: Planned<'_>) -> Result<String> {
        let Planned { execution, catalog, .. } = planned;
        let types = self.requester.describe_to_client(execution).await?.parameters.clone();
        self.requester.transaction.begin(Kind::Statement);

        let mut statement = execution.statement.clone();
        let mut kept = Vec::<ShardedView>::new();
        for _ in 0..LEVELS_MAX {
            let mut queries = BTreeMap::new();
            for (schema, name) in &statement.scan.relations {
                if catalog.schema.is_view(schema, name)
                    && kept.iter().all(|view| view.name() != name)
                    && !queries.contains_key(name)
                {
                    match query_of(&mut self.requester, catalog, &statement, schema, name).await? {
                        Use::Query(query) => queries.extend([(name.clone(), query)]),
                        Use::Table(view) => kept.push(*view),
                    }
                }
            }

            if queries.is_empty() {
                let catalog = &catalog.with_schema(catalog.schema.with_views(&statement.scan, kept));
                let prepared = Prepared::new(Some(statement.clone()), types, false);
                let execution = Execution::inner(&prepared, &statement, execution.bind);
                let plan = match self.requester.plan_for_key(execution, &catalog.schema).await? {
                    Some(plan) => plan,
                    None => plan::plan(&catalog.schema, &statement)?,
                };
                let planned = Planned { execution, catalog, plan: &plan };
                return Box::pin(self.run_planned(planned)).await.map_err(without_position);
            }

            let text = plan::inline(&statement.text, &queries)?;
            if text.len() > statement.text.len() + TEXT_BYTES_MAX {
                break;
            }
            statement = plan::read_one(&text)?;
        }

        let why =
            format!("views of sharded tables can be nested {LEVELS_MAX} levels deep, with 1 MiB of text");
        Err(SqlError::unsupported(why, "Query the tables themselves.").into())
    }
}

/// `levels`: how many views below it are read, too.
async fn read_view(
    requester: &mut Requester<'_>,
    catalog: &Catalog,
    schema: &str,
    name: &str,
    levels: usize,
) -> Result<View> {
    let parts = [schema, name].into_iter().filter(|part| !part.is_empty()).map(escape_identifier);
    let path = parts.collect::<Vec<_>>().join(".");
    let view = format!("{}::regclass", escape_literal(&path));
    // Printed with this connection's search path and settings, so it is read back with the same meaning.
    let sql = format!(
        "SELECT pg_catalog.pg_get_viewdef(oid), pg_catalog.has_table_privilege(oid, 'SELECT'), \
             pg_catalog.pg_get_userbyid(relowner) = current_user OR EXISTS (SELECT FROM \
               pg_catalog.pg_options_to_table(reloptions) WHERE CASE option_name WHEN 'security_invoker' THEN option_value::bool END), \
             NOT relhastriggers AND (SELECT pg_catalog.count(*) FROM pg_catalog.pg_rewrite WHERE ev_class = pg_class.oid) = 1 \
             FROM pg_catalog.pg_class WHERE oid = {view}"
    );

    let first = requester.transaction.enter_for_more(&[0], false).await?[0];
    requester.queue_check_of_view(catalog, &path, first)?;
    let row = requester.instance(first)?.query(&sql).await?.concat();
    requester.stop_if_outdated()?;

    let [query, may_read, has_same_rights, is_plain] = &row[..] else {
        return Err(
            SqlError::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist")).into()
        );
    };
    let query = plan::read_one(query)?;
    let sharded = match &query.scan.relations[..] {
        [(space, inner)] if levels > 0 && catalog.schema.is_view(space, inner) => {
            let inner = Box::pin(read_view(requester, catalog, space, inner, levels - 1)).await?.sharded;
            inner.and_then(|inner| ShardedView::over(inner, &catalog.schema, name, &query, is_plain == "t"))
        }
        _ => ShardedView::new(&catalog.schema, name, &query, is_plain == "t"),
    };
    Ok(View { query, may_read: may_read == "t", has_same_rights: has_same_rights == "t", sharded })
}

async fn query_of(
    requester: &mut Requester<'_>,
    catalog: &Catalog,
    statement: &Statement,
    schema: &str,
    name: &str,
) -> Result<Use> {
    let View { query, may_read, has_same_rights, sharded } =
        read_view(requester, catalog, schema, name, LEVELS_MAX).await?;
    if let Some(view) = sharded {
        return Ok(Use::Table(Box::new(view)));
    }

    if statement.scan.targets.iter().any(|target| target == name) {
        let why = format!(
            "view \"{name}\" cannot be written, because it is not a simple view of one sharded table"
        );
        return Err(SqlError::unsupported(why, "Change the table itself.").into());
    }
    if !may_read {
        let why = format!("permission denied for view {name}");
        return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, why).into());
    }

    let used = || query.scan.relations.iter().map(|(_, name)| name);
    let is_secured = catalog
        .snapshot
        .relations
        .iter()
        .any(|relation| relation.secured && used().any(|name| *name == relation.name));
    if is_secured && !has_same_rights {
        let why = format!("view \"{name}\" needs rows of several shards, and the row security of its owner");
        return Err(SqlError::unsupported(why, "Create the view WITH (security_invoker).").into());
    }
    if let Some(hidden) = used().find(|name| statement.scan.queries.contains(*name)) {
        let why = format!("WITH query \"{hidden}\" has the same name as a table in view \"{name}\"");
        return Err(SqlError::unsupported(why, "Give the WITH query another name.").into());
    }
    Ok(Use::Query(query.text.trim_end().trim_end_matches(';').to_owned()))
}
