//! PREPARE and EXECUTE. As in PostgreSQL, they share their statements with the protocol's Parse.

use std::sync::Arc;

use pg_query::NodeEnum;
use pg_query::protobuf::{ExecuteStmt, Token};
use quartet_pgwire::{Bind, SqlError, SqlState};
use quartet_plan::{Action, Outline, Statement, read_part};

use super::Session;
use crate::session::execute::commands::arguments::arguments;
use crate::session::execute::request::Execution;
use crate::session::execute::request::prepared::{Description, Prepared};
use crate::session::execute::request::response::without_position;
use crate::shards::connection::Result;

impl Session {
    pub(super) async fn prepare_named(&mut self, statement: &Statement) -> Result<String> {
        let NodeEnum::PrepareStmt(prepare) = &statement.node else { return Ok(String::new()) };
        let outline = Outline::of(&statement.text);
        let query = read_part(outline.split_after(Token::As).map(|(_, query)| query))?;
        if let Action::Refused(error) = query.action {
            return Err(error.into());
        }

        let mut types = Vec::new();
        if let Some(list) = outline.enclosed().filter(|_| !prepare.argtypes.is_empty()) {
            types = self.type_oids(&Outline::items(list)).await.map_err(without_position)?;
        }

        let prepared = Prepared::new(Some(query), types, true);
        self.requester().describe(&prepared).await.map_err(without_position)?;
        self.add_statement(prepare.name.clone(), prepared)?;
        Ok("PREPARE".into())
    }

    /// The OIDs of these types. It is 0 for `unknown`, which lets PostgreSQL infer the type.
    async fn type_oids(&mut self, names: &[&str]) -> Result<Vec<u32>> {
        let is_unknown = |name: &str| name.trim().eq_ignore_ascii_case("unknown");
        let cast = |(number, name): (usize, &&str)| {
            format!("CAST(${number} AS {}\n)", if is_unknown(name) { "text" } else { name })
        };
        let casts: Vec<String> = (1..).zip(names).map(cast).collect();

        let probe =
            Prepared::new(Some(read_part(Some(&format!("SELECT {}", casts.join(", "))))?), Vec::new(), false);
        let oids = self.requester().describe(&probe).await?.parameters.clone();
        Ok(names.iter().zip(oids).map(|(name, oid)| if is_unknown(name) { 0 } else { oid }).collect())
    }

    pub(super) async fn execute_named(&mut self, execution: Execution<'_>) -> Result<String> {
        let NodeEnum::ExecuteStmt(call) = &execution.statement.node else { return Ok(String::new()) };
        let prepared = self.named_query(call)?;

        let types = prepared.types();
        let mut values = Vec::new();
        if !types.is_empty() {
            if call.params.len() != types.len() {
                let why = format!("wrong number of parameters for prepared statement \"{}\"", call.name);
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, why).into());
            }
            values = arguments(&mut self.requester(), execution, &types).await.map_err(without_position)?;
        }

        let bind = Bind::default().and(values).with_results(execution.bind.results.clone());
        Box::pin(self.execute(&prepared, &bind, execution.describe)).await.map_err(without_position)
    }

    /// An EXECUTE has the columns of the statement that it runs.
    pub(super) async fn description(&mut self, prepared: &Prepared) -> Result<Arc<Description>> {
        let Some(Statement { node: NodeEnum::ExecuteStmt(call), action: Action::Execute, .. }) =
            &prepared.statement
        else {
            return self.requester().describe(prepared).await;
        };
        let Ok(prepared) = self.named_query(call) else { return Ok(Arc::default()) };

        let own = Box::pin(self.requester().describe(&prepared)).await?;
        Ok(Arc::new(Description {
            parameters: Vec::new(),
            rows: own.rows.clone(),
            columns: own.columns.clone(),
            types: own.types.clone(),
        }))
    }

    fn named_query(&self, call: &ExecuteStmt) -> Result<Arc<Prepared>, SqlError> {
        let prepared = self.statement(&call.name)?;
        if prepared.statement.as_ref().is_some_and(|statement| statement.action == Action::Query) {
            return Ok(prepared);
        }
        Err(SqlError::unsupported(
            "EXECUTE can only run a query or a change of rows",
            "Send the statement itself.",
        ))
    }
}
