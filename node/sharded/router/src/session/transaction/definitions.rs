//! The catalog of a transaction with DDL, which no other session sees.
//!
//! With several shards, each command is checked with the catalog after it. One shard has no guards, so its catalog is read
//! only when a statement needs it.

use std::sync::Arc;

use quartet_plan::Statement;
use quartet_plan::catalog::{Catalog, Oids, Placements};

use super::Transaction;
use crate::schema::guard::{Bookmarked, Reading};
use crate::session::connections::ConnectionKey;
use crate::shards::connection::Result;

/// A savepoint keeps a copy.
#[derive(Clone, Default)]
pub(super) struct Definitions {
    /// `None` if the only shard has run DDL since it was read.
    pub(super) catalog: Option<Arc<Catalog>>,
    /// In the place of a missing `catalog`: the last one, while all DDL since [avoids](Statement::avoids_session_code) code
    /// that concerns the session.
    outdated: Option<Arc<Catalog>>,
    /// [`Catalogs::changes`](crate::schema::catalogs::Catalogs::changes) when that catalog was current.
    known_changes: u64,
    /// The last snapshot of each shard, if the transaction has read any.
    shards: Vec<Arc<Bookmarked>>,
}

impl Transaction {
    pub(crate) fn has_definitions(&self) -> bool {
        self.definitions().is_some()
    }

    /// With several shards, for the checks of DDL. It may lack the shards' OIDs.
    pub(crate) fn last_catalog(&self) -> Option<Arc<Catalog>> {
        self.definitions()?.catalog.clone()
    }

    /// The transaction's own catalog, if the DDL of other transactions matters for it and can become visible.
    pub(crate) fn changeable_catalog(&self) -> Option<&Catalog> {
        let catalog = self.definitions()?.catalog.as_deref()?;
        (catalog.schema.shards > 1 && !self.has_snapshot()).then_some(catalog)
    }

    /// For a statement of a transaction that [has definitions](Self::has_definitions).
    pub(crate) async fn uncommitted_catalog(&mut self) -> Result<Arc<Catalog>> {
        let catalog = if let Some(catalog) = self.last_catalog() {
            catalog
        } else {
            let readings = self.read_definitions().await?;
            let catalog = Catalog::new(readings[0].whole.snapshot.clone(), Placements::new(), 1);
            self.note_definition(catalog, readings)
        };

        let shards = self.definitions().into_iter().flat_map(|definitions| &definitions.shards);
        for (own, place) in shards.zip(&*catalog.oids).skip(1) {
            place.get_or_init(|| Arc::new(Oids::new(&catalog.snapshot, &own.snapshot)));
        }
        Ok(catalog)
    }

    /// Only the transaction's own connections show both its definitions and those that others have committed.
    pub(crate) async fn read_definitions(&mut self) -> Result<Vec<Reading>> {
        let earlier = self.earlier_snapshots().await?;
        let connections: Vec<_> =
            (0..self.context.router.shards.count()).map(ConnectionKey::primary).collect();
        for connection in &connections {
            // `several` leaves out a connection that is lost.
            self.connections.get(*connection)?;
        }
        Reading::of_all(&mut self.connections.several(&connections), &earlier).await
    }

    /// Those from which the next reading continues.
    pub(crate) async fn earlier_snapshots(&self) -> Result<Vec<Arc<Bookmarked>>> {
        match self.definitions().filter(|definitions| !definitions.shards.is_empty()) {
            Some(definitions) => Ok(definitions.shards.clone()),
            None => Box::pin(self.context.router.catalogs.bookmarked(&self.context.database)).await,
        }
    }

    pub(crate) fn note_definition(&mut self, after: Catalog, readings: Vec<Reading>) -> Arc<Catalog> {
        let catalog = Arc::new(after);
        if let Some(open) = &mut self.open {
            let shards = readings.into_iter().map(|reading| reading.whole).collect();
            let known_changes = self.context.router.catalogs.changes();
            open.definitions =
                Some(Definitions { catalog: Some(catalog.clone()), outdated: None, known_changes, shards });
        }
        catalog
    }

    /// With one shard, after a statement or a batch: any code may have run DDL.
    pub(crate) async fn follow_definitions(&mut self, statement: Option<&Statement>) {
        if self.is_single_statement() || !self.take_defined() {
            return;
        }
        let catalogs = &self.context.router.catalogs;
        let Some(open) = self.open.as_mut().filter(|open| !open.participants.is_empty()) else {
            return Box::pin(catalogs.finish_change(&self.context.database)).await;
        };

        let definitions = open.definitions.get_or_insert_with(|| Definitions {
            known_changes: catalogs.changes(),
            outdated: catalogs.cached(&self.context.database),
            ..Definitions::default()
        });
        let last = definitions.catalog.take().or(definitions.outdated.take());
        let still_applies =
            |last: &Arc<Catalog>| statement.is_some_and(|ddl| ddl.avoids_session_code(&last.schema));
        definitions.outdated = last.filter(still_applies);
    }

    /// With one shard: whether a command is known to leave the session as it is, without reading the catalog again.
    pub(crate) fn needs_no_catalog_for(&self, command: &Statement) -> bool {
        let Some(Definitions { outdated: Some(catalog), known_changes, .. }) = self.definitions() else {
            return false;
        };
        // Another transaction may have committed a function.
        *known_changes == self.context.router.catalogs.changes()
            && command.avoids_session_code(&catalog.schema)
    }

    /// A connection discards its plans when this number changes. From its first DDL on, a transaction has its own, so it
    /// gets no plans of other sessions. It keeps those that it makes, as on one server: ours take longer than the DDL.
    pub(crate) fn plans_epoch(&mut self, catalog: &Catalog) -> u64 {
        match self.open.as_mut().filter(|open| open.definitions.is_some()) {
            Some(open) => *open.plans_epoch.get_or_insert_with(|| uuid::Uuid::new_v4().as_u64_pair().1),
            None => catalog.snapshot.fingerprint,
        }
    }

    pub(super) fn take_defined(&mut self) -> bool {
        self.connections.all().any(|instance| std::mem::take(&mut instance.has_defined))
    }

    fn definitions(&self) -> Option<&Definitions> {
        self.open.as_ref()?.definitions.as_ref()
    }
}
