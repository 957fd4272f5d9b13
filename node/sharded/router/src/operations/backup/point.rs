//! Names one moment in the WAL of all shards, while the gates of all databases are closed.
//!
//! A prepared transaction holds the gate, so none exists at a point, and every commit is on all of its shards or on none.
//! Shard 0 is marked last. It commits values of sequences before their rows, so its point has the values of all rows.

use std::time::Duration;

use futures::future::try_join_all;
use jiff::Timestamp;
use quartet_archive::point::{Mark, Point};
use quartet_backup::Error;
use quartet_client::database::Lsn;

use super::BackupCoordinator;
use super::archives::Archive;
use crate::commit::gate::CLOSE;
use crate::schema::catalogs::DATABASES;
use crate::shards::connection::{QueryError, ServerConnection, on_each, transaction_lost, value_on_each};

/// A slow commit can keep the gate open.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_secs(3);
const SNAPSHOT: &str = "SELECT md5(pg_current_snapshot()::text)";

impl BackupCoordinator {
    /// Returns when the point's WAL is archived. If nothing was written since the `last` point, its positions are used
    /// again, so that an idle database archives no WAL. `retry_period`: see [`Self::wait_until_archived`].
    pub(super) async fn make_point(
        &self,
        archives: &[Archive],
        last: Option<Point>,
        retry_period: Duration,
    ) -> Result<Point, Error> {
        let (began, mut attempts) = (Timestamp::now(), 1..ATTEMPTS);
        let are_primaries = || archives.iter().all(|it| it.shards.topology.has_role(&it.primary));
        let (name, shards, at) = loop {
            match self.mark(archives, last.clone()).await {
                Ok(done) => break done,
                Err(_) if attempts.next().is_some() && are_primaries() => tokio::time::sleep(PAUSE).await,
                Err(error) => {
                    return Err(Error::new(format!("cannot make a restore point: {}", error.describe())));
                }
            }
        };
        let waits = archives
            .iter()
            .zip(&shards)
            .map(|(it, mark)| self.wait_until_archived(it, mark.position, retry_period));
        try_join_all(waits).await?;
        let settings = archives[0].shards.settings.borrow().clone();
        let (sharding, reference_tables) = (settings.tables.clone(), settings.reference_tables.clone());
        Ok(Point { began, at, name, shards, sharding, reference_tables })
    }

    async fn mark(
        &self,
        archives: &[Archive],
        last: Option<Point>,
    ) -> Result<(String, Vec<Mark>, Timestamp), QueryError> {
        let mut servers = self.connect("postgres", archives).await?;
        let mut servers: Vec<&mut ServerConnection> = servers.iter_mut().collect();
        // Before the restore points: a commit in between then counts as a later one.
        let snapshots = value_on_each(&mut servers, SNAPSHOT).await?;
        let is_same = |((mark, archive), snapshot): ((&Mark, &Archive), &String)| {
            mark.timeline == archive.end.timeline && mark.snapshot == *snapshot
        };
        if let Some(last) = last.filter(|it| it.shards.iter().zip(archives).zip(&snapshots).all(is_same)) {
            return Ok((last.name, last.shards, now()));
        }
        let (databases, mut gates) = (self.databases(archives).await?, Vec::new());
        for database in &databases {
            gates.extend(self.connect(database, archives).await?);
        }
        // Commits wait meanwhile.
        let close = CLOSE.replacen("BEGIN;", "BEGIN; SET LOCAL lock_timeout = '2s';", 1);
        for gate in &mut gates {
            gate.query(&close).await?;
        }
        let name = format!("quartet_{}", uuid::Uuid::new_v4().simple());
        let create = format!("SELECT pg_create_restore_point('{name}')");
        let mut positions = value_on_each(&mut servers[1..], &create).await?;
        positions.insert(0, servers[0].value(&create).await?);
        let at = now();
        // Fails if a gate has not been closed all the time.
        on_each(&mut gates.iter_mut().collect::<Vec<_>>(), "ROLLBACK").await?;
        if self.databases(archives).await? != databases {
            return Err(transaction_lost("a database is being created").into());
        }
        // On the same connections, so no server has lost its restore point in a crash.
        on_each(&mut servers, "SELECT pg_switch_wal()").await?;
        let mut marks = Vec::new();
        for ((archive, position), snapshot) in archives.iter().zip(positions).zip(snapshots) {
            let position = position.parse::<Lsn>().map_err(std::io::Error::other)?;
            marks.push(Mark {
                stanza: archive.end.stanza.clone(),
                timeline: archive.end.timeline,
                position,
                snapshot,
            });
        }
        Ok((name, marks, at))
    }

    /// Those in which transactions can commit on several shards. Shard 0 is the last to get the gate.
    async fn databases(&self, archives: &[Archive]) -> Result<Vec<String>, QueryError> {
        let [first, _, ..] = archives else { return Ok(Vec::new()) };
        let (shards, mut gated) = (&first.shards, Vec::new());
        let all =
            shards.at("postgres", &first.primary).await?.query(&format!("{DATABASES} ORDER BY 1")).await?;
        for database in all.into_iter().flatten() {
            let mut admin = shards.at(&database, &first.primary).await?;
            if admin.value("SELECT to_regclass('quartet.gate') IS NOT NULL").await? == "t" {
                gated.push(database);
            }
        }
        Ok(gated)
    }

    /// Connects to the primaries, in the order of the shards. With many databases, these are more connections than the
    /// pool has.
    async fn connect(
        &self,
        database: &str,
        archives: &[Archive],
    ) -> Result<Vec<ServerConnection>, QueryError> {
        let admins = try_join_all(archives.iter().map(|it| it.shards.at(database, &it.primary))).await?;
        Ok(admins.into_iter().map(crate::shards::Admin::detach).collect())
    }
}

fn now() -> Timestamp {
    let now = Timestamp::now();
    Timestamp::from_millisecond(now.as_millisecond()).unwrap_or(now)
}
