//! The sizes that a growing volume asks for.
//!
//! Cloud disks come in whole GiB. Most drivers round a request up, and DigitalOcean's rounds it down. A claim may
//! report the request as its capacity all the same, so the disk has anything from [`rounded_down`] to [`rounded_up`].

pub(super) const MIB: u64 = 1 << 20;
pub(super) const GIB: u64 = 1 << 30;

/// A quarter more, or twice what a recent step has added. So a volume that fills quickly needs few changes, of which
/// EBS allows four a day. One step about doubles a volume at most.
pub(super) fn next(bytes: u64, recently_added_bytes: u64, max_bytes: u64) -> u64 {
    let step_bytes = recently_added_bytes.saturating_mul(2).clamp(bytes / 4, bytes);
    let wanted_bytes = bytes.saturating_add(step_bytes).div_ceil(MIB).saturating_mul(MIB);
    limited(rounded_up(wanted_bytes).max(past_rounding(bytes)), max_bytes)
}

/// The least that a disk gains by an expansion, however its driver rounds.
pub(super) fn certain_gain(from_bytes: u64, to_bytes: u64) -> u64 {
    rounded_down(to_bytes).saturating_sub(rounded_up(from_bytes))
}

/// The smallest request that has a [`certain_gain`], for volumes from 1 GiB.
pub(super) fn past_rounding(bytes: u64) -> u64 {
    if bytes < GIB { bytes } else { rounded_up(bytes).saturating_add(GIB) }
}

/// Leaves no last step of less than 1 GiB, which a driver might round away.
pub(super) fn limited(bytes: u64, max_bytes: u64) -> u64 {
    if bytes >= GIB && max_bytes.saturating_sub(bytes) < GIB { max_bytes } else { bytes.min(max_bytes) }
}

/// To whole GiB. Smaller volumes are not on such disks.
pub(crate) fn rounded_down(bytes: u64) -> u64 {
    if bytes < GIB { bytes } else { bytes / GIB * GIB }
}

fn rounded_up(bytes: u64) -> u64 {
    if bytes < GIB { bytes } else { bytes.div_ceil(GIB).saturating_mul(GIB) }
}
