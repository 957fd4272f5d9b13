//! The two steps of a statement on its origin, before it runs.
//!
//! 1. `review`: before the statement is sent, the manager refuses it, or adds what the other members need from the session.
//! 2. `begin`: other clients can write until Galera has ordered the statement. So the checks of its table are repeated then.
//!    After a refusal here, the statement counts as failed, and the other members skip it.

use quartet_client::galera::Position;
use tokio::time::sleep;

use super::outcome::StatementId;
use super::rows::Writes;
use super::settings::Settings;
use super::statement::Statement;
use super::time_zone::Zone;
use super::write_set::{Query, WriteSet};
use super::{Client, RETRY_AFTER};
use crate::error::chain;
use crate::server::status::Status;
use crate::unreplicated::{TICK, Unreplicated, Warning, gap};

// A client gets at most 511 bytes.
const UNREADABLE: &str =
    "Quartet cannot read what this version of MariaDB replicates. Use the operator's image";
const UNKNOWN_ZONE: &str =
    "The time zone of this session is not in mysql.time_zone_name. Set time_zone to an offset";
const UNRECORDED: &str = "Quartet cannot record whether this event is enabled. Repeat this statement";
const HELD: &str = "An initSql is running as the superuser. Repeat this statement";

const MICROSECONDS_PER_SECOND: u64 = 1_000_000;

/// A statement that this member is about to send.
pub(crate) struct Proposal {
    pub(crate) client: Client,
    /// What the server would send: see [`WriteSet`].
    events: Vec<u8>,
    /// The statement as the client wrote it. For some statements, the server puts another text into the events.
    text: Vec<u8>,
    /// The fraction of `NOW(6)`.
    microseconds: u32,
    zone: Zone,
}

/// The events for the other members, or the error message for the client.
type Reviewed = Result<Vec<u8>, String>;

impl Unreplicated {
    /// Answers [`super::Question::Propose`].
    pub(super) async fn review(&self, proposal: &Proposal, settings: &Settings) -> Reviewed {
        let query = WriteSet::parse(&proposal.events).ok_or(UNREADABLE)?.statement;
        let statement = Statement::parse(&query.text, query.quoting);

        // These two apply also to a member that is alone.
        self.check_imported(&statement).await?;
        while self.is_held(proposal.client, &statement, &query).await? {
            sleep(TICK).await;
        }

        let checked = self.check_statement(&statement, &query, &proposal.text).await;
        let checked = checked.and_then(|()| settings.check(&statement, &query.text));
        self.allow_if_alone(checked).await?;

        if statement.command() == ("ALTER", "EVENT")
            && let Err(error) = self.record_events().await
        {
            tracing::warn!(error = chain(&error), "cannot record the events");
            return Err(UNRECORDED.into());
        }

        self.log_dropped(proposal.client, &statement, &query).await;

        // `CREATE EVENT` and `ALTER EVENT` store the name of the zone, so an equal offset is not enough for them.
        let is_event = statement.command().1 == "EVENT";
        let zone = match proposal.zone.fixed_offset() {
            Some(offset) if !is_event => offset,
            _ => self.zone_name(&proposal.zone).await.ok_or(UNKNOWN_ZONE)?,
        };
        Ok(proposal.events_for_others(&zone, settings).ok_or(UNREADABLE)?)
    }

    /// Answers [`super::Question::Begin`]. No other write can come between these checks and the statement.
    pub(super) async fn begin(
        &self,
        id: StatementId,
        client: Client,
        events: &[u8],
        settings: &Settings,
    ) -> Result<(), String> {
        // The other members must not run the statement while it can still be refused.
        self.outcomes.record_next(id);
        self.outcomes.set_awaited(Some(id));

        let query = WriteSet::parse(events).ok_or(UNREADABLE)?.statement;
        let statement = Statement::parse(&query.text, query.quoting);

        if self.is_held(client, &statement, &query).await? {
            return Err(HELD.into());
        }
        self.check_drop(id, client, &query).await?;
        let checked = self.check_table(&statement, &query, Writes::Before(id)).await;
        self.allow_if_alone(checked).await?;

        // This member's binary log will have the statement without the session's settings, so a restore must not replay it.
        let last = self.published.borrow().status.as_ref().and_then(Status::position);
        if let Some(last) = last
            && settings.were_added_to(&statement)
        {
            let position = Position { seqno: id.seqno, ..last };
            gap::require(&self.volume, position).map_err(|error| chain(&error))?;
        }

        // From here on, the others wait for the end only if a time limit could end the statement.
        self.outcomes.set_awaited(settings.limits_time(&statement).then_some(id));
        Ok(())
    }

    /// The only member of a group can run any statement, if the others later copy its result. Returns whether this member is
    /// alone, and has recorded that they need a full copy.
    pub(super) async fn require_copies_if_alone(&self) -> bool {
        let status = self.published.borrow().status.clone();
        let status_if_alone = status.filter(|status| status.group_size() == Some(1));
        let Some(last) = status_if_alone.and_then(|status| status.position()) else { return false };

        self.require_copies(Position { seqno: last.seqno + 1, ..last }).await
    }

    /// Turns a refusal into a success if [`Self::require_copies_if_alone`] allows that.
    async fn allow_if_alone(&self, checked: Result<(), String>) -> Result<(), String> {
        if checked.is_err() && self.require_copies_if_alone().await {
            return Ok(());
        }
        checked
    }

    /// Retries until the server answers. `None` if it knows no such zone.
    async fn zone_name(&self, zone: &Zone) -> Option<String> {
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

impl Proposal {
    /// `start_us`: when the statement began, in microseconds. `local_times`: see [`Zone`].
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
            microseconds: u32::try_from(start_us % MICROSECONDS_PER_SECOND).unwrap_or_default(),
            zone: Zone::parse(local_times),
        }
    }

    /// Prepares a statement without any checks, for the library's test in `trial.rs`. The time zone must be an offset.
    pub(crate) fn unchecked(&self, settings: &Settings) -> Reviewed {
        let zone = self.zone.fixed_offset().ok_or(UNKNOWN_ZONE)?;
        Ok(self.events_for_others(&zone, settings).ok_or(UNREADABLE)?)
    }

    /// The server's events, with what it has left out. `None` if they cannot be read.
    fn events_for_others(&self, time_zone: &str, settings: &Settings) -> Option<Vec<u8>> {
        let mut write_set = WriteSet::parse(&self.events)?;
        write_set.set_clock(self.microseconds, time_zone)?;

        let query = &mut write_set.statement;
        let written = Statement::parse(&self.text, query.quoting);
        restore_if_not_exists(query, &written)?;

        // The view keeps the options that the client has not named, but the server sends their defaults.
        // A client that may not name a definer becomes the definer on all members: see `set_definer` in `provider.c`.
        if written.command() == ("ALTER", "VIEW") {
            remove_option_unless_written(query, &written, "SQL");
            if self.client.names_definers {
                remove_option_unless_written(query, &written, "DEFINER");
            }
        }

        add_settings(query, settings);
        write_set.encode()
    }
}

/// The server leaves out `IF NOT EXISTS` when it writes some statements anew.
fn restore_if_not_exists(query: &mut Query, written: &Statement<'_>) -> Option<()> {
    let sent = Statement::parse(&query.text, query.quoting);
    if written.command() == sent.command() && written.has_if_not_exists() && !sent.has_if_not_exists() {
        let at = sent.end_of_command()?;
        query.text.splice(at..at, *b" IF NOT EXISTS");
    }
    Some(())
}

/// `first_word`: see [`Statement::option_span`].
fn remove_option_unless_written(query: &mut Query, written: &Statement<'_>, first_word: &str) {
    if written.option_span(first_word).is_some() {
        return;
    }

    let span = Statement::parse(&query.text, query.quoting).option_span(first_word);
    if let Some(span) = span {
        query.text.drain(span);
    }
}

/// Adds the session's settings with `SET STATEMENT`.
fn add_settings(query: &mut Query, settings: &Settings) {
    let sent = Statement::parse(&query.text, query.quoting);
    let assignments = settings.assignments(&sent).join(", ");

    if !assignments.is_empty() {
        let (at, text) = sent.settings_insertion(&assignments);
        query.text.splice(at..at, text.into_bytes());
    }
}
