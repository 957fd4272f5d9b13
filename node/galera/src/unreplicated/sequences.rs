//! Keeps sequences from repeating values.
//!
//! A member reserves a block of values by writing the sequence's row. If that transaction is rolled back, the member
//! still uses the block, but the write reaches neither the other members nor their logs. So the member replicates it
//! later, and backups and the archive store what each member has reserved.
//!
//! That holds for the increment 0, with which each member has its own values. With any other, Galera does not detect that
//! two members have taken the same value. Such sequences work only through the writer.

use std::collections::BTreeMap;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row, from_row_opt};
use serde::{Deserialize, Serialize};

use super::{READ_TIMEOUT, Unreplicated, WRITE_TIMEOUT};
use crate::peers::requests::Failure;
use crate::schema::accounts::Account;
use crate::schema::statement::{IS_VIEW, NO_VIEW, identifier};
use crate::server::sql::{NO_SUCH_TABLE, SqlError, disconnect, within};

pub(super) const PATH: &str = "/sequences";
const NAMES: &str = "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = 'SEQUENCE' \
    AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema') ORDER BY 1, 2";
/// The name now belongs to nothing, to a view, or to a table with other columns.
const REPLACED: [u16; 3] = [NO_SUCH_TABLE, IS_VIEW, 1054];
/// Each of up to seven members rounds a replicated value up to one of its own.
const ROUNDING_MAX: i128 = 14;

/// How far one member has reserved the values of a sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reservation {
    member: u16,
    database: String,
    name: String,
    cycle: u64,
    /// The first free value. It is text because it may be signed or unsigned.
    next: String,
}

/// The latest reservation of each member for each sequence.
#[derive(Default)]
pub(crate) struct Reservations(BTreeMap<(u16, String), Reservation>);

impl Reservations {
    pub(crate) fn add(&mut self, later: Vec<Reservation>) {
        self.0.extend(later.into_iter().map(|it| ((it.member, it.sequence()), it)));
    }

    /// Input for `mariadbd --bootstrap`, which reads lines. It skips sequences that do not exist at the restored time.
    pub(crate) fn script(&self) -> String {
        let line = |reservation: &Reservation| {
            format!(
                "BEGIN NOT ATOMIC DECLARE CONTINUE HANDLER FOR 1049, 1146, 4089, 4091 BEGIN END; \
                 EXECUTE IMMEDIATE _utf8mb4 X'{}'; END;\n",
                hex::encode(reservation.statement(false))
            )
        };
        std::iter::once("SET NAMES utf8mb4;\n".to_owned()).chain(self.0.values().map(line)).collect()
    }
}

impl Reservation {
    fn sequence(&self) -> String {
        format!("{}.{}", identifier(&self.database), identifier(&self.name))
    }

    fn next(&self) -> i128 {
        self.next.parse().unwrap_or_default()
    }

    /// `SETVAL` never moves a sequence back, and opens nothing else than a sequence, so the superuser may run it.
    /// `skips_next`: the first free value counts as used, too.
    fn statement(&self, skips_next: bool) -> String {
        format!("DO SETVAL({}, {}, {}, {})", self.sequence(), self.next(), u8::from(skips_next), self.cycle)
    }

    fn is_ahead_of(&self, other: &Self) -> bool {
        (&self.name, &self.database) == (&other.name, &other.database)
            && (self.cycle, self.next()) > (other.cycle, other.next().saturating_add(ROUNDING_MAX))
    }
}

impl Unreplicated {
    /// The reservations of all members that answer. Backups and the archive must go on without the others: a restore
    /// then uses their earlier answers.
    pub(crate) async fn all_reservations(&self) -> Vec<Reservation> {
        let own = self.own_reservations().await;
        match own.inspect_err(|error| tracing::warn!(%error, "cannot read the sequences")) {
            Ok(own) if own.is_empty() => own,
            own => [own.unwrap_or_default(), self.others_reservations().await].concat(),
        }
    }

    pub(super) async fn own_reservations(&self) -> Result<Vec<Reservation>, SqlError> {
        let mut connection = Account::Reader.connect(&self.sql).await?;
        let found = within(READ_TIMEOUT, select(&mut connection, self.options.ordinal)).await;
        disconnect(connection).await;
        found
    }

    /// `ahead`: the reservations that another member lacked at the last check.
    pub(super) async fn check_sequences(&self, ahead: &mut Vec<Reservation>) -> Result<(), Failure> {
        let before = std::mem::take(ahead);
        if !self.own_reservations().await?.is_empty() {
            *ahead = self.replicate_reservations(&before).await?;
        }
        Ok(())
    }

    /// Writes the rows again that another member lacks now, and lacked `before`. Returns all that one lacks now.
    async fn replicate_reservations(&self, before: &[Reservation]) -> Result<Vec<Reservation>, Failure> {
        // The own values are read last, so that they do not undo an `ALTER SEQUENCE … RESTART`.
        let others = self.others_reservations().await;
        let mut ahead = self.own_reservations().await?;
        ahead.retain(|own| others.iter().any(|other| own.is_ahead_of(other)));

        for own in before {
            if ahead.contains(own) {
                self.sql.execute(WRITE_TIMEOUT, &own.statement(true)).await?;
            }
        }
        Ok(ahead)
    }

    async fn others_reservations(&self) -> Vec<Reservation> {
        let answers = self.client.get_from_all::<Vec<Reservation>>(PATH, READ_TIMEOUT).await;
        answers.into_iter().flatten().flatten().collect()
    }
}

/// Without a cache, each transaction that uses a value writes the row. Galera allows a cache only with the increment 0.
async fn select(connection: &mut Conn, member: u16) -> Result<Vec<Reservation>, Error> {
    connection
        .query_drop("SET NAMES utf8mb4, lock_wait_timeout = 4, sql_select_limit = 18446744073709551615")
        .await?;
    let mut found = Vec::new();
    for (database, name) in connection.query::<(String, String), _>(NAMES).await? {
        let query = format!(
            "SELECT cycle_count, next_not_cached_value, increment = 0 AND cache_size > 1 FROM {}.{} {NO_VIEW} LIMIT 1",
            identifier(&database),
            identifier(&name)
        );
        let row: Option<Row> = match connection.query_first(query).await {
            Err(Error::Server(error)) if REPLACED.contains(&error.code) => continue,
            row => row?,
        };
        // Other types of values also come from a table that has taken the name.
        if let Some(Ok((cycle, next, true))) = row.map(from_row_opt) {
            found.push(Reservation { member, database, name, cycle, next });
        }
    }
    Ok(found)
}
