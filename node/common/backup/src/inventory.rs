//! The state of each backup in a cluster's folder, and which of them retention removes.

use futures::TryStreamExt;

use crate::parts::{MANIFEST, STARTED, VERIFIED};
use crate::{Error, Folder, Reader};

/// Above the highest `keep`. There are more only while deletions are refused.
const GOOD_MAX: usize = 250;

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
        entries.push(Entry { name: name.clone(), state });
        if good == GOOD_MAX {
            break;
        }
    }
    Ok(entries)
}

async fn state(cluster: &Folder, name: &str) -> Result<State, Error> {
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

/// The names to remove, newest first: all after `keep` verified backups, incomplete ones that were overtaken, and of
/// those that are marked as damaged all but the newest few.
pub(crate) fn expired(entries: &[Entry], keep: u16) -> Vec<String> {
    let (mut verified, mut marked, mut is_overtaken) = (0, 0, false);
    let is_expired = |entry: &&Entry| {
        is_overtaken |= entry.backup().is_some();
        match &entry.state {
            _ if verified >= keep.max(1) => true,
            State::Incomplete => is_overtaken,
            State::Damaged(_, Some(backup)) if backup.damage().is_some() => {
                marked += 1;
                // From two, the operator sees that a repetition has not helped.
                marked > usize::from(keep.max(2))
            }
            State::Damaged(..) => false,
            State::Good(backup) => {
                verified += u16::from(backup.verified().is_some());
                false
            }
        }
    };
    entries.iter().filter(is_expired).map(|entry| entry.name.clone()).collect()
}

/// Removes the [`expired`] backups from the bucket and from `entries`, oldest first.
pub(crate) async fn prune(cluster: &Folder, entries: &mut Vec<Entry>, keep: u16) -> Result<(), Error> {
    for name in expired(entries, keep).iter().rev() {
        // From here on the backup is incomplete, even if a member is still writing it.
        cluster.child(name).delete(vec![STARTED.into()]).await?;
        entries.retain(|entry| entry.name != *name);
        cluster.child(name).clear().await?;
    }
    Ok(())
}

impl Entry {
    pub(crate) fn good(&self) -> Option<&Reader> {
        self.backup().filter(|_| matches!(self.state, State::Good(_)))
    }

    pub(crate) fn backup(&self) -> Option<&Reader> {
        match &self.state {
            State::Good(backup) | State::Damaged(_, Some(backup)) => Some(backup),
            _ => None,
        }
    }
}
