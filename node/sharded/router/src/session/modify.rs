//! Runs INSERT, UPDATE or DELETE on multiple shards.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use super::Session;
use super::connections::Access;
use super::execute::{Execution, Planned};
use super::response::{BUFFER_LIMIT, Buffered, Request, buffer, rows_of, with_rows, without_position};
use super::transaction::Kind;
use crate::instance::QueryError;
use crate::plan::Strategy;
use crate::wire::{Backend, Frame, SqlError, SqlState};

/// The triggers of reference tables accept changes, and add them to the digest.
const BEGIN_COPIES: &str = "SET LOCAL quartet.scope = 'copies'; SET LOCAL quartet.digest = ''";
const END_COPIES: &str = "SET LOCAL quartet.scope = ''; SHOW quartet.digest";

impl Session {
    /// `shards`: the shards to use; for INSERT, the shard of each row.
    pub(super) async fn modify(
        &mut self,
        planned: Planned<'_>,
        strategy: &Strategy,
        shards: &[u16],
    ) -> Result<String, QueryError> {
        let Planned { execution, catalog, plan } = planned;
        let Execution { statement, bind, .. } = execution;
        if statement.adds_data() {
            self.check_space(shards)?;
        }
        let description = self.describe_to_client(execution).await?;
        let mut parts: BTreeMap<u16, Vec<usize>> = BTreeMap::new();
        for (row, shard) in shards.iter().enumerate() {
            parts.entry(*shard).or_default().push(row);
        }
        self.begin(Kind::Statement);
        let connections =
            self.enter(&parts.keys().copied().collect::<Vec<_>>(), Access::Write, planned.needs()).await?;
        self.touch(&connections, execution, catalog, plan.effects);
        let (timed, is_copied) = (self.with_shared_time(statement), matches!(strategy, Strategy::Identical));
        if let Some(transaction) = self.transaction.as_mut().filter(|_| is_copied) {
            transaction.copied_triggers = catalog.copied_triggers();
        }
        let (mut space_left, mut responses, mut digests) = (BUFFER_LIMIT, Vec::new(), Vec::new());
        // In the order of the shards, so that a deadlock occurs on one shard, where PostgreSQL detects it.
        for (connection, rows) in connections.iter().zip(parts.values()) {
            let sql = timed(match strategy {
                Strategy::Split(insert) => statement.depth.with_stack(|| insert.with_rows(rows))?,
                _ => statement.text.clone(),
            });
            let oids = self.oids(catalog, *connection).await?;
            self.handle.interrupts.check()?;
            let instance = self.connections.get(*connection)?;
            let repeated = &mut BytesMut::new();
            let notices = if is_copied && !responses.is_empty() { repeated } else { &mut self.client.out };
            if is_copied {
                instance.queue(BEGIN_COPIES)?;
                space_left = BUFFER_LIMIT;
            }
            Request { number: None, sql: &sql, types: &description.parameters, bind }
                .send(instance, &oids, false)
                .await?;
            let response =
                buffer(notices, instance, &oids, &mut space_left).await.map_err(without_position)?;
            if is_copied {
                digests.push((response.tag.clone(), instance.value(END_COPIES).await?));
            }
            responses.extend((!is_copied || responses.is_empty()).then_some(response));
        }
        if digests.iter().any(|digest| *digest != digests[0]) {
            return Err(copies_differ(digests.iter().all(|(tag, _)| *tag == digests[0].0)).into());
        }
        if let Some(last) = connections.last().filter(|_| plan.effects.changes_session()) {
            self.share_settings(*last).await?;
        }
        let is_ordered = matches!(strategy, Strategy::Split(insert) if insert.returns_all());
        Ok(self.send_rows(responses, is_ordered.then(|| parts.into_values().flatten().collect())))
    }

    /// Returns the tag with the sum of the row counts. `positions`: the original position of each row.
    fn send_rows(&mut self, responses: Vec<Buffered>, positions: Option<Vec<usize>>) -> String {
        let count = responses.iter().map(|response| rows_of(&response.tag)).sum();
        let tag = with_rows(responses.first().map_or("", |response| &response.tag), count);
        let mut rows: Vec<Bytes> = responses.into_iter().flat_map(|response| response.rows).collect();
        if let Some(positions) = positions.filter(|positions| positions.len() == rows.len()) {
            let mut sorted: Vec<_> = positions.into_iter().zip(rows).collect();
            sorted.sort_by_key(|(position, _)| *position);
            rows = sorted.into_iter().map(|(_, row)| row).collect();
        }
        for body in rows {
            Frame { tag: Backend::DataRow, body }.write(&mut self.client.out);
        }
        tag
    }
}

/// Another number of rows comes from a concurrent transaction, other values from the statement itself.
fn copies_differ(same_count: bool) -> SqlError {
    let why = "the statement would change this reference table differently on different shards";
    if same_count {
        return SqlError::unsupported(
            why,
            "The statement and its triggers must compute the same values on each shard.",
        );
    }
    SqlError::new(SqlState::T_R_SERIALIZATION_FAILURE, why)
        .hint("Another transaction may have changed the table at the same time. Try again.")
}
