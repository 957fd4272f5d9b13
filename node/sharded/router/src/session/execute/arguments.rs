//! The arguments of EXECUTE.

use bytes::{Bytes, BytesMut};
use postgres_protocol::message::frontend;
use quartet_pgwire::{Bind, Reader, SqlError, Subject};
use quartet_plan::{Outline, shared_time};

use super::response::{BUFFER_LIMIT, Request, buffer};
use super::{Execution, Executor};
use crate::session::connections::RunOn;
use crate::session::transaction::Kind;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::QueryError;

/// The number of a prepared statement that returns its parameters. No statement of a client has it.
const ARGUMENTS: u64 = 1 << 62;

impl Executor<'_> {
    /// Lets PostgreSQL compute and convert the arguments. Returns them in binary.
    pub(in crate::session) async fn arguments(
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
            self.transaction.begin(Kind::Pipeline);
        }
        let connection = if calls {
            list = shared_time(&list, None).unwrap_or(list);
            let home = self
                .transaction
                .enter(&[self.context.home()], RunOn::Primary, Needs { snapshot: true, time: true })
                .await?[0];
            self.secure_sequences(plan.effects, home)?;
            home
        } else {
            self.transaction.nearest().await?
        };
        let (oids, mut out) = (self.context.oids(&catalog, connection.shard).await?, BytesMut::new());
        let parameters: Vec<String> = (1..=types.len()).map(|number| format!("${number}")).collect();
        let (sql, types) =
            (format!("SELECT {}", parameters.join(", ")), types.iter().map(|oid| oids.to_shard(*oid)));
        let name = format!("q{ARGUMENTS}");
        frontend::close(Subject::Statement.into(), &name, &mut out)?;
        frontend::parse(&name, &sql, types, &mut out)?;
        frontend::sync(&mut out);
        let instance = self.transaction.connections.get(connection)?;
        instance.send(&out).await?;
        instance.prepared.insert(ARGUMENTS);
        let (sql, bind) = (format!("EXECUTE {name} ({list})"), Bind::default().with_results(vec![1]));
        Request { number: None, sql: &sql, types: &[], bind: &bind }.send(instance, &oids, false).await?;
        let mut response = buffer(&mut self.client.out, instance, &oids, &mut BUFFER_LIMIT.clone()).await?;
        Ok(Reader::new(response.rows.pop().unwrap_or_default()).list(Reader::value)?)
    }
}
