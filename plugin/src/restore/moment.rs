//! What a restore goes back to: a time, a backup, or the newest state in the bucket.

use std::ops::Range;

use anyhow::{Context, Result, bail, ensure};
use jiff::{SignedDuration, Timestamp};
use quartet_client::backup::{LATEST, parse_name};
use quartet_crds::common::RestoreStatus;

use crate::resource::{Kind, Resource};

/// The values for `spec.restore`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Moment {
    /// A backup, or the source's folder. Never `latest`, because other resources may share the prefix.
    pub(super) backup: String,
    pub(super) time: Option<Timestamp>,
}

/// RFC 3339, also with a space for the `T`, and with the ` UTC` of the servers' logs for the `Z`.
pub(crate) fn parse_time(text: &str) -> Result<Timestamp, String> {
    text.trim().to_uppercase().replace(" UTC", "Z").parse().map_err(|_| {
        "must be a date and a time with its zone, such as 2027-01-31T14:05:00Z for UTC, or \
         \"2027-01-31 15:05:00+01:00\""
            .to_owned()
    })
}

/// Fails if the source's status does not offer this time or backup.
pub(super) fn choose(source: &Resource, time: Option<Timestamp>, backup: Option<&str>) -> Result<Moment> {
    ensure!(
        source.object["spec"]["backup"].is_object(),
        "{source} has no spec.backup, so its backups are unknown. To restore from a bucket, set spec.restore in the \
         manifest of a new resource"
    );
    let backups = &source.status.backup.backups;
    let newest =
        backups.first().with_context(|| format!("{source} has no backup. {}", source.explain("BackedUp")))?;
    let (folder, _) =
        parse_name(&newest.name).with_context(|| format!("{} is no name of a backup", newest.name))?;

    if let Some(time) = time {
        ensure_restorable(source, time)?;
    }
    match backup.map(|name| name.trim().to_lowercase()).filter(|name| name != LATEST && name != folder) {
        None => Ok(Moment { backup: folder.to_owned(), time }),
        Some(name) if backups.iter().any(|listed| listed.name == name) => Ok(Moment { backup: name, time }),
        Some(name) => bail!(
            "--backup: {source} does not list {name:?} in status.backups. Its newest backup is {}",
            newest.name
        ),
    }
}

fn ensure_restorable(source: &Resource, time: Timestamp) -> Result<()> {
    ensure!(
        matches!(source.kind, Kind::Galera | Kind::Sharded),
        "--time: only a GaleraCluster or ShardedDatabase can be restored to a time. Choose a backup with --backup; \
         `kubectl quartet status` lists them"
    );
    let status = &source.status.backup;
    // The status has whole seconds, so the backup may have ended up to a second later.
    let earliest = status.backups.last().map(|oldest| oldest.completed_at.0 + SignedDuration::from_secs(1));
    let latest = status.restorable_until.as_ref().map(|until| until.0);
    let Some((earliest, latest)) = earliest.zip(latest).filter(|(earliest, latest)| earliest <= latest)
    else {
        bail!(
            "--time: {source} has archived no changes since its first backup. {}",
            source.explain("BackedUp")
        );
    };

    let later =
        if time > latest { ". While the database runs, that period grows about once a minute" } else { "" };
    ensure!(
        (earliest..=latest).contains(&time),
        "--time: {source} cannot be restored to {time}, but only to times from {earliest} to {latest}{later}"
    );
    if let Some(Range { start, end }) = status.lost_period(time) {
        bail!(
            "--time: {source} cannot be restored to {time}, because its archive has lost an object. Choose {start} or an \
             earlier time, or one after {end}"
        );
    }
    Ok(())
}

/// Says which state a finished restore has. `wanted`: `spec.restore.time`.
pub(super) fn describe(restored: &RestoreStatus, wanted: Option<Timestamp>) -> String {
    let Some(point) = restored.point.as_ref().and_then(|point| point.parse::<Timestamp>().ok()) else {
        return format!("It has the data of the backup {}.", restored.backup.as_deref().unwrap_or_default());
    };
    match wanted.map(|wanted| wanted.duration_since(point)).filter(SignedDuration::is_positive) {
        Some(early) => format!(
            "It has the data of {point}. That is the last restore point, {:.1} s before the chosen time.",
            early.as_secs_f64()
        ),
        None => format!("It has the data of {point}."),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::copy::tests::source;
    use super::*;

    fn at(time: &str) -> Timestamp {
        time.parse().unwrap()
    }

    #[test]
    fn a_time_needs_its_zone() {
        for typed in [
            "2027-01-31T14:05:00Z",
            " 2027-01-31 14:05:00z\n",
            "2027-01-31 15:05:00+01",
            "2027-01-31T09:05-05:00",
            "2027-01-31 14:05:00.000 UTC",
        ] {
            assert_eq!(parse_time(typed), Ok(at("2027-01-31T14:05:00Z")), "{typed}");
        }
        for typed in ["2027-01-31T14:05:00", "2027-01-31", "14:05", "yesterday", "2027-01-31 14:05:00 CET"] {
            assert!(parse_time(typed).unwrap_err().contains("2027-01-31T14:05:00Z"), "{typed}");
        }
    }

    #[test]
    fn only_what_the_status_offers_is_chosen() {
        let store = source(Kind::Sharded, &json!({}));
        for time in ["2027-01-30T03:01:01Z", "2027-01-31T14:20:00Z"].map(at) {
            let expected = Moment { backup: "store-1a2b3c4d".into(), time: Some(time) };
            assert_eq!(choose(&store, Some(time), None).unwrap(), expected);
        }
        for time in ["2027-01-30T03:01:00Z", "2027-01-31T14:20:00.001Z"].map(at) {
            let refusal = choose(&store, Some(time), None).unwrap_err().to_string();
            assert!(refusal.contains("from 2027-01-30T03:01:01Z to 2027-01-31T14:20:00Z"), "{refusal}");
        }

        let chosen = |name: &str| choose(&store, None, Some(name)).map(|moment| moment.backup);
        assert_eq!(chosen("Latest").unwrap(), "store-1a2b3c4d");
        assert_eq!(chosen("store-1a2b3c4d-20270130-030000\n").unwrap(), "store-1a2b3c4d-20270130-030000");
        assert!(chosen("store-1a2b3c4d-20270129-030000").is_err());

        let refusal = choose(&source(Kind::Sync, &json!({})), Some(at("2027-01-31T14:05:00Z")), None);
        assert!(refusal.unwrap_err().to_string().contains("--backup"));
    }

    #[test]
    fn a_time_behind_a_lost_object_is_refused() {
        let mut store = source(Kind::Sharded, &json!({}));
        store.status.backup.backups[1].restorable_until =
            serde_json::from_value(json!("2027-01-30T12:00:00Z")).unwrap();

        for time in ["2027-01-30T12:00:00Z", "2027-01-31T03:01:01Z"] {
            assert!(choose(&store, Some(at(time)), None).is_ok(), "{time}");
        }
        for time in ["2027-01-30T12:00:01Z", "2027-01-31T03:01:00Z"] {
            let refusal = choose(&store, Some(at(time)), None).unwrap_err().to_string();
            assert!(
                refusal.contains("12:00:00Z or an earlier time, or one after 2027-01-31T03:01:00Z"),
                "{refusal}"
            );
        }
    }

    #[test]
    fn the_distance_of_a_restore_point_is_told() {
        let wanted = "2027-01-31T14:05:00Z";
        let told = |point: &str| {
            let status = serde_json::from_value(json!({"startedAt": wanted, "point": point})).unwrap();
            describe(&status, Some(at(wanted)))
        };
        assert!(told("2027-01-31T14:04:37.5Z").contains("22.5 s before the chosen time"));
        assert_eq!(told(wanted), "It has the data of 2027-01-31T14:05:00Z.");
    }
}
