//! Which backups are removed, and which are read back.

use std::time::Duration;

use jiff::Timestamp;

use crate::inventory::{Entry, State};
use crate::parts::STARTED;
use crate::{Error, Folder, Reader};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    keep: usize,
    /// Every time from this one on stays restorable.
    since: Option<Timestamp>,
}

impl Retention {
    pub(crate) fn new(keep: u16, keep_for: Option<Duration>, now: Timestamp) -> Self {
        let since = keep_for.map(|period| now.checked_sub(period).unwrap_or(Timestamp::MIN));
        Self { keep: keep.max(1).into(), since }
    }

    /// The names to remove, newest first: all after the verified backups that suffice, incomplete ones that were
    /// overtaken, and of those that are marked as damaged all but the newest few.
    pub(crate) fn expired(self, entries: &[Entry]) -> Vec<String> {
        let (mut verified, mut marked, mut is_overtaken) = (0, 0, false);
        // A restore to the start of the period needs a backup that was complete before it.
        let mut covers_period = false;
        let is_expired = |entry: &&Entry| {
            is_overtaken |= entry.backup().is_some();
            match &entry.state {
                _ if verified >= self.keep && covers_period => true,
                State::Incomplete => is_overtaken,
                State::Damaged(_, Some(backup)) if backup.damage().is_some() => {
                    marked += 1;
                    // From two, the operator sees that a repetition has not helped.
                    marked > self.keep.max(2)
                }
                State::Good(backup) if backup.verified().is_some() => {
                    verified += 1;
                    covers_period |= !self.is_recent(backup);
                    false
                }
                State::Good(_) | State::Damaged(..) => false,
            }
        };
        entries.iter().filter(is_expired).map(|entry| entry.name.clone()).collect()
    }

    /// Removes the [expired](Self::expired) backups from the bucket and from `entries`, oldest first.
    pub(crate) async fn prune(self, cluster: &Folder, entries: &mut Vec<Entry>) -> Result<(), Error> {
        for name in self.expired(entries).iter().rev() {
            // From here on the backup is incomplete, even if a member is still writing it.
            cluster.child(name).delete(vec![STARTED.into()]).await?;
            entries.retain(|entry| entry.name != *name);
            cluster.child(name).clear().await?;
        }
        Ok(())
    }

    /// The next backups to read back. The newest come first, and only a few, so that retention goes on if backups come
    /// faster than they are read.
    pub(crate) fn unverified(self, entries: &[Entry]) -> Vec<&Reader> {
        let good = entries.iter().filter_map(Entry::good).enumerate();
        let kept = good.filter(|(newer, backup)| *newer < self.keep || self.is_recent(backup));
        kept.map(|(_, backup)| backup).filter(|backup| backup.verified().is_none()).take(self.keep).collect()
    }

    fn is_recent(self, backup: &Reader) -> bool {
        self.since.is_some_and(|since| backup.manifest().summary.completed_at > since)
    }
}
