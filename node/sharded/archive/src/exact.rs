//! A database with one shard is restored to the exact time. Routers find the points around that time, and the manager finds
//! the last commit between them.

use jiff::{SignedDuration, Timestamp};
use quartet_backup::{Error, Reader};

use crate::point::{Details, Point};

/// [`Point::at`] is rounded down by up to this much.
const ROUNDING: SignedDuration = SignedDuration::from_millis(1);
const GROWS: &str = "A time in the last minute of a running source is restored as soon as it is archived";

/// The points around a time.
pub struct Span {
    /// Has no transaction that began after the time.
    pub before: Point,
    /// Has all transactions that were confirmed before the time. In an idle database, its position is no later than that
    /// of `before`.
    pub after: Point,
}

impl Point {
    /// The latest time that can be restored when this is the newest point.
    pub fn restorable_until(&self) -> Timestamp {
        if self.shards.len() == 1 { self.began } else { self.at }
    }
}

impl Details {
    pub fn restores_exactly(&self) -> bool {
        self.shards.len() == 1
    }

    /// Whether a point of this backup has exactly this time.
    pub async fn has_point(&self, backup: &Reader, at: Timestamp) -> Result<bool, Error> {
        Ok(at == self.point.at || self.point.later_times(backup.cluster()).await?.contains(&at))
    }

    /// `time` must be after the end of the backup. A damaged point only makes the span longer.
    pub async fn span(&self, backup: &Reader, time: Timestamp) -> Result<Span, Error> {
        let first = &self.point;
        let times = first.later_times(backup.cluster()).await?;
        let (earlier, later) =
            times.split_at(times.partition_point(|at| time.duration_since(*at) >= ROUNDING));

        let mut before = first.clone();
        let mut end = first.began;
        for at in earlier.iter().rev() {
            let Some(point) = first.of_same_series(backup.cluster(), *at).await? else { continue };
            end = point.began;
            // A point of an idle database repeats the positions of an earlier one, which may be from before this backup.
            if first.leads_to(&point) {
                before = point;
            }
            break;
        }

        for at in later {
            let Some(after) = first.of_same_series(backup.cluster(), *at).await? else { continue };
            if after.began >= time {
                return Ok(Span { before, after });
            }
            end = end.max(after.began);
        }

        let summary = &backup.manifest().summary;
        if end < summary.completed_at {
            return Err(Error::new(format!(
                "spec.restore.time: nothing is archived after the backup {0}. Remove the time, and set \
                 spec.restore.backup to {0}. {GROWS}",
                summary.name
            )));
        }
        Err(Error::new(format!(
            "spec.restore.time: the archive after the backup {} ends at {end:.3}. Choose that time or an earlier one. {GROWS}",
            summary.name
        )))
    }
}

#[cfg(test)]
mod tests {
    use quartet_backup::{Folder, Writer};
    use quartet_client::database::Lsn;
    use serde_json::json;

    use super::*;
    use crate::point::Mark;
    use crate::{Base, Stanza};

    /// `stanza`: the second of its creation.
    fn point(began: Timestamp, stanza: i64, position: u64) -> Point {
        let stanza = Stanza::new(0, Timestamp::from_second(stanza).unwrap());
        Point {
            began,
            at: began + SignedDuration::from_secs(2),
            name: position.to_string(),
            shards: vec![Mark { stanza, timeline: 1, position: Lsn(position), snapshot: String::new() }],
            sharding: Vec::new(),
            reference_tables: Vec::new(),
        }
    }

    #[tokio::test]
    async fn a_span_ends_at_the_first_point_that_began_after_the_time() {
        let start = Timestamp::from_second(Timestamp::now().as_second()).unwrap();
        let time = |second: i64| start + SignedDuration::from_secs(second);
        let cluster = Folder::in_memory().child("store");
        let base = Base { label: "a".into(), bytes: 0 };
        let details = Details { version: "15".into(), shards: vec![base], point: point(time(-5), 1, 20) };
        let writer =
            Writer::begin(cluster.clone(), "shardeddatabase", "store-19700101-000100").await.unwrap();
        let backup = writer.complete(json!(details)).await.unwrap();
        let span = async |second: i64| match details.span(&backup, time(second)).await {
            Ok(Span { before, after }) => format!("{} to {}", before.name, after.name),
            Err(error) => error.to_string(),
        };
        assert!(span(1000).await.contains("nothing is archived after"));

        for (second, stanza, position) in [(1100, 1, 10), (1160, 1, 30), (1900, 1, 40), (3000, 2, 50)] {
            point(time(second), stanza, position).store(&cluster).await.unwrap();
        }
        for (second, expected) in [
            (1000, "20 to 10"),
            (1160, "20 to 30"),
            (1162, "20 to 40"),
            (1163, "30 to 40"),
            (1900, "30 to 40"),
        ] {
            assert_eq!(span(second).await, expected, "{second}");
        }
        for second in [1901, 2000, 3000] {
            assert!(span(second).await.contains(&format!("ends at {:.3}. Choose", time(1900))), "{second}");
        }
    }
}
