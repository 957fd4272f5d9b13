//! Sends BEGIN together with the first request of a transaction.
//!
//! That request must not run, and commit by itself, if BEGIN fails. So BEGIN gets no Sync: after an error, PostgreSQL skips
//! all messages up to the end of the request. No second request is sent until BEGIN is confirmed.

use std::io;

use quartet_pgwire::{Backend, Bind, Field, SqlState, code_of, field_of};

use super::{QueryError, ServerConnection, put_step};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Begin {
    Queued,
    Sent,
}

impl ServerConnection {
    /// The connection must not be busy.
    pub(crate) fn queue_begin(&mut self, sql: &str) -> io::Result<()> {
        put_step(sql, &[], &Bind::default(), &mut self.queued)?;
        (self.begin, self.in_transaction) = (Some(Begin::Queued), true);
        Ok(())
    }

    /// Starts the transaction now, if its BEGIN still waits for the first request.
    pub(crate) async fn send_begin(&mut self) -> Result<(), QueryError> {
        if self.begin.is_some() {
            self.query("").await?;
        }
        Ok(())
    }

    /// Before anything is sent.
    pub(super) async fn confirm_sent_begin(&mut self) -> io::Result<()> {
        if self.begin == Some(Begin::Sent) && !self.broken {
            Box::pin(self.confirm_begin()).await.map_err(|error| io::Error::other(error.describe()))?;
        }
        self.begin = self.begin.and(Some(Begin::Sent));
        Ok(())
    }

    /// After an error, the connection is closed: it is not known which responses will follow.
    pub(super) async fn confirm_begin(&mut self) -> Result<(), QueryError> {
        while self.begin.is_some() {
            let frame = self.next().await?;
            match frame.tag {
                Backend::CommandComplete => self.begin = None,
                Backend::ParameterStatus => self.set_parameter(frame.body)?,
                Backend::ErrorResponse => {
                    self.abandon().await;
                    return Err(match code_of(&frame.body) {
                        SqlState::QUERY_CANCELED => QueryError::Postgres(frame.body),
                        _ => io::Error::other(field_of(&frame.body, Field::Message)).into(),
                    });
                }
                _ => {}
            }
        }
        Ok(())
    }
}
