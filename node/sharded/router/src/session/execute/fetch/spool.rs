//! Moves rows from queries of some shards to a statement of others. The router holds only a few megabytes of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Bytes, BytesMut};
use postgres_protocol::message::frontend;
use quartet_pgwire::{Backend, Bind, Delivery, Reader, SqlError, Type};
use quartet_plan::catalog::Catalog;
use quartet_plan::{Carrier, Stored, WEIGHT_BYTES};

use super::arrays::Array;
use super::{Filled, not_rewritable};
use crate::session::connections::ConnectionKey;
use crate::session::execute::request::Requester;
use crate::session::execute::request::response::Request;
use crate::shards::connection::{Result, ServerConnection};

/// More rows are stored on the shards that will read them.
pub(crate) const HELD_BYTES_MAX: usize = 4 << 20;
/// What all shards together send for one request: 8 MiB, besides one long row each.
pub(crate) const REQUESTED_ROWS: usize = (8 << 20) / WEIGHT_BYTES;

/// The rows of one source on their way.
pub(crate) struct Spool {
    arrays: Vec<(Carrier, Array)>,
    pub(crate) stored: Stored,
    pub(crate) held_bytes: usize,
    /// The cursors of its batches. They are closed after this was dropped.
    cursors: Vec<Arc<str>>,
}

impl Spool {
    pub(crate) fn new(carriers: &[Carrier]) -> Self {
        let element = |carrier: &Carrier| match carrier {
            Carrier::Rows(_) => Type::RECORD.oid(),
            Carrier::Column { element, .. } => *element,
        };
        let arrays = carriers.iter().map(|it| (it.clone(), Array::new(element(it)))).collect();
        Self {
            arrays,
            stored: Stored { id: new_id(), ..Stored::default() },
            held_bytes: 0,
            cursors: Vec::new(),
        }
    }

    /// `row` is a record in the binary format.
    pub(crate) fn push(&mut self, row: Bytes) -> Result<(), SqlError> {
        self.held_bytes += row.len();
        self.stored.rows += 1;
        if let [(Carrier::Rows(_), array)] = &mut self.arrays[..] {
            array.push(Some(&row));
            return Ok(());
        }
        // The number of its fields, and each with its type.
        let mut fields = Reader::new(row);
        fields.u32()?;
        for (_, array) in &mut self.arrays {
            fields.u32()?;
            array.push(fields.value()?.as_ref());
        }
        Ok(())
    }

    /// Copies of the rows that it holds, with their types.
    pub(crate) fn parameters(&self) -> Vec<(u32, Bytes)> {
        self.arrays.iter().map(|(carrier, array)| (parameter(carrier).0, array.clone().take())).collect()
    }

    /// Frees the rows that it holds.
    pub(crate) fn discard(&mut self) {
        self.arrays.clear();
        self.held_bytes = 0;
    }

    /// Adds its parameters to a statement.
    pub(crate) fn fill(mut self, filled: &mut Filled) {
        filled.add(self.arrays.iter_mut().map(|(carrier, array)| (parameter(carrier).0, Some(array.take()))));
        filled.cursors.append(&mut self.cursors);
        filled.rows.push(self.stored.rows);
    }

    /// Gives the rows that the spool holds to the `readers`, as one batch.
    pub(crate) async fn store(
        &mut self,
        requester: &mut Requester<'_>,
        catalog: &Catalog,
        readers: &[ConnectionKey],
    ) -> Result<()> {
        if std::mem::take(&mut self.held_bytes) == 0 {
            return Ok(());
        }
        self.stored.batches += 1;

        for (at, (carrier, array)) in self.arrays.iter_mut().enumerate() {
            let cursor: Arc<str> = format!("{}{}", self.stored.prefix(at), self.stored.batches).into();
            let ((oid, value), rows) =
                (parameter(carrier), in_portal(Bind::default().and(vec![Some(array.take())])));
            let (select, source) = (format!("SELECT {value}"), rows.server_portal());
            let declare =
                format!("DECLARE {cursor} SCROLL CURSOR FOR SELECT * FROM quartet.keep({value}, '{source}')");
            let request = Request { number: None, sql: &select, types: &[oid], bind: &rows };
            for reader in readers {
                let oids = requester.context.oids(catalog, reader.shard).await?;
                let instance = requester.transaction.connections.get(*reader)?;
                instance.close_portal_after(&cursor);
                request.send(instance, &oids).await?;
                Request { sql: &declare, bind: &Bind::default().and(vec![None]), ..request }
                    .send(instance, &oids)
                    .await?;
                instance.query(&format!("MOVE ALL {cursor}; CLOSE {source}")).await?;
            }
            self.cursors.push(cursor);
        }
        Ok(())
    }
}

/// The type of an array, or 0 if PostgreSQL infers it, and an expression for it.
fn parameter(carrier: &Carrier) -> (u32, String) {
    match carrier {
        Carrier::Rows(path) => (0, format!("$1::{path}[]")),
        Carrier::Column { array, .. } => (*array, "$1".into()),
    }
}

fn new_id() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed)
}

/// Makes the request use a new portal that outlasts other statements.
pub(crate) fn in_portal(mut bind: Bind) -> Bind {
    bind.delivery = Delivery::Portal(format!("quartet_rows_{}", new_id()).into());
    bind
}

/// Asks for the next rows of a query.
pub(crate) async fn request_rows(instance: &mut ServerConnection, portal: &str, rows: usize) -> Result<()> {
    let mut out = BytesMut::new();
    frontend::execute(portal, i32::try_from(rows).unwrap_or(1), &mut out)?;
    frontend::sync(&mut out);
    Ok(instance.send(&out).await?)
}

/// Passes on the label and the content of each requested row. Returns whether there are more.
pub(crate) async fn read_rows(
    notices: &mut BytesMut,
    instance: &mut ServerConnection,
    portal: &str,
    mut add: impl FnMut(Option<Bytes>, Bytes) -> Result<(), SqlError>,
) -> Result<bool> {
    let mut has_more = false;
    while let Some(frame) = instance.next_message().await.map_err(not_rewritable)? {
        match frame.tag {
            Backend::DataRow => {
                let mut body = Reader::new(frame.body);
                body.u16()?;
                if let (label, Some(row)) = (body.value()?, body.value()?) {
                    add(label, row)?;
                }
            }
            Backend::NoticeResponse => frame.write(notices),
            Backend::PortalSuspended => has_more = true,
            _ => {}
        }
    }
    if !has_more {
        instance.close_portal_after(&portal.into());
    }
    Ok(has_more)
}
