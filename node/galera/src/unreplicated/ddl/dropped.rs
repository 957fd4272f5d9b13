//! Logs the tables that a statement is about to drop, so that users can choose the time for a restore.
//!
//! The server proposes a `DROP` only after it has checked the privileges, and without its temporary tables.

use jiff::Timestamp;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use super::Client;
use super::rows::Table;
use super::statement::{Dropped, Statement};
use super::write_set::Query;
use crate::error::chain;
use crate::schema::statement::identifier;
use crate::server::sql::{SqlError, disconnect, within};
use crate::unreplicated::{READ_TIMEOUT, Unreplicated};

/// With only these columns, the server opens no table, and so waits for no lock.
const TABLES_OF_DATABASE: &str =
    "SELECT table_schema, table_name FROM information_schema.tables WHERE table_schema = ?";
const USER: &str = "SELECT user FROM information_schema.processlist WHERE id = ?";

impl Unreplicated {
    /// The logged time is before the statement is sent, so a restore to that time has the tables.
    pub(super) async fn log_dropped(&self, client: Client, statement: &Statement<'_>, query: &Query) {
        let dropped = statement.dropped(&String::from_utf8_lossy(&query.database));
        if dropped.is_empty() {
            return;
        }

        let logging = async {
            let mut connection = self.sql.connect().await?;
            let logged = within(READ_TIMEOUT, log_existing(&mut connection, client, dropped)).await;
            disconnect(connection).await;
            logged
        };
        let logged: Result<(), SqlError> = logging.await;
        if let Err(error) = logged {
            tracing::warn!(error = chain(&error), "cannot name the dropped tables");
        }
    }
}

async fn log_existing(connection: &mut Conn, client: Client, dropped: Vec<Dropped>) -> Result<(), Error> {
    let now = Timestamp::now();
    let user: Option<String> = connection.exec_first(USER, (client.id,)).await?;
    let user = identifier(&user.unwrap_or_default());

    for object in dropped {
        let tables: Vec<(String, String)> = match object {
            Dropped::Database(name) => connection.exec(TABLES_OF_DATABASE, (name,)).await?,
            Dropped::Table { database, name } => {
                connection.exec(format!("{TABLES_OF_DATABASE} AND table_name = ?"), (database, name)).await?
            }
        };
        for (database, name) in tables {
            let names = format!("{} by user {user}", Table { database, name }.quoted());
            tracing::info!("dropped table {} at {now:.3}", names.replace(char::is_control, "?"));
        }
    }
    Ok(())
}
