//! One COPY FROM that is running on each of some shards.

use bytes::{BufMut, Bytes, BytesMut};
use futures::future::join_all;
use postgres_protocol::message::frontend;
use quartet_pgwire::{Backend, Field, Frame, SqlState, field_of, put_text};

use crate::session::connections::ConnectionKey;
use crate::session::execute::request::Requester;
use crate::session::execute::request::response::rows_of;
use crate::shards::connection::{QueryError, Result};
use crate::wire::copy::Lines;

/// Data is sent when one shard has this much.
const SEND_BYTES: usize = 64 << 10;

pub(super) struct Streams {
    /// The streams, in the order of the shards.
    pub(super) all: Vec<Stream>,
    /// The table's name in the context of errors.
    table: String,
    /// All get the same rows.
    are_copies: bool,
}

pub(super) struct Stream {
    connection: ConnectionKey,
    /// Not sent yet.
    pub(super) data: BytesMut,
    /// Empty if it gets the client's data unchanged.
    pub(super) lines: Option<Lines>,
}

impl Streams {
    pub(crate) fn new(table: &str, are_copies: bool) -> Self {
        Self { all: Vec::new(), table: table.to_owned(), are_copies }
    }

    pub(super) fn is_due(&self) -> bool {
        self.all.iter().any(|stream| stream.data.len() >= SEND_BYTES)
    }

    /// The body of an error or notice with the client's line number, and that number.
    fn translate(&self, stream: &Stream, body: Bytes) -> (Bytes, Option<u64>) {
        let context = field_of(&body, Field::Where);
        match stream.lines.as_ref().and_then(|lines| lines.translate(&context, &self.table)) {
            Some((context, line)) => (with_context(&body, &context), line),
            None => (body, None),
        }
    }

    /// If shards send equal notices, the client gets those of the first shard.
    fn forward(&self, at: usize, notices: impl IntoIterator<Item = Frame>, out: &mut BytesMut) {
        for Frame { tag, body } in notices.into_iter().filter(|_| at == 0 || !self.are_copies) {
            Frame { tag, body: self.translate(&self.all[at], body).0 }.write(out);
        }
    }

    /// Starts the COPY on one shard after the other, as DDL takes its locks. Returns the first CopyInResponse.
    /// Whatever it returns, the caller must close the streams.
    pub(super) async fn open(
        &mut self,
        requester: &mut Requester<'_>,
        connections: &[ConnectionKey],
        sql: &str,
    ) -> Result<Option<Frame>> {
        let mut response = None;
        for connection in connections {
            let instance = requester.transaction.connections.get(*connection)?;
            instance.notices.clear();
            instance.begin_query(sql).await?;

            while let Some(frame) = instance.next_message().await? {
                if frame.tag == Backend::CopyInResponse {
                    self.all.push(Stream { connection: *connection, data: BytesMut::new(), lines: None });
                    response.get_or_insert(frame);
                    break;
                }
            }
        }
        Ok(response)
    }

    /// Waits until the shards have taken the data. False if one has failed: closing the streams returns its error.
    pub(super) async fn feed(&mut self, requester: &mut Requester<'_>) -> Result<bool> {
        let connections: Vec<ConnectionKey> = self.all.iter().map(|stream| stream.connection).collect();
        let mut instances = requester.transaction.connections.several(&connections);
        let pairs = instances.iter_mut().zip(&self.all).filter(|(_, stream)| !stream.data.is_empty());
        let fed = join_all(pairs.map(|(instance, stream)| instance.feed(&stream.data))).await;
        self.all.iter_mut().for_each(|stream| stream.data.clear());

        for (at, instance) in instances.into_iter().enumerate() {
            self.forward(at, instance.notices.drain(..), &mut requester.client.out);
        }
        requester.client.flush_if_full().await?;
        Ok(fed.into_iter().collect::<Result<Vec<bool>, _>>()?.iter().all(|is_taken| *is_taken))
    }

    /// Ends the COPY, and returns each shard's number of rows. `sent`: false or an error if the data is not complete.
    /// Of several errors, it returns the one in the earliest line.
    pub(super) async fn close(
        mut self,
        requester: &mut Requester<'_>,
        sent: Result<bool>,
    ) -> Result<Vec<u64>> {
        let sent = match (sent, self.feed(requester).await) {
            (Ok(complete), rest) => rest.map(|rest| complete && rest),
            (error, _) => error,
        };
        let is_complete = matches!(sent, Ok(true));

        let mut end = BytesMut::new();
        if is_complete {
            frontend::copy_done(&mut end);
        } else {
            frontend::copy_fail("canceled by the router", &mut end)?;
        }
        for stream in &self.all {
            // Reading the response reports a lost connection.
            requester.instance(stream.connection)?.write(&end).await.ok();
        }

        let mut counts = Vec::new();
        let mut errors = Vec::new();
        for (at, stream) in self.all.iter().enumerate() {
            let instance = requester.transaction.connections.get(stream.connection)?;
            match instance.rows().await {
                Ok((_, tag)) => counts.push(rows_of(&tag)),
                Err(error) if !is_complete && is_caused_by_router(&error) => {}
                Err(QueryError::Postgres(body)) => {
                    let (body, line) = self.translate(stream, body);
                    errors.push((line.unwrap_or(u64::MAX), QueryError::Postgres(body)));
                }
                Err(other) => errors.push((u64::MAX, other)),
            }
            self.forward(at, instance.notices.drain(..), &mut requester.client.out);
        }

        match (errors.into_iter().min_by_key(|(line, _)| *line), sent) {
            (_, Err(lost @ QueryError::Client(_))) => Err(lost),
            (_, Err(QueryError::Router(error))) if error.fatal => Err(error.into()),
            (Some((_, error)), _) | (None, Err(error)) => Err(error),
            (None, Ok(true)) => Ok(counts),
            (None, Ok(false)) => Err(std::io::Error::other("a shard has ended the COPY").into()),
        }
    }
}

fn is_caused_by_router(error: &QueryError) -> bool {
    let is_in_input =
        matches!(error, QueryError::Postgres(body) if field_of(body, Field::Routine) == "CopyGetData");
    is_in_input && error.code() == SqlState::QUERY_CANCELED
}

/// The body of an error or notice with another context.
pub(super) fn with_context(body: &[u8], context: &str) -> Bytes {
    let mut out = BytesMut::new();
    let code = u8::from(Field::Where);
    let fields = body.split_inclusive(|byte| *byte == 0);
    fields.filter(|field| field.len() > 1 && field[0] != code).for_each(|field| out.put_slice(field));
    out.put_u8(code);
    put_text(&mut out, context);
    out.put_u8(0);
    out.freeze()
}
