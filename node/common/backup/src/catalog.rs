//! The bucket is the only list of backups.

use std::collections::BTreeMap;

use jiff::Timestamp;
use quartet_client::backup::{LATEST, parse_name};

use crate::parts::{MANIFEST, STARTED};
use crate::{Error, Folder, Reader, Restore};

/// The complete backups in a cluster's folder, newest first.
pub async fn list(cluster: &Folder) -> Result<Vec<Reader>, Error> {
    Ok(all(cluster).await?.into_iter().filter_map(|(_, backup)| backup.ok()).collect())
}

/// Also those that are not complete, with the cause.
async fn all(cluster: &Folder) -> Result<Vec<(String, Result<Reader, Error>)>, Error> {
    let mut all = Vec::new();
    for name in names(cluster).await? {
        match Reader::open(cluster.clone(), &name).await {
            Err(error @ Error::Failed(_)) => return Err(error),
            backup => all.push((name, backup)),
        }
    }
    Ok(all)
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
        let backups = all(&prefix.child(&folder)).await?;
        if let Some((_, backup)) = backups.iter().find(|(found, _)| found == name) {
            return fitting(backup.clone()?, wanted);
        }
        // A cluster without a complete backup may be of this kind.
        let is_other = backups.iter().flat_map(|(_, it)| it).any(|it| it.manifest().kind != *kind);
        clusters.extend((!backups.is_empty() && !is_other).then_some((folder, backups)));
    }
    let newest = clusters.values().flat_map(|backups| backups.iter().filter(|(_, it)| it.is_ok()).take(3));
    let choices = newest.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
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
            return refused(format!(
                "{prefix} has backups of several clusters, so \"{LATEST}\" is ambiguous"
            ));
        }
    };
    let is_late = |time: Timestamp| wanted.time.is_some_and(|wanted| time > wanted);
    let mut oldest = None;
    for (name, backup) in backups {
        match backup {
            Ok(backup) if is_late(backup.manifest().summary.completed_at) => oldest = Some(backup),
            Ok(backup) => return fitting(backup.clone(), wanted),
            // It was never complete.
            Err(Error::Missing(object)) if object.ends_with(MANIFEST) => {}
            Err(_) if parse_name(name).is_some_and(|(_, started)| is_late(started)) => {}
            Err(error) => return refused(error.to_string()),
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
