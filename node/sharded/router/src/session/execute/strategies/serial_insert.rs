//! Keeps the values of sequences from being used twice, without a commit in two phases.
//!
//! Shard 0 *draws* a value, and another shard stores it. If shard 0 lost the draw in a failover, it would give out the value
//! again. So the draw must be as safe as a commit before the row commits. If shard 0 has done nothing else, it simply
//! commits first: a value without a row is only a gap. A restore point has the value of each row, because shard 0
//! passes the gate in between (`commit/gate.rs`).
//!
//! | INSERT | shard 0 commits |
//! |---|---|
//! | of one row, as its own transaction | in the request that computes the row. The row's shard then gets one request |
//! | any other, also in a batch (`batch/draws.rs`) | when the transaction ends, before the other shards (`Transaction::commit`) |

use bytes::{Bytes, BytesMut};
use postgres_protocol::message::frontend;
use quartet_pgwire::{Backend, Bind, Reader, SqlError};
use quartet_plan::catalog::Catalog;
use quartet_plan::{self as plan, Effects, Evaluation, Statement};

use crate::commit::{confirmed, confirmed_draws, gate, is_sync, steps_of_safe_commit};
use crate::schema::guard;
use crate::session::connections::ConnectionKey;
use crate::session::execute::fetch::spool::Spool;
use crate::session::execute::fetch::{Filled, not_rewritable};
use crate::session::execute::output::Output;
use crate::session::execute::request::response::{
    Describe, Request, Until, prepare_durable, relay, without_position,
};
use crate::session::execute::request::{Execution, Planned, Requester, WRITE_WAL};
use crate::shards::connection::{CatalogCheck, Result, ServerConnection, put_step};

/// What the query of an [`Evaluation`] calls for the defaults of sequences, and to pass on its rows.
const DRAWING_FUNCTIONS: [&str; 5] =
    ["nextval", "currval", "quartet.next_identity", "has_sequence_privilege", "record_send"];

/// The two statements for an INSERT of one row.
pub(crate) struct OneRow {
    /// Shard 0 runs it. It [`only_draws`], and returns a [`Drawn`].
    pub(crate) query: String,
    pub(crate) parsed: Statement,
    pub(crate) effects: Effects,
    /// The row's shard runs it, with the row as another parameter.
    pub(crate) insert: String,
}

/// A row that shard 0 has computed.
pub(crate) struct Drawn {
    /// The sharding column as text.
    key: Option<Bytes>,
    pub(crate) row: Bytes,
}

impl OneRow {
    /// `None` if computing the row does more than draw values. `parameters`: how many the statement has.
    pub(crate) fn new(
        planned: Planned<'_>,
        evaluation: &Evaluation<'_>,
        parameters: usize,
    ) -> Result<Option<Self>, SqlError> {
        let depth = &planned.execution.statement.depth;
        let (query, insert) = depth.with_stack(|| evaluation.statements_for_one_row(parameters + 1))?;
        let parsed = plan::read_one(&query)?;
        if !only_draws(planned.catalog, &parsed) {
            return Ok(None);
        }

        let effects = plan::plan(&planned.catalog.schema, &parsed)?.effects;
        Ok(Some(Self { query, parsed, effects, insert }))
    }
}

impl Drawn {
    /// `None` for a row of another statement than the query.
    pub(crate) fn read(body: Bytes) -> Result<Option<Self>, SqlError> {
        Ok(match &Reader::new(body).list(Reader::value)?[..] {
            [key, Some(row)] => Some(Self { key: key.clone(), row: row.clone() }),
            _ => None,
        })
    }

    pub(crate) fn key(&self) -> Option<&str> {
        std::str::from_utf8(self.key.as_deref()?).ok()
    }
}

/// Runs an INSERT of one row as its own transaction. `None` for any other statement, and nothing was sent.
pub(crate) async fn insert_drawn_row(
    requester: &mut Requester<'_>,
    output: &Output,
    planned: Planned<'_>,
) -> Result<Option<String>> {
    let Planned { execution: Execution { statement, bind, .. }, catalog, plan } = planned;
    let is_own = !requester.transaction.is_open() && !output.is_analysis();
    if !is_own || !has_no_other_effects(plan.effects) || statement.scan.timed {
        return Ok(None);
    }
    let evaluation = Evaluation::new(&catalog.schema, statement)?;
    if evaluation.table.placement.sharding.is_none() || !evaluation.has_one_row(statement) {
        return Ok(None);
    }

    let types = requester.describe(planned.execution.prepared).await?.parameters.clone();
    // The two transactions would have different times.
    let statements = OneRow::new(planned, &evaluation, types.len())?.filter(|it| !it.parsed.scan.timed);
    let Some(OneRow { query, effects, insert, .. }) = statements else { return Ok(None) };
    let Some(check) = requester.check_in_request(planned, ConnectionKey::primary(0)) else { return Ok(None) };
    let check = CatalogCheck { stops: true, ..check };
    requester.describe_to_client(planned.execution).await?;

    let query = Request { number: None, sql: &query, types: &types, bind: &bind.with_results(vec![1]) };
    let drawn = draw(requester, planned, query, effects.has_any(Effects::SEQUENCE), check).await?;

    // Without a place, the constraint of shard 0 rejects the row.
    let place = evaluation.table.place(drawn.as_ref().and_then(Drawn::key));
    let mut spool = Spool::new(&[evaluation.carrier()]);
    if let Some(Drawn { row, .. }) = drawn {
        spool.push(row)?;
    }
    let mut filled = Filled::new(insert, &types, bind);
    spool.fill(&mut filled);

    let shard = place.as_ref().map_or(0, |shard| *shard);
    match (commit_row(requester, planned, shard, filled.request(), check).await, place) {
        (Err(error), Err(homeless)) if guard::is_violation(&error) => Err(homeless.into()),
        (tag, _) => tag.map(Some),
    }
}

/// Runs the query on shard 0, and commits it. It may also compute a key without a sequence.
async fn draw(
    requester: &mut Requester<'_>,
    planned: Planned<'_>,
    query: Request<'_>,
    uses_sequence: bool,
    check: CatalogCheck,
) -> Result<Option<Drawn>> {
    let home = requester.enter_primary(0, planned.needs()).await?;
    let instance = requester.transaction.connections.get(home)?;
    instance.skip_responses().await?;
    instance.queue_begin("BEGIN")?;
    requester.before_code(&[home], planned);

    let instance = requester.transaction.connections.get(home)?;
    instance.queue_check(&planned.execution.statement.text, query.types.to_vec(), check)?;
    let mut request = BytesMut::new();
    if uses_sequence {
        put_step(WRITE_WAL, &[], &Bind::default(), &mut request)?;
    }
    put_step(query.sql, query.types, query.bind, &mut request)?;
    if uses_sequence {
        for sql in gate::PASS {
            put_step(sql, &[], &Bind::default(), &mut request)?;
        }
    }
    for sql in steps_of_safe_commit(instance) {
        put_step(sql, &[], &Bind::default(), &mut request)?;
    }
    frontend::sync(&mut request);
    instance.send(&request).await?;

    let drawn = read_drawn(&mut requester.client.out, instance).await;
    if instance.is_busy() && instance.query("ROLLBACK").await.is_err() {
        instance.abandon().await;
    }
    confirmed_draws(instance, drawn).await
}

/// Shard 0 has released its lock on the table, so this shard checks the catalog again.
async fn commit_row(
    requester: &mut Requester<'_>,
    planned: Planned<'_>,
    shard: u16,
    insert: Request<'_>,
    check: CatalogCheck,
) -> Result<String> {
    let Planned { execution: Execution { prepared, statement, .. }, catalog, .. } = planned;
    requester.context.check_space(&[shard])?;
    let connection = requester.enter_primary(shard, planned.needs()).await?;
    requester.before_code(&[connection], planned);
    let oids = requester.context.oids(catalog, shard).await?;
    let types = prepared.types().into_iter().map(|oid| oids.to_shard(oid)).collect();

    let instance = requester.transaction.connections.get(connection)?;
    let durable = is_sync(instance);
    if durable {
        prepare_durable(instance).await?;
    }
    // Nothing can fail between the check and the request that it belongs to.
    oids.parameters(insert.bind, insert.types)?;
    instance.queue_check(&statement.text, types, check)?;
    insert.send_checked(instance, &oids, durable, None, Describe::All).await?;

    let tag = relay(Until::EndOfResponse, requester.client, instance, &oids, None, Describe::Nothing).await;
    let tag = confirmed(instance, tag).await.map_err(without_position)?;
    requester.transaction.connections.record_positions(&[connection]).await;
    Ok(tag)
}

/// Identity columns use a sequence without that effect.
pub(crate) fn has_no_other_effects(effects: Effects) -> bool {
    effects | Effects::SEQUENCE == Effects::SEQUENCE
}

/// Whether a query changes nothing but sequences, and takes no lock that its transaction must keep.
pub(crate) fn only_draws(catalog: &Catalog, query: &Statement) -> bool {
    let (scan, schema) = (&query.scan, &catalog.schema);
    let is_harmless = |function: &String| {
        schema.only_reads(function)
            || (DRAWING_FUNCTIONS.contains(&&function[..]) && !schema.functions.contains_key(function))
    };
    // Such as the functions of operators and casts.
    let implied = catalog.snapshot.implied.iter().filter(|(name, _)| scan.words.contains(name));

    scan.relations.is_empty()
        && scan
            .functions
            .iter()
            .chain(&scan.fields)
            .chain(implied.map(|(_, function)| function))
            .all(is_harmless)
}

pub(crate) fn returned_set() -> SqlError {
    SqlError::unsupported("VALUES has returned a set", "Use INSERT with SELECT.")
}

async fn read_drawn(notices: &mut BytesMut, instance: &mut ServerConnection) -> Result<Option<Drawn>> {
    let (mut drawn, mut rows) = (None, 0);
    // The first statement is the client's own text.
    let mut is_valid = false;

    loop {
        let frame = match instance.next_message().await {
            Ok(Some(frame)) => frame,
            Ok(None) if rows <= 1 => return Ok(drawn),
            Ok(None) => return Err(returned_set().into()),
            Err(error) => return Err(if is_valid { not_rewritable(error) } else { error }),
        };
        match frame.tag {
            Backend::ParseComplete => is_valid = true,
            // The other steps return at most one column.
            Backend::DataRow => {
                if let Some(row) = Drawn::read(frame.body)? {
                    drawn = Some(row);
                    rows += 1;
                }
            }
            Backend::NoticeResponse => frame.write(notices),
            _ => {}
        }
    }
}
