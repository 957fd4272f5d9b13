//! The savepoints of a transaction. They are kept among its steps, so that a shard that joins later gets them, too.

use quartet_pgwire::{SqlError, SqlState};

use super::{Open, Repeated, Savepoint, Transaction};
use crate::session::client::Client;
use crate::shards::connection::Result;

impl Transaction {
    /// Records a savepoint that the participants have made with `sql`.
    pub(super) fn add_savepoint(&mut self, name: &str, sql: &str) {
        self.counter += 1;
        if let Some(transaction) = &mut self.open {
            let savepoint = Some(Savepoint {
                name: name.to_owned(),
                number: self.counter,
                definitions: transaction.definitions.clone(),
                timers: transaction.timers,
            });
            transaction.steps.push(Repeated { sql: sql.to_owned(), savepoint });
        }
    }

    pub(super) async fn roll_back_to(&mut self, client: &mut Client, name: &str) -> Result<()> {
        let Some(transaction) = &mut self.open else { return Ok(()) };
        let at = transaction.savepoint(name)?;
        transaction.steps.truncate(at + 1);

        let savepoint = transaction.steps[at].savepoint.as_ref();
        let number = savepoint.map_or(0, |savepoint| savepoint.number);
        transaction.definitions = savepoint.and_then(|savepoint| savepoint.definitions.clone());
        transaction.timers = savepoint.and_then(|savepoint| savepoint.timers);
        transaction.participants.iter_mut().for_each(|participant| participant.has_time = false);
        let first = transaction.participants.first().map(|participant| participant.connection);

        self.connections.settings.note_change();
        self.cursors.roll_back_to(number);
        self.listening.roll_back_to(number);

        let name = postgres_protocol::escape::escape_identifier(name);
        self.on_participants(&format!("ROLLBACK TO {name}"), None).await?;
        if let Some(first) = first {
            client.report(&self.connections.get(first)?.parameters);
        }
        Ok(())
    }
}

impl Open {
    /// Forgets the savepoint and all later ones. The settings since then stay.
    pub(super) fn release(&mut self, name: &str) -> Result<(), SqlError> {
        let at = self.savepoint(name)?;
        let later = self.steps.split_off(at);
        self.steps.extend(later.into_iter().filter(|step| step.savepoint.is_none()));
        Ok(())
    }

    /// The position among the steps of the last savepoint with this name.
    fn savepoint(&self, name: &str) -> Result<usize, SqlError> {
        let has_name =
            |step: &Repeated| step.savepoint.as_ref().is_some_and(|savepoint| savepoint.name == name);
        self.steps.iter().rposition(has_name).ok_or_else(|| {
            SqlError::new(SqlState::S_E_INVALID_SPECIFICATION, format!("savepoint \"{name}\" does not exist"))
        })
    }
}
