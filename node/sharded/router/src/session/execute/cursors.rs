//! DECLARE, FETCH, MOVE and CLOSE.
//!
//! The query of a cursor is routed like any other. Where its rows would come from, PostgreSQL gets the DECLARE instead.
//! If those are several shards, the router reads one cursor after the other.

use futures::future::join_all;
use pg_query::NodeEnum;
use pg_query::protobuf::{FetchDirection, FetchStmt, Token};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::catalog::Catalog;
use quartet_plan::{Action, Outline, read_part};

use super::prepared::{Description, Prepared};
use super::response::{Describe, Request, put_columns, relay, rows_of, without_position};
use super::together::Spread;
use super::{Execution, Executor};
use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::filter::Filter;
use crate::session::transaction::Kind;
use crate::session::transaction::cursors::Cursor;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::QueryError;

/// Options of DECLARE in the syntax tree.
const BINARY: i32 = 0x01;
const SCROLL: i32 = 0x02;
const HOLD: i32 = 0x20;

impl Executor<'_> {
    /// `is_portal`: a portal of the protocol already has the cursor's name.
    pub(in crate::session) async fn declare(
        &mut self,
        execution: Execution<'_>,
        is_portal: bool,
    ) -> Result<String, QueryError> {
        let NodeEnum::DeclareCursorStmt(declare) = &execution.statement.node else {
            return Ok(String::new());
        };
        let name = &declare.portalname;
        let options = declare.options;
        let types = self.describe_to_client(execution).await?.parameters.clone();

        if options & HOLD == 0 && (!self.transaction.is_open() || self.transaction.is_pipeline()) {
            let why = "DECLARE CURSOR can only be used in transaction blocks";
            return Err(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, why).into());
        }
        if self.transaction.cursors.has(name) || is_portal {
            return Err(SqlError::new(
                SqlState::DUPLICATE_CURSOR,
                format!("cursor \"{name}\" already exists"),
            )
            .into());
        }
        if self.transaction.cursors.is_full() {
            let error = SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "too many cursors");
            return Err(error.hint("Close unused cursors.").into());
        }

        let (start, query) = Outline::of(&execution.statement.text).split_after(Token::For).unzip();
        let prepared = Prepared::new(Some(read_part(query)?), types, false);
        let Some(statement) = prepared.statement.as_ref().filter(|query| query.action == Action::Query)
        else {
            return Err(SqlError::unsupported("a cursor cannot have this statement", "Use SELECT.").into());
        };
        let (catalog, _) = self.plan(&prepared, statement).await?;
        self.transaction.begin(Kind::Statement);

        let timed = statement.scan.timed || catalog.timed;
        let reads_catalog = self.reads_catalog(statement).await?;
        let cursor = Cursor {
            name: name.clone(),
            binary: options & BINARY != 0,
            scroll: options & SCROLL != 0,
            hold: options & HOLD != 0,
            timed,
            reads_catalog,
            number: Some(self.transaction.savepoints_made()),
            ..Cursor::default()
        };

        self.opening = Some((format!("{} ", start.unwrap_or_default()), cursor));
        let inner = Execution { prepared: &prepared, statement, describe: Describe::Nothing, ..execution };
        let opened = Box::pin(self.query(inner)).await.map_err(without_position);
        let cursor = self.opening.take().filter(|_| opened.is_ok());
        if let Some((_, cursor)) = cursor {
            self.transaction.cursors.insert(name.clone(), cursor);
        }
        opened
    }

    /// Declares the cursor for this query on each connection. Their snapshots contain the same commits.
    pub(super) async fn open_cursor(
        &mut self,
        catalog: &Catalog,
        query: Request<'_>,
        connections: &[ConnectionKey],
    ) -> Result<String, QueryError> {
        let Some((start, cursor)) = &mut self.opening else { return Ok(String::new()) };
        cursor.shards = connections.iter().map(|connection| connection.shard).collect();
        let sql = format!("{start}{}", query.sql);
        let request = Request { number: None, sql: &sql, ..query };

        // DECLARE plans its query only when it runs, and must not wait for a lock then if the gate is closed.
        let bind = query.bind.with_results(Vec::new());
        let locking =
            if connections.len() > 1 { Request { number: None, bind: &bind, ..query } } else { request };
        let router = self.context.router.clone();
        let requests = vec![locking; connections.len()];
        let (gate, oids) =
            self.bind_and_close_gate(&router, Spread::new(catalog, &requests, connections)).await?;
        // Only a cursor on one shard has its check here, and it needs no gate.
        self.stop_if_outdated()?;

        let mut instances = self.transaction.connections.several(connections);
        let opens = instances.iter_mut().zip(&oids).map(async |(instance, oids)| {
            if connections.len() > 1 {
                request.send(instance, oids, false).await?;
            } else {
                Request::execute(instance).await?;
            }
            instance.rows().await.map(drop)
        });
        let opened = join_all(opens.collect::<Vec<_>>()).await;
        gate.open().await?;
        opened.into_iter().collect::<Result<(), _>>()?;
        Ok("DECLARE CURSOR".into())
    }

    /// Opens a cursor WITH HOLD that reads stored rows. Those end with the transaction, so its result is computed at
    /// once.
    pub(super) async fn open_computed_cursor(
        &mut self,
        catalog: &Catalog,
        query: Request<'_>,
        home: ConnectionKey,
    ) -> Result<String, QueryError> {
        let Some((start, cursor)) = &mut self.opening else { return Ok(String::new()) };
        let name = escape_identifier(&cursor.name);
        *start = format!("DECLARE {name} SCROLL CURSOR WITH HOLD FOR ");
        let sql = &format!("WITH quartet_held AS MATERIALIZED ({}\n) TABLE quartet_held", query.sql);
        let tag = self.open_cursor(catalog, Request { sql, ..query }, &[home]).await?;
        self.transaction
            .connections
            .get(home)?
            .query(&format!("MOVE ALL {name}; MOVE ABSOLUTE 0 {name}"))
            .await?;
        Ok(tag)
    }

    /// A cursor that the router does not know may come from a function.
    fn cursor(&self, name: &str) -> Cursor {
        let unknown = || Cursor { shards: vec![self.context.home()], ..Cursor::default() };
        self.transaction.cursors.get(name).cloned().unwrap_or_else(unknown)
    }

    async fn cursor_connection(&mut self, cursor: &Cursor, shard: u16) -> Result<ConnectionKey, QueryError> {
        Ok(self
            .transaction
            .enter(&[shard], RunOn::Primary, Needs { snapshot: false, time: cursor.timed })
            .await?[0])
    }

    pub(in crate::session) async fn fetch_cursor(
        &mut self,
        execution: Execution<'_>,
    ) -> Result<String, QueryError> {
        let Execution { statement, bind, mut describe, .. } = execution;
        let NodeEnum::FetchStmt(fetch) = &statement.node else { return Ok(String::new()) };
        let mut cursor = self.cursor(&fetch.portalname);
        let verb = if fetch.ismove { "MOVE" } else { "FETCH" };
        // The shards get the extended protocol, in which BINARY has no effect.
        let is_binary = cursor.binary && describe == Describe::RowsOnly;
        let bind = &if is_binary { bind.with_results(vec![1]) } else { bind.clone() };
        if let [shard] = cursor.shards[..] {
            let request = Request { number: None, sql: &statement.text, types: &[], bind };
            return self.fetch_at(&cursor, shard, request, describe).await;
        }

        check_forward(fetch, &cursor)?;
        self.transaction.cursors.insert(fetch.portalname.clone(), Cursor { failed: true, ..cursor.clone() });
        let wanted = fetch.how_many.unsigned_abs();
        let mut count = 0;
        loop {
            // A count in SQL has 32 bits.
            let rest = if fetch.how_many == i64::MAX { "ALL".into() } else { (wanted - count).to_string() };
            let sql = format!("{verb} FORWARD {rest} FROM {}", escape_identifier(&fetch.portalname));
            let request = Request { number: None, sql: &sql, types: &[], bind };
            count +=
                rows_of(&self.fetch_at(&cursor, cursor.shards[cursor.position], request, describe).await?);

            if count == wanted || cursor.position + 1 == cursor.shards.len() {
                self.transaction.cursors.insert(fetch.portalname.clone(), cursor);
                return Ok(format!("{verb} {count}"));
            }
            cursor.position += 1;
            describe = Describe::Nothing;
        }
    }

    async fn fetch_at(
        &mut self,
        cursor: &Cursor,
        shard: u16,
        request: Request<'_>,
        describe: Describe,
    ) -> Result<String, QueryError> {
        let connection = self.cursor_connection(cursor, shard).await?;
        let catalog = self.catalog().await?;
        let oids = self.context.oids(&catalog, connection.shard).await?;
        let instance = self.transaction.connections.get(connection)?;
        request.send(instance, &oids, false).await?;

        if cursor.reads_catalog {
            self.client.begin_filter(Filter::Definitions);
        }
        let tag = relay(self.client, instance, &oids, None, describe).await;
        self.client.end_filter();
        let tag = tag?;
        self.transaction.share_settings_of_code(self.client, connection).await?;
        Ok(tag)
    }

    pub(super) async fn describe_fetch(&mut self, name: &str, sql: &str) -> Result<Description, QueryError> {
        let cursor = self.cursor(name);
        let catalog = self.catalog().await?;
        let connection = self.cursor_connection(&cursor, cursor.shards[cursor.position]).await?;
        self.ask_at(connection, sql, &[], &catalog).await
    }

    /// A cursor is also a portal of the protocol.
    pub(in crate::session) async fn describe_cursor(&mut self, name: &str) -> Result<(), QueryError> {
        self.transaction.check_usable()?;
        let description = self.describe_fetch(name, &format!("FETCH {}", escape_identifier(name))).await?;
        let format = u16::from(self.cursor(name).binary);
        Ok(put_columns(&mut self.client.out, description.rows.as_ref(), &[format])?)
    }

    pub(in crate::session) async fn close_all(&mut self) -> Result<String, QueryError> {
        for name in self.transaction.cursors.names() {
            self.close_cursor(&name).await?;
        }
        Ok("CLOSE CURSOR ALL".into())
    }

    pub(in crate::session) async fn close_cursor(&mut self, name: &str) -> Result<(), QueryError> {
        let cursor = self.cursor(name);
        let mut closed = Ok(());
        self.transaction.cursors.remove(name);
        for shard in cursor.shards {
            let connection = self.cursor_connection(&Cursor::default(), shard).await?;
            let sql = format!("CLOSE {}", escape_identifier(name));
            closed = closed.and(self.transaction.connections.get(connection)?.query(&sql).await.map(drop));
        }
        closed
    }
}

fn check_forward(fetch: &FetchStmt, cursor: &Cursor) -> Result<(), SqlError> {
    if cursor.failed {
        let why = format!("portal \"{}\" cannot be run", fetch.portalname);
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, why));
    }
    if fetch.direction() != FetchDirection::FetchForward || fetch.how_many <= 0 {
        let why = "this cursor reads several shards, and can only fetch the next rows";
        return Err(SqlError::unsupported(why, "Declare it with SCROLL."));
    }
    Ok(())
}
