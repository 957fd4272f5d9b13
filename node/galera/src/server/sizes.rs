//! The settings of a server that follow its memory, its CPUs and its volume. `spec.config` overrides them.

use std::io;
use std::num::NonZero;

use quartet_client::galera::is_volume_full;

use crate::Options;
use crate::volume::Volume;

const MIB: u64 = 1 << 20;
/// MariaDB's default.
const REDO_BYTES_MIN: u64 = 96 * MIB;
/// The server reads the log after a crash.
const REDO_BYTES_MAX: u64 = 4096 * MIB;
const REDO_LOG: &str = "ib_logfile0";
pub(crate) const GCACHE: &str = "galera.cache";

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Sizes {
    pub(crate) gcache_bytes: u64,
    redo_bytes: u64,
    appliers: u64,
}

/// What the volume has before a start. The size of a missing file is 0.
#[derive(Clone, Copy, Debug)]
struct Room {
    total: u64,
    free: u64,
    gcache: u64,
    redo_log: u64,
}

impl Sizes {
    pub(crate) fn of(options: &Options, volume: &Volume) -> io::Result<Self> {
        let size = |name: &str| match volume.data().join(name).metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            read => read.map(|file| file.len() / MIB * MIB),
        };
        let (free, total) = volume.room()?;
        let mut room = Room { total, free, gcache: size(GCACHE)?, redo_log: size(REDO_LOG)? };
        if room.redo_log == 0 && options.backups.restore().is_some() {
            // The backup may need all of it.
            room.free = 0;
        }

        let cores = std::thread::available_parallelism().map_or(1, NonZero::get) as u64;
        let sizes = Self::fitting(options.buffer_pool_bytes, options.gcache_bytes, cores, room);
        if sizes.gcache_bytes != options.gcache_bytes {
            tracing::warn!(
                "the volume has no room for a larger gcache, so it keeps its size until a later start"
            );
        }
        Ok(sizes)
    }

    /// Lines of my.cnf.
    pub(crate) fn config(&self) -> String {
        format!("wsrep_slave_threads = {}\ninnodb_log_file_size = {}\n", self.appliers, self.redo_bytes)
    }

    fn fitting(buffer_pool_bytes: u64, wanted_gcache_bytes: u64, cores: u64, room: Room) -> Self {
        // Appliers mostly wait for the disk, and those that wait together share one sync. Each holds a write set.
        let appliers = (4 * cores).clamp(8, 32).min(buffer_pool_bytes / (16 * MIB)).max(4);

        let growth = wanted_gcache_bytes.saturating_sub(room.gcache);
        let left = room.free.saturating_sub(growth);
        let must_stay = room.gcache > 0 && growth >= MIB && is_volume_full(left, room.total);
        let (gcache_bytes, free) =
            if must_stay { (room.gcache, room.free) } else { (wanted_gcache_bytes, left) };

        Self { gcache_bytes, redo_bytes: redo_bytes(buffer_pool_bytes, Room { free, ..room }), appliers }
    }
}

/// Half of the buffer pool, and at most 2% of the volume, if a tenth of the volume stays free. Otherwise the minimum.
fn redo_bytes(buffer_pool_bytes: u64, room: Room) -> u64 {
    let wanted =
        (buffer_pool_bytes / 2).min(room.total / 50).clamp(REDO_BYTES_MIN, REDO_BYTES_MAX) / MIB * MIB;
    let is_affordable = room.free + room.redo_log >= wanted + room.total / 10;
    let chosen = if is_affordable { wanted } else { REDO_BYTES_MIN };

    // The server writes the new log before it removes the old one.
    if room.free > chosen { chosen } else { room.redo_log.max(REDO_BYTES_MIN) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn a_new_member_follows_its_resources() {
        let of = |pool, cores, total| {
            let sizes =
                Sizes::fitting(pool, 128 * MIB, cores, Room { total, free: total, gcache: 0, redo_log: 0 });
            (sizes.appliers, sizes.redo_bytes / MIB)
        };
        assert_eq!(of(128 * MIB, 64, 500 * GIB), (8, 96));
        assert_eq!(of(2 * GIB, 1, 50 * GIB), (8, 1024));
        assert_eq!(of(64 * GIB, 16, 10 * GIB), (32, 204));
    }

    proptest! {
        #[test]
        fn no_growth_fills_a_volume(
            total in GIB..500 * GIB, free_permille in 0..300_u64, pool in 32 * MIB..64 * GIB, gcache_mib in 128..4096_u64,
        ) {
            let room = Room { total, free: total / 1000 * free_permille, gcache: 128 * MIB, redo_log: REDO_BYTES_MIN };
            let sizes = Sizes::fitting(pool, gcache_mib * MIB, 2, room);

            let growth = (sizes.gcache_bytes - room.gcache) + (sizes.redo_bytes - room.redo_log);
            prop_assert!(growth == 0 || !is_volume_full(room.free - growth, total), "{sizes:?}");
        }
    }
}
