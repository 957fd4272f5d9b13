//! Runs a statement that uses sequences on another shard than 0, with values that shard 0 lends. See `guard/lending.sql`.
//!
//! It is code for `quartet.key`, or an UPDATE, DELETE or MERGE whose rows are all on that shard.

use std::collections::BTreeMap;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_pgwire::{Field, SqlError, field_of};
use quartet_plan::{Effects, with_lent_values};

use super::one_shard::run_at;
use crate::session::connections::ConnectionKey;
use crate::session::execute::output::Output;
use crate::session::execute::request::{Execution, Planned, Requester};
use crate::session::transaction::Kind;
use crate::shards::connection::{QueryError, Result};

/// So many values of a sequence are taken one by one, which leaves no gap. Then their number doubles.
const SINGLE_VALUES: usize = 8;
/// The most values of one sequence, for one statement.
const VALUES_MAX: usize = 1 << 17;
const ATTEMPTS_MAX: usize = 200;

/// The values, by the quoted names of their cursors.
type Loans = BTreeMap<String, Vec<String>>;

/// For a statement that [`quartet_plan::can_borrow_values`].
pub(super) async fn change_with_loans(
    requester: &mut Requester<'_>,
    output: &mut Output,
    planned: Planned<'_>,
    shard: u16,
) -> Result<String> {
    requester.transaction.begin(Kind::Statement);
    let connections = requester.transaction.enter_for_more(&[shard], false).await?;

    // The statement runs several times, so its catalog is checked before.
    requester.confirm_catalog(planned, &connections).await?;
    requester.trust_catalog();
    run_with_loans(requester, output, planned, shard, Effects::SEQUENCE).await
}

/// `code`: see [`quartet_plan::effects_for_key`].
pub(super) async fn run_with_loans(
    requester: &mut Requester<'_>,
    output: &mut Output,
    planned: Planned<'_>,
    shard: u16,
    code: Effects,
) -> Result<String> {
    if output.cursor().is_some() {
        let why = "with quartet.key, a cursor cannot run code that uses a sequence or EXECUTE";
        return Err(SqlError::unsupported(why, "Run the query without a cursor.").into());
    }

    // The statement must run to its end before it is checked.
    let bind = &planned.execution.bind.and(Vec::new());
    let planned = Planned { execution: Execution { bind, ..planned.execution }, ..planned };
    let connection = requester.enter_primary(shard, planned.needs()).await?;
    requester.before_code(&[connection], planned);

    // A built statement could call the shard's own `nextval` for an identity, and keep that value.
    let identities = if code.has_any(Effects::DYNAMIC) { "off" } else { "on" };
    requester
        .instance(connection)?
        .queue(&format!("SET LOCAL quartet.lending = {identities}; SAVEPOINT quartet_loan"))?;

    let held_output = std::mem::replace(&mut requester.client.holds_output, true);
    let done = run_until_enough(requester, output, planned, connection).await;
    requester.client.holds_output = held_output;
    done
}

async fn run_until_enough(
    requester: &mut Requester<'_>,
    output: &mut Output,
    planned: Planned<'_>,
    connection: ConnectionKey,
) -> Result<String> {
    let mut loans = Loans::new();
    let text = &planned.execution.statement.text;
    let rewritten = Some(with_lent_values(text)).filter(|rewritten| rewritten != text);

    let mark = requester.client.mark();
    for _ in 0..ATTEMPTS_MAX {
        let wish = match run_at(requester, output, planned, connection, rewritten.clone()).await {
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
                let checked = requester.instance(connection)?.query(&end).await;
                return checked.map(|_| tag).inspect_err(|_| _ = requester.client.withdraw(mark));
            }
        };

        let values = loans.entry(escape_identifier(&field_of(&wish, Field::Constraint))).or_default();
        if !requester.client.withdraw(mark) || values.len() >= VALUES_MAX {
            break;
        }
        let count = if values.len() < SINGLE_VALUES { 1 } else { values.len() };
        values.extend(borrow_values(requester, &field_of(&wish, Field::Hint), count).await?);

        let instance = requester.transaction.connections.get(connection)?;
        instance.query("ROLLBACK TO quartet_loan").await?;
        for (cursor, values) in &loans {
            let values = values.join(",");
            instance.queue(&format!(
                "DECLARE {cursor} SCROLL CURSOR FOR SELECT * FROM pg_catalog.unnest('{{{values}}}'::bigint[])"
            ))?;
        }
    }

    let why = format!("on this shard, a statement can take at most {VALUES_MAX} values of a sequence");
    Err(SqlError::unsupported(why, "Do the work in several statements.").into())
}

async fn borrow_values(requester: &mut Requester<'_>, sequence: &str, count: usize) -> Result<Vec<String>> {
    let home = requester.transaction.enter_for_more(&[0], false).await?[0];
    let name = escape_literal(sequence);
    requester.secure_sequences(Effects::SEQUENCE, home)?;
    // `currval` must not return a value that was not used.
    let forget = if count > 1 { "; DISCARD SEQUENCES" } else { "" };
    let sql = format!(
        "SELECT CASE WHEN pg_catalog.has_sequence_privilege({name}, 'USAGE, UPDATE') THEN pg_catalog.nextval({name}) \
             ELSE quartet.next_identity({name}) END FROM pg_catalog.generate_series(1, {count}){forget}"
    );
    Ok(requester.instance(home)?.query(&sql).await?.concat())
}
