//! Relays a logical replication connection to the primary of one shard.

mod command;
mod replicas;
mod slots;
mod sql;

use std::time::Instant;

use bytes::{BufMut, BytesMut};
use quartet_pgwire::{Backend, Frame, Frontend, Reader, SqlError, SqlState, TransactionStatus, code_of};

use super::client::{Client, FLUSH_BYTES};
use super::context::Context;
use crate::shards::connection::{Credentials, QueryError, Result, ServerConnection};
use crate::shards::rights;
use slots::{Admission, Request};
use sql::LastQuery;

/// The startup parameter `replication`, unless it is turned off.
pub(super) fn mode(login: &Credentials) -> Option<&str> {
    let (_, value) = login.options.iter().find(|(name, _)| name == "replication")?;
    Some(value.as_str()).filter(|value| !matches!(*value, "false" | "off" | "no" | "0"))
}

/// Serves an authenticated client until one side closes the connection.
pub(super) async fn serve(
    context: &Context,
    client: &mut Client,
    mut primary: ServerConnection,
) -> Result<()> {
    client.report(&primary.parameters);
    Backend::KeyData.write_with(&mut client.out, |out| {
        out.put_u32(context.handle.key.0);
        out.put_u32(context.handle.key.1);
    });
    write_ready(&mut client.out);

    let mut request = BytesMut::new();
    let mut relay = Relay::default();
    let topology = &context.router.shards.topology;
    let shard = primary.target.shard;
    loop {
        client.flush().await?;
        tokio::select! {
            frame = client.receive() => {
                let frame = frame.map_err(QueryError::Client)?;
                let Some(frame) = frame.filter(|frame| frame.tag != Frontend::Terminate) else { return Ok(()) };
                if frame.tag == Frontend::Query
                    && let Some(refusal) = relay.admit(context, &mut primary, &Reader::new(frame.body.clone()).text()?).await?
                {
                    refusal.write(&mut client.out);
                    write_ready(&mut client.out);
                    continue;
                }
                frame.write(&mut request);
                primary.write(&request.split()).await?;
            }
            frame = primary.next() => {
                let mut begins_rows = relay.pass_on(&frame?, &mut client.out);
                while client.out.len() < FLUSH_BYTES && let Some(frame) = primary.incoming.buffered()? {
                    begins_rows |= relay.pass_on(&frame, &mut client.out);
                }
                if begins_rows {
                    // After an error, the client must not get these rows.
                    let held = client.out.split();
                    replicas::until_caught_up(&context.router.shards, &primary.target).await?;
                    client.out.unsplit(held);
                }
                if !primary.is_still_primary().await {
                    client.out.clear();
                    return Err(primary_replaced().into());
                }
            }
            () = topology.until_streams_are_kept(shard), if relay.is_streaming && relay.must_start_again => {
                let why = "terminating connection due to administrator command";
                let hint = "Connect again. The replication slot is then protected against failovers.";
                return Err(SqlError::fatal(SqlState::ADMIN_SHUTDOWN, why).hint(hint).into());
            }
        }
    }
}

fn write_ready(out: &mut BytesMut) {
    Backend::ReadyForQuery.write_with(out, |out| out.put_u8(TransactionStatus::Idle.into()));
}

fn primary_replaced() -> SqlError {
    SqlError::new(SqlState::CONNECTION_FAILURE, "the instance is no longer the primary")
}

#[derive(Default)]
struct Relay {
    /// The number of queries that the primary has not answered completely.
    unanswered: usize,
    last: LastQuery,
    is_in_transaction: bool,
    is_streaming: bool,
    /// See [`Admission::UntilKept`].
    must_start_again: bool,
}

impl Relay {
    /// None if the query may be sent to the primary. Otherwise the answer to it. An error ends the connection.
    async fn admit(
        &mut self,
        context: &Context,
        primary: &mut ServerConnection,
        text: &str,
    ) -> Result<Option<SqlError>> {
        let is_idle = self.unanswered == 0;
        if let Some((name, command)) = command::parse(text)? {
            let request = Request { database: &context.database, name: &name, command, is_idle };
            match slots::admit(&context.router, primary, &request).await? {
                // If the connection closed too, `pg_recvlogical` would show only that.
                Admission::Refused if is_idle && !self.is_in_transaction => {
                    return Ok(Some(slots::gap(&name)));
                }
                Admission::Refused => return Err(slots::gap(&name).into()),
                admission => self.must_start_again = admission == Admission::UntilKept,
            }
        }
        self.last.prepare(primary, text, is_idle).await?;
        self.unanswered += 1;
        Ok(None)
    }

    /// Returns true if the frame begins the result of a query that reads a table. The query has its snapshot by then.
    fn pass_on(&mut self, frame: &Frame<Backend>, out: &mut BytesMut) -> bool {
        if frame.tag == Backend::ReadyForQuery {
            self.unanswered = self.unanswered.saturating_sub(1);
            self.is_in_transaction = frame.body.first() != Some(&TransactionStatus::Idle.into());
            self.is_streaming = false;
        }
        self.is_streaming |= frame.tag == Backend::CopyBothResponse;
        match &self.last.advice {
            Some(advice) if frame.tag == Backend::ErrorResponse && code_of(&frame.body) == advice.code => {
                advice.write(out);
            }
            _ => frame.write(out),
        }
        self.last.reads_table && matches!(frame.tag, Backend::RowDescription | Backend::CopyOutResponse)
    }
}

/// Checks that the client may read a change stream, and connects to the primary.
pub(super) async fn connect(context: &Context) -> Result<ServerConnection> {
    let shards = &context.router.shards;
    let mut login = context.credentials.clone();
    if !shards.users.access(&login.user)?.is_some_and(|rights| rights.replication) {
        return Err(SqlError::new(
            SqlState::INSUFFICIENT_PRIVILEGE,
            "permission denied to start replication",
        )
        .hint("Set replication: true for this user in spec.users.")
        .into());
    }
    if mode(&login) != Some("database") {
        return Err(command::not_logical().into());
    }
    let shard = context.direct.or((shards.count() == 1).then_some(0)).ok_or_else(|| {
        SqlError::unsupported(
            "each shard has a change stream of its own",
            "Connect to the Services NAME-shard-0, NAME-shard-1 and so on.",
        )
    })?;

    // With the name of a replica, a consumer would confirm synchronous commits. The timeout of replicas is too short.
    let own =
        [("application_name", "change stream"), ("wal_sender_timeout", "1min"), ("row_security", "off")];
    login.options.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let target =
        shards.topology.wait_for_primary(shard, Instant::now() + shards.topology.primary_timeout).await?;
    let mut primary = rights::connect(shards, &target, &login).await?;

    // A move closes a database with this limit, which PostgreSQL does not apply to replication.
    let limit = "SET LOCAL search_path = pg_catalog, pg_temp; SELECT datconnlimit FROM pg_database WHERE datname = current_database()";
    if primary.value(limit).await? == "0" {
        return Err(
            SqlError::new(SqlState::CANNOT_CONNECT_NOW, "the database is being created or moved").into()
        );
    }
    Ok(primary)
}
