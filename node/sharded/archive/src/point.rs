//! The points that can be restored. A time alone could split a transaction on several shards.

use futures::TryStreamExt;
use jiff::{SignedDuration, Timestamp};
use quartet_backup::{Error, Folder, Manifest, Reader};
use quartet_client::database::Lsn;
use quartet_client::sharding::{Settings, Table};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;

use crate::{Base, Stanza};

const POINTS: &str = "points";
const NEWEST: &str = "newest-point.json";
/// A time is refused if the last point before it is older. The writes in between would be missing without notice.
const DISTANCE_MAX: SignedDuration = SignedDuration::from_mins(2);

/// One moment on all shards, between two commits. It is stored when its WAL is archived.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Point {
    /// Contains all writes that were acknowledged before this time.
    pub began: Timestamp,
    /// Contains no write that was sent after this time. Whole milliseconds.
    pub at: Timestamp,
    /// The name of PostgreSQL's restore point on each shard.
    pub name: String,
    pub shards: Vec<Mark>,
    pub sharding: Vec<Table>,
    pub reference_tables: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub stanza: Stanza,
    pub timeline: u32,
    pub position: Lsn,
    /// PostgreSQL's snapshot just before. It stays the same until a transaction that has written ends.
    pub snapshot: String,
}

/// [`Manifest::details`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// The major version of PostgreSQL.
    pub version: String,
    #[serde(alias = "differentialShards")]
    pub shards: Vec<Base>,
    /// The first point after the base backups.
    pub point: Point,
}

impl Point {
    pub fn stanzas(&self) -> impl Iterator<Item = &Stanza> {
        self.shards.iter().map(|mark| &mark.stanza)
    }

    /// `cluster`: the cluster's folder.
    pub async fn store(&self, cluster: &Folder) -> Result<(), Error> {
        let text = json!(self).to_string();
        self.series(cluster).put(&key(self.at), text.clone()).await?;
        cluster.put(NEWEST, text).await
    }

    pub async fn newest(cluster: &Folder) -> Result<Option<Self>, Error> {
        read_optional(cluster, NEWEST).await
    }

    pub async fn remove_before(cluster: &Folder, time: Timestamp) -> Result<(), Error> {
        let points = cluster.child(POINTS);
        let old = |(name, _): (String, u64)| async move {
            Ok(time_of(&name).filter(|at| *at < time).map(|_| name))
        };
        points.delete(points.list().try_filter_map(old).try_collect().await?).await
    }

    /// Refuses settings that would look for rows in other places. They may list more tables.
    pub fn check_sharding(&self, settings: &Settings) -> Result<(), Error> {
        let shards = self.shards.len();
        if usize::from(settings.shards) != shards {
            return Err(Error::new(format!(
                "spec.shards must be {shards} from the start, as in the backup. Create a new resource"
            )));
        }
        if let Some(table) = self.sharding.iter().find(|table| !settings.tables.contains(table)) {
            return Err(Error::new(format!("spec.sharding must contain {}, as in the backup", json!(table))));
        }
        match self.reference_tables.iter().find(|table| !settings.reference_tables.contains(table)) {
            Some(table) => {
                Err(Error::new(format!("spec.referenceTables must contain {table}, as in the backup")))
            }
            None => Ok(()),
        }
    }

    /// Whether `other` is in the same series, and on no shard before this point.
    pub(crate) fn leads_to(&self, other: &Self) -> bool {
        let mut marks = self.shards.iter().zip(&other.shards);
        self.stanzas().eq(other.stanzas()) && marks.all(|(from, to)| from.position <= to.position)
    }

    /// The times of the later points of this series, in order.
    pub(crate) async fn later_times(&self, cluster: &Folder) -> Result<Vec<Timestamp>, Error> {
        let later = |(name, _): (String, u64)| futures::future::ok(time_of(&name).filter(|at| *at > self.at));
        let mut times: Vec<_> = self.series(cluster).list().try_filter_map(later).try_collect().await?;
        times.sort();
        Ok(times)
    }

    /// None if it is missing or damaged.
    pub(crate) async fn of_same_series(
        &self,
        cluster: &Folder,
        at: Timestamp,
    ) -> Result<Option<Self>, Error> {
        Ok(read_optional::<Self>(&self.series(cluster), &key(at)).await?.filter(|point| point.at == at))
    }

    fn series(&self, cluster: &Folder) -> Folder {
        let stanzas: Vec<_> = self.stanzas().map(Stanza::as_str).collect();
        let name = xxhash_rust::xxh3::xxh3_64(stanzas.join(" ").as_bytes());
        cluster.child(POINTS).child(&format!("{name:016x}"))
    }
}

impl Details {
    pub fn of(manifest: &Manifest) -> Result<Self, Error> {
        let details = serde_json::from_value::<Self>(manifest.details.clone()).ok();
        details.filter(|it| it.shards.len() == it.point.shards.len()).ok_or_else(|| {
            Error::new(format!("the backup {} needs a newer version of Quartet", manifest.summary.name))
        })
    }

    /// The details of a differential backup. Version 0.5.0 cannot read them, so it stops before its retention, which would
    /// remove the base.
    pub fn as_differential(&self) -> serde_json::Value {
        let Self { version, shards, point } = self;
        json!({"version": version, "differentialShards": shards, "point": point})
    }

    /// The point of this backup that has exactly this time.
    pub async fn point(&self, backup: &Reader, at: Timestamp) -> Result<Point, Error> {
        if at == self.point.at {
            return Ok(self.point.clone());
        }
        let series = self.point.series(backup.cluster());
        let damaged = || Error::new(format!("the restore point {} is damaged", series.child(&key(at))));
        let point = serde_json::from_slice::<Point>(&series.get(&key(at)).await?).ok();
        point.filter(|it| it.at == at && it.stanzas().eq(self.point.stanzas())).ok_or_else(damaged)
    }

    /// The last point of this backup that is not after `time`, or else its newest one.
    pub async fn last_point(&self, backup: &Reader, time: Option<Timestamp>) -> Result<Point, Error> {
        let (mut before, mut after) = (self.point.at, None::<Timestamp>);
        let mut names = self.point.series(backup.cluster()).list();
        while let Some((name, _)) = names.try_next().await? {
            match time_of(&name) {
                Some(at) if time.is_none_or(|time| at <= time) => before = before.max(at),
                Some(at) => after = Some(after.map_or(at, |after| after.min(at))),
                None => {}
            }
        }
        if let Some(time) = time.filter(|time| *time < before || time.duration_since(before) > DISTANCE_MAX) {
            let next = after.map_or_default(|after| format!(" or {after}"));
            return Err(Error::new(format!(
                "spec.restore.time: there is no restore point in the two minutes before {time}. Choose {before}{next}"
            )));
        }
        let point = self.point(backup, before).await?;
        // A point of an idle database repeats the positions of an earlier one, which may be from before this backup.
        Ok(if self.point.leads_to(&point) { point } else { self.point.clone() })
    }
}

/// None if the object is missing or damaged.
pub async fn read_optional<T: DeserializeOwned>(folder: &Folder, name: &str) -> Result<Option<T>, Error> {
    match folder.get(name).await {
        Ok(text) => Ok(serde_json::from_slice(&text).ok()),
        Err(Error::Missing(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

fn key(at: Timestamp) -> String {
    at.as_millisecond().to_string()
}

fn time_of(key: &str) -> Option<Timestamp> {
    Timestamp::from_millisecond(key.rsplit('/').next()?.parse().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use quartet_backup::Writer;

    use super::*;

    fn time(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// `stanza`: the second of its creation.
    fn point(second: i64, stanza: i64, position: u64) -> Point {
        let (stanza, position) = (Stanza::new(0, time(stanza)), Lsn(position));
        Point {
            began: time(second),
            at: time(second),
            name: position.to_string(),
            shards: vec![Mark { stanza, timeline: 1, position, snapshot: String::new() }],
            sharding: Vec::new(),
            reference_tables: Vec::new(),
        }
    }

    #[tokio::test]
    async fn only_a_near_point_of_the_same_series_after_the_backup_is_chosen() {
        let cluster = Folder::in_memory().child("store");
        let base = Base { label: "a".into(), bytes: 0 };
        let details = Details { version: "15".into(), shards: vec![base], point: point(100, 1, 20) };
        let writer =
            Writer::begin(cluster.clone(), "shardeddatabase", "store-19700101-000100").await.unwrap();
        let backup = writer.complete(json!(details)).await.unwrap();
        for (second, stanza, position) in
            [(50, 1, 10), (110, 1, 10), (160, 1, 30), (900, 1, 40), (2000, 2, 50)]
        {
            point(second, stanza, position).store(&cluster).await.unwrap();
        }
        let chosen = async |second: Option<i64>| {
            let point = details.last_point(&backup, second.map(time)).await;
            point.map(|point| point.at.as_second()).map_err(|error| error.to_string())
        };
        for (asked, found) in
            [(Some(100), 100), (Some(159), 100), (Some(160), 160), (Some(280), 160), (None, 900)]
        {
            assert_eq!(chosen(asked).await, Ok(found), "{asked:?}");
        }
        assert!(chosen(Some(281)).await.unwrap_err().ends_with("00:02:40Z or 1970-01-01T00:15:00Z"));
        assert!(chosen(Some(99)).await.is_err() && chosen(Some(2000)).await.is_err());
        Point::remove_before(&cluster, time(900)).await.unwrap();
        assert!(chosen(Some(280)).await.is_err());
        assert_eq!(chosen(None).await, Ok(900));
    }
}
