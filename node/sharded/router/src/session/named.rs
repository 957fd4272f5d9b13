//! PREPARE and EXECUTE. As in PostgreSQL, they share their statements with the protocol's Parse.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use pg_query::NodeEnum;
use pg_query::protobuf::{ExecuteStmt, Token};
use postgres_protocol::message::frontend;

use super::Session;
use super::connections::Access;
use super::execute::Execution;
use super::participants::Needs;
use super::prepared::{Description, Prepared};
use super::response::{BUFFER_LIMIT, Request, buffer, without_position};
use super::transaction::Kind;
use crate::instance::QueryError;
use crate::plan::{Action, Outline, Statement, read_part, shared_time};
use crate::wire::{Bind, Reader, SqlError, SqlState, Subject};

/// The number of a prepared statement that returns its parameters. No statement of a client has it.
const ARGUMENTS: u64 = 1 << 62;

impl Session {
    pub(super) async fn prepare_named(&mut self, statement: &Statement) -> Result<String, QueryError> {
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
        let prepared = self.prepare(Some(query), types, true);
        self.describe(&prepared).await.map_err(without_position)?;
        self.add_statement(prepare.name.clone(), prepared)?;
        Ok("PREPARE".into())
    }

    /// 0 for `unknown`, which lets PostgreSQL infer the type.
    async fn type_oids(&mut self, names: &[&str]) -> Result<Vec<u32>, QueryError> {
        let is_unknown = |name: &str| name.trim().eq_ignore_ascii_case("unknown");
        let cast = |(number, name): (usize, &&str)| {
            format!("CAST(${number} AS {}\n)", if is_unknown(name) { "text" } else { name })
        };
        let casts: Vec<String> = (1..).zip(names).map(cast).collect();
        let probe =
            self.prepare(Some(read_part(Some(&format!("SELECT {}", casts.join(", "))))?), Vec::new(), false);
        let oids = self.describe(&probe).await?.parameters.clone();
        Ok(names.iter().zip(oids).map(|(name, oid)| if is_unknown(name) { 0 } else { oid }).collect())
    }

    pub(super) async fn execute_named(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
        let NodeEnum::ExecuteStmt(call) = &execution.statement.node else { return Ok(String::new()) };
        let prepared = self.named_query(call)?;
        let (types, mut values) = (prepared.types(), Vec::new());
        if !types.is_empty() {
            if call.params.len() != types.len() {
                let why = format!("wrong number of parameters for prepared statement \"{}\"", call.name);
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, why).into());
            }
            values = self.arguments(execution, &types).await.map_err(without_position)?;
        }
        let bind = Bind::default().and(values).with_results(execution.bind.results.clone());
        Box::pin(self.execute(&prepared, &bind, execution.describe)).await.map_err(without_position)
    }

    pub(super) async fn describe_named(&mut self, call: &ExecuteStmt) -> Result<Description, QueryError> {
        let Ok(prepared) = self.named_query(call) else { return Ok(Description::default()) };
        let own = Box::pin(self.describe(&prepared)).await?;
        Ok(Description { parameters: Vec::new(), rows: own.rows.clone(), columns: own.columns.clone() })
    }

    fn named_query(&self, call: &ExecuteStmt) -> Result<Arc<Prepared>, SqlError> {
        let prepared = self.statement(&call.name)?;
        if prepared.statement.as_ref().is_some_and(|it| it.action == Action::Query) {
            return Ok(prepared);
        }
        Err(SqlError::unsupported(
            "EXECUTE can only run a query or a change of rows",
            "Send the statement itself.",
        ))
    }

    /// Lets PostgreSQL compute and convert the arguments. Returns them in binary.
    async fn arguments(
        &mut self,
        execution: Execution<'_>,
        types: &[u32],
    ) -> Result<Vec<Option<Bytes>>, QueryError> {
        let Execution { prepared, statement, .. } = execution;
        let (catalog, plan) = self.plan(prepared, statement).await?;
        if plan.effects.changes_session() {
            let why = "the arguments of EXECUTE cannot change the session";
            return Err(SqlError::unsupported(why, "Call the function in a statement of its own.").into());
        }
        let (scan, mut list) =
            (&statement.scan, Outline::of(&statement.text).enclosed().unwrap_or_default().to_owned());
        let calls = !scan.functions.is_empty() || plan.effects.needs_first_shard();
        if calls || scan.timed || scan.says_now {
            // They belong to the transaction of the statement, which ends with the message.
            self.begin(Kind::Pipeline);
        }
        let connection = if calls {
            list = shared_time(&list, None).unwrap_or(list);
            let home =
                self.enter(&[self.home()], Access::Write, Needs { snapshot: true, time: true }).await?[0];
            self.secure_sequences(plan.effects, home)?;
            home
        } else {
            self.nearest().await?
        };
        let (oids, mut out) = (self.oids(&catalog, connection).await?, BytesMut::new());
        let parameters: Vec<String> = (1..=types.len()).map(|number| format!("${number}")).collect();
        let (sql, types) =
            (format!("SELECT {}", parameters.join(", ")), types.iter().map(|oid| oids.to_shard(*oid)));
        let name = format!("q{ARGUMENTS}");
        frontend::close(Subject::Statement.into(), &name, &mut out)?;
        frontend::parse(&name, &sql, types, &mut out)?;
        frontend::sync(&mut out);
        let instance = self.connections.get(connection)?;
        instance.send(&out).await?;
        instance.prepared.insert(ARGUMENTS);
        let (sql, bind) = (format!("EXECUTE {name} ({list})"), Bind::default().with_results(vec![1]));
        Request { number: None, sql: &sql, types: &[], bind: &bind }.send(instance, &oids, false).await?;
        let mut response = buffer(&mut self.client.out, instance, &oids, &mut BUFFER_LIMIT.clone()).await?;
        Ok(Reader::new(response.rows.pop().unwrap_or_default()).list(Reader::value)?)
    }
}
