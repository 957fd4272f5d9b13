//! DECLARE, FETCH, MOVE and CLOSE.
//!
//! The query of a cursor is routed like any other. Where its rows would come from, PostgreSQL gets the DECLARE instead.
//! If those are several shards, the router reads one cursor after the other.

use pg_query::NodeEnum;
use pg_query::protobuf::{FetchDirection, FetchStmt, Token};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::{Action, Outline, read_part};

use crate::session::execute::output::{Declaration, Output};
use crate::session::execute::request::prepared::Prepared;
use crate::session::execute::request::response::{
    Describe, Request, Until, put_columns, relay, rows_of, without_position,
};
use crate::session::execute::request::{Execution, Requester};
use crate::session::execute::routing::Executor;
use crate::session::execute::routing::introspect::reads_catalog;
use crate::session::filter::Filter;
use crate::session::transaction::Kind;
use crate::session::transaction::cursors::Cursor;
use crate::shards::connection::Result;

/// Options of DECLARE in the syntax tree.
const BINARY: i32 = 0x01;
const SCROLL: i32 = 0x02;
const HOLD: i32 = 0x20;

impl Executor<'_> {
    /// `is_portal`: a portal of the protocol already has the cursor's name.
    pub(crate) async fn declare(&mut self, execution: Execution<'_>, is_portal: bool) -> Result<String> {
        let NodeEnum::DeclareCursorStmt(declare) = &execution.statement.node else {
            return Ok(String::new());
        };
        let name = &declare.portalname;
        let options = declare.options;
        let types = self.requester.describe_to_client(execution).await?.parameters.clone();

        if options & HOLD == 0
            && (!self.requester.transaction.is_open() || self.requester.transaction.is_pipeline())
        {
            let why = "DECLARE CURSOR can only be used in transaction blocks";
            return Err(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, why).into());
        }
        if self.requester.transaction.cursors.has(name) || is_portal {
            return Err(SqlError::new(
                SqlState::DUPLICATE_CURSOR,
                format!("cursor \"{name}\" already exists"),
            )
            .into());
        }
        if self.requester.transaction.cursors.is_full() {
            let error = SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "too many cursors");
            return Err(error.hint("Close unused cursors.").into());
        }

        let (start, query) = Outline::of(&execution.statement.text).split_after(Token::For).unzip();
        let prepared = Prepared::new(Some(read_part(query)?), types, false);
        let Some(statement) = prepared.statement.as_ref().filter(|query| query.action == Action::Query)
        else {
            return Err(SqlError::unsupported("a cursor cannot have this statement", "Use SELECT.").into());
        };
        let (catalog, _) = self.requester.plan(&prepared, statement).await?;
        self.requester.transaction.begin(Kind::Statement);

        let timed = statement.scan.timed || catalog.timed;
        let reads_catalog = reads_catalog(&mut self.requester, statement).await?;
        let cursor = Cursor {
            name: name.clone(),
            binary: options & BINARY != 0,
            scroll: options & SCROLL != 0,
            hold: options & HOLD != 0,
            timed,
            reads_catalog,
            number: Some(self.requester.transaction.savepoints_made()),
            ..Cursor::default()
        };

        let start = format!("{} ", start.unwrap_or_default());
        self.output = Output::Cursor(Box::new(Declaration { start, cursor }));
        let inner = Execution::inner(&prepared, statement, execution.bind);
        let opened = Box::pin(self.query(inner)).await.map_err(without_position);
        if let Output::Cursor(declaration) = std::mem::take(&mut self.output)
            && opened.is_ok()
        {
            self.requester.transaction.cursors.insert(name.clone(), declaration.cursor);
        }
        opened
    }
}

pub(crate) async fn fetch_cursor(requester: &mut Requester<'_>, execution: Execution<'_>) -> Result<String> {
    let Execution { statement, bind, mut describe, .. } = execution;
    let NodeEnum::FetchStmt(fetch) = &statement.node else { return Ok(String::new()) };
    let mut cursor = requester.cursor(&fetch.portalname);
    let verb = if fetch.ismove { "MOVE" } else { "FETCH" };
    // The shards get the extended protocol, in which BINARY has no effect.
    let is_binary = cursor.binary && describe == Describe::RowsOnly;
    let bind = &if is_binary { bind.with_results(vec![1]) } else { bind.clone() };
    if let [shard] = cursor.shards[..] {
        let request = Request { number: None, sql: &statement.text, types: &[], bind };
        return fetch_at(requester, &cursor, shard, request, describe).await;
    }

    check_forward(fetch, &cursor)?;
    requester.transaction.cursors.insert(fetch.portalname.clone(), Cursor { failed: true, ..cursor.clone() });
    let wanted = fetch.how_many.unsigned_abs();
    let mut count = 0;
    loop {
        // A count in SQL has 32 bits.
        let rest = if fetch.how_many == i64::MAX { "ALL".into() } else { (wanted - count).to_string() };
        let sql = format!("{verb} FORWARD {rest} FROM {}", escape_identifier(&fetch.portalname));
        let request = Request { number: None, sql: &sql, types: &[], bind };
        count +=
            rows_of(&fetch_at(requester, &cursor, cursor.shards[cursor.position], request, describe).await?);

        if count == wanted || cursor.position + 1 == cursor.shards.len() {
            requester.transaction.cursors.insert(fetch.portalname.clone(), cursor);
            return Ok(format!("{verb} {count}"));
        }
        cursor.position += 1;
        describe = Describe::Nothing;
    }
}

async fn fetch_at(
    requester: &mut Requester<'_>,
    cursor: &Cursor,
    shard: u16,
    request: Request<'_>,
    describe: Describe,
) -> Result<String> {
    let connection = requester.cursor_connection(cursor, shard).await?;
    let catalog = requester.catalog().await?;
    let oids = requester.send(&catalog, connection, request).await?;
    let instance = requester.transaction.connections.get(connection)?;

    if cursor.reads_catalog {
        requester.client.begin_filter(Filter::Definitions);
    }
    let tag = relay(Until::EndOfResponse, requester.client, instance, &oids, None, describe).await;
    requester.client.end_filter();
    let tag = tag?;
    requester.transaction.share_settings_of_code(requester.client, connection).await?;
    Ok(tag)
}

/// A cursor is also a portal of the protocol.
pub(crate) async fn describe_cursor(requester: &mut Requester<'_>, name: &str) -> Result<()> {
    requester.transaction.check_usable()?;
    let description = requester.describe_fetch(name, &format!("FETCH {}", escape_identifier(name))).await?;
    let format = u16::from(requester.cursor(name).binary);
    Ok(put_columns(&mut requester.client.out, description.rows.as_ref(), &[format])?)
}

pub(crate) async fn close_all(requester: &mut Requester<'_>) -> Result<String> {
    for name in requester.transaction.cursors.names() {
        close_cursor(requester, &name).await?;
    }
    Ok("CLOSE CURSOR ALL".into())
}

pub(crate) async fn close_cursor(requester: &mut Requester<'_>, name: &str) -> Result<()> {
    let cursor = requester.cursor(name);
    let mut closed = Ok(());
    requester.transaction.cursors.remove(name);
    for shard in cursor.shards {
        let connection = requester.cursor_connection(&Cursor::default(), shard).await?;
        let sql = format!("CLOSE {}", escape_identifier(name));
        closed = closed.and(requester.instance(connection)?.query(&sql).await.map(drop));
    }
    closed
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
