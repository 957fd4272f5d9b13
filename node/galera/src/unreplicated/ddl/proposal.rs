//! Prepares a statement for the other members, or refuses it before anything has happened.

use quartet_client::galera::Position;
use tokio::time::sleep;

use super::definition::Definition;
use super::history::PARTITIONS;
use super::outcome::StatementId;
use super::rows::{self, Table, Writes};
use super::settings::Settings;
use super::statement::{Filling, Statement, joins_words};
use super::time_zone::Zone;
use super::write_set::{Query, WriteSet};
use super::{Client, RETRY_AFTER};
use crate::error::chain;
use crate::schema::privileged;
use crate::server::sql::SqlError;
use crate::server::status::Status;
use crate::unreplicated::{TICK, Unreplicated, Warning, gap};

// A client gets at most 511 bytes.
const UNREADABLE: &str =
    "Quartet cannot read what this version of MariaDB replicates. Use the operator's image";
const READS_SESSION: &str = "The other members do not have the parameters, variables and random values of this session. \
    Put the values into the statement's text, for example with EXECUTE IMMEDIATE CONCAT(...)";
const UNKNOWN_ZONE: &str =
    "The time zone of this session is not in mysql.time_zone_name. Set time_zone to an offset";
const LOCAL_HISTORY: &str = "Each member would keep another history of this table. \
    Use TIMESTAMP(6) for ROW START and ROW END, and add partitions with ALTER TABLE instead of AUTO";
const JOINED_WORDS: &str = "MariaDB would join the words around a /*! comment. Put spaces around it";
const NOT_UTF8: &str = "Write the names of this statement in UTF-8, after SET NAMES utf8mb4";
const VOLATILE: &str = "Each member would fill the new column with other values. Add the column without this default, \
    fill it with UPDATE, and then use ALTER COLUMN ... SET DEFAULT";
const ORDERED: &str = "The table has no primary key, and the members may store its rows in different orders. \
    Pause its writers, run ALTER TABLE ... ORDER BY with all columns, and repeat this statement while all members are Synced";
const LOCKED: &str = "The table is locked, so Quartet cannot check that all members would get the same rows. \
    Repeat this statement after UNLOCK TABLES";
const HELD: &str = "An initSql is running as the superuser. Repeat this statement";

/// A statement that this member is about to send.
pub(crate) struct Proposal {
    pub(crate) client: Client,
    events: Vec<u8>,
    /// The statement as the client wrote it. The server writes some statements anew for the events.
    text: Vec<u8>,
    /// The fraction of `NOW(6)`.
    microseconds: u32,
    zone: Zone,
}

/// The events for the other members, or the error message for the client.
type Reviewed = Result<Vec<u8>, String>;

/// The answer to a proposal. Its last byte says whether it has the events or an error message.
pub(crate) fn encode(reviewed: Reviewed) -> Vec<u8> {
    let is_accepted = reviewed.is_ok();
    let mut answer = reviewed.unwrap_or_else(String::into_bytes);
    answer.push(is_accepted.into());
    answer
}

impl Proposal {
    pub(super) fn new(
        client: Client,
        events: &[u8],
        text: &[u8],
        start_us: &[u8],
        local_times: &[u8],
    ) -> Self {
        let start_us = start_us.first_chunk().copied().map_or(0, u64::from_le_bytes);
        Self {
            client,
            events: events.to_vec(),
            text: text.to_vec(),
            microseconds: (start_us % 1_000_000) as u32,
            zone: Zone::parse(local_times),
        }
    }

    /// Prepares a statement without any checks. The session's time zone must be an offset.
    pub(crate) fn unchecked(&self, settings: &Settings) -> Reviewed {
        let zone = self.zone.fixed_offset().ok_or(UNKNOWN_ZONE)?;
        Ok(self.complete(&zone, settings).ok_or(UNREADABLE)?)
    }

    /// Adds what the server has left out.
    fn complete(&self, time_zone: &str, settings: &Settings) -> Option<Vec<u8>> {
        let mut write_set = WriteSet::parse(&self.events)?;
        write_set.set_clock(self.microseconds, time_zone)?;

        let query = &mut write_set.statement;
        let written = Statement::parse(&self.text, query.quoting);
        let sent = Statement::parse(&query.text, query.quoting);
        if written.command() == sent.command() && written.has_if_not_exists() && !sent.has_if_not_exists() {
            let at = sent.end_of_command()?;
            query.text.splice(at..at, *b" IF NOT EXISTS");
        }

        // The view keeps the options that the client has not named, but the server sends their defaults.
        if written.command() == ("ALTER", "VIEW") {
            for first in ["SQL", "DEFINER"] {
                let is_kept =
                    written.option(first).is_none() && (first == "SQL" || self.client.names_definers);
                if is_kept && let Some(place) = Statement::parse(&query.text, query.quoting).option(first) {
                    query.text.drain(place);
                }
            }
        }

        let sent = Statement::parse(&query.text, query.quoting);
        let assignments = settings.assignments(&sent).join(", ");
        if !assignments.is_empty() {
            let (at, text) = sent.insertion(&assignments);
            query.text.splice(at..at, text.into_bytes());
        }
        write_set.encode()
    }
}

impl Unreplicated {
    pub(super) async fn review(&self, proposal: &Proposal, settings: &Settings) -> Reviewed {
        let query = WriteSet::parse(&proposal.events).ok_or(UNREADABLE)?.statement;
        let statement = Statement::parse(&query.text, query.quoting);

        self.check_harm(&statement).await?;
        while self.is_held(proposal.client, &statement, &query).await? {
            sleep(TICK).await;
        }
        let checked = self.check(&statement, &query, &proposal.text).await;
        if let Err(refusal) = checked.and_then(|()| settings.check(&statement, &query.text))
            && !self.require_copies_if_alone().await
        {
            return Err(refusal);
        }

        // An event keeps the name of its zone.
        let zone = match proposal.zone.fixed_offset().filter(|_| statement.command().1 != "EVENT") {
            Some(offset) => offset,
            None => self.name_of(&proposal.zone).await.ok_or(UNKNOWN_ZONE)?,
        };
        Ok(proposal.complete(&zone, settings).ok_or(UNREADABLE)?)
    }

    /// No other write can come between these checks and the statement.
    pub(super) async fn begin(
        &self,
        id: StatementId,
        client: Client,
        events: &[u8],
        settings: &Settings,
    ) -> Result<(), String> {
        self.outcomes.note_next(id);
        self.outcomes.extend_head_start(Some(id));
        let query = WriteSet::parse(events).ok_or(UNREADABLE)?.statement;
        let statement = Statement::parse(&query.text, query.quoting);

        if self.is_held(client, &statement, &query).await? {
            return Err(HELD.into());
        }
        self.check_drop(id, client, &query).await?;
        if let Err(refusal) = self.check_table(&statement, &query, Writes::Before(id)).await
            && !self.require_copies_if_alone().await
        {
            return Err(refusal);
        }

        // This member's binary log will have the statement without the session's settings.
        let last = self.published.borrow().status.as_ref().and_then(Status::position);
        if let Some(last) = last.filter(|_| settings.affect(&statement)) {
            gap::require(&self.volume, Position { seqno: id.seqno, ..last })
                .map_err(|error| chain(&error))?;
        }

        self.outcomes.extend_head_start(settings.limits_time(&statement).then_some(id));
        Ok(())
    }

    /// Whether the statement must wait for the end of an `initSql`.
    async fn is_held(
        &self,
        client: Client,
        statement: &Statement<'_>,
        query: &Query,
    ) -> Result<bool, String> {
        if client.names_definers || !privileged::is_planting(statement.command(), &query.text) {
            return Ok(false);
        }
        let is_held = privileged::is_held(&self.sql).await;
        is_held.map_err(|error| unchecked(&error))
    }

    /// Whether the other members would get the same result.
    async fn check(&self, statement: &Statement<'_>, query: &Query, written: &[u8]) -> Result<(), String> {
        if statement.reads_session() {
            return Err(READS_SESSION.into());
        }
        if written != query.text && joins_words(written, query.quoting) {
            return Err(JOINED_WORDS.into());
        }
        if statement.has_converted_name(written) {
            return Err(NOT_UTF8.into());
        }
        self.check_table(statement, query, Writes::Committed).await
    }

    /// The checks that depend on the statement's table.
    async fn check_table(
        &self,
        statement: &Statement<'_>,
        query: &Query,
        writes: Writes,
    ) -> Result<(), String> {
        if statement.filling().is_none() && !statement.has_local_history() {
            return Ok(());
        }

        let (database, name) = statement.table().ok_or(NOT_UTF8)?;
        let database = database.unwrap_or_else(|| String::from_utf8_lossy(&query.database).into_owned());
        let table = Table { database, name };
        let definition = self.definition(&table, writes).await.map_err(|error| unchecked(&error))?;

        let run = match &definition {
            Some(definition) => statement.without_skipped(definition),
            None => Some(statement.clone()),
        };
        if run.as_ref().is_some_and(Statement::has_local_history) {
            return Err(LOCAL_HISTORY.into());
        }
        match run.and_then(|run| run.filling()).zip(definition) {
            Some((Filling::Ordered, Definition { has_primary_key: true, .. })) | None => Ok(()),
            Some((filling, _)) => self.check_rows(filling, &table, writes).await,
        }
    }

    async fn check_rows(&self, filling: Filling, table: &Table, writes: Writes) -> Result<(), String> {
        let (advice, is_safe) = match filling {
            Filling::Volatile => (VOLATILE, self.is_empty(table, writes).await),
            Filling::Partitions { .. } if writes != Writes::Committed => return Ok(()),
            Filling::Partitions { removes_rows } => {
                (PARTITIONS, self.has_equal_partitions(table, removes_rows).await)
            }
            Filling::Ordered => (ORDERED, self.has_one_order(table, writes).await),
        };
        match is_safe {
            Ok(true) => Ok(()),
            Ok(false) => Err(advice.into()),
            Err(error) if rows::is_locked(&error) => Err(LOCKED.into()),
            Err(error) => Err(format!("{advice}. The table could not be checked: {}", chain(&*error))),
        }
    }

    /// The only member of a group can run any statement, if the others then copy its result.
    pub(super) async fn require_copies_if_alone(&self) -> bool {
        let status = self.published.borrow().status.clone();
        let alone =
            status.filter(|status| status.group_size() == Some(1)).and_then(|status| status.position());
        let Some(last) = alone else { return false };
        self.require_copies(Position { seqno: last.seqno + 1, ..last }).await
    }

    async fn name_of(&self, zone: &Zone) -> Option<String> {
        let mut warning = Warning::default();
        loop {
            match zone.find_name(&self.sql).await {
                Ok(name) => return name,
                Err(error) => _ = warning.is_ok("find the time zone of a session", Err(error.into())),
            }
            sleep(RETRY_AFTER).await;
        }
    }
}

fn unchecked(error: &SqlError) -> String {
    format!("Repeat this statement. It could not be checked: {}", chain(error))
}
