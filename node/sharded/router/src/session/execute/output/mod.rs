//! What becomes of a statement's result: rows for the client, a cursor, or the plans of EXPLAIN ANALYZE.

pub(crate) mod explain_analyze;
pub(crate) mod parts;

use futures::future::join_all;
use postgres_protocol::escape::escape_identifier;
use quartet_plan::catalog::Catalog;

use self::explain_analyze::Analysis;
use super::request::Requester;
use super::request::consistent_snapshot::Spread;
use super::request::response::Request;
use crate::session::connections::ConnectionKey;
use crate::session::transaction::cursors::Cursor;
use crate::shards::connection::Result;

#[derive(Default)]
pub(crate) enum Output {
    #[default]
    Rows,
    Cursor(Box<Declaration>),
    Analysis(Box<Analysis>),
}

impl Output {
    pub(crate) fn cursor(&self) -> Option<&Cursor> {
        if let Self::Cursor(declaration) = self { Some(&declaration.cursor) } else { None }
    }

    pub(crate) fn is_analysis(&self) -> bool {
        matches!(self, Self::Analysis(_))
    }
}

/// A DECLARE whose query is being routed.
pub(crate) struct Declaration {
    /// The text before the query.
    pub(crate) start: String,
    pub(crate) cursor: Cursor,
}

impl Declaration {
    /// Declares the cursor for this query on each connection. Their snapshots contain the same commits.
    pub(crate) async fn open(
        &mut self,
        requester: &mut Requester<'_>,
        catalog: &Catalog,
        query: Request<'_>,
        connections: &[ConnectionKey],
    ) -> Result<String> {
        let Self { start, cursor } = self;
        cursor.shards = connections.iter().map(|connection| connection.shard).collect();
        let sql = format!("{start}{}", query.sql);
        let request = Request { number: None, sql: &sql, ..query };

        // DECLARE plans its query only when it runs, and must not wait for a lock then if the gate is closed.
        let bind = query.bind.with_results(Vec::new());
        let locking =
            if connections.len() > 1 { Request { number: None, bind: &bind, ..query } } else { request };
        let requests = vec![locking; connections.len()];
        let (gate, oids) =
            requester.bind_and_close_gate(Spread::new(catalog, &requests, connections)).await?;
        // Only a cursor on one shard has its check here, and it needs no gate.
        requester.stop_if_outdated()?;

        let mut instances = requester.transaction.connections.several(connections);
        let opens = instances.iter_mut().zip(&oids).map(async |(instance, oids)| {
            if connections.len() > 1 {
                request.send(instance, oids).await?;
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
    pub(crate) async fn open_computed(
        &mut self,
        requester: &mut Requester<'_>,
        catalog: &Catalog,
        query: Request<'_>,
        home: ConnectionKey,
    ) -> Result<String> {
        let Self { start, cursor } = self;
        let name = escape_identifier(&cursor.name);
        *start = format!("DECLARE {name} SCROLL CURSOR WITH HOLD FOR ");
        let sql = &format!("WITH quartet_held AS MATERIALIZED ({}\n) TABLE quartet_held", query.sql);
        let tag = self.open(requester, catalog, Request { sql, ..query }, &[home]).await?;
        requester.instance(home)?.query(&format!("MOVE ALL {name}; MOVE ABSOLUTE 0 {name}")).await?;
        Ok(tag)
    }
}
