//! DECLARE, FETCH, MOVE and CLOSE.
//!
//! The query of a cursor is routed like any other. Where its rows would come from, PostgreSQL gets the DECLARE instead.
//! If those are several shards, the router reads one cursor after the other.

use std::collections::HashMap;

use futures::future::join_all;
use pg_query::NodeEnum;
use pg_query::protobuf::{FetchDirection, FetchStmt, Token};
use postgres_protocol::escape::escape_identifier;

use super::Session;
use super::connections::{Access, Connection};
use super::execute::Execution;
use super::filter::Filter;
use super::participants::Needs;
use super::prepared::Description;
use super::response::{Describe, Request, put_columns, relay, rows_of, without_position};
use super::transaction::{Kind, Transaction};
use crate::catalog::Catalog;
use crate::instance::QueryError;
use crate::plan::{Action, Outline, Statement, read_part};
use crate::wire::{SqlError, SqlState};

const CURSORS_MAX: usize = 10_000;
/// Options of DECLARE in the syntax tree.
const BINARY: i32 = 0x01;
const SCROLL: i32 = 0x02;
const HOLD: i32 = 0x20;

#[derive(Default)]
pub(super) struct Cursors {
    open: HashMap<String, Cursor>,
    /// While the query of a DECLARE is routed: the text before the query, and the cursor.
    opening: Option<(String, Cursor)>,
}

#[derive(Clone, Default)]
struct Cursor {
    shards: Vec<u16>,
    /// Those before it have no more rows.
    position: usize,
    options: i32,
    /// It may read the time of the transaction.
    timed: bool,
    /// Its rows may show the guards.
    reads_catalog: bool,
    /// The session's counter when it was declared. `None` after its transaction has committed.
    number: Option<u64>,
    /// A FETCH over several shards has failed, and rows may be lost.
    failed: bool,
}

impl Cursors {
    pub(super) fn is_opening(&self) -> bool {
        self.opening.is_some()
    }

    /// Whether the cursor that is being opened needs all its rows on one shard.
    pub(super) fn must_scroll(&self) -> bool {
        self.opening.as_ref().is_some_and(|(_, cursor)| cursor.options & SCROLL != 0)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.open.contains_key(name)
    }

    pub(super) fn end_transaction(&mut self, committed: bool) {
        self.open
            .retain(|_, cursor| cursor.number.take().is_none() || (committed && cursor.options & HOLD != 0));
    }

    pub(super) fn roll_back_to(&mut self, savepoint: u64) {
        self.open.retain(|_, cursor| cursor.number.is_none_or(|number| number < savepoint));
    }
}

impl Session {
    pub(super) async fn declare(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
        let NodeEnum::DeclareCursorStmt(declare) = &execution.statement.node else {
            return Ok(String::new());
        };
        let (name, options) = (&declare.portalname, declare.options);
        let types = self.describe_to_client(execution).await?.parameters.clone();
        if options & HOLD == 0 && self.transaction.as_ref().is_none_or(Transaction::is_pipeline) {
            let why = "DECLARE CURSOR can only be used in transaction blocks";
            return Err(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, why).into());
        }
        if self.cursors.has(name) || self.portals.contains_key(name) {
            return Err(SqlError::new(
                SqlState::DUPLICATE_CURSOR,
                format!("cursor \"{name}\" already exists"),
            )
            .into());
        }
        if self.cursors.open.len() >= CURSORS_MAX {
            let error = SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "too many cursors");
            return Err(error.hint("Close unused cursors.").into());
        }
        let (start, query) = Outline::of(&execution.statement.text).split_after(Token::For).unzip();
        let prepared = self.prepare(Some(read_part(query)?), types, false);
        let Some(statement) = prepared.statement.as_ref().filter(|it| it.action == Action::Query) else {
            return Err(SqlError::unsupported("a cursor cannot have this statement", "Use SELECT.").into());
        };
        let (catalog, _) = self.plan(&prepared, statement).await?;
        self.begin(Kind::Statement);
        let timed = statement.scan.timed || catalog.timed;
        let reads_catalog = self.reads_catalog(statement).await?;
        let cursor =
            Cursor { options, timed, reads_catalog, number: Some(self.counter), ..Cursor::default() };
        self.cursors.opening = Some((format!("{} ", start.unwrap_or_default()), cursor));
        let inner = Execution { prepared: &prepared, statement, describe: Describe::Nothing, ..execution };
        let opened = Box::pin(self.query(inner)).await.map_err(without_position);
        let cursor = self.cursors.opening.take().filter(|_| opened.is_ok());
        self.cursors.open.extend(cursor.map(|(_, cursor)| (name.clone(), cursor)));
        opened
    }

    /// Declares the cursor for this query on each connection. Their snapshots contain the same commits.
    pub(super) async fn open_cursor(
        &mut self,
        catalog: &Catalog,
        query: Request<'_>,
        connections: &[Connection],
    ) -> Result<String, QueryError> {
        let Some((start, cursor)) = &mut self.cursors.opening else { return Ok(String::new()) };
        cursor.shards = connections.iter().map(|connection| connection.shard).collect();
        let sql = format!("{start}{}", query.sql);
        let request = Request { number: None, sql: &sql, ..query };
        let (router, requests) = (self.router.clone(), vec![request; connections.len()]);
        let (gate, oids) = self.parse_and_close_gate(&router, catalog, &requests, connections).await?;
        let mut instances = self.connections.several(connections);
        let opens = instances.iter_mut().zip(&oids).map(async |(instance, oids)| {
            request.bind(instance, oids).await?;
            Request::execute(instance).await?;
            instance.rows().await.map(drop)
        });
        let opened = join_all(opens.collect::<Vec<_>>()).await;
        gate.open().await?;
        opened.into_iter().collect::<Result<(), _>>()?;
        Ok("DECLARE CURSOR".into())
    }

    /// A cursor that the router does not know may come from a function.
    fn cursor(&self, name: &str) -> Cursor {
        let unknown = || Cursor { shards: vec![self.home()], ..Cursor::default() };
        self.cursors.open.get(name).cloned().unwrap_or_else(unknown)
    }

    async fn cursor_connection(&mut self, cursor: &Cursor, shard: u16) -> Result<Connection, QueryError> {
        Ok(self.enter(&[shard], Access::Write, Needs { snapshot: false, time: cursor.timed }).await?[0])
    }

    pub(super) async fn fetch_cursor(&mut self, execution: Execution<'_>) -> Result<String, QueryError> {
        let Execution { statement, bind, mut describe, .. } = execution;
        let NodeEnum::FetchStmt(fetch) = &statement.node else { return Ok(String::new()) };
        let (mut cursor, verb) =
            (self.cursor(&fetch.portalname), if fetch.ismove { "MOVE" } else { "FETCH" });
        // The shards get the extended protocol, in which BINARY has no effect.
        let is_binary = cursor.options & BINARY != 0 && describe == Describe::RowsOnly;
        let bind = &if is_binary { bind.with_results(vec![1]) } else { bind.clone() };
        if let [shard] = cursor.shards[..] {
            let request = Request { number: None, sql: &statement.text, types: &[], bind };
            return self.fetch_at(&cursor, shard, request, describe).await;
        }
        check_forward(fetch, &cursor)?;
        self.cursors.open.insert(fetch.portalname.clone(), Cursor { failed: true, ..cursor.clone() });
        let (wanted, mut count) = (fetch.how_many.unsigned_abs(), 0);
        loop {
            // A count in SQL has 32 bits.
            let rest = if fetch.how_many == i64::MAX { "ALL".into() } else { (wanted - count).to_string() };
            let sql = format!("{verb} FORWARD {rest} FROM {}", escape_identifier(&fetch.portalname));
            let request = Request { number: None, sql: &sql, types: &[], bind };
            count +=
                rows_of(&self.fetch_at(&cursor, cursor.shards[cursor.position], request, describe).await?);
            if count == wanted || cursor.position + 1 == cursor.shards.len() {
                self.cursors.open.insert(fetch.portalname.clone(), cursor);
                return Ok(format!("{verb} {count}"));
            }
            (cursor.position, describe) = (cursor.position + 1, Describe::Nothing);
        }
    }

    async fn fetch_at(
        &mut self,
        cursor: &Cursor,
        shard: u16,
        request: Request<'_>,
        describe: Describe,
    ) -> Result<String, QueryError> {
        let (connection, catalog) = (self.cursor_connection(cursor, shard).await?, self.catalog().await?);
        let oids = self.oids(&catalog, connection).await?;
        let instance = self.connections.get(connection)?;
        request.send(instance, &oids, false).await?;
        if cursor.reads_catalog {
            self.client.begin_filter(Filter::Definitions);
        }
        let tag = relay(&mut self.client, instance, &oids, None, describe).await;
        self.client.end_filter();
        let tag = tag?;
        self.share_settings_of_code(connection).await?;
        Ok(tag)
    }

    pub(super) async fn describe_fetch(&mut self, name: &str, sql: &str) -> Result<Description, QueryError> {
        let (cursor, catalog) = (self.cursor(name), self.catalog().await?);
        let connection = self.cursor_connection(&cursor, cursor.shards[cursor.position]).await?;
        self.ask_at(connection, sql, &[], &catalog).await
    }

    /// A cursor is also a portal of the protocol.
    pub(super) async fn describe_cursor(&mut self, name: &str) -> Result<(), QueryError> {
        self.check_transaction()?;
        let description = self.describe_fetch(name, &format!("FETCH {}", escape_identifier(name))).await?;
        let format = u16::from(self.cursor(name).options & BINARY != 0);
        Ok(put_columns(&mut self.client.out, description.rows.as_ref(), &[format])?)
    }

    pub(super) async fn close_cursor(&mut self, statement: &Statement) -> Result<String, QueryError> {
        let NodeEnum::ClosePortalStmt(close) = &statement.node else { return Ok(String::new()) };
        if self.portals.remove(&close.portalname).is_none() {
            self.close_on_shards(&close.portalname).await?;
        }
        Ok("CLOSE CURSOR".into())
    }

    pub(super) async fn close_all(&mut self) -> Result<String, QueryError> {
        self.portals.clear();
        for name in self.cursors.open.keys().cloned().collect::<Vec<_>>() {
            self.close_on_shards(&name).await?;
        }
        Ok("CLOSE CURSOR ALL".into())
    }

    async fn close_on_shards(&mut self, name: &str) -> Result<(), QueryError> {
        let (cursor, mut closed) = (self.cursor(name), Ok(()));
        self.cursors.open.remove(name);
        for shard in cursor.shards {
            let connection = self.cursor_connection(&Cursor::default(), shard).await?;
            let sql = format!("CLOSE {}", escape_identifier(name));
            closed = closed.and(self.connections.get(connection)?.query(&sql).await.map(drop));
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
