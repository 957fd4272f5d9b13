//! Finds a standby's next point in the source's folder.

use quartet_backup::{Error, Folder};

use crate::point::Point;

/// A point after `last`. It skips others only if no shard needs more than `bytes_max` of WAL for it. Usually takes one
/// request. Errors other than [`Error::Failed`] mean that no further point will come.
pub async fn next_point(cluster: &Folder, last: &Point, bytes_max: u64) -> Result<Option<Point>, Error> {
    let is_near = |point: &Point| {
        point.shards.iter().zip(&last.shards).all(|(to, from)| to.position.0 <= from.position.0 + bytes_max)
    };
    let Some(newest) = Point::newest(cluster).await? else {
        return Err(Error::new(format!("{cluster} has no readable restore point")));
    };
    if newest.at <= last.at {
        return Ok(None);
    }
    let has_ended = !newest.stanzas().eq(last.stanzas());
    if let Some(point) = reachable(last, newest).filter(is_near) {
        return Ok(Some(point));
    }

    let mut times = last.later_times(cluster).await?;
    let mut nearest = None;
    while !times.is_empty() {
        let middle = times.len() / 2;
        let point = last.of_same_series(cluster, times.remove(middle)).await?;
        match point.and_then(|point| reachable(last, point)) {
            Some(point) if is_near(&point) => return Ok(Some(point)),
            Some(point) => {
                nearest = Some(point);
                times.truncate(middle);
            }
            None => {}
        }
    }
    if has_ended && nearest.is_none() {
        let why = "the source has begun a new archive, after a gap in its WAL or a move to new shards";
        return Err(Error::Unusable(why.into()));
    }
    Ok(nearest)
}

/// A point of an idle database repeats the positions of an earlier one, which may be from before `last`.
fn reachable(last: &Point, point: Point) -> Option<Point> {
    if last.leads_to(&point) {
        return Some(point);
    }
    let mut marks = point.shards.iter().zip(&last.shards);
    let is_idle = point.leads_to(last) && marks.all(|(mark, own)| mark.snapshot == own.snapshot);
    is_idle.then(|| Point { name: last.name.clone(), shards: last.shards.clone(), ..point })
}
