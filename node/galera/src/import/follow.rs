//! Follows the source until `finish` is set, no difference holds it, and all members were equal to the source while
//! nobody wrote.
//!
//! Rows are compared in a *round*: the replica is paused at the position of a snapshot of the source, so the source's
//! writers continue. The first round compares all tracked tables, later ones those whose definition has changed, and the
//! last one all tables.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::join_all;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use quartet_client::import::{Difference, Phase, Request};
use tokio::time::sleep;

use super::catalog::{self, Catalog, Kind, Object};
use super::replica::Replica;
use super::rows::{self, Checksum, Checksums, Tables};
use super::schema::{self, Schema};
use super::{Importer, Stop, differences, source};
use crate::error::chain;
use crate::peers::requests::Failure;
use crate::server::sql::within;

const TICK: Duration = Duration::from_millis(500);
const SOURCE_TIMEOUT: Duration = Duration::from_secs(20);
/// A member reads whole tables before it answers.
const MEMBER_TIMEOUT: Duration = Duration::from_hours(24);
const TABLES_PER_REQUEST: usize = 50;
/// A look at the catalogs is followed by a pause of this many times its duration, and at least [`LOOK_INTERVAL`].
const LOOK_PAUSE: u32 = 20;
const LOOK_INTERVAL: Duration = Duration::from_secs(3);
/// The most tables in a message.
const NAMED_MAX: usize = 10;

const MARK_QUIET: &str = "SET @quiet_since = NOW() - INTERVAL 1 SECOND";
/// On the source, this finds writes to untracked tables.
const IS_WRITTEN: &str = "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() \
    AND (UPDATE_TIME BETWEEN @quiet_since AND NOW() + INTERVAL 1 SECOND OR CREATE_TIME BETWEEN @quiet_since AND NOW() + INTERVAL 1 SECOND) \
    LIMIT 1";

pub(super) struct Follower<'a> {
    importer: &'a Importer,
    request: &'a Request,
    schema: Schema<'a>,
    replica: Replica<'a>,
    /// All older writes of the source have arrived.
    reached: Instant,
    look_at: Instant,
    of_servers: Vec<Difference>,
    /// The source's catalog in the last round that found equal rows.
    verified: Catalog,
    /// The tables whose defaults differ.
    inexact: BTreeSet<String>,
    /// The source's checksums of the untracked tables that were copied again.
    recopied: Checksums,
}

/// What is needed from the source after the last round.
pub(super) type Counters = BTreeMap<String, u64>;

impl<'a> Follower<'a> {
    pub(super) fn new(
        importer: &'a Importer,
        request: &'a Request,
        schema: Schema<'a>,
        replica: Replica<'a>,
    ) -> Self {
        Self {
            importer,
            request,
            schema,
            replica,
            reached: Instant::now(),
            look_at: Instant::now(),
            of_servers: Vec::new(),
            verified: Catalog::new(),
            inexact: BTreeSet::new(),
            recopied: Checksums::new(),
        }
    }

    /// Returns the source's counters of `AUTO_INCREMENT` when the import can finish.
    pub(super) async fn follow(&mut self) -> Result<Counters, Stop> {
        loop {
            self.replica.resume().await?;
            match self.follow_while_connected().await {
                Err(Stop::Error(why)) => self.importer.report(Phase::Following, format!("Retrying: {why}")),
                ended => return ended,
            }
            self.report_lag();
            sleep(4 * TICK).await;
        }
    }

    /// Completes the copy after the replication has stopped. Returns the final differences.
    pub(super) async fn complete(mut self, counters: &Counters) -> Result<Vec<Difference>, Stop> {
        self.schema.complete(counters).await?;
        Ok(self.differences())
    }

    async fn follow_while_connected(&mut self) -> Result<Counters, Stop> {
        let source = &mut source::connect(&self.request.source, &self.request.database).await?.0;
        let copy = &mut rows::reader(&self.importer.members.sql, &self.request.database).await?;
        loop {
            source.query_drop(MARK_QUIET).await?;
            copy.query_drop(MARK_QUIET).await?;
            self.catch_up(source).await?;
            if Instant::now() >= self.look_at && !self.look(source, copy).await? {
                self.round(source, false).await?;
                self.catch_up(source).await?;
            }

            let mut obstacle = self.obstacle(source, copy).await?;
            if obstacle.is_none() && self.round(source, true).await? {
                let counters = schema::counters(source).await?;
                self.catch_up(source).await?;
                let is_unchanged = self.look(source, copy).await?;
                obstacle = self.obstacle(source, copy).await?;
                if is_unchanged && obstacle.is_none() {
                    return Ok(counters);
                }
            }

            if let Some(obstacle) = obstacle {
                self.importer.report(Phase::Following, obstacle);
            }
            sleep(TICK).await;
        }
    }

    /// Publishes the differences, and says why the import cannot finish now.
    async fn obstacle(&self, source: &mut Conn, copy: &mut Conn) -> Result<Option<&'static str>, Stop> {
        let must_finish = self.importer.must_finish();
        let is_held = self.importer.publish(&self.differences())?;
        if !must_finish {
            return Ok(Some("Stop the source's writers, then set import.finish."));
        }
        if is_held {
            return Ok(Some("Waiting until import.accept has the blocking differences."));
        }

        for side in [copy, source] {
            if side.query_first::<u8, _>(IS_WRITTEN).await?.is_some() {
                return Ok(Some("Waiting until nobody writes to the source's database."));
            }
        }
        Ok(None)
    }

    /// Compares settings and accounts. Returns whether both catalogs are as the last round has left them.
    async fn look(&mut self, source: &mut Conn, copy: &mut Conn) -> Result<bool, Stop> {
        let start = Instant::now();
        let catalog = catalog::read(source).await?;
        self.of_servers = differences::of_servers(source, copy, &self.request.source.user, &catalog).await?;
        let is_unchanged = catalog == self.verified && catalog::read(copy).await? == self.schema.copy;
        if is_unchanged {
            self.look_at = Instant::now() + LOOK_INTERVAL.max(LOOK_PAUSE * start.elapsed());
        }
        Ok(is_unchanged)
    }

    /// Returns false if untracked tables had to be copied again.
    async fn round(&mut self, source: &mut Conn, is_last: bool) -> Result<bool, Stop> {
        self.importer.report(Phase::Comparing, "");
        self.replica.pause().await?;
        let (position, catalog) = source::snapshot(source).await?;
        self.replica.advance_to(&position).await?;
        self.schema.update(source, &catalog, &[]).await?;

        let (mut tracked, untracked) = self.tables(&catalog)?;
        if !is_last {
            tracked
                .retain(|name| catalog.get(&Object::table(name)) != self.verified.get(&Object::table(name)));
        }
        let differing = self.compare(source, &tracked, is_last).await?;
        if !differing.is_empty() {
            return Err(mismatch(differing.into_values().map(|(place, _)| place), is_last));
        }

        // They have no snapshot, so they are read as late as possible.
        let outdated = if is_last { self.compare(source, &untracked, true).await? } else { BTreeMap::new() };
        let names: Vec<_> = outdated.keys().cloned().collect();
        if !names.is_empty() {
            self.schema.update(source, &catalog, &names).await?;
        }
        for (name, (place, checksum)) in outdated {
            if self.recopied.insert(name, checksum.clone()) == Some(checksum) {
                return Err(mismatch([place], true));
            }
        }

        source.query_drop("ROLLBACK").await?;
        self.verified = catalog;
        self.replica.resume().await?;
        Ok(names.is_empty())
    }

    /// The names of the tracked tables, and of the untracked ones that are in the copy.
    fn tables(&self, source: &Catalog) -> Result<(Vec<String>, Vec<String>), Stop> {
        let names = |catalog: &Catalog| -> BTreeSet<String> {
            let tables = catalog.keys().filter(|object| object.kind == Kind::Table);
            tables
                .filter(|table| !self.schema.left_out.contains_key(table))
                .map(|table| table.name.clone())
                .collect()
        };
        let (theirs, ours) = (names(source), names(&self.schema.copy));
        if theirs != ours {
            return Err(mismatch(
                theirs.symmetric_difference(&ours).map(|name| format!("table {name}")),
                false,
            ));
        }
        Ok(ours.into_iter().partition(|name| !self.schema.untracked.contains(name)))
    }

    /// Returns the tables that differ, each with a description of the place, and the source's checksum. Other members
    /// that do not answer are skipped, unless `needs_all`.
    async fn compare(
        &mut self,
        source: &mut Conn,
        names: &[String],
        needs_all: bool,
    ) -> Result<BTreeMap<String, (String, Checksum)>, Stop> {
        let mut differing = BTreeMap::new();
        for names in names.chunks(TABLES_PER_REQUEST) {
            let tables = Tables { database: self.request.database.clone(), names: names.to_vec() };
            let (theirs, ours, others) = tokio::join!(
                source::checksums(source, names),
                rows::of_member(&self.importer.members.sql, &tables),
                self.of_other_members(&tables)
            );

            let mut members = vec![(String::new(), ours?)];
            for (ordinal, answer) in others {
                let pod = format!("{}-{ordinal}", self.importer.members.published.borrow().member.name);
                match answer {
                    Ok(checksums) => members.push((format!(" on {pod}"), checksums)),
                    Err(error) if needs_all => {
                        return Err(Stop::Error(format!(
                            "Cannot compare the rows of {pod}: {}",
                            chain(&*error)
                        )));
                    }
                    Err(_) => {}
                }
            }

            for (name, their) in theirs? {
                let differs = |ours: &Checksums| ours.get(&name).is_none_or(|our| our.rows != their.rows);
                if let Some((member, _)) = members.iter().find(|(_, ours)| differs(ours)) {
                    differing.insert(name.clone(), (format!("table {name}{member}"), their));
                } else if members.iter().any(|(_, ours)| ours.get(&name) != Some(&their)) {
                    self.inexact.insert(name);
                } else if their.defaults.is_some() {
                    self.inexact.remove(&name);
                }
            }
        }
        Ok(differing)
    }

    async fn of_other_members(&self, tables: &Tables) -> Vec<(u16, Result<Checksums, Failure>)> {
        let client = &self.importer.members.client;
        let ask = async |address: Option<_>| -> Result<Checksums, Failure> {
            client.post(address.ok_or("it does not answer")?, rows::PATH, tables, MEMBER_TIMEOUT).await
        };
        let peers = client.peers.now();
        // Only a report proves who has an address.
        let answers = join_all(
            peers.iter().map(|peer| ask(peer.address.filter(|_| peer.report.is_some()))).collect::<Vec<_>>(),
        )
        .await;
        peers.iter().map(|peer| peer.ordinal).zip(answers).collect()
    }

    fn differences(&self) -> Vec<Difference> {
        let message = "MariaDB does not print a default of this table exactly: a FLOAT with more than six digits, or a \
            text with emojis. Set it again here after the import, with ALTER COLUMN ... SET DEFAULT.";
        let inexact = self.inexact.iter().filter(|name| self.schema.copy.contains_key(&Object::table(name)));

        let mut all = self.of_servers.clone();
        all.extend(differences::of_objects(&self.schema));
        all.extend(inexact.map(|table| Difference::new("default", table, message, false)));
        all
    }

    /// Waits until all that the source has now has arrived.
    async fn catch_up(&mut self, source: &mut Conn) -> Result<(), Stop> {
        let asked = Instant::now();
        let end = within(SOURCE_TIMEOUT, source::end_of_log(source)).await?;
        while !self.replica.has_reached(&end).await? {
            self.report_lag();
        }
        self.reached = asked;
        self.report_lag();
        Ok(())
    }

    fn report_lag(&self) {
        self.importer
            .update(|progress| progress.lag_ms = u64::try_from(self.reached.elapsed().as_millis()).ok());
    }
}

/// After the source's writers have stopped, a new copy would make the outage long, so the user decides.
fn mismatch(places: impl IntoIterator<Item = String>, is_last: bool) -> Stop {
    let places: Vec<_> = places.into_iter().take(NAMED_MAX).collect();
    let why = format!("the copy differs from the source in {}", places.join(", "));
    if is_last { Stop::Failed(why) } else { Stop::Differs(why) }
}
