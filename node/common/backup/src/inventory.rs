//! The state of each backup in a cluster's folder.

use std::collections::BTreeMap;

use futures::TryStreamExt;

use crate::parts::{MANIFEST, VERIFIED};
use crate::{Error, Folder, Reader};

/// Older backups are left out. One every hour for a year is below this.
pub(crate) const GOOD_MAX: usize = 10_000;

pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) state: State,
}

pub(crate) enum State {
    /// It is being written, or was abandoned.
    Incomplete,
    /// With the backup, if it has its manifest and all parts.
    Damaged(String, Option<Reader>),
    Good(Reader),
}

/// Newest first. Fails unless the bucket has answered every request.
pub(crate) async fn take(cluster: &Folder, names: &[String]) -> Result<Vec<Entry>, Error> {
    let (mut entries, mut good) = (Vec::new(), 0);
    for name in names {
        let state = state(cluster, name).await?;
        good += usize::from(matches!(state, State::Good(_)));
        // No backup is cut off from its base.
        let is_full = matches!(&state, State::Good(backup) if backup.manifest().base().is_none());
        entries.push(Entry { name: name.clone(), state });
        if good >= GOOD_MAX && is_full {
            break;
        }
    }
    spread_damage(&mut entries);
    Ok(entries)
}

/// A differential backup counts as damaged while its base is not good. It gets no mark, so a repair of the base suffices.
pub(crate) fn spread_damage(entries: &mut [Entry]) {
    let mut older = BTreeMap::<&str, &State>::new();
    for entry in entries.iter_mut().rev() {
        let why = entry.base().and_then(|base| match older.get(base) {
            Some(State::Good(_)) => None,
            Some(State::Damaged(why, _)) => Some(format!("it needs {base}: {why}")),
            Some(State::Incomplete) | None => Some(format!("it needs {base}, which is missing")),
        });
        if let Some((why, backup)) = why.zip(entry.good().cloned()) {
            entry.state = State::Damaged(why, Some(backup));
        }
        older.insert(&entry.name, &entry.state);
    }
}

pub(crate) async fn state(cluster: &Folder, name: &str) -> Result<State, Error> {
    let complete = |backup: Reader| match backup.damage() {
        Some(why) => State::Damaged(why.to_owned(), Some(backup)),
        None => State::Good(backup),
    };
    let error = match Reader::open(cluster.clone(), name).await {
        Ok(backup) => return Ok(complete(backup)),
        Err(error @ Error::Failed(_)) => return Err(error),
        Err(error) => error,
    };
    let objects: Vec<_> = cluster.child(name).list().try_collect().await?;
    let has = |wanted: &str| objects.iter().any(|(name, _)| name == wanted);
    if has(MANIFEST) && matches!(&error, Error::Missing(object) if object.ends_with(MANIFEST)) {
        // It was completed just now, or the bucket contradicts itself.
        let again = Reader::open(cluster.clone(), name).await;
        return again.map(complete).map_err(|error| Error::new(error.to_string()));
    }
    let was_complete = has(MANIFEST) || has(VERIFIED);
    Ok(if was_complete { State::Damaged(error.to_string(), None) } else { State::Incomplete })
}

impl Entry {
    pub(crate) fn good(&self) -> Option<&Reader> {
        self.backup().filter(|_| matches!(self.state, State::Good(_)))
    }

    pub(crate) fn base(&self) -> Option<&str> {
        self.backup()?.manifest().base()
    }

    pub(crate) fn backup(&self) -> Option<&Reader> {
        match &self.state {
            State::Good(backup) | State::Damaged(_, Some(backup)) => Some(backup),
            _ => None,
        }
    }
}
