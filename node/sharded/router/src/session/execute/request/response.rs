//! Sends statements to an instance and forwards or buffers the response.

use bytes::{BufMut, Bytes, BytesMut};
use postgres_protocol::message::frontend;
use quartet_pgwire::{Backend, Bind, Delivery, Reader, SqlError, SqlState, Subject, put_text, with_position};
use quartet_plan::Column;
use quartet_plan::catalog::{Catalog, Oids};

use crate::commit::DURABLE;
use crate::session::client::{Client, FLUSH_BYTES};
use crate::shards::connection::{CatalogCheck, QueryError, Result, ServerConnection};

/// Limit of buffered rows: results that are only sent after a commit, in parts, or are combined with others.
pub(crate) const BUFFER_LIMIT: usize = 64 << 20;

/// The number under which [`DURABLE`] is prepared. Those of clients start with 1.
const DURABLE_NUMBER: u64 = 0;

/// Drivers recognize PostgreSQL's error by this routine, and prepare the statement again.
const CHANGED_RESULT_ROUTINE: &str = "RevalidateCachedQuery";

/// One execution of one statement.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    /// Number of the prepared statement, if PostgreSQL keeps it.
    pub(crate) number: Option<u64>,
    pub(crate) sql: &'a str,
    /// The types of the parameters, with the OIDs of shard 0.
    pub(crate) types: &'a [u32],
    pub(crate) bind: &'a Bind,
}

impl Request<'_> {
    fn name(&self) -> String {
        self.number.map_or_default(|number| format!("q{number}"))
    }

    /// Sends the whole request.
    pub(crate) async fn send(&self, instance: &mut ServerConnection, oids: &Oids) -> Result<()> {
        self.send_checked(instance, oids, false, None, Describe::All).await
    }

    /// Like [`Self::send`]. The check runs when the statement has its locks, and before it is executed.
    /// With `durable`, the statement is its own transaction, whose commit must wait for a replica.
    pub(crate) async fn send_checked(
        &self,
        instance: &mut ServerConnection,
        oids: &Oids,
        durable: bool,
        check: Option<CatalogCheck>,
        describe: Describe,
    ) -> Result<()> {
        if self.bind.delivery == Delivery::Simple && !durable && check.is_none() {
            return Ok(instance.begin_query(self.sql).await?);
        }

        if durable && !instance.prepared.contains(&DURABLE_NUMBER) {
            Box::pin(prepare_durable(instance)).await?;
        }
        let is_prepared = self.number.is_some_and(|number| instance.prepared.contains(&number));
        if !is_prepared {
            instance.make_room();
        }

        let mut out = BytesMut::with_capacity(256);
        self.put(instance, oids, is_prepared, check, describe, &mut out)?;
        if durable {
            Bind::default().write(&mut out, &format!("q{DURABLE_NUMBER}"));
            frontend::execute("", 0, &mut out)?;
        }
        frontend::sync(&mut out);
        Ok(instance.send(&out).await?)
    }

    /// Adds its messages to a request.
    pub(crate) fn put(
        &self,
        instance: &mut ServerConnection,
        oids: &Oids,
        is_prepared: bool,
        check: Option<CatalogCheck>,
        describe: Describe,
        out: &mut BytesMut,
    ) -> Result<()> {
        if !is_prepared {
            self.put_parse(oids, out)?;
        }
        oids.parameters(self.bind, self.types)?.write(out, &self.name());
        if let Some(check) = check {
            instance.put_check(check, out)?;
        }

        let has_known_columns = self.number.is_some_and(|number| instance.described.contains(&number));
        match self.bind.server_portal() {
            "" if has_known_columns && describe == Describe::Nothing => frontend::execute("", 0, out)?,
            "" => put_execute(out)?,
            name => frontend::describe(Subject::Portal.into(), name, out)?,
        }
        Ok(())
    }

    /// The first of three steps in a transaction. It takes the locks on the tables.
    pub(crate) async fn parse(&self, instance: &mut ServerConnection, oids: &Oids) -> Result<()> {
        let mut out = BytesMut::new();
        self.put_parse(oids, &mut out)?;
        exchange(instance, out).await
    }

    /// The second step. It takes the snapshot of a SELECT.
    pub(crate) async fn bind(&self, instance: &mut ServerConnection, oids: &Oids) -> Result<()> {
        let mut out = BytesMut::new();
        oids.parameters(self.bind, self.types)?.write(&mut out, &self.name());
        exchange(instance, out).await
    }

    /// The last step. The caller reads the response.
    pub(crate) async fn execute(instance: &mut ServerConnection) -> Result<()> {
        let mut out = BytesMut::new();
        put_execute(&mut out)?;
        frontend::sync(&mut out);
        Ok(instance.send(&out).await?)
    }

    fn put_parse(&self, oids: &Oids, out: &mut BytesMut) -> std::io::Result<()> {
        frontend::parse(&self.name(), self.sql, self.types.iter().map(|oid| oids.to_shard(*oid)), out)
    }
}

/// Lets the instance run [`DURABLE`] without another request.
pub(crate) async fn prepare_durable(instance: &mut ServerConnection) -> Result<()> {
    if !instance.prepared.contains(&DURABLE_NUMBER) {
        let request =
            Request { number: Some(DURABLE_NUMBER), sql: DURABLE, types: &[], bind: &Bind::default() };
        request.parse(instance, &Oids::default()).await?;
        instance.prepared.insert(DURABLE_NUMBER);
    }
    Ok(())
}

fn put_execute(out: &mut BytesMut) -> std::io::Result<()> {
    frontend::describe(Subject::Portal.into(), "", out)?;
    frontend::execute("", 0, out)
}

async fn exchange(instance: &mut ServerConnection, mut request: BytesMut) -> Result<()> {
    frontend::sync(&mut request);
    instance.send(&request).await?;
    instance.rows().await.map(drop)
}

/// Which column descriptions the client gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Describe {
    Nothing,
    /// The whole description, as the extended protocol responds to Describe.
    All,
    /// The simple protocol describes only statements that return rows.
    RowsOnly,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Until {
    EndOfResponse,
    /// Other statements of the client follow in the response.
    EndOfStatement,
}

/// Forwards rows to the client, and returns the command tag.
/// If the rows have other columns than the client expects, it reads them to the end and fails.
pub(crate) async fn relay(
    until: Until,
    client: &mut Client,
    instance: &mut ServerConnection,
    oids: &Oids,
    number: Option<u64>,
    describe: Describe,
) -> Result<String> {
    let mut tag = None;
    let mut types = Vec::new();
    let mut fits = true;
    let mut is_readable = true;
    // PostgreSQL keeps the columns of a prepared statement, so they are compared only once.
    let comparable = number.filter(|_| client.column_types.is_some());

    while let Some(mut frame) = instance.next_message().await? {
        match frame.tag {
            Backend::NoticeResponse => {}
            // The response to DURABLE follows.
            _ if tag.is_some() || !is_readable => continue,
            Backend::DataRow if fits => frame.body = oids.row(frame.body, &types),
            Backend::RowDescription => {
                (frame.body, types) = oids.columns(frame.body)?;
                is_readable = client.can_read(types_of(&frame.body));
                if !is_readable {
                    continue;
                }
                if describe == Describe::Nothing && types_of(&frame.body).all(Oids::is_plain_type) {
                    instance.described.extend(comparable);
                }
            }
            Backend::NoData if describe == Describe::All => {}
            Backend::NoData => {
                instance.described.extend(comparable);
                continue;
            }
            other => {
                instance.prepared.extend(number.filter(|_| other == Backend::ParseComplete));
                tag = (other == Backend::CommandComplete)
                    .then(|| Reader::new(frame.body).text())
                    .transpose()?;
                if tag.is_some() && until == Until::EndOfStatement {
                    break;
                }
                continue;
            }
        }

        if fits && (frame.tag != Backend::RowDescription || describe != Describe::Nothing) {
            frame.write(&mut client.out);
        }
        if client.holds_output {
            fits = client.out.len() <= BUFFER_LIMIT;
        } else if client.out.len() > FLUSH_BYTES {
            client.flush().await?;
        }
    }

    if !is_readable {
        if let Some(number) = number {
            instance.close(number);
        }
        return Err(changed_result().into());
    }
    if fits { Ok(tag.unwrap_or_default()) } else { Err(too_large().into()) }
}

/// A buffered response that is combined with others.
#[derive(Debug, Default)]
pub(crate) struct Buffered {
    pub(crate) columns: Vec<Column>,
    /// Bodies of DataRow.
    pub(crate) rows: Vec<Bytes>,
    pub(crate) tag: String,
}

/// Reads a whole response. `space_left`: remaining bytes of [`BUFFER_LIMIT`], which applies to all responses together.
pub(crate) async fn buffer(
    notices: &mut BytesMut,
    instance: &mut ServerConnection,
    oids: &Oids,
    space_left: &mut usize,
) -> Result<Buffered> {
    let mut buffered = Buffered::default();
    let mut types = Vec::new();
    let mut fits = true;

    while let Some(frame) = instance.next_message().await? {
        let size = frame.body.len() + size_of::<Bytes>();
        fits &= size <= *space_left;
        *space_left = space_left.saturating_sub(size);

        match frame.tag {
            Backend::RowDescription => {
                let body;
                (body, types) = oids.columns(frame.body)?;
                buffered.columns = columns(&body)?;
            }
            Backend::DataRow if fits => buffered.rows.push(oids.row(frame.body, &types)),
            Backend::NoticeResponse if fits => frame.write(notices),
            Backend::CommandComplete => buffered.tag = Reader::new(frame.body).text()?,
            _ => {}
        }
    }

    if fits { Ok(buffered) } else { Err(too_large().into()) }
}

pub(crate) fn too_large() -> SqlError {
    let why =
        format!("the result is larger than {} MiB, the most that the router buffers", BUFFER_LIMIT >> 20);
    SqlError::unsupported(why, "Add a WHERE or LIMIT.")
}

pub(crate) fn changed_result() -> SqlError {
    let error = SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "cached plan must not change result type");
    SqlError { routine: CHANGED_RESULT_ROUTINE, ..error }
}

pub(crate) fn is_changed_result(error: &QueryError) -> bool {
    matches!(error, QueryError::Router(error) if error.routine == CHANGED_RESULT_ROUTINE)
}

/// Whether the error of a replica may come from DDL that it lacks, or is applying.
pub(crate) fn may_be_from_delay(error: &QueryError) -> bool {
    is_undefined(error) || is_changed_result(error) || error.code() == SqlState::T_R_SERIALIZATION_FAILURE
}

/// Whether the router does not support the statement.
pub(crate) fn is_refusal(error: &QueryError) -> bool {
    matches!(error, QueryError::Router(error) if error.code == SqlState::FEATURE_NOT_SUPPORTED)
}

/// The class of syntax errors and undefined objects.
pub(crate) fn is_undefined(error: &QueryError) -> bool {
    error.code().code().get(..2) == SqlState::SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION.code().get(..2)
}

/// Removes the position from an error of a statement that the router has rewritten.
pub(crate) fn without_position(error: QueryError) -> QueryError {
    match error {
        QueryError::Postgres(body) => QueryError::Postgres(with_position(&body, None)),
        other => other,
    }
}

/// The row count at the end of a tag such as `INSERT 0 5`.
pub(crate) fn rows_of(tag: &str) -> u64 {
    tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// Spares the commit from asking whether the transaction has written.
pub(crate) fn note_tag(instance: &mut ServerConnection, catalog: &Catalog, tag: &str) {
    let changes = ["INSERT", "UPDATE", "DELETE", "MERGE"].iter().any(|word| tag.starts_with(word));
    instance.has_written |=
        changes && rows_of(tag) > 0 && instance.is_busy() && catalog.snapshot.defers_nothing;
}

/// The tag with another row count, if it has one.
pub(crate) fn with_rows(tag: &str, count: u64) -> String {
    match tag.rsplit_once(' ').filter(|(_, last)| last.parse::<u64>().is_ok()) {
        Some((words, _)) => format!("{words} {count}"),
        None => tag.to_owned(),
    }
}

/// Column names and types of a RowDescription.
pub(crate) fn columns(body: &Bytes) -> Result<Vec<Column>, SqlError> {
    Reader::new(body.clone()).list(|body| {
        let name = body.text()?;
        body.take(6)?;
        let oid = body.u32()?;
        body.take(2)?;
        let modifier = body.u32()?;
        body.take(2)?;
        Ok(Column { name, oid, modifier })
    })
}

/// The types in a RowDescription. Unlike [`columns`], it allocates nothing.
fn types_of(body: &[u8]) -> impl Iterator<Item = u32> {
    let mut rest = body.get(2..).unwrap_or_default();
    std::iter::from_fn(move || {
        let name_end = rest.iter().position(|byte| *byte == 0)?;
        let (field, after) = rest[name_end + 1..].split_at_checked(18)?;
        rest = after;
        Some(u32::from_be_bytes([field[6], field[7], field[8], field[9]]))
    })
}

/// Sends a RowDescription with the result formats that the client has requested.
pub(crate) fn put_columns(out: &mut BytesMut, body: Option<&Bytes>, formats: &[u16]) -> Result<(), SqlError> {
    let Some(body) = body else {
        Backend::NoData.write(out);
        return Ok(());
    };

    let mut reader = Reader::new(body.clone());
    let mut described = BytesMut::with_capacity(body.len());
    let count = reader.u16()?;
    described.put_u16(count);
    for at in 0..usize::from(count) {
        put_text(&mut described, &reader.text()?);
        described.extend_from_slice(&reader.take(16)?);
        reader.take(2)?;
        let format = if formats.len() == 1 { formats.first() } else { formats.get(at) };
        described.put_u16(format.copied().unwrap_or(0));
    }

    Backend::RowDescription.write_with(out, |out| out.extend_from_slice(&described));
    Ok(())
}
