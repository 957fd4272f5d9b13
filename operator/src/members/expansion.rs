//! `storage.maxSize`: when a volume grows, and the size of new ones.
//!
//! A full volume grows by one step. When its file system has followed, that is the *grown size* of its StatefulSet,
//! which the other volumes and new ones get too. So an expansion that fails does not spread.

pub(crate) mod steps;

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use quartet_crds::{common::StorageSpec, conditions::Reason, quantity};
use quartet_input::amount::plain_size;
use serde::{Deserialize, Serialize};

use self::steps::{GIB, MIB};
use super::{Members, class, resize::GROWN_SIZE, volumes};
use crate::{
    children::{Set, claim::of_size},
    kube::apply::belongs_to_earlier_resource,
    names,
    plan::Plan,
};

/// Annotation of a claim while it grows: an [`Expansion`]. It is written together with the new request.
pub(crate) const EXPANDING: &str = "quartet.dev/expanding";
/// Annotation of a claim that has grown: its [`LastStep`].
pub(crate) const EXPANDED: &str = "quartet.dev/expanded";

const FULL_PERCENT: u64 = 80;
/// An expansion that takes longer is reported.
const EXPANSION_TIME: SignedDuration = SignedDuration::from_mins(10);
/// A volume that is full again within this time takes a larger step.
const RECENT: SignedDuration = SignedDuration::from_hours(6);
/// A file system may ignore a smaller increase.
const INCREASE_BYTES_MIN: u64 = 16 * MIB;

/// The volumes of one StatefulSet that `spec.storage` describes.
pub struct DataVolumes<'a> {
    set: Set,
    members: &'a Members,
    size_bytes: u64,
    max_bytes: Option<u64>,
    /// Between `size` and `maxSize`.
    pub(crate) grown_bytes: u64,
    file_systems: BTreeMap<u16, FileSystem>,
}

/// What a member reports about its volume.
#[derive(Clone, Copy)]
pub(crate) struct FileSystem {
    pub(crate) total_bytes: u64,
    pub(crate) free_bytes: u64,
}

/// The state before an expansion.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Expansion {
    since: Timestamp,
    requested_bytes: u64,
    capacity_bytes: u64,
    file_system_bytes: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LastStep {
    finished_at: Timestamp,
    added_bytes: u64,
}

/// A claim with a volume, whose member has reported.
struct Volume<'a> {
    claim: &'a PersistentVolumeClaim,
    requested_bytes: u64,
    capacity_bytes: u64,
    max_bytes: u64,
    file_system: FileSystem,
    now: Timestamp,
}

pub(crate) struct VolumeStep<'a> {
    pub(crate) pod: String,
    pub(crate) claim: &'a PersistentVolumeClaim,
    pub(crate) action: VolumeAction,
}

pub(crate) enum VolumeAction {
    /// Also corrects the request of an unfinished expansion.
    Expand { size: String, before: Expansion },
    /// The file system has grown.
    Finish { size: String, step: LastStep },
    /// `maxSize` was removed during an expansion.
    Forget,
    /// Why the volume cannot grow.
    Report(Reason, String),
}

impl<'a> DataVolumes<'a> {
    pub(crate) fn new(
        set: Set,
        storage: &StorageSpec,
        members: &'a Members,
        file_system: impl Fn(u16) -> Option<FileSystem>,
    ) -> Self {
        let size_bytes = bytes(storage.size.as_str()).unwrap_or(0);
        let max_bytes = storage.max_size.as_ref().and_then(|size| bytes(size.as_str()));

        let ours = members
            .claims
            .values()
            .filter(|claim| !belongs_to_earlier_resource(&claim.metadata, &set.parent));
        // The only grown volume may be lost.
        let recorded =
            members.stateful_set.as_ref().and_then(|live| bytes(live.annotations().get(GROWN_SIZE)?));
        let largest = ours.filter_map(reached_bytes).chain(recorded).max().unwrap_or(0);
        let grown_bytes = largest.min(max_bytes.unwrap_or(0)).max(size_bytes);

        let reported = members.claims.keys().filter_map(|ordinal| Some((*ordinal, file_system(*ordinal)?)));
        let file_systems = reported.filter(|(_, measured)| measured.total_bytes > 0).collect();
        Self { set, members, size_bytes, max_bytes, grown_bytes, file_systems }
    }

    /// Gives the plan's StatefulSet the grown size. A live one keeps its claim template until it is replaced.
    pub(crate) fn size_new_claims<Call>(&self, plan: &mut Plan<Call>) {
        let has_grown = self.grown_bytes > self.size_bytes;
        let Some(planned) = plan.stateful_set(&self.set.name).filter(|_| has_grown) else { return };

        let size = plain_size(self.grown_bytes);
        if self.members.stateful_set.is_none() {
            for template in planned.spec.get_or_insert_default().volume_claim_templates.iter_mut().flatten() {
                template.spec.get_or_insert_default().resources = Some(of_size(&size));
            }
        }
        planned.annotations_mut().insert(GROWN_SIZE.to_owned(), size);
    }

    pub(crate) fn steps(&self, now: Timestamp) -> Vec<VolumeStep<'a>> {
        let claims = self.members.claims.iter().filter(|(_, claim)| volumes::stays(&self.set.parent, claim));
        let steps = claims.filter_map(|(ordinal, claim)| {
            let action = match self.max_bytes {
                Some(max_bytes) => self.action(&Volume {
                    claim,
                    requested_bytes: requested_bytes(claim)?,
                    capacity_bytes: capacity_bytes(claim)?,
                    max_bytes,
                    file_system: *self.file_systems.get(ordinal)?,
                    now,
                })?,
                None => expansion(claim).map(|_| VolumeAction::Forget)?,
            };
            Some(VolumeStep { pod: names::member(&self.set.name, *ordinal), claim, action })
        });
        steps.collect()
    }

    /// The pods that should run, but have not reported their file systems.
    pub(crate) fn silent_pods(&self) -> Vec<String> {
        let wanted = 0..self.members.live_replicas().unwrap_or(0);
        let silent = wanted.filter(|ordinal| !self.file_systems.contains_key(ordinal));
        silent.map(|ordinal| names::member(&self.set.name, ordinal)).collect()
    }

    fn action(&self, volume: &Volume<'_>) -> Option<VolumeAction> {
        if volumes::is_refused(volume.claim) && volume.requested_bytes > self.size_bytes {
            return volume.after_refusal();
        }
        match expansion(volume.claim) {
            Some(before) => volume.follow(before),
            None => self.begin(volume),
        }
    }

    fn begin(&self, volume: &Volume<'_>) -> Option<VolumeAction> {
        let Volume { claim, requested_bytes, capacity_bytes, max_bytes, file_system, .. } = *volume;
        // Up to `size`, the plan expands it.
        if volumes::falls_short(claim, &plain_size(self.size_bytes)) {
            return None;
        }

        // A request that the driver has rounded down would give no more the second time.
        let present_bytes =
            if volume.is_near_request() { capacity_bytes.max(requested_bytes) } else { capacity_bytes };
        let least_bytes = present_bytes.saturating_add(INCREASE_BYTES_MIN);
        if max_bytes < least_bytes {
            return volume.at_limit();
        }
        // Before it is full, because a move to another class takes time.
        if !class::can_expand(self.members, claim) {
            let why = format!(
                "StorageClass \"{}\" does not allow expansion, so spec.storage.maxSize has no effect",
                class::of(claim).unwrap_or_default()
            );
            return Some(VolumeAction::Report(Reason::ExpansionNotAllowed, why));
        }
        // Somebody else has expanded it. No file system needs a quarter for itself.
        let is_full = file_system.is_full();
        if !volume.is_near_request() || file_system.total_bytes < steps::rounded_down(capacity_bytes) / 4 * 3
        {
            return is_full.then(|| volume.unfinished());
        }

        let needed_bytes =
            if is_full { steps::next(present_bytes, volume.recently_added_bytes(), max_bytes) } else { 0 };
        let wanted_bytes = needed_bytes.max(self.grown_bytes).min(max_bytes);
        (wanted_bytes >= least_bytes).then(|| volume.expand(wanted_bytes, None))
    }
}

impl Volume<'_> {
    /// The capacity alone proves nothing: a local volume may be a directory on a full disk.
    fn follow(&self, before: Expansion) -> Option<VolumeAction> {
        let added_bytes = self.capacity_bytes.saturating_sub(before.capacity_bytes);
        let gained_bytes = self.file_system.total_bytes.saturating_sub(before.file_system_bytes);
        let has_followed = gained_bytes > steps::certain_gain(before.capacity_bytes, self.capacity_bytes) / 2;
        if added_bytes > 0 && self.is_near_request() && has_followed {
            let step = LastStep { finished_at: self.now, added_bytes };
            return Some(VolumeAction::Finish { size: plain_size(self.capacity_bytes), step });
        }
        if self.now.duration_since(before.since) < EXPANSION_TIME {
            return None;
        }

        // The driver may have rounded the whole step away.
        let larger_bytes = steps::limited(steps::past_rounding(before.capacity_bytes), self.max_bytes);
        let is_too_small = steps::certain_gain(before.capacity_bytes, self.requested_bytes) == 0;
        if is_too_small && larger_bytes > self.requested_bytes {
            return Some(self.expand(larger_bytes, Some(before)));
        }
        if is_too_small && self.capacity_bytes >= self.max_bytes {
            return self.at_limit();
        }
        Some(self.unfinished())
    }

    /// The only case in which a request is lowered. A slow one may already be under way at the provider.
    fn after_refusal(&self) -> Option<VolumeAction> {
        // Kubernetes lowers a request only to a size above the capacity.
        if self.max_bytes < self.capacity_bytes.saturating_add(INCREASE_BYTES_MIN) {
            return self.at_limit();
        }
        if self.max_bytes < self.requested_bytes {
            return Some(self.expand(self.max_bytes, expansion(self.claim)));
        }

        let size = plain_size(self.requested_bytes);
        let why =
            format!("the storage driver refuses {size}; if that is too large, lower spec.storage.maxSize");
        Some(VolumeAction::Report(Reason::ExpansionFailed, why))
    }

    /// `unfinished`: the expansion whose request is corrected.
    fn expand(&self, size_bytes: u64, unfinished: Option<Expansion>) -> VolumeAction {
        let before = unfinished.unwrap_or_else(|| Expansion {
            since: self.now,
            requested_bytes: reached_bytes(self.claim).unwrap_or(0),
            capacity_bytes: self.capacity_bytes,
            file_system_bytes: self.file_system.total_bytes,
        });
        VolumeAction::Expand { size: plain_size(size_bytes), before: Expansion { since: self.now, ..before } }
    }

    fn at_limit(&self) -> Option<VolumeAction> {
        let why = format!(
            "the volume is over {FULL_PERCENT} % full, and has reached spec.storage.maxSize ({}); increase that, or \
             delete data",
            plain_size(self.max_bytes)
        );
        self.file_system.is_full().then_some(VolumeAction::Report(Reason::MaxSizeReached, why))
    }

    fn unfinished(&self) -> VolumeAction {
        let size = plain_size(self.requested_bytes);
        let what = if self.capacity_bytes < self.requested_bytes { "volume" } else { "file system" };
        VolumeAction::Report(Reason::ExpansionFailed, format!("the {what} has not grown to {size}"))
    }

    /// A driver may round the request down.
    fn is_near_request(&self) -> bool {
        self.requested_bytes.saturating_sub(self.capacity_bytes) < GIB
    }

    fn recently_added_bytes(&self) -> u64 {
        let recorded = self.claim.annotations().get(EXPANDED);
        let last = recorded.and_then(|text| serde_json::from_str::<LastStep>(text).ok());
        last.filter(|last| self.now.duration_since(last.finished_at) < RECENT)
            .map_or(0, |last| last.added_bytes)
    }
}

impl FileSystem {
    fn is_full(self) -> bool {
        u128::from(self.free_bytes) * 100 <= u128::from(self.total_bytes) * u128::from(100 - FULL_PERCENT)
    }
}

pub(crate) fn expansion(claim: &PersistentVolumeClaim) -> Option<Expansion> {
    serde_json::from_str(claim.annotations().get(EXPANDING)?).ok()
}

/// The largest request that the volume has met.
fn reached_bytes(claim: &PersistentVolumeClaim) -> Option<u64> {
    let requested =
        expansion(claim).map(|before| before.requested_bytes).or_else(|| requested_bytes(claim))?;
    let capacity = capacity_bytes(claim)?;
    Some(if volumes::falls_short(claim, &plain_size(requested)) { capacity } else { requested })
}

fn requested_bytes(claim: &PersistentVolumeClaim) -> Option<u64> {
    bytes(volumes::requested(claim)?)
}

pub(super) fn capacity_bytes(claim: &PersistentVolumeClaim) -> Option<u64> {
    bytes(&claim.status.as_ref()?.capacity.as_ref()?.get("storage")?.0)
}

pub(crate) fn bytes(size: &str) -> Option<u64> {
    u64::try_from(quantity::milli(size)? / 1000).ok()
}
