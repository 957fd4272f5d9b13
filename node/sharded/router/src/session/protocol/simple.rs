//! The simple query protocol: one Query message with the text of one or more statements.

use quartet_pgwire::{Backend, Bind, Delivery, Frame, Frontend, Reader, with_position};

use super::Session;
use crate::session::execute::request::prepared::Prepared;
use crate::session::execute::request::response::Describe;
use crate::session::transaction::Kind;
use crate::shards::connection::{QueryError, Result};

impl Session {
    /// Runs a simple query. Several statements form one transaction, unless they contain transaction commands.
    pub(super) async fn simple(&mut self, frame: Frame<Frontend>) -> Result<()> {
        self.statements.remove("");
        self.portals.remove("");

        if let Err(error) = self.simple_statements(frame).await {
            self.fail(error).await?;
        }
        self.ready().await
    }

    async fn simple_statements(&mut self, frame: Frame<Frontend>) -> Result<()> {
        let text = Reader::new(frame.body).text()?;

        // A text that matches one of the catalog's templates already has a plan, so it need not be parsed.
        if let Some(prepared) = self.requester().prepare_by_template(&text).await? {
            let mut bind = Bind::default();
            // Without a backslash, no setting can make PostgreSQL see more than one statement.
            bind.delivery = if text.contains('\\') { Delivery::Whole } else { Delivery::Simple };

            let tag = self.run_statement(&prepared, &bind, Describe::RowsOnly).await?;
            self.transaction.end_implicit(&mut self.client).await?;
            self.client.complete(&tag);
            return Ok(());
        }

        let statements = self.requester().read(&text).await?;
        if statements.is_empty() {
            Backend::EmptyQueryResponse.write(&mut self.client.out);
        }

        let count = statements.len();
        for (number, statement) in (1..).zip(statements) {
            if count > 1 {
                self.transaction.begin(Kind::Message);
            }

            let offset = statement.offset;
            let prepared = Prepared::new(Some(statement), Vec::new(), false);
            let tag = self.run_statement(&prepared, &Bind::default(), Describe::RowsOnly).await.map_err(
                |error| match error {
                    QueryError::Postgres(body) => QueryError::Postgres(with_position(&body, Some(offset))),
                    other => other,
                },
            )?;

            // The commit can fail, and the client must then get its error instead of the last tag.
            if number == count {
                self.transaction.end_implicit(&mut self.client).await?;
            }
            self.client.complete(&tag);
        }
        Ok(())
    }
}
