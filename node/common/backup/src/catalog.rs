//! The bucket is the only list of backups.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use quartet_client::backup::{LATEST, parse_name};

use crate::inventory::{self, Entry, State};
use crate::parts::STARTED;
use crate::{Error, Folder, Manifest, Reader, Restore};

/// Scheduled backups start a little late, and not equally so. That must not put off a full one to the next time.
const START_DELAY_MAX: Duration = Duration::from_mins(5);

/// The backups in a cluster's folder that are complete and not marked as damaged, newest first.
pub async fn list(cluster: &Folder) -> Result<Vec<Reader>, Error> {
    Ok(all(cluster).await?.iter().filter_map(Entry::good).cloned().collect())
}

async fn all(cluster: &Folder) -> Result<Vec<Entry>, Error> {
    inventory::take(cluster, &names(cluster).await?).await
}

/// The backup of this name below the prefix.
pub async fn open(prefix: &Folder, name: &str) -> Result<Reader, Error> {
    let (cluster, _) =
        parse_name(name).ok_or_else(|| Error::new(format!("\"{name}\" is no name of a backup")))?;
    Reader::open(prefix.child(cluster), name).await
}

/// The backup that a restore asks for. It never takes another one in place of a damaged one: the error lists the choices.
pub async fn find(prefix: &Folder, wanted: &Restore) -> Result<Reader, Error> {
    let (name, kind) = (wanted.backup.as_str(), &wanted.kind);
    let asked = parse_name(name).map_or(name, |(cluster, _)| cluster);
    let (mut folders, mut clusters) = (prefix.folders().await?, BTreeMap::new());
    if folders.iter().any(|folder| folder == asked) {
        folders = vec![asked.to_owned()];
    }
    for folder in folders {
        let cluster = prefix.child(&folder);
        if folder == asked && names(&cluster).await?.iter().any(|found| found == name) {
            // Also one that is marked as damaged: it may be all that is left, and a restore checks what it reads.
            return fitting(Reader::open(cluster, name).await?, wanted);
        }
        let backups = all(&cluster).await?;
        // A cluster without a complete backup may be of this kind.
        let is_other = backups.iter().filter_map(Entry::backup).any(|it| it.manifest().kind != *kind);
        clusters.extend((!backups.is_empty() && !is_other).then_some((folder, backups)));
    }
    let newest =
        clusters.values().flat_map(|backups| backups.iter().filter(|it| it.good().is_some()).take(3));
    let choices = newest.map(|it| it.name.as_str()).collect::<Vec<_>>().join(", ");
    let refused = |why: String| {
        let choices = if choices.is_empty() { String::new() } else { format!(". Choose one of: {choices}") };
        Err(Error::new(format!("spec.restore.backup: {why}{choices}")))
    };
    let none = format!("{prefix} has no complete backup of a {kind}");
    let backups = match clusters.values().collect::<Vec<_>>()[..] {
        [] => return refused(none),
        _ if name != LATEST && !clusters.contains_key(name) => {
            return refused(format!("\"{name}\" not found"));
        }
        [backups] => backups,
        _ => {
            let names = clusters.keys().cloned().collect::<Vec<_>>().join(" or ");
            return refused(format!(
                "{prefix} has backups of several clusters, so \"{LATEST}\" is ambiguous. For the newest data of one, \
                 write {names}; for older data, a backup"
            ));
        }
    };
    let is_late = |time: Timestamp| wanted.time.is_some_and(|wanted| time > wanted);
    let mut oldest = None;
    for Entry { name, state } in backups {
        match state {
            State::Good(backup) if is_late(backup.manifest().summary.completed_at) => oldest = Some(backup),
            State::Good(backup) => return fitting(backup.clone(), wanted),
            State::Incomplete => {}
            State::Damaged(..) if parse_name(name).is_some_and(|(_, started)| is_late(started)) => {}
            State::Damaged(why, _) => return refused(format!("{name} is damaged: {why}")),
        }
    }
    oldest.map_or_else(|| refused(none), |backup| fitting(backup.clone(), wanted))
}

fn fitting(backup: Reader, wanted: &Restore) -> Result<Reader, Error> {
    let (kind, summary) = (&backup.manifest().kind, &backup.manifest().summary);
    let (name, completed) = (&summary.name, summary.completed_at);
    if *kind != wanted.kind {
        return Err(Error::new(format!("spec.restore.backup: {name} is a backup of a {kind}")));
    }
    if wanted.time.is_some_and(|time| time < completed) {
        return Err(Error::new(format!(
            "spec.restore.time must be after {completed}, the end of the backup {name}"
        )));
    }
    Ok(backup)
}

/// The full backup that a backup which starts `now` may build on. None if it must be full: one is due, or the last backup
/// or its base is damaged.
///
/// The base may still wait for its verification, which can take longer than the schedule's interval.
pub async fn next_base(
    cluster: &Folder,
    full_every: Duration,
    now: Timestamp,
) -> Result<Option<Reader>, Error> {
    let mut last = State::Incomplete;
    for name in names(cluster).await? {
        last = inventory::state(cluster, &name).await?;
        if !matches!(last, State::Incomplete) {
            break;
        }
    }
    let State::Good(last) = last else { return Ok(None) };
    let name = last.manifest().base().unwrap_or(&last.manifest().summary.name);
    let State::Good(base) = inventory::state(cluster, name).await? else { return Ok(None) };

    let age = now.duration_since(base.manifest().summary.started_at).unsigned_abs();
    let is_due = age + START_DELAY_MAX.min(full_every / 100) >= full_every;
    Ok((!is_due).then_some(base))
}

/// Retention without a [`crate::Source`]. Keeps the newest `keep` backups whose parts can be read back, the newest `keep`
/// verified ones, and those that started later. Returns the kept ones, and whether the folder has others: shared objects
/// must then stay.
pub async fn prune(cluster: &Folder, keep: u16) -> Result<(Vec<Reader>, bool), Error> {
    let (keep, mut kept, mut expired) = (usize::from(keep.max(1)), Vec::<Reader>::new(), Vec::new());
    for Entry { name, state } in all(cluster).await? {
        let verified = kept.iter().filter_map(Reader::verified).count();
        match state {
            State::Good(backup) if backup.verified().is_some() && verified < keep => kept.push(backup),
            _ if kept.len() >= keep => expired.push(name),
            State::Good(backup) => match backup.read_back().await {
                Ok(()) => kept.push(backup),
                Err(error @ Error::Failed(_)) => return Err(error),
                Err(damage) => backup.mark_damaged(&damage.to_string()).await?,
            },
            State::Incomplete if !kept.is_empty() => expired.push(name),
            State::Incomplete | State::Damaged(..) => {}
        }
    }
    for name in expired.iter().rev() {
        // From here on the backup is incomplete, even if a member is still writing it.
        cluster.child(name).delete(vec![STARTED.into()]).await?;
        cluster.child(name).clear().await?;
    }
    let manifests: Vec<_> = kept.iter().map(|backup| backup.manifest().clone()).collect();
    Ok((kept, manifests.is_empty() || !are_all(cluster, &manifests).await?))
}

/// Whether the folder has no backup beside these, newest first. Nobody knows which shared objects another one needs.
pub async fn are_all(cluster: &Folder, kept: &[Manifest]) -> Result<bool, Error> {
    Ok(names(cluster).await?.iter().eq(kept.iter().map(|it| &it.summary.name)))
}

/// The names of complete and incomplete backups, newest first.
pub async fn names(cluster: &Folder) -> Result<Vec<String>, Error> {
    let own = cluster.path().rsplit('/').next();
    let mut names = cluster.folders().await?;
    names.retain(|name| parse_name(name).is_some_and(|(cluster, _)| Some(cluster) == own));
    names.sort_by(|one, other| other.cmp(one));
    Ok(names)
}
