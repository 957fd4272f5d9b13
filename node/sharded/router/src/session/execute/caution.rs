//! Gives a statement a second chance if it has failed in what the shards compute for it.
//!
//! The shards evaluate expressions for all their rows, also for those that one PostgreSQL would never look at. So an error
//! about a value proves nothing. The rows are then fetched with a cautious plan ([`quartet_plan::FetchOptions::is_cautious`]), and
//! PostgreSQL decides: if the error is real, it occurs again.

use quartet_pgwire::SqlState;

use super::sources::can_read_twice;
use super::{Executor, Planned};
use crate::session::connections::ConnectionKey;
use crate::shards::connection::{QueryError, on_each};

/// A cautious plan can need whole tables. Beyond so many batches of 4 MiB or more, the first error stands.
const BATCHES_MAX: usize = 16;

impl Executor<'_> {
    /// Before the shards compute something. Returns whether [`Self::end_trial`] must follow.
    pub(super) fn begin_trial(
        &mut self,
        planned: Planned<'_>,
        connections: &[ConnectionKey],
    ) -> Result<bool, QueryError> {
        if self.is_cautious() || planned.execution.statement.scan.locks || !can_read_twice(planned) {
            return Ok(false);
        }
        for instance in self.transaction.connections.several(connections) {
            instance.queue("SAVEPOINT quartet_trial")?;
        }
        Ok(true)
    }

    /// After an error about a value, the transaction can go on, and the statement [`Self::is_cautious`].
    pub(super) async fn end_trial(
        &mut self,
        connections: &[ConnectionKey],
        error: Option<&QueryError>,
    ) -> Result<(), QueryError> {
        match error {
            Some(error @ QueryError::Postgres(body)) if is_about_a_value(error) => {
                self.roll_back_to("quartet_trial", connections).await?;
                self.first_error = Some(body.clone());
            }
            None | Some(QueryError::Router(_)) => {}
            Some(_) => return Ok(()),
        }
        for instance in self.transaction.connections.several(connections) {
            instance.queue("RELEASE quartet_trial")?;
        }
        Ok(())
    }

    pub(super) fn is_cautious(&self) -> bool {
        self.first_error.is_some()
    }

    /// `batches`: how many the statement has stored so far.
    pub(super) fn check_cautious_size(&self, batches: usize) -> Result<(), QueryError> {
        match &self.first_error {
            Some(body) if batches > BATCHES_MAX => Err(QueryError::Postgres(body.clone())),
            _ => Ok(()),
        }
    }

    /// Returns to a savepoint of the router, after an error that [`may_be_avoidable`].
    pub(super) async fn roll_back_to(
        &mut self,
        savepoint: &str,
        connections: &[ConnectionKey],
    ) -> Result<(), QueryError> {
        let mut instances = self.transaction.connections.several(connections);
        for instance in &mut instances {
            match instance.skip_responses().await {
                Err(error) if !may_be_avoidable(&error) => return Err(error),
                _ => {}
            }
        }
        on_each(&mut instances, &format!("ROLLBACK TO {savepoint}")).await
    }
}

/// Whether another way to fetch the rows might not get this error.
pub(super) fn may_be_avoidable(error: &QueryError) -> bool {
    match error {
        // All classes but those of connections, rollbacks, resources, locks, cancellations and the system.
        QueryError::Postgres(_) => !is_in_class(error, &["08", "40", "5"]),
        QueryError::Router(error) => error.code == SqlState::FEATURE_NOT_SUPPORTED,
        QueryError::ConnectionLost(_) | QueryError::Client(_) => false,
    }
}

/// Too many rows of a subquery, bad data, the check of a domain, or RAISE.
fn is_about_a_value(error: &QueryError) -> bool {
    is_in_class(error, &["21", "22", "23", "P0"])
}

fn is_in_class(error: &QueryError, classes: &[&str]) -> bool {
    classes.iter().any(|class| error.code().code().starts_with(class))
}
