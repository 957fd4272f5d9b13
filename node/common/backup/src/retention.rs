//! Which backups are removed, and which are read back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use quartet_client::backup::schedule;

use crate::inventory::{Entry, State};
use crate::parts::STARTED;
use crate::{Error, Folder, Reader};

/// Damage to one base spoils many differential backups, so they do not replace the last full ones.
const FULL_BACKUPS_MIN: usize = 2;

#[derive(Clone, Debug)]
pub(crate) struct Retention {
    keep: usize,
    /// Every time from this one on stays restorable.
    since: Option<Timestamp>,
    /// Whether the settings ask for differential backups.
    is_differential: bool,
    /// Its [history](Self::history) stays, however many other backups are taken.
    schedule: Option<String>,
}

impl Retention {
    pub(crate) fn new(keep: u16, keep_for: Option<Duration>, now: Timestamp) -> Self {
        let since = keep_for.map(|period| now.checked_sub(period).unwrap_or(Timestamp::MIN));
        Self { keep: keep.max(1).into(), since, is_differential: false, schedule: None }
    }

    pub(crate) fn differential(self, is_differential: bool) -> Self {
        Self { is_differential, ..self }
    }

    pub(crate) fn scheduled(self, schedule: Option<&str>) -> Self {
        Self { schedule: schedule.map(str::to_owned), ..self }
    }

    /// The names to remove, newest first: the [surplus](Self::surplus), without the [history](Self::history) and the
    /// full backups that are still needed.
    pub(crate) fn expired(&self, entries: &[Entry]) -> Vec<String> {
        let mut expired = self.surplus(entries);
        for backup in self.history(entries) {
            expired.remove(backup.manifest().summary.name.as_str());
        }

        let kept = entries.iter().filter(|entry| !expired.contains(entry.name.as_str()));
        let bases: BTreeSet<_> = kept.filter_map(Entry::base).collect();
        expired.retain(|name| !bases.contains(name));

        if self.is_differential || !bases.is_empty() {
            for backup in last_full_backups(entries) {
                expired.remove(backup.manifest().summary.name.as_str());
            }
        }
        expired.into_iter().rev().map(str::to_owned).collect()
    }

    /// All after the verified backups that suffice, incomplete ones that were
    /// overtaken, and of those that are marked as damaged all but the newest few.
    fn surplus<'a>(&self, entries: &'a [Entry]) -> BTreeSet<&'a str> {
        let unread = unread(entries);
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
                State::Good(backup) if next_to_read(backup, &unread).is_none() => {
                    verified += 1;
                    covers_period |= !self.is_recent(backup);
                    false
                }
                State::Good(_) | State::Damaged(..) => false,
            }
        };
        entries.iter().filter(is_expired).map(|entry| entry.name.as_str()).collect()
    }

    /// The first backup after each of the schedule's last `keep` times that have a verified one, newest first. Until such
    /// a backup is verified, its successor stays too, because it may have to take its place.
    fn history<'a>(&self, entries: &'a [Entry]) -> Vec<&'a Reader> {
        let Some(schedule) = &self.schedule else { return Vec::new() };
        let next_time = |backup: &Reader| schedule::after(schedule, backup.manifest().summary.started_at);
        let good: Vec<_> = entries.iter().filter_map(Entry::good).collect();
        let unread = unread(entries);

        let mut history = Vec::new();
        let mut verified = 0;
        for period in good.chunk_by(|newer, older| next_time(newer) == next_time(older)) {
            let first_verified = period.iter().rposition(|backup| next_to_read(backup, &unread).is_none());
            history.extend(&period[first_verified.unwrap_or(0)..]);
            verified += usize::from(first_verified.is_some());
            if verified == self.keep {
                break;
            }
        }
        history
    }

    /// Removes the [expired](Self::expired) backups from the bucket and from `entries`, oldest first.
    pub(crate) async fn prune(&self, cluster: &Folder, entries: &mut Vec<Entry>) -> Result<(), Error> {
        // A base goes after the backups that need it, because any removal can fail.
        let bases: BTreeSet<_> = entries.iter().filter_map(Entry::base).collect();
        let mut expired = self.expired(entries);
        expired.sort_by_key(|name| !bases.contains(name.as_str()));

        for name in expired.iter().rev() {
            // From here on the backup is incomplete, even if a member is still writing it.
            cluster.child(name).delete(vec![STARTED.into()]).await?;
            entries.retain(|entry| entry.name != *name);
            cluster.child(name).clear().await?;
        }
        Ok(())
    }

    /// The next backups to read back. The newest come first, and only a few, so that retention goes on if backups come
    /// faster than they are read.
    pub(crate) fn unverified<'a>(&self, entries: &'a [Entry]) -> Vec<&'a Reader> {
        let good = entries.iter().filter_map(Entry::good).enumerate();
        let kept = good.filter(|(newer, backup)| *newer < self.keep || self.is_recent(backup));
        let full = last_full_backups(entries).take(if self.is_differential { FULL_BACKUPS_MIN } else { 0 });

        let unread = unread(entries);
        let mut named = BTreeSet::new();
        let wanted = kept.map(|(_, backup)| backup).chain(full).chain(self.history(entries));
        wanted
            .filter_map(|backup| next_to_read(backup, &unread))
            .filter(|backup| named.insert(backup.manifest().summary.name.clone()))
            .take(self.keep)
            .collect()
    }

    fn is_recent(&self, backup: &Reader) -> bool {
        self.since.is_some_and(|since| backup.manifest().summary.completed_at > since)
    }
}

/// Newest first, until enough of them are verified.
fn last_full_backups(entries: &[Entry]) -> impl Iterator<Item = &Reader> {
    let full = entries.iter().filter(|entry| entry.base().is_none()).filter_map(Entry::good);
    let mut verified = 0;
    full.take_while(move |backup| {
        let is_needed = verified < FULL_BACKUPS_MIN;
        verified += usize::from(backup.verified().is_some());
        is_needed
    })
}

/// The good backups that are not verified, by name.
fn unread(entries: &[Entry]) -> BTreeMap<&str, &Reader> {
    let unread = entries.iter().filter_map(Entry::good).filter(|backup| backup.verified().is_none());
    unread.map(|backup| (backup.manifest().summary.name.as_str(), backup)).collect()
}

/// First the backup's base, then the backup. None if all that a restore needs is verified.
fn next_to_read<'a>(backup: &Reader, unread: &BTreeMap<&str, &'a Reader>) -> Option<&'a Reader> {
    let manifest = backup.manifest();
    let mut needed = manifest.base().into_iter().chain([manifest.summary.name.as_str()]);
    needed.find_map(|name| unread.get(name).copied())
}
