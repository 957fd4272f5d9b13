//! How the space of a volume is divided, and when it is full. Pure.
//!
//! PostgreSQL crashes if it cannot write WAL, and deleting rows writes WAL, too. So a part of the volume never gets data.
//! On a large volume, WAL may also use a part of the *spare* space: all that has no data yet. That shrinks as the data
//! grows, so it takes no room from it.

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// The spare space counts in steps, because each new limit needs a reload.
const SPARE_STEP: u64 = 4 * GIB;
/// More would only make the recovery after a crash longer.
const WAL_MAX: u64 = 32 * GIB;

/// All sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sizes {
    /// `max_wal_size`.
    pub(crate) wal: u64,
    /// The most WAL that is kept for an instance that is away.
    pub(crate) slots: u64,
    /// With less room, statements that add data are refused.
    pub(crate) headroom: u64,
    /// With less free space, they are canceled, and the reserve is used.
    pub(crate) floor: u64,
    /// A file that is deleted to let PostgreSQL recover.
    pub(crate) reserve: u64,
}

impl Sizes {
    /// The sizes without spare space.
    pub(crate) fn of(volume_bytes: u64) -> Self {
        let eighth = (volume_bytes / 8).clamp(64 * MIB, 1024 * MIB);
        Self {
            wal: eighth,
            slots: (volume_bytes / 3).clamp(eighth, 16 * 1024 * MIB),
            headroom: eighth,
            floor: (eighth / 4).max(32 * MIB),
            reserve: (eighth / 2).clamp(48 * MIB, 128 * MIB),
        }
    }

    /// Slots get at most half of the spare space: decoding may need as much again, and only a checkpoint frees their WAL.
    pub(crate) fn with_spare(volume_bytes: u64, spare_bytes: u64) -> Self {
        let least = Self::of(volume_bytes);
        let spare = spare_bytes / SPARE_STEP * SPARE_STEP;
        Self {
            wal: (spare / 32).clamp(least.wal, WAL_MAX),
            slots: (spare / 2).min(volume_bytes / 3).max(least.slots),
            ..least
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    #[default]
    None,
    /// WAL is compressed, little of it is kept for instances that are away, and deleted rows are vacuumed soon.
    Tight,
    /// The reserve is in use. Even reads write WAL, so as little of it as possible is kept.
    Critical,
    /// The next segments of WAL may not fit.
    Exhausted,
}

/// All sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Space {
    pub(crate) total: u64,
    pub(crate) free: u64,
    /// The reserve exists.
    pub(crate) reserved: bool,
}

impl Space {
    pub(crate) fn sizes(self) -> Sizes {
        Sizes::of(self.total)
    }

    /// A file system that reports no size has no known limit.
    pub(crate) fn pressure(self) -> Pressure {
        let sizes = self.sizes();
        if self.total == 0 || self.room() >= 2 * sizes.headroom {
            Pressure::None
        } else if self.room() >= sizes.floor {
            Pressure::Tight
        } else if self.free >= sizes.floor {
            Pressure::Critical
        } else {
            Pressure::Exhausted
        }
    }

    /// Whether a primary must refuse more data.
    ///
    /// `reusable`: free space inside of tables. It counts, because `VACUUM` seldom makes their files smaller.
    pub(crate) fn is_full(self, reusable: u64, was_full: bool) -> bool {
        let headroom = self.sizes().headroom;
        // WAL comes and goes, which must not change the answer all the time.
        let needed = if was_full { headroom + 32 * MIB } else { headroom };
        match self.pressure() {
            Pressure::None => false,
            Pressure::Tight | Pressure::Critical => self.room() + reusable < needed,
            Pressure::Exhausted => true,
        }
    }

    pub(crate) fn can_reserve(self) -> bool {
        !self.reserved && self.room() >= self.sizes().floor + 8 * MIB
    }

    /// The free space, less what the reserve needs.
    fn room(self) -> u64 {
        self.free.saturating_sub(if self.reserved { 0 } else { self.sizes().reserve })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn deleted_rows_make_room_unless_wal_has_none() {
        let space = |free: u64| Space { total: 2048 * MIB, free: free * MIB, reserved: true };
        assert!(!space(256).is_full(0, false) && space(255).is_full(0, false));
        assert!(space(270).is_full(0, true) && !space(288).is_full(0, true));
        assert!(!space(100).is_full(500 * MIB, true) && space(63).is_full(500 * MIB, false));
        assert!(!Space::default().is_full(0, false));
    }

    #[test]
    fn the_limits_of_wal_follow_the_spare_space_of_a_large_volume() {
        let limits = |spare: u64| {
            let sizes = Sizes::with_spare(1024 * GIB, spare * GIB);
            (sizes.wal / GIB, sizes.slots / GIB)
        };
        assert_eq!([1024, 512, 128, 32, 0].map(limits), [(32, 341), (16, 256), (4, 64), (1, 16), (1, 16)]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn every_allowed_volume_has_half_of_its_space_for_data(power in 0..20_u32, size in 450..900_u64) {
            let total = (size * MIB) << power;
            let sizes = Sizes::of(total);
            prop_assert!(sizes.wal + sizes.headroom + sizes.reserve < total / 2);
            prop_assert!(sizes.floor < sizes.headroom && sizes.wal <= sizes.slots);
        }

        #[test]
        fn larger_limits_never_make_a_volume_tight(power in 0..20_u32, size in 450..900_u64, percent in 0..=100_u64) {
            let total = (size * MIB) << power;
            let spare = total / 100 * percent;
            let sizes = Sizes::with_spare(total, spare);
            let left = Space { total, free: spare.saturating_sub(sizes.wal + sizes.slots), reserved: true };
            prop_assert!(sizes == Sizes::of(total) || left.pressure() == Pressure::None);
            prop_assert!(sizes.wal <= sizes.slots);
        }

        #[test]
        fn using_the_reserve_admits_no_data_and_is_not_undone_at_once(total in 450..20_000_u64, free in 0..300_u64) {
            let before = Space { total: total * MIB, free: free * MIB, reserved: true };
            let after = Space { free: before.free + before.sizes().reserve, reserved: false, ..before };
            if before.pressure() == Pressure::Exhausted {
                prop_assert!(after.is_full(0, false) && !after.can_reserve());
            }
        }
    }
}
