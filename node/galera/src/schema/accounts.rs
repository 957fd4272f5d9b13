//! The accounts with which the manager touches users' objects.
//!
//! MariaDB runs a function with `SQL SECURITY INVOKER` as the session's account. It does so not only when it reads a
//! view's rows, but whenever it works out the view's columns: for `information_schema.TABLES` and `COLUMNS`, for
//! `CREATE VIEW`, for `LIMIT 0`. And any name that was a table a moment ago can be a view now. So no check makes such a
//! statement safe for the superuser, and the manager sends it as one of these accounts.
//!
//! They log in only through the socket. They share a random password, which the server generates and `quartet.login`
//! stores for all members. Their names have a space, which the name of a user cannot have.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use sha2::{Digest, Sha256};

use super::LIMIT;
use super::statement::{identifier, password_hash, pattern};
use crate::server::sql::{NO_SUCH_TABLE, Sql, SqlError, UNLOGGED, UNLOGGED_EVERYWHERE, disconnect, within};

/// Without `EXECUTE`, no function runs as this account. `TRIGGER` and `EVENT` show those objects. With
/// `CONNECTION ADMIN`, limits for users and their `init_connect` do not apply.
const READER_PRIVILEGES: &str = "SELECT, SHOW VIEW, TRIGGER, EVENT, CONNECTION ADMIN ON *.*";

pub(crate) const OWN_PREFIX: &str = "quartet ";
pub(super) const DEFINER_PREFIX: &str = "quartet definer ";
pub(super) const DYNAMIC_PREFIX: &str = "quartet dynamic ";

const CREATE_PASSWORD: [&str; 3] = [
    "CREATE DATABASE IF NOT EXISTS quartet",
    "CREATE TABLE IF NOT EXISTS quartet.login (id TINYINT UNSIGNED PRIMARY KEY, password VARBINARY(64) NOT NULL) \
     ENGINE=InnoDB",
    "INSERT IGNORE INTO quartet.login VALUES (1, HEX(RANDOM_BYTES(20)))",
];
/// The tables with the progress of `initSql`. An owner writes its rows through views, whose names begin with `own_`.
const PROGRESS_TABLES: [&str; 2] = ["initialised", "statements"];

const NO_SUCH_DATABASE: u16 = 1049;
const NO_SUCH_GRANT: u16 = 1141;
/// The login is denied for the database, for the password, for the plugin, or because the account is locked.
const LOGIN_DENIED: [u16; 4] = [1044, 1045, 1698, 4151];

#[derive(Clone, Copy, Debug)]
pub(crate) enum Account<'a> {
    /// Reads all databases.
    Reader,
    /// Has the privileges of this database's owner. Runs its `initSql`, and is the definer of that code.
    Owner(&'a str),
    /// Has only these privileges. Is the definer of the superuser's code in this database that gets just these.
    Definer(&'a str, &'a [String]),
    /// The same, for code that may run a user's text. So its name proves no author, and its code never gets another account.
    Dynamic(&'a str, &'a [String]),
    /// Loads a dump into this database. It may name definers, which a function cannot do.
    Loader(&'a str),
}

impl<'a> Account<'a> {
    pub(crate) fn user(self) -> String {
        let id = |privileges: &[String]| hex::encode(&Sha256::digest(privileges.join(";"))[..8]);
        match self {
            Self::Reader => "quartet reader".to_owned(),
            Self::Owner(database) => format!("quartet owner {database}"),
            Self::Definer(database, privileges) => format!("{DEFINER_PREFIX}{database} {}", id(privileges)),
            Self::Dynamic(database, privileges) => format!("{DYNAMIC_PREFIX}{database} {}", id(privileges)),
            Self::Loader(database) => format!("quartet loader {database}"),
        }
    }

    /// The account as `mysql.proc` and `information_schema` show it.
    pub(crate) fn definer(self) -> String {
        format!("{}@localhost", self.user())
    }

    /// Fails if the account does not exist yet. The current database is the account's own, or `quartet`.
    pub(crate) async fn connect(self, sql: &Sql) -> Result<Conn, SqlError> {
        let password = password(sql).await?;
        sql.connect_as(&self.user(), &password, self.database()).await
    }

    /// Creates or repairs the account for the whole cluster, unless it can log in.
    pub(crate) async fn create(self, sql: &Sql) -> Result<(), SqlError> {
        let password = match password(sql).await {
            Err(error) if is_password_missing(&error) => create_password(sql).await?,
            read => read?,
        };
        // A definer loses `EXECUTE` when its routine is dropped.
        if !matches!(self, Self::Definer(..) | Self::Dynamic(..)) && self.can_log_in(sql, &password).await? {
            return Ok(());
        }

        // The password comes last: an account that can log in has all its privileges.
        let (name, hash) = (self.quoted(), password_hash(&password));
        let mut statements =
            vec![UNLOGGED.to_owned(), format!("CREATE USER IF NOT EXISTS {name} ACCOUNT LOCK")];
        statements.extend(self.grants());
        statements.push(format!(
            "{UNLOGGED_EVERYWHERE} ALTER USER {name} IDENTIFIED BY PASSWORD '{hash}' ACCOUNT UNLOCK PASSWORD EXPIRE NEVER"
        ));
        execute_all(sql, &statements).await
    }

    pub(crate) async fn remove(self, sql: &Sql) -> Result<(), SqlError> {
        sql.execute(LIMIT, &format!("DROP USER IF EXISTS {}", self.quoted())).await
    }

    async fn can_log_in(self, sql: &Sql, password: &str) -> Result<bool, SqlError> {
        // The server logs each denied login, so none is tried for an account that is still to be created.
        match sql.execute(LIMIT, &format!("SHOW GRANTS FOR {}", self.quoted())).await {
            Err(error) if error.code() == Some(NO_SUCH_GRANT) => return Ok(false),
            shown => shown?,
        }

        match sql.connect_as(&self.user(), password, self.database()).await {
            Ok(connection) => {
                disconnect(connection).await;
                Ok(true)
            }
            Err(error) if error.code().is_some_and(|code| LOGIN_DENIED.contains(&code)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn quoted(self) -> String {
        format!("{}@localhost", identifier(&self.user()))
    }

    fn database(self) -> &'a str {
        match self {
            Self::Reader => "quartet",
            Self::Owner(database)
            | Self::Definer(database, _)
            | Self::Dynamic(database, _)
            | Self::Loader(database) => database,
        }
    }

    fn grants(self) -> Vec<String> {
        let grant = |what: &str| format!("GRANT {what} TO {}", self.quoted());
        let ownership = grant(&format!("ALL PRIVILEGES ON {}.*", pattern(self.database())));
        match self {
            Self::Reader => vec![grant(READER_PRIVILEGES)],
            Self::Loader(_) => vec![ownership, grant("SET USER ON *.*")],
            Self::Definer(_, privileges) | Self::Dynamic(_, privileges) => {
                // Only this mode knows packages.
                let mode = "SET sql_mode = 'ORACLE'".to_owned();
                [mode].into_iter().chain(privileges.iter().map(|what| grant(what))).collect()
            }
            Self::Owner(_) => {
                let mut statements = vec![ownership];
                for table in PROGRESS_TABLES {
                    // `USER()` is the login, so stored code that a client calls gets no rows.
                    statements.push(format!(
                        "CREATE OR REPLACE VIEW quartet.own_{table} AS SELECT * FROM quartet.{table} \
                         WHERE BINARY CONCAT('quartet owner ', `database`, '@localhost') = BINARY USER() \
                         WITH CHECK OPTION"
                    ));
                    statements.push(grant(&format!("SELECT, INSERT, UPDATE, DELETE ON quartet.own_{table}")));
                }
                statements
            }
        }
    }
}

pub(super) fn is_superuser(definer: &str) -> bool {
    ["mysql@localhost", "root@localhost"].contains(&definer)
}

/// The password of all these accounts.
pub(crate) async fn password(sql: &Sql) -> Result<String, SqlError> {
    let mut connection = sql.connect().await?;
    let found = within(LIMIT, connection.query_first("SELECT password FROM quartet.login")).await;
    disconnect(connection).await;
    found?.ok_or_else(|| Error::Other(Box::new(NoPassword)).into())
}

#[derive(Debug, thiserror::Error)]
#[error("the table quartet.login is empty")]
struct NoPassword;

fn is_password_missing(error: &SqlError) -> bool {
    match error {
        SqlError::Server(Error::Other(cause)) => cause.is::<NoPassword>(),
        _ => matches!(error.code(), Some(NO_SUCH_TABLE | NO_SUCH_DATABASE)),
    }
}

/// If two members do this at the same time, Galera lets one of them insert the row.
async fn create_password(sql: &Sql) -> Result<String, SqlError> {
    execute_all(sql, &CREATE_PASSWORD.map(str::to_owned)).await?;
    password(sql).await
}

async fn execute_all(sql: &Sql, statements: &[String]) -> Result<(), SqlError> {
    let mut connection = sql.connect().await?;
    for statement in statements {
        within(LIMIT, connection.query_drop(statement)).await?;
    }
    disconnect(connection).await;
    Ok(())
}
