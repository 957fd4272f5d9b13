//! Whether the bucket still has the pieces from a backup to the next one, or to the newest point.
//!
//! A piece can also be absent because it has not been sent yet, or because of a gap that [`super::chain`] reports. So it
//! counts as a hole only if this member has seen it in the bucket before.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::RangeInclusive;

use jiff::Timestamp;
use quartet_backup::{ArchiveWalk, Error, Manifest, WalkStep, async_trait};
use quartet_client::backup::holes::Hole;
use tokio::sync::watch;

use super::store::{Listing, Store, hour, whole_second};

/// The first and the last of some points whose pieces were all in the bucket.
pub(crate) type Confirmed = Option<RangeInclusive<Timestamp>>;

/// Each step lists one hour.
pub(crate) struct PieceWalk {
    store: Store,
    /// The backup's own point.
    first: Timestamp,
    /// The end of the backup.
    completed: Timestamp,
    /// The start of the next piece to check.
    at: Timestamp,
    /// All pieces from `first` to this point have been in the bucket.
    confirmed: Timestamp,
    /// What the writer has sent.
    sent: watch::Receiver<Confirmed>,
    /// For each piece that had all its chunks, a hash of their names. It is read again only if these change.
    complete: BTreeMap<Timestamp, u64>,
    /// The piece that lacked a chunk. It is read again even if it has lost all of them.
    incomplete: Option<Timestamp>,
}

impl PieceWalk {
    pub(crate) fn new(
        store: Store,
        first: Timestamp,
        completed: Timestamp,
        sent: watch::Receiver<Confirmed>,
    ) -> Self {
        Self {
            store,
            first,
            completed,
            at: first,
            confirmed: first,
            sent,
            complete: BTreeMap::new(),
            incomplete: None,
        }
    }

    /// The URL of a chunk that the next piece lacks.
    async fn missing_chunk(&mut self, to: Timestamp, listing: &Listing) -> Result<Option<String>, Error> {
        let listed = listing.chunks.get(&self.at);
        let hash = listed.map(|sums| BuildHasherDefault::<DefaultHasher>::default().hash_one(sums));
        if hash == self.complete.get(&self.at).copied() && self.incomplete != Some(self.at) {
            return Ok(None);
        }

        match self.read_unlisted(to, listed.unwrap_or(&BTreeSet::new())).await {
            Err(Error::Missing(object)) => {
                self.incomplete = Some(self.at);
                return Ok(Some(object));
            }
            // One wrong answer does not prove damage.
            Err(Error::Damaged(_)) => return Ok(None),
            read => read?,
        }

        self.incomplete.take_if(|piece| *piece == self.at);
        match hash {
            Some(hash) => self.complete.insert(self.at, hash),
            None => self.complete.remove(&self.at),
        };
        Ok(None)
    }

    /// Another member may have replaced the piece since the listing, so only a failed read proves that a chunk is gone.
    async fn read_unlisted(&self, to: Timestamp, listed: &BTreeSet<String>) -> Result<(), Error> {
        let piece = self.store.clone().get(self.at, to).await?;
        for sum in &piece.chunks {
            if !listed.contains(sum) {
                self.store.chunk(self.at, sum).await?;
            }
        }
        Ok(())
    }

    /// `later`: the first point after the hole. A restore to a time from there on would fail.
    fn end_at_hole(&mut self, object: String, later: Timestamp) -> WalkStep {
        // The status has only whole seconds. Rounding down would lose the last point, so it is the second choice.
        let rounded_up = whole_second(self.at.max(self.completed));
        let until =
            if rounded_up < later && hour(rounded_up) == hour(self.at) { rounded_up } else { self.at };
        self.end(Some(Hole { object, until }))
    }

    fn end(&mut self, hole: Option<Hole>) -> WalkStep {
        self.at = self.first;
        WalkStep::Ended(hole)
    }
}

#[async_trait]
impl ArchiveWalk for PieceWalk {
    async fn step(&mut self, next: Option<&Manifest>) -> Result<WalkStep, Error> {
        // Before the listing, which must contain all that is confirmed.
        let sent = self.sent.borrow().clone();
        if let Some(sent) = sent.filter(|sent| sent.contains(&self.first)) {
            self.confirmed = self.confirmed.max(*sent.end());
        }
        let end = next.map_or(Timestamp::MAX, |next| next.summary.completed_at);
        let listed_hour = hour(self.at);
        let listing = self.store.list(&listed_hour).await?;

        while self.at < end {
            if hour(self.at) != listed_hour {
                return Ok(WalkStep::Continues);
            }
            let Some(&to) = listing.pieces.get(&self.at) else {
                if self.at >= self.confirmed {
                    break;
                }
                let later = listing.pieces.range(self.at..).next().map_or(self.confirmed, |(from, _)| *from);
                return Ok(self.end_at_hole(self.store.piece_url(self.at), later));
            };
            if let Some(chunk) = self.missing_chunk(to, &listing).await? {
                return Ok(self.end_at_hole(chunk, to));
            }
            self.at = to;
            self.confirmed = self.confirmed.max(to);
        }
        Ok(self.end(None))
    }
}
