//! The bucket is the only list of backups.

use std::collections::BTreeMap;

use quartet_client::backup::{LATEST, parse_name};

use crate::parts::STARTED;
use crate::{Error, Folder, Reader, Restore};

/// The complete backups in a cluster's folder, newest first.
pub async fn list(cluster: &Folder) -> Result<Vec<Reader>, Error> {
    let mut complete = Vec::new();
    for name in names(cluster).await? {
        match Reader::open(cluster.clone(), &name).await {
            Ok(backup) => complete.push(backup),
            Err(Error::Missing(_) | Error::Damaged(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(complete)
}

/// The backup of this name below the prefix.
pub async fn open(prefix: &Folder, name: &str) -> Result<Reader, Error> {
    let (cluster, _) =
        parse_name(name).ok_or_else(|| Error::new(format!("\"{name}\" is no name of a backup")))?;
    Reader::open(prefix.child(cluster), name).await
}

/// The backup that a restore asks for. An error lists the choices.
pub async fn find(prefix: &Folder, wanted: &Restore) -> Result<Reader, Error> {
    let (name, kind) = (wanted.backup.as_str(), &wanted.kind);
    let (named, mut clusters) = (parse_name(name).map(|(cluster, _)| cluster), BTreeMap::new());
    let folders = prefix.folders().await?;
    let is_known = folders.iter().any(|folder| folder == named.unwrap_or(name));
    for folder in folders.into_iter().filter(|folder| !is_known || folder == named.unwrap_or(name)) {
        if named.is_some() && is_known && names(&prefix.child(&folder)).await?.iter().any(|it| it == name) {
            return fitting(open(prefix, name).await?, wanted);
        }
        let mut backups = list(&prefix.child(&folder)).await?;
        backups.retain(|backup| backup.manifest().kind == *kind);
        clusters.extend((!backups.is_empty()).then_some((folder, backups)));
    }
    let newest = clusters.values().flat_map(|backups| backups.iter().take(3));
    let choices = newest.map(|backup| backup.manifest().summary.name.as_str()).collect::<Vec<_>>().join(", ");
    let refused =
        |why: String| Err(Error::new(format!("spec.restore.backup: {why}. Choose one of: {choices}")));
    match clusters.values().collect::<Vec<_>>()[..] {
        [] => {
            Err(Error::new(format!("spec.restore: {prefix} has no complete backup \"{name}\" of a {kind}")))
        }
        _ if name != LATEST && !clusters.contains_key(name) => refused(format!("\"{name}\" not found")),
        [backups] => {
            let is_in_time =
                |it: &&Reader| wanted.time.is_none_or(|time| it.manifest().summary.completed_at <= time);
            fitting(backups.iter().find(is_in_time).unwrap_or(&backups[backups.len() - 1]).clone(), wanted)
        }
        _ => refused(format!("{prefix} has backups of several clusters, so \"{LATEST}\" is ambiguous")),
    }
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

/// Keeps the newest `keep` complete backups, and those that started after the newest. Returns the kept ones, and
/// whether there is such a newer one.
pub async fn prune(cluster: &Folder, keep: u16) -> Result<(Vec<Reader>, bool), Error> {
    let mut kept = list(cluster).await?;
    kept.truncate(keep.max(1).into());
    let Some(newest) = kept.first().map(|it| it.manifest().summary.name.clone()) else {
        return Ok((kept, true));
    };
    let all = names(cluster).await?;
    let is_kept = |name: &String| *name > newest || kept.iter().any(|it| it.manifest().summary.name == *name);
    for name in all.iter().filter(|name| !is_kept(name)) {
        // From here on the backup is incomplete, even if a member is still writing it.
        cluster.child(name).delete(vec![STARTED.into()]).await?;
        cluster.child(name).clear().await?;
    }
    Ok((kept, all.first() > Some(&newest)))
}

/// Of complete and incomplete backups, newest first.
async fn names(cluster: &Folder) -> Result<Vec<String>, Error> {
    let own = cluster.path().rsplit('/').next();
    let mut names = cluster.folders().await?;
    names.retain(|name| parse_name(name).is_some_and(|(cluster, _)| Some(cluster) == own));
    names.sort_by(|one, other| other.cmp(one));
    Ok(names)
}
