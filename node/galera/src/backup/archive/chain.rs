//! The writer follows the pieces from the newest backup on, and asks for a backup if there is a gap. It offers only
//! the points that the backup's [`Origin`] has applied.

use std::time::Duration;

use jiff::Timestamp;
use quartet_backup::{Archive, Error, Folder, Reader, catalog};
use tokio::time::Instant;

use super::FOLLOWER_INTERVALS;
use super::scan::Piece;
use super::store::{Store, whole_second};
use super::walk::Confirmed;
use crate::backup::Details;
use crate::unreplicated::origin::Origin;

/// Other members have this many intervals to close a gap.
const GRACE_INTERVALS: u32 = 4 * FOLLOWER_INTERVALS;
/// Each backup that does not help doubles that time, because it replaces an older one.
const DOUBLINGS_MAX: u32 = 10;
/// The time between two checks for a newer backup, while there is no gap.
const CHECK_INTERVAL: Duration = Duration::from_mins(5);
/// After this time without a gap, the next one counts as the first.
const BACKOFF_RESET_AFTER: Duration = Duration::from_hours(1);

pub(super) struct Chain {
    interval: Duration,
    /// The last piece of this member that is in the bucket.
    head: Option<Piece>,
    base: Option<Base>,
    checked: Option<Instant>,
    /// How many backups were requested in a row.
    requests: u32,
}

/// The newest backup.
struct Base {
    name: String,
    series: String,
    completed: Timestamp,
    found: Instant,
    /// The backup's own point.
    first: Option<Timestamp>,
    /// The last point that follows the backup without a gap. None if the backup has no point.
    reached: Option<Timestamp>,
    origin: Option<Origin>,
    /// The origin has applied all points up to this time.
    applied: Option<Timestamp>,
    /// When a gap was noticed.
    gap: Option<(Instant, Timestamp)>,
    is_reported: bool,
}

impl Base {
    /// The last time that is known to restore.
    fn proven(&self) -> Option<Timestamp> {
        if self.origin.is_some() { self.reached.min(self.applied) } else { self.reached }
    }
}

impl Chain {
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval, head: None, base: None, checked: None, requests: 0 }
    }

    pub(super) fn add(&mut self, piece: Piece) {
        if let Some(base) =
            self.base.as_mut().filter(|it| it.reached == Some(piece.from) && it.series == piece.series)
        {
            base.reached = Some(piece.to.at);
        }
        self.head = Some(piece);
    }

    pub(super) fn confirmed(&self) -> Confirmed {
        let base = self.base.as_ref()?;
        Some(base.first?..=base.reached?)
    }

    pub(super) fn origin_to_ask(&self) -> Option<Origin> {
        self.base.as_ref().filter(|base| base.proven() < base.reached)?.origin
    }

    pub(super) fn prove(&mut self, applied: Option<Timestamp>) {
        if let Some(base) = &mut self.base {
            base.applied = base.applied.max(applied);
        }
    }

    pub(super) async fn report(&mut self, cluster: &Folder) -> Result<Archive, Error> {
        let pause = if self.has_no_gap() { CHECK_INTERVAL } else { self.interval };
        if self.checked.is_none_or(|checked| checked.elapsed() >= pause) {
            self.read_bucket(cluster).await?;
            self.checked = Some(Instant::now());
        }
        let has_no_gap = self.has_no_gap();
        let Some(base) = &mut self.base else { return Ok(Archive::default()) };
        let until = base.proven().map(|proven| whole_second(proven.max(base.completed)));
        if has_no_gap {
            (base.gap, base.is_reported) = (None, false);
            self.requests = if base.found.elapsed() > BACKOFF_RESET_AFTER { 0 } else { self.requests };
            return Ok(Archive { until, ..Archive::default() });
        }
        let (since, at) = *base.gap.get_or_insert_with(|| (Instant::now(), Timestamp::now()));
        let grace = self.interval * GRACE_INTERVALS;
        if !base.is_reported && since.elapsed() >= grace * (1 << self.requests.min(DOUBLINGS_MAX)) {
            (base.is_reported, self.requests) = (true, self.requests + 1);
        }
        let problem = (since.elapsed() >= grace).then(|| {
            if base.proven() < base.reached {
                return format!(
                    "the member that made {} is away or has got a full copy; later times need a new backup",
                    base.name
                );
            }
            let after = until.unwrap_or(whole_second(base.completed));
            format!("transactions after {after} are missing in the archive; later times need a new backup")
        });
        Ok(Archive { problem, needs_backup_after: base.is_reported.then_some(at), until })
    }

    fn has_no_gap(&self) -> bool {
        self.base.as_ref().is_some_and(|base| base.proven() >= self.head.as_ref().map(|head| head.to.at))
    }

    async fn read_bucket(&mut self, cluster: &Folder) -> Result<(), Error> {
        for name in catalog::names(cluster).await? {
            if self.base.as_ref().is_some_and(|base| base.name == name) {
                break;
            }
            match Reader::open(cluster.clone(), &name).await {
                Err(error @ Error::Failed(_)) => return Err(error),
                Ok(backup) if backup.damage().is_none() => {
                    let Details { version, point, origin, .. } = backup.manifest().details()?;
                    self.base = Some(Base {
                        name,
                        series: version,
                        completed: backup.manifest().summary.completed_at,
                        found: Instant::now(),
                        first: point.map(|point| point.at),
                        reached: point.map(|point| point.at),
                        origin,
                        applied: None,
                        gap: None,
                        is_reported: false,
                    });
                    break;
                }
                _ => {}
            }
        }
        if let Some(Base { series, reached: Some(reached), .. }) = &mut self.base {
            *reached =
                Store::new(cluster, series).points(*reached, Timestamp::MAX).await?.pop().unwrap_or(*reached);
        }
        Ok(())
    }
}
