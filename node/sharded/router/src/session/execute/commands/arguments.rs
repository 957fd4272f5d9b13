//! The arguments of EXECUTE, and EXECUTE inside of another statement.

use bytes::{Bytes, BytesMut};
use postgres_protocol::message::frontend;
use quartet_pgwire::{Bind, Reader, SqlError, Subject};
use quartet_plan::{Outline, Plan, Route, shared_time};

use crate::session::execute::request::prepared::Prepared;
use crate::session::execute::request::response::{BUFFER_LIMIT, Request, buffer};
use crate::session::execute::request::{Execution, Planned, Requester};
use crate::session::execute::routing::Executor;
use crate::session::transaction::Kind;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::Result;

/// The number of a prepared statement that returns its parameters. No statement of a client has it.
const ARGUMENTS: u64 = 1 << 62;

impl Executor<'_> {
    /// With one shard: runs a statement that has EXECUTE of `prepared` inside.
    pub(crate) async fn run_with_prepared(
        &mut self,
        execution: Execution<'_>,
        name: &str,
        prepared: &Prepared,
    ) -> Result<String> {
        let Some(inner) = &prepared.statement else { return self.run_at_home(execution).await };
        let (catalog, outer_plan) = self.requester.plan(execution.prepared, execution.statement).await?;
        let (_, inner_plan) = self.requester.plan(prepared, inner).await?;
        let effects = outer_plan.effects | inner_plan.effects;
        let plan = Plan { route: Route::FirstShard, reads: false, effects };

        self.requester.temporary.extend(execution.statement.scan.temporary.clone());
        self.requester.transaction.begin(Kind::Statement);
        let home = self.requester.transaction.enter_for_more(&[0], false).await?[0];
        self.requester.transaction.note_effects(&[home], inner, execution.bind, &catalog, plan.effects);

        self.requester.instance(home)?.prepare_as(name, &inner.text, prepared.types()).await?;
        let planned = Planned { execution: execution.of_command(), catalog: &catalog, plan: &plan };
        let tag = self.on_shard(planned, 0).await;
        self.requester.instance(home)?.close_named(name);
        tag
    }
}

/// Lets PostgreSQL compute and convert the arguments. Returns them in binary.
pub(crate) async fn arguments(
    requester: &mut Requester<'_>,
    execution: Execution<'_>,
    types: &[u32],
) -> Result<Vec<Option<Bytes>>> {
    let Execution { prepared, statement, .. } = execution;
    let (catalog, plan) = requester.plan(prepared, statement).await?;
    if plan.effects.changes_session() {
        let why = "the arguments of EXECUTE cannot change the session";
        return Err(SqlError::unsupported(why, "Call the function in a statement of its own.").into());
    }
    let (scan, mut list) =
        (&statement.scan, Outline::of(&statement.text).enclosed().unwrap_or_default().to_owned());
    let calls = !scan.functions.is_empty() || plan.effects.needs_first_shard();
    if calls || scan.timed || scan.says_now {
        // They belong to the transaction of the statement, which ends with the message.
        requester.transaction.begin(Kind::Pipeline);
    }
    let connection = if calls {
        list = shared_time(&list, None).unwrap_or(list);
        let home =
            requester.enter_primary(requester.context.home(), Needs { snapshot: true, time: true }).await?;
        requester.secure_sequences(plan.effects, home)?;
        home
    } else {
        requester.transaction.nearest().await?
    };
    let (oids, mut out) = (requester.context.oids(&catalog, connection.shard).await?, BytesMut::new());
    let parameters: Vec<String> = (1..=types.len()).map(|number| format!("${number}")).collect();
    let (sql, types) =
        (format!("SELECT {}", parameters.join(", ")), types.iter().map(|oid| oids.to_shard(*oid)));
    let name = format!("q{ARGUMENTS}");
    frontend::close(Subject::Statement.into(), &name, &mut out)?;
    frontend::parse(&name, &sql, types, &mut out)?;
    frontend::sync(&mut out);
    let instance = requester.transaction.connections.get(connection)?;
    instance.send(&out).await?;
    instance.prepared.insert(ARGUMENTS);
    let (sql, bind) = (format!("EXECUTE {name} ({list})"), Bind::default().with_results(vec![1]));
    Request { number: None, sql: &sql, types: &[], bind: &bind }.send(instance, &oids).await?;
    let mut response = buffer(&mut requester.client.out, instance, &oids, &mut BUFFER_LIMIT.clone()).await?;
    Ok(Reader::new(response.rows.pop().unwrap_or_default()).list(Reader::value)?)
}
