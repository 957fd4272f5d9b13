//! Gives a statement a second chance if it has failed in what the shards compute for it.
//!
//! The shards evaluate expressions for all their rows, also for those that one PostgreSQL would never look at. So an error
//! about a value proves nothing. The rows are then fetched with a cautious plan ([`quartet_plan::FetchOptions::is_cautious`]), and
//! PostgreSQL decides: if the error is real, it occurs again.

use bytes::Bytes;

use super::sources::can_read_twice;
use crate::session::connections::ConnectionKey;
use crate::session::execute::request::{Planned, Requester, is_in_class};
use crate::shards::connection::{QueryError, Result};

/// A cautious plan can need whole tables. Beyond so many batches of 4 MiB or more, the first error stands.
const BATCHES_MAX: usize = 16;

/// How much the shards may compute for a statement. It lasts through all attempts.
pub(crate) enum FetchMode {
    Pushdown,
    /// After this error of a shard.
    Cautious(Bytes),
}

impl FetchMode {
    pub(crate) fn is_cautious(&self) -> bool {
        matches!(self, Self::Cautious(_))
    }

    pub(crate) fn first_error(&self) -> Option<QueryError> {
        if let Self::Cautious(body) = self { Some(QueryError::Postgres(body.clone())) } else { None }
    }

    /// `batches`: how many the statement has stored so far.
    pub(super) fn check_cautious_size(&self, batches: usize) -> Result<()> {
        self.first_error().filter(|_| batches > BATCHES_MAX).map_or(Ok(()), Err)
    }
}

/// Before the shards compute something. Returns whether `end_trial` must follow.
pub(crate) fn begin_trial(
    requester: &mut Requester<'_>,
    mode: &FetchMode,
    planned: Planned<'_>,
    connections: &[ConnectionKey],
) -> Result<bool> {
    if mode.is_cautious() || planned.execution.statement.scan.locks || !can_read_twice(planned) {
        return Ok(false);
    }
    requester.queue_on_each(connections, "SAVEPOINT quartet_trial")?;
    Ok(true)
}

/// After an error about a value, the transaction can go on, in [`FetchMode::Cautious`].
pub(crate) async fn end_trial(
    requester: &mut Requester<'_>,
    mode: &mut FetchMode,
    connections: &[ConnectionKey],
    error: Option<&QueryError>,
) -> Result<()> {
    match error {
        Some(error @ QueryError::Postgres(body)) if is_about_a_value(error) => {
            requester.roll_back_to("quartet_trial", connections).await?;
            *mode = FetchMode::Cautious(body.clone());
        }
        None | Some(QueryError::Router(_)) => {}
        Some(_) => return Ok(()),
    }
    requester.queue_on_each(connections, "RELEASE quartet_trial")?;
    Ok(())
}

/// Too many rows of a subquery, bad data, the check of a domain, or RAISE.
fn is_about_a_value(error: &QueryError) -> bool {
    is_in_class(error, &["21", "22", "23", "P0"])
}
