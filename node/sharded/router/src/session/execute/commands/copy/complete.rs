//! COPY FROM that omits columns whose defaults only shard 0 can compute, such as a `serial` or a random key.
//!
//! A connection cannot answer a query during a COPY. So the data is copied in batches, each after its values.

use bytes::{Bytes, BytesMut};
use pg_query::protobuf::Token;
use quartet_pgwire::{Backend, Bind, SqlError, SqlState, put_list, put_value};
use quartet_plan::catalog::Oids;
use quartet_plan::{Effects, Outline, Table};

use super::import::{Distribution, copy_data};
use super::streams::Streams;
use super::{Job, announce_copy, list};
use crate::session::connections::ConnectionKey;
use crate::session::execute::request::Requester;
use crate::session::execute::request::response::{BUFFER_LIMIT, Request, buffer, without_position};
use crate::shards::connection::Result;
use crate::wire::copy::{Encoder, Format, Piece};

const BATCH_ROWS: usize = 20_000;
const BATCH_BYTES: usize = 4 << 20;

/// A column, and the expression of its default.
pub(super) type Computed = (String, String);

impl Job<'_> {
    pub(super) fn computed(&self, table: &Table, given: &[String]) -> Result<Vec<Computed>, SqlError> {
        let Some(shape) = self.catalog.schema.shapes.get(&table.name) else { return Ok(Vec::new()) };
        if self.options.has_default() && !shape.central.is_empty() {
            let why = "the option DEFAULT is not supported in COPY to a distributed table with a sequence";
            return Err(SqlError::unsupported(why, "Leave the column out."));
        }
        let key = table.placement.sharding.as_ref().and_then(|sharding| shape.column(&sharding.column));
        if key.is_some_and(|key| key.generated) {
            let why = "COPY is not supported for a table with a generated sharding column";
            return Err(SqlError::unsupported(why, "Shard the table by a plain column."));
        }

        let is_computed =
            |name: &String| shape.central.contains(name) || key.is_some_and(|key| key.name == *name);
        let omitted =
            shape.columns.iter().filter(|column| !given.contains(&column.name) && is_computed(&column.name));
        let computed: Vec<_> = omitted.map(|column| (column.name.clone(), column.default_sql())).collect();
        if let Some((name, _)) = computed.iter().find(|(name, _)| self.options.names(name)) {
            let why = format!("column \"{name}\" of an option is not referenced by COPY");
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, why));
        }
        Ok(computed)
    }
}

pub(super) async fn import_completed(
    requester: &mut Requester<'_>,
    job: Job<'_>,
    connections: &[ConnectionKey],
    distribution: &mut Distribution<'_>,
    given: &[String],
    computed: &[Computed],
) -> Result<Vec<u64>> {
    let statement = job.execution.statement;
    let options = job.options;
    let names: Vec<String> = computed.iter().map(|(name, _)| name.clone()).collect();
    let condition = Outline::of(&statement.text).split_after(Token::Where);
    let sql = requester.with_shared_time(statement)(format!(
        "COPY {} ({}) FROM STDIN {} {}",
        job.target.path,
        list(names.iter().chain(given)),
        options.sql(),
        condition.map_or(String::new(), |(_, condition)| format!("WHERE {condition}"))
    ));

    let encoder = Encoder::new(options, &names);
    let mut name_row = BytesMut::new();
    put_list(&mut name_row, &names, |out, name| put_value(out, Some(&name.clone().into())));
    announce_copy(requester, Backend::CopyInResponse, options, given.len());
    requester.client.flush().await?;

    let mut totals = vec![0; connections.len()];
    let mut header = None;
    let mut is_complete = false;
    loop {
        let (rows, end) = next_batch(requester, distribution, &mut header, &mut is_complete).await?;
        let values = defaults(requester, job, connections[0], computed, rows.len()).await?;

        let table = job.target.table.map_or("", |table| &table.name);
        let mut streams =
            Streams::new(table, job.target.table.is_some_and(|table| table.placement.sharding.is_none()));
        let sent = async {
            streams.open(requester, connections, &sql).await.map_err(without_position)?;
            let header = header.iter().map(|header| (header, &name_row[..]));
            for (piece, values) in header.chain(rows.iter().zip(values.iter().map(|row| &row[..]))) {
                distribution.send(&encoder.extend(values, piece), &mut streams)?;
            }
            end.map(|()| true)
        };
        let sent = sent.await;
        let counts = streams.close(requester, sent).await?;

        totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
        if is_complete && distribution.splitter.is_empty() {
            return Ok(totals);
        }
    }
}

/// The next rows, and the error in the data after them. An error in one of the rows comes first.
async fn next_batch(
    requester: &mut Requester<'_>,
    distribution: &mut Distribution<'_>,
    header: &mut Option<Piece>,
    is_complete: &mut bool,
) -> Result<(Vec<Piece>, Result<()>)> {
    let mut rows = Vec::new();
    let mut bytes = 0;

    while rows.len() < BATCH_ROWS && bytes < BATCH_BYTES {
        match distribution.next(*is_complete) {
            Ok(Some(piece)) if piece.is_header => *header = Some(piece),
            Ok(Some(piece)) => {
                bytes += piece.bytes.len();
                rows.push(piece);
            }
            Ok(None) if *is_complete => break,
            Ok(None) => match copy_data(requester).await? {
                Some(data) => distribution.splitter.push(&data),
                None => *is_complete = true,
            },
            Err(error) => return Ok((rows, Err(error))),
        }
    }
    Ok((rows, Ok(())))
}

/// One DataRow for each of `count` rows.
async fn defaults(
    requester: &mut Requester<'_>,
    job: Job<'_>,
    first: ConnectionKey,
    computed: &[Computed],
    count: usize,
) -> Result<Vec<Bytes>> {
    let values: Vec<&str> = computed.iter().map(|(_, default)| &default[..]).collect();
    let sql = format!("SELECT {} FROM pg_catalog.generate_series(1, {count})", values.join(", "));
    let bind = Bind::default().with_results(vec![(job.options.format == Format::Binary).into()]);

    requester.secure_sequences(Effects::SEQUENCE, first)?;
    let instance = requester.transaction.connections.get(first)?;
    let oids = Oids::default();
    Request { number: None, sql: &sql, types: &[], bind: &bind }.send(instance, &oids).await?;
    let response = buffer(&mut requester.client.out, instance, &oids, &mut BUFFER_LIMIT.clone()).await;
    Ok(response.map_err(without_position)?.rows)
}
