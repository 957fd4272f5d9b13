//! Reads the sources of a statement from the shards. Small ones are read first, and restrict the others.
//!
//! All rows must come from one snapshot. If the transaction has none, one last query reads all sources, also the small ones
//! again. Its rows count only if those have not changed.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use bytes::Bytes;
use quartet_pgwire::{Bind, Delivery, Reader, Type};
use quartet_plan::Schedule;
use quartet_plan::catalog::snapshot::{Part, Use};

use super::spool::{HELD_BYTES_MAX, REQUESTED_ROWS, Spool, in_portal, read_rows, request_rows};
use super::{Fetcher, Fetching, Filled, TableLocks, not_rewritable};
use crate::session::connections::ConnectionKey;
use crate::session::execute::output::Output;
use crate::session::execute::request::consistent_snapshot::Spread;
use crate::session::execute::request::response::Request;
use crate::session::execute::request::{Planned, may_be_avoidable};
use crate::shards::connection::Result;

/// After this many attempts, the sources are read without restrictions.
const ATTEMPTS_MAX: usize = 4;

/// What has arrived of one source.
pub(crate) struct Arrived {
    pub(crate) spool: Spool,
    /// A hash of the rows that does not depend on their order.
    pub(crate) hash: u64,
    /// Its rows have restricted another source.
    pub(crate) is_driver: bool,
    /// `None` until the source is read by a query of its own.
    portal: Option<Portal>,
    /// All its rows as parameters, if it restricts other sources.
    arrays: Vec<(u32, Bytes)>,
}

/// A query that runs on some shards. They close it after this was dropped.
struct Portal {
    bind: Bind,
    /// The connections that may have more rows.
    open: Vec<ConnectionKey>,
}

/// One attempt to read all sources.
struct Reading<'a> {
    fetching: &'a Fetching<'a>,
    schedule: Schedule<'a>,
    arrived: Vec<Arrived>,
}

impl Arrived {
    fn nothing(fetching: &Fetching<'_>, source: usize) -> Self {
        Self {
            spool: Spool::new(&fetching.plan.sources[source].carriers),
            hash: 0,
            is_driver: false,
            portal: None,
            arrays: Vec::new(),
        }
    }
}

impl<'a> Reading<'a> {
    fn new(fetching: &'a Fetching<'a>) -> Self {
        let arrived = (0..fetching.plan.sources.len()).map(|at| Arrived::nothing(fetching, at)).collect();
        Self { fetching, schedule: Schedule::new(&fetching.plan.sources), arrived }
    }

    fn held_bytes(&self) -> usize {
        self.arrived.iter().map(|source| source.spool.held_bytes).sum()
    }

    /// The sources that the statement reads from parameters.
    fn needed(&self) -> Vec<usize> {
        (0..self.arrived.len()).filter(|at| !self.fetching.plan.sources[*at].is_in_place).collect()
    }

    /// The connections that have rows of the sources, and the query for each.
    fn queries(&self, sources: &[usize]) -> (Vec<ConnectionKey>, Vec<Filled>) {
        let connections = self.fetching.connections.iter();
        connections.filter_map(|connection| Some((*connection, self.query(sources, *connection)?))).unzip()
    }

    /// The query for those of the sources that have rows on this connection.
    fn query(&self, sources: &[usize], connection: ConnectionKey) -> Option<Filled> {
        let Fetching { plan, connections, types, planned, .. } = self.fetching;
        let mut own = sources.to_vec();
        own.retain(|at| plan.sources[*at].is_sharded || connection == connections[0]);
        let mut filled =
            Filled::new(self.schedule.query(&own)?, types, &planned.execution.bind.with_results(vec![1]));

        let mut parameters = Vec::new();
        for (at, source) in plan.sources.iter().enumerate() {
            if own.iter().any(|it| self.schedule.drivers(*it).contains(&at)) {
                parameters
                    .extend(self.arrived[at].arrays.iter().map(|(oid, array)| (*oid, Some(array.clone()))));
            } else {
                parameters.extend(source.carriers.iter().map(|_| (Type::TEXT.oid(), None)));
            }
        }
        filled.add(parameters);
        Some(filled)
    }
}

impl Fetcher<'_, '_> {
    /// Returns the rows of each source of the plan.
    pub(super) async fn read_sources(&mut self, fetching: &Fetching<'_>) -> Result<Vec<Arrived>> {
        let mut reading = Reading::new(fetching);
        let can_restrict = reading.schedule.can_restrict() && can_read_twice(fetching.planned);
        match if can_restrict { Box::pin(self.try_restrictions(&reading)).await? } else { None } {
            Some(restricted) => reading = restricted,
            None => self.read_rest(&mut reading).await?,
        }
        if self.output.is_analysis() {
            Box::pin(self.analyze_sources(&reading)).await?;
        }

        for (at, arrived) in reading.arrived.iter_mut().enumerate() {
            arrived.is_driver = reading.schedule.is_driver(at);
        }
        Ok(reading.arrived)
    }

    /// Reads the sources with restrictions. `None` if they must be read without.
    async fn try_restrictions<'a>(&mut self, whole: &Reading<'a>) -> Result<Option<Reading<'a>>> {
        let Fetching { planned, connections, .. } = *whole.fetching;
        if self.locks == TableLocks::NotTaken {
            let (readers, queries) = whole.queries(&whole.needed());
            let requests: Vec<_> = queries.iter().map(Filled::request).collect();
            self.requester
                .parse_together(Spread::new(planned.catalog, &requests, &readers))
                .await
                .map_err(not_rewritable)?;
        }

        for connection in connections {
            let instance = self.requester.transaction.connections.get(*connection)?;
            instance.forget_old_plans(planned.catalog.snapshot.fingerprint);
            instance.queue("SAVEPOINT quartet_restricted")?;
        }

        let mut found = None;
        for _ in 0..ATTEMPTS_MAX {
            let mut reading = Reading::new(whole.fetching);
            match self.read_restricted(&mut reading).await {
                Ok(true) => found = Some(reading),
                Ok(false) if reading.arrived.iter().all(|source| source.spool.stored.batches == 0) => {
                    continue;
                }
                Ok(false) => {}
                Err(error) if may_be_avoidable(&error) => {
                    self.output
                        .note_line(format!("  Fetched again without restrictions: {}", error.describe()));
                    self.requester.roll_back_to("quartet_restricted", connections).await?;
                }
                Err(error) => return Err(error),
            }
            break;
        }

        self.requester.queue_on_each(connections, "RELEASE quartet_restricted")?;
        Ok(found)
    }

    /// False if a source that has restricted others has changed meanwhile.
    async fn read_restricted(&mut self, reading: &mut Reading<'_>) -> Result<bool> {
        let fetching = reading.fetching;
        while reading.held_bytes() < 2 * HELD_BYTES_MAX
            && let Some((at, rows)) = reading.schedule.next_attempt()
        {
            let mut portal = match reading.arrived[at].portal.take() {
                Some(portal) => portal,
                None => self.open_sources(reading, &[at], false).await?,
            };
            self.read_more(reading, &mut portal, rows).await?;

            let arrived = &mut reading.arrived[at];
            if arrived.portal.insert(portal).open.is_empty() && arrived.spool.held_bytes <= HELD_BYTES_MAX {
                arrived.arrays = arrived.spool.parameters();
                for restricted in reading.schedule.end(at, arrived.spool.stored.rows) {
                    reading.arrived[restricted] = Arrived::nothing(fetching, restricted);
                }
            }
        }

        if self.requester.transaction.has_snapshot() {
            return self.read_rest(reading).await.map(|()| true);
        }

        // Without a snapshot, one last query reads all sources again.
        let mut drivers = Vec::new();
        for (at, arrived) in reading.arrived.iter_mut().enumerate() {
            let again = Arrived { arrays: arrived.arrays.clone(), ..Arrived::nothing(fetching, at) };
            let first = std::mem::replace(arrived, again);
            if reading.schedule.is_driver(at) {
                drivers.push((at, first));
            }
        }
        self.read_rest(reading).await?;

        // The statement gets the rows in the order in which the restrictions had them.
        Ok(drivers.into_iter().all(|(at, first)| {
            let hash = first.hash;
            std::mem::replace(&mut reading.arrived[at], first).hash == hash
        }))
    }

    /// Reads all needed sources to their end.
    async fn read_rest(&mut self, reading: &mut Reading<'_>) -> Result<()> {
        let Fetching { planned, readers, plan, .. } = reading.fetching;
        let needed = reading.needed();
        for (arrived, _) in
            reading.arrived.iter_mut().zip(&plan.sources).filter(|(_, source)| source.is_in_place)
        {
            arrived.spool.discard();
        }

        let is_used = |at: &usize| needed.contains(at) || reading.schedule.is_driver(*at);
        let unread: Vec<usize> = (0..plan.sources.len())
            .filter(is_used)
            .filter(|at| reading.arrived[*at].portal.is_none())
            .collect();
        let mut portals: Vec<Portal> =
            needed.iter().filter_map(|at| reading.arrived[*at].portal.take()).collect();
        portals.push(self.open_sources(reading, &unread, self.locks == TableLocks::NotTaken).await?);

        for mut portal in portals {
            while !portal.open.is_empty() {
                self.read_more(reading, &mut portal, REQUESTED_ROWS).await?;
                let is_full = reading.held_bytes() > HELD_BYTES_MAX;
                for Arrived { spool, .. } in &mut reading.arrived {
                    if is_full || (portal.open.is_empty() && spool.stored.batches > 0) {
                        spool.store(self.requester, planned.catalog, readers).await?;
                    }
                }
                self.mode.check_cautious_size(
                    reading.arrived.iter().map(|source| source.spool.stored.batches).sum(),
                )?;
            }
        }
        Ok(())
    }

    /// `together`: the shards take their locks in order, and their snapshots between the same commits.
    async fn open_sources(
        &mut self,
        reading: &Reading<'_>,
        sources: &[usize],
        together: bool,
    ) -> Result<Portal> {
        let planned = reading.fetching.planned;
        let bind = in_portal(Bind::default());
        let (open, mut queries) = reading.queries(sources);
        // Statistics have no snapshot, and must be readable while a commit hangs.
        let together = together && !planned.execution.statement.scan.relations.is_empty();

        for (connection, query) in open.iter().zip(&mut queries) {
            query.bind.delivery = bind.delivery.clone();
            let oids = self.requester.context.oids(planned.catalog, connection.shard).await?;
            let instance = self.requester.transaction.connections.get(*connection)?;
            if let Delivery::Portal(name) = &bind.delivery {
                instance.close_portal_after(name);
            }
            if !together {
                instance.forget_old_plans(planned.catalog.snapshot.fingerprint);
                query.request().send(instance, &oids).await?;
            }
        }

        if together {
            let requests: Vec<_> = queries.iter().map(Filled::request).collect();
            self.requester
                .bind_together(Spread::new(planned.catalog, &requests, &open), false)
                .await
                .map_err(not_rewritable)?;
        }
        Ok(Portal { bind, open })
    }

    /// Reads up to `rows` rows from all shards together.
    async fn read_more(&mut self, reading: &mut Reading<'_>, portal: &mut Portal, rows: usize) -> Result<()> {
        self.requester.context.handle.interrupts.check()?;
        let Planned { execution, catalog, .. } = reading.fetching.planned;
        let name = portal.bind.server_portal();

        // Rows are locked in the order of the shards, so that equal statements do not deadlock.
        let count = if execution.statement.scan.locks { 1 } else { portal.open.len() };
        let asked: Vec<ConnectionKey> = portal.open.iter().take(count).copied().collect();
        for connection in &asked {
            request_rows(self.requester.instance(*connection)?, name, rows.div_ceil(count)).await?;
        }

        let mut moved = 0;
        for connection in asked {
            let oids = self.requester.context.oids(catalog, connection.shard).await?;
            let add = |source: Option<Bytes>, row: Bytes| {
                let source = Reader::new(source.unwrap_or_default()).u32()?;
                let Some(arrived) = reading.arrived.get_mut(source as usize) else { return Ok(()) };
                arrived.hash = arrived.hash.wrapping_add(row_hash(source as usize, &row));
                moved += 1;
                arrived.spool.push(oids.record(row)?)
            };
            let instance = self.requester.transaction.connections.get(connection)?;
            if !read_rows(&mut self.requester.client.out, instance, name, add).await? {
                portal.open.retain(|other| *other != connection);
            }
        }
        self.output.count_moved(moved);
        Ok(())
    }

    /// Explains the sources for EXPLAIN ANALYZE. The shards run the query of each source once more to show its plan.
    async fn analyze_sources(&mut self, reading: &Reading<'_>) -> Result<()> {
        let Fetching { planned, connections, plan, .. } = reading.fetching;
        for (at, Arrived { spool, arrays, .. }) in reading.arrived.iter().enumerate() {
            if plan.sources[at].is_in_place && arrays.is_empty() {
                continue;
            }
            self.output.note_source(plan, at, reading.schedule.drivers(at), spool.stored.rows);
            for connection in connections.iter().filter(|_| can_read_twice(*planned)) {
                let Some(query) = reading.query(&[at], *connection) else { continue };
                let request = Request { sql: &reading.schedule.query_of(at), ..query.request() };
                if let Output::Analysis(analysis) = self.output {
                    analysis.analyze_again(self.requester, planned.catalog, *connection, request).await?;
                }
            }
        }
        Ok(())
    }
}

/// The hash of a source is the sum of these.
pub(crate) fn row_hash(source: usize, row: &[u8]) -> u64 {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    HASHER.hash_one((source, row))
}

/// False if a view or a policy of the statement may call a volatile function.
pub(crate) fn can_read_twice(planned: Planned<'_>) -> bool {
    !uses_of_definitions(planned).iter().any(|used| used.volatile)
}

/// What the views and policies of the statement use, also through other views.
pub(crate) fn uses_of_definitions(Planned { execution, catalog, .. }: Planned<'_>) -> Vec<&Use> {
    let is_plain = |name: &str| catalog.schema.shapes.get(name).is_some_and(|it| it.is_plain);
    let mut open: Vec<&String> = execution.statement.scan.relations.iter().map(|(_, name)| name).collect();
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();

    while let Some(name) = open.pop() {
        if is_plain(name) || !seen.insert(name) {
            continue;
        }
        let named = catalog.snapshot.relations.iter().filter(|it| it.name == *name);
        for used in named.flat_map(|it| &it.uses).filter(|it| it.part == Part::Read) {
            if !used.function {
                open.push(&used.name);
            }
            found.push(used);
        }
    }
    found
}
