//! A connection that the manager keeps open, so that it works while clients use all others.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::sql::{LATE, Sql, SqlError, within};

const IS_ADDITIONAL: &str = "SELECT VARIABLE_VALUE > @@max_connections FROM information_schema.GLOBAL_STATUS \
    WHERE VARIABLE_NAME = 'THREADS_CONNECTED'";
const RAISE_LIMIT: &str = "SET GLOBAL max_connections = @@max_connections + 1";
const RAISES_MAX: u8 = 8;

#[derive(Debug)]
pub(crate) struct KeptConnection {
    sql: Sql,
    connection: Option<Conn>,
    raises: u8,
}

impl KeptConnection {
    pub(crate) fn new(sql: Sql) -> Self {
        Self { sql, connection: None, raises: 0 }
    }

    /// Connects if necessary. After an error, drop the connection instead of putting it back.
    pub(crate) async fn take(&mut self) -> Result<Conn, SqlError> {
        if let Some(connection) = self.connection.take() {
            return Ok(connection);
        }

        let mut connection = self.sql.connect().await?;
        match self.free_additional_connection(&mut connection).await {
            // A server outside of a Primary component may refuse this, and has no clients.
            Err(error) if error.code().is_none() => Err(error),
            _ => Ok(connection),
        }
    }

    pub(crate) fn put_back(&mut self, connection: Conn) {
        self.connection = Some(connection);
    }

    /// Beyond `max_connections`, the server admits a single administrator. If that is this connection, it would lock out
    /// the manager's other ones. So the limit grows by one, which admits no further client.
    async fn free_additional_connection(&mut self, connection: &mut Conn) -> Result<(), SqlError> {
        if self.raises < RAISES_MAX
            && within(LATE, connection.query_first::<bool, _>(IS_ADDITIONAL)).await? == Some(true)
        {
            self.raises += 1;
            tracing::warn!("clients use all connections; raising max_connections by one for the manager");
            within(LATE, connection.query_drop(RAISE_LIMIT)).await?;
        }
        Ok(())
    }
}
