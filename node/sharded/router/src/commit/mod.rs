//! Commits a transaction on all its shards or on none.
//!
//! If it has written on several shards, the first of them decides, unless another one could not prepare:
//!
//! 1. All take the `gate`. The deciding shard inserts the transaction's ID into `quartet.decisions`, without committing.
//! 2. The others prepare. The name of a prepared transaction contains the ID and the deciding shard.
//! 3. The deciding shard commits. This is the decision: it is replicated and fails over with the data.
//! 4. The others commit. If the router or a primary fails, `recovery` does that, or rolls them back.
//!
//! The shards do each step at the same time, and hold the gate until they have committed.

pub(crate) mod gate;
pub(crate) mod prepared;

use std::time::Instant;

use futures::future::join_all;
use quartet_pgwire::{Backend, Field, SqlError, SqlState, field_of};

use crate::shards::connection::{QueryError, Result, ServerConnection, outcome_unknown, transaction_lost};
use crate::shards::metrics::Counted;
use crate::shards::{RETRY_INTERVAL, Shards};
use prepared::PreparedTransaction;

/// Runs last in a transaction. Whatever the client has set, the commit then waits for a synchronous replica, and warns
/// if it stops waiting.
pub(crate) const DURABLE: &str = "SELECT pg_catalog.set_config('synchronous_commit', 'on', true), \
    CASE WHEN pg_catalog.current_setting('client_min_messages') = 'error' \
    THEN pg_catalog.set_config('client_min_messages', 'warning', true) END";

/// Like [`DURABLE`], without a plan. It would hide the notices of deferred triggers, so those must have run.
const DURABLE_AFTER_TRIGGERS: &str =
    "SET LOCAL synchronous_commit = on; SET LOCAL client_min_messages = warning";
const AWAIT_REPLICA: &str = "SELECT quartet.await_replica()";
/// A transaction can be made read-only after its writes. Only a reset, without a value, lets it write its decision.
/// Newer servers do not allow that, and such a transaction fails.
const HAS_WRITTEN: &str = "SET CONSTRAINTS ALL IMMEDIATE; \
    SELECT WHERE CASE WHEN pg_catalog.current_setting('server_version_num')::int < 160000 \
    THEN pg_catalog.set_config('transaction_read_only', NULL, true) IS NULL END; \
    SELECT pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL";

/// Before version 9 of the schema, a shard's decision could be deleted while shard 0 still needs it: see `rights.sql`.
const KEEPS_DECISIONS: &str = "SELECT pg_catalog.to_regproc('quartet.keep_decision') IS NOT NULL";

/// A shard accepts the router's own writes only in a request that begins with this. Clients cannot send that.
pub(crate) const BY_ROUTER: &str = "SET LOCAL quartet.commit = on;";

#[derive(Clone, Copy)]
pub(crate) struct Committer<'a> {
    pub(crate) shards: &'a Shards,
    pub(crate) database: &'a str,
}

impl Committer<'_> {
    /// `instances` are primaries, in the order of their shards. After an error, the caller must roll back.
    pub(crate) async fn commit(
        self,
        instances: &mut [&mut ServerConnection],
        serializable: bool,
    ) -> Result<()> {
        self.commit_preferring(instances, serializable, &[]).await
    }

    /// Like [`Self::commit`]. `deciders`: the shards that cannot prepare the transaction, so that one of them should decide.
    pub(crate) async fn commit_preferring(
        self,
        instances: &mut [&mut ServerConnection],
        serializable: bool,
        deciders: &[u16],
    ) -> Result<()> {
        let mut written = match instances.len() {
            0 | 1 => vec![true],
            _ => {
                let answers = join_all(instances.iter_mut().map(|it| has_written(it))).await;
                answers.into_iter().collect::<Result<_, _>>()?
            }
        };
        if serializable && instances.len() > 1 && written.contains(&true) {
            // A shard cannot see a cycle of dependencies that runs through another one. So all such transactions that
            // overlap are made to conflict.
            for instance in instances.iter_mut() {
                instance
                    .query(&format!("{BY_ROUTER} UPDATE quartet.serializable SET commits = commits + 1"))
                    .await?;
            }
            written.fill(true);
        }
        // The locks on shards that were only read count, too.
        for instance in instances.iter_mut() {
            check_alive(instance).await?;
        }
        let (writers, readers): (Vec<_>, Vec<_>) =
            instances.iter_mut().zip(written).partition(|(_, written)| *written);
        let mut writers: Vec<&mut ServerConnection> =
            writers.into_iter().map(|(instance, _)| &mut **instance).collect();
        match &mut writers[..] {
            [] => {}
            [only] if is_sync(only) => drop(decide(only, &format!("{DURABLE}; COMMIT")).await?),
            [only] => drop(decide(only, "COMMIT").await?),
            several => Box::pin(self.in_two_phases(several, deciders)).await?,
        }

        // Last, because they hold locks that the client expects to last until its writes are visible.
        let mut readers: Vec<&mut ServerConnection> =
            readers.into_iter().map(|(instance, _)| &mut **instance).collect();
        let ended = join_all(readers.iter_mut().map(|reader| reader.query("COMMIT"))).await;
        for (reader, ended) in readers.into_iter().zip(ended) {
            match ended {
                Ok(_) => {}
                Err(error) if writers.is_empty() => return Err(error),
                Err(_) => reader.abandon().await,
            }
        }
        Ok(())
    }

    async fn in_two_phases(self, writers: &mut [&mut ServerConnection], deciders: &[u16]) -> Result<()> {
        self.shards.commits.inc();
        let _open = Counted::new(&self.shards.open_commits);
        let deciding = choose_decider(writers, deciders).await?;
        let prepared = PreparedTransaction::new(writers[deciding].target.shard, deciding == 0);
        let decision = format!("INSERT INTO quartet.decisions (id) VALUES ('{}');", prepared.id);
        let last_gate = gate::enter(writers, deciding, &decision).await?;
        let request = format!("{last_gate}{DURABLE_AFTER_TRIGGERS}; PREPARE TRANSACTION '{prepared}'");
        writers.swap(0, deciding);
        let [decider, others @ ..] = writers else { return Ok(()) };

        // One that fails may be prepared anyway. Recovery finds it.
        let answers = join_all(others.iter_mut().map(|other| prepare(other, &request))).await;
        let are_prepared: Vec<bool> = answers.iter().map(Result::is_ok).collect();
        let outcome = match answers.into_iter().find_map(Result::err) {
            Some(error) => Err(error),
            None => commit_decision(decider).await,
        };
        decider.interrupts.take();

        let is_passed_on = match outcome {
            Ok(is_passed_on) => is_passed_on,
            Err(error) if error.code() == SqlState::TRANSACTION_RESOLUTION_UNKNOWN => return Err(error),
            Err(error) => {
                let (sql, mut rollbacks) = (prepared.finish(false), Vec::new());
                for (other, is_prepared) in others.iter_mut().zip(are_prepared) {
                    if is_prepared {
                        rollbacks.push(other.query(&sql));
                    }
                }
                join_all(rollbacks).await;
                return Err(error);
            }
        };
        if !is_passed_on {
            await_replica(decider)
                .await
                .map_err(|error| outcome_unknown(prepared.decider, &error.describe()))?;
        }
        let finished = join_all(others.iter_mut().map(|other| self.finish(other, prepared))).await;
        finished.into_iter().collect()
    }

    /// The client is told of success only when every shard shows the transaction.
    async fn finish(self, instance: &mut ServerConnection, prepared: PreparedTransaction) -> Result<()> {
        let (shard, deadline) =
            (instance.target.shard, Instant::now() + self.shards.topology.primary_timeout);
        let mut finished = prepared::finish(instance, prepared, true).await;
        while let Err(error) = finished {
            if Instant::now() > deadline || instance.interrupts.reason().is_some() {
                let why = format!(
                    "the transaction is committed, and appears there when it is back: {}",
                    error.describe()
                );
                return Err(outcome_unknown(shard, &why).into());
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            let again = async {
                prepared::finish(&mut *self.shards.admin(self.database, shard).await?, prepared, true).await
            };
            finished = again.await;
        }
        Ok(())
    }
}

/// Commits a transaction that has only drawn values of sequences, as safely as a decision. Others may then commit them.
pub(crate) async fn commit_draws(instance: &mut ServerConnection) -> Result<()> {
    instance.queue(&gate::PASS.join("; "))?;
    let committed = match commit_decision(instance).await {
        Ok(false) => await_replica(instance).await,
        other => other.map(drop),
    };
    confirmed_draws(instance, committed).await
}

/// The single statements with which a request can do the same as [`commit_draws`] after [`gate::PASS`].
/// [`confirmed_draws`] must follow.
pub(crate) fn steps_of_safe_commit(instance: &ServerConnection) -> Vec<&'static str> {
    let wait = has_async_replica(instance).then_some(AWAIT_REPLICA);
    DURABLE_AFTER_TRIGGERS.split("; ").chain(["COMMIT"]).chain(wait).collect()
}

/// Like [`confirmed`]. But no row has the values yet, so the outcome for the client is known.
pub(crate) async fn confirmed_draws<T>(instance: &ServerConnection, result: Result<T>) -> Result<T> {
    match confirmed(instance, result).await {
        Err(error) if error.code() == SqlState::TRANSACTION_RESOLUTION_UNKNOWN => {
            instance.interrupts.check()?;
            Err(transaction_lost("shard 0 has not confirmed the values of its sequences").into())
        }
        other => other,
    }
}

/// Returns its position among the writers.
async fn choose_decider(writers: &mut [&mut ServerConnection], deciders: &[u16]) -> Result<usize> {
    let position = writers.iter().position(|writer| deciders.contains(&writer.target.shard)).unwrap_or(0);
    let can_decide = position == 0 || writers[position].value(KEEPS_DECISIONS).await? == "t";
    Ok(if can_decide { position } else { 0 })
}

/// Returns whether it has already waited for a replica.
async fn commit_decision(decider: &mut ServerConnection) -> Result<bool> {
    check_alive(decider).await?;
    let sql = with_replica(decider, format!("{DURABLE_AFTER_TRIGGERS}; COMMIT"));
    decide(decider, &sql).await
}

/// Also runs the deferred triggers, which must not wait for locks while the gate is held.
async fn has_written(instance: &mut ServerConnection) -> Result<bool> {
    Ok(instance.has_written || instance.value(HAS_WRITTEN).await? == "t")
}

async fn check_alive(instance: &mut ServerConnection) -> Result<()> {
    if !instance.is_open() || !instance.is_still_primary().await {
        return Err(transaction_lost(&format!("shard {} has lost its primary", instance.target.shard)).into());
    }
    Ok(instance.interrupts.check()?)
}

async fn prepare(instance: &mut ServerConnection, request: &str) -> Result<()> {
    let sql = with_replica(instance, request.to_owned());
    match instance.query(&sql).await {
        // Nothing is decided yet, so the outcome is known.
        Err(error) if error.code() == SqlState::TRANSACTION_RESOLUTION_UNKNOWN => {
            instance.interrupts.check()?;
            return Err(transaction_lost("no replica has confirmed its part").into());
        }
        Err(QueryError::Postgres(body)) if field_of(&body, Field::Routine) == "AtPrepare_Notify" => {
            let why = "a trigger or function cannot notify in a transaction that writes on several shards";
            let hint = "Nothing was committed. Let the application send NOTIFY as a statement of this transaction, \
                        or write the rows of each key in a transaction of its own.";
            return Err(SqlError::unsupported(why, hint).into());
        }
        other => other?,
    };
    check_alive(instance).await
}

/// Commits one shard's transaction. Every error but an unknown outcome means that it was rolled back.
/// Returns whether `sql` has waited for a replica after its COMMIT.
async fn decide(instance: &mut ServerConnection, sql: &str) -> Result<bool> {
    let mut is_committed = false;
    let response = async {
        instance.begin_query(sql).await?;
        while let Some(frame) = instance.next_message().await? {
            match frame.tag {
                Backend::CommandComplete => is_committed |= frame.body == b"COMMIT\0"[..],
                Backend::NoticeResponse => instance.keep_notice(frame),
                _ => {}
            }
        }
        Ok(sql.ends_with(AWAIT_REPLICA))
    };
    let has_waited = match response.await {
        Err(QueryError::Postgres(_)) if is_committed => Ok(false),
        other => other,
    };
    match confirmed(instance, has_waited).await? {
        has_waited if is_committed => Ok(has_waited),
        _ => Err(transaction_lost(&format!("shard {} has rolled it back", instance.target.shard)).into()),
    }
}

/// The result of a request that commits. It counts only if the instance was the primary all the time.
pub(crate) async fn confirmed<T>(instance: &ServerConnection, result: Result<T>) -> Result<T> {
    match result {
        Ok(_) if !instance.is_still_primary().await => {
            Err(outcome_unknown(instance.target.shard, "it has lost its primary").into())
        }
        Err(QueryError::ConnectionLost(error)) => {
            Err(outcome_unknown(instance.target.shard, &error.to_string()).into())
        }
        other => other,
    }
}

pub(crate) fn is_sync(instance: &ServerConnection) -> bool {
    instance.topology.shard(instance.target.shard, |shard| shard.sync)
}

/// With `mode: async`, a promoted replica has only what it has received. So a step is passed on before the next begins.
pub(crate) async fn await_replica(instance: &mut ServerConnection) -> Result<()> {
    if has_async_replica(instance) {
        instance.query(AWAIT_REPLICA).await?;
    }
    Ok(())
}

/// Makes [`await_replica`] a part of a request.
fn with_replica(instance: &ServerConnection, sql: String) -> String {
    if has_async_replica(instance) { format!("{sql}; {AWAIT_REPLICA}") } else { sql }
}

fn has_async_replica(instance: &ServerConnection) -> bool {
    instance.topology.shard(instance.target.shard, |shard| !shard.sync && !shard.replicas.is_empty())
}
