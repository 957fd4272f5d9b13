//! Why a statement failed.

use std::io;

use bytes::Bytes;
use quartet_pgwire::{Field, SqlError, SqlState, code_of, field_of};

pub(crate) type Result<T, E = QueryError> = std::result::Result<T, E>;

#[derive(Debug)]
pub(crate) enum QueryError {
    /// An error of the router.
    Router(SqlError),
    /// An ErrorResponse of PostgreSQL.
    Postgres(Bytes),
    /// The connection to the instance was lost. The statement may have taken effect.
    ConnectionLost(io::Error),
    /// The connection to the client was lost.
    Client(io::Error),
}

impl From<SqlError> for QueryError {
    fn from(error: SqlError) -> Self {
        Self::Router(error)
    }
}

impl From<io::Error> for QueryError {
    fn from(error: io::Error) -> Self {
        Self::ConnectionLost(error)
    }
}

impl QueryError {
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Router(error) => error.to_string(),
            Self::Postgres(body) => field_of(body, Field::Message),
            Self::ConnectionLost(error) | Self::Client(error) => error.to_string(),
        }
    }

    pub(crate) fn code(&self) -> SqlState {
        match self {
            Self::Router(error) => error.code.clone(),
            Self::Postgres(body) => code_of(body),
            Self::ConnectionLost(_) | Self::Client(_) => SqlState::CONNECTION_FAILURE,
        }
    }
}

pub(crate) fn outcome_unknown(shard: u16, why: &str) -> SqlError {
    SqlError::new(
        SqlState::TRANSACTION_RESOLUTION_UNKNOWN,
        format!("the outcome on shard {shard} is unknown: {why}"),
    )
    .hint("The transaction takes effect completely or not at all. Check the data before you repeat it.")
}

pub(crate) fn transaction_lost(why: &str) -> SqlError {
    SqlError::new(SqlState::T_R_SERIALIZATION_FAILURE, format!("the transaction has lost a shard: {why}"))
        .hint("Nothing was committed. Run the transaction again.")
}
