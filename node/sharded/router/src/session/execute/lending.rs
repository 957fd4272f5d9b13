//! Runs code that uses sequences on the shard of `quartet.key`, with values that shard 0 lends. See `guard/lending.sql`.

use std::collections::BTreeMap;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_pgwire::{Field, SqlError, field_of};
use quartet_plan::Effects;

use super::{Execution, Executor, Planned};
use crate::session::connections::{ConnectionKey, RunOn};
use crate::shards::connection::QueryError;

/// So many values of a sequence are taken one by one, which leaves no gap. Then their number doubles.
const SINGLE_VALUES: usize = 8;
/// The most values of one sequence, for one statement.
const VALUES_MAX: usize = 1 << 17;
const ATTEMPTS_MAX: usize = 200;

/// The values, by the quoted names of their cursors.
type Loans = BTreeMap<String, Vec<String>>;

impl Executor<'_> {
    /// `code`: see [`quartet_plan::effects_for_key`].
    pub(super) async fn run_with_loans(
        &mut self,
        planned: Planned<'_>,
        shard: u16,
        code: Effects,
    ) -> Result<String, QueryError> {
        if self.opening.is_some() {
            let why = "with quartet.key, a cursor cannot run code that uses a sequence or EXECUTE";
            return Err(SqlError::unsupported(why, "Run the query without a cursor.").into());
        }

        // The statement must run to its end before it is checked.
        let bind = &planned.execution.bind.and(Vec::new());
        let planned = Planned { execution: Execution { bind, ..planned.execution }, ..planned };
        let connection = self.transaction.enter(&[shard], RunOn::Primary, planned.needs()).await?[0];
        self.transaction.before_code(
            &[connection],
            planned.execution.statement,
            bind,
            planned.catalog,
            planned.plan.effects,
        );

        // A built statement could call the shard's own `nextval` for an identity, and keep that value.
        let identities = if code.has_any(Effects::DYNAMIC) { "off" } else { "on" };
        self.transaction
            .connections
            .get(connection)?
            .queue(&format!("SET LOCAL quartet.lending = {identities}; SAVEPOINT quartet_loan"))?;

        let held_output = std::mem::replace(&mut self.client.holds_output, true);
        let done = self.run_until_enough(planned, connection).await;
        self.client.holds_output = held_output;
        done
    }

    async fn run_until_enough(
        &mut self,
        planned: Planned<'_>,
        connection: ConnectionKey,
    ) -> Result<String, QueryError> {
        let mut loans = Loans::new();
        let mark = self.client.mark();
        for _ in 0..ATTEMPTS_MAX {
            let wish = match self.run_at(planned, connection).await {
                Err(QueryError::Postgres(body))
                    if field_of(&body, Field::Constraint).starts_with("quartet_lent_") =>
                {
                    body
                }
                Err(error) => return Err(error),
                Ok(tag) => {
                    let closes: String = loans.keys().flat_map(|cursor| ["CLOSE ", cursor, "; "]).collect();
                    let end = format!(
                        "{closes}SELECT quartet.check_lending(); RELEASE quartet_loan; SET LOCAL quartet.lending = ''"
                    );
                    let checked = self.transaction.connections.get(connection)?.query(&end).await;
                    return checked.map(|_| tag).inspect_err(|_| _ = self.client.withdraw(mark));
                }
            };

            let values = loans.entry(escape_identifier(&field_of(&wish, Field::Constraint))).or_default();
            if !self.client.withdraw(mark) || values.len() >= VALUES_MAX {
                break;
            }
            let count = if values.len() < SINGLE_VALUES { 1 } else { values.len() };
            values.extend(self.borrow_values(&field_of(&wish, Field::Hint), count).await?);

            let instance = self.transaction.connections.get(connection)?;
            instance.query("ROLLBACK TO quartet_loan").await?;
            for (cursor, values) in &loans {
                let values = values.join(",");
                instance.queue(&format!("DECLARE {cursor} SCROLL CURSOR FOR SELECT * FROM pg_catalog.unnest('{{{values}}}'::bigint[])"))?;
            }
        }

        let why = format!("with quartet.key, a statement can take at most {VALUES_MAX} values of a sequence");
        Err(SqlError::unsupported(why, "Do the work in several statements.").into())
    }

    async fn borrow_values(&mut self, sequence: &str, count: usize) -> Result<Vec<String>, QueryError> {
        let home = self.transaction.enter_for_more(&[0], false).await?[0];
        let name = escape_literal(sequence);
        self.secure_sequences(Effects::SEQUENCE, home)?;
        // `currval` must not return a value that was not used.
        let forget = if count > 1 { "; DISCARD SEQUENCES" } else { "" };
        let sql = format!(
            "SELECT CASE WHEN pg_catalog.has_sequence_privilege({name}, 'USAGE, UPDATE') THEN pg_catalog.nextval({name}) \
             ELSE quartet.next_identity({name}) END FROM pg_catalog.generate_series(1, {count}){forget}"
        );
        Ok(self.transaction.connections.get(home)?.query(&sql).await?.concat())
    }
}
