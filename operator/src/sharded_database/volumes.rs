//! `storage.maxSize` for shards. Each grows by itself, and those of a move get the size of the largest that serves.

use super::{Observed, Shard, Valid, shard};
use crate::members::expansion::{DataVolumes, FileSystem};

pub(super) fn all<'a>(valid: &Valid, seen: &'a Observed) -> Vec<DataVolumes<'a>> {
    let mut all = serving(valid, seen);
    if let Some(moving) = &seen.moves.record.r#move {
        let inherited = largest(&all).unwrap_or(0);
        for mut volumes in of_generation(valid, moving.to.generation, &seen.moves.next) {
            volumes.grown_bytes = volumes.grown_bytes.max(inherited);
            all.push(volumes);
        }
    }
    all
}

/// The size with which the routers check that a move or an import has room.
pub(super) fn grown_bytes(valid: &Valid, seen: &Observed) -> Option<u64> {
    largest(&all(valid, seen))
}

fn largest(all: &[DataVolumes<'_>]) -> Option<u64> {
    all.iter().map(|volumes| volumes.grown_bytes).max()
}

fn serving<'a>(valid: &Valid, seen: &'a Observed) -> Vec<DataVolumes<'a>> {
    let generation = seen.moves.record.serving.as_ref().map_or(0, |serving| serving.generation);
    of_generation(valid, generation, &seen.shards)
}

fn of_generation<'a>(valid: &Valid, generation: i32, shards: &'a [Shard]) -> Vec<DataVolumes<'a>> {
    let volumes = (0..).zip(shards).map(|(number, seen)| {
        let set = shard(&valid.parent, generation.unsigned_abs(), number);
        DataVolumes::new(set, &valid.spec.storage, &seen.members, |ordinal| {
            let volume = seen.report(ordinal)?.volume;
            Some(FileSystem { total_bytes: volume.size_bytes, free_bytes: volume.free_bytes })
        })
    });
    volumes.collect()
}
