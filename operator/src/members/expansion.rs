//! `storage.maxSize`: when a volume grows, and the size of new ones.
//!
//! A full volume grows by a quarter. When its file system has followed, that is the *grown size* of its StatefulSet,
//! which the other volumes and new ones get too. So an expansion that fails does not spread.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use quartet_crds::{common::StorageSpec, conditions::Reason, quantity};
use quartet_input::amount::plain_size;
use serde::{Deserialize, Serialize};

use super::{Members, class, resize::GROWN_SIZE, volumes};
use crate::{
    children::{Set, claim::of_size},
    kube::apply::belongs_to_earlier_resource,
    names,
    plan::Plan,
};

/// Annotation of a claim while it grows: an [`Expansion`]. It is written together with the new request.
pub(crate) const EXPANDING: &str = "quartet.dev/expanding";

const FULL_PERCENT: u64 = 80;
/// An expansion that takes longer is reported.
const EXPANSION_TIME: SignedDuration = SignedDuration::from_mins(10);
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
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

pub(crate) struct VolumeStep<'a> {
    pub(crate) pod: String,
    pub(crate) claim: &'a PersistentVolumeClaim,
    pub(crate) action: VolumeAction,
}

pub(crate) enum VolumeAction {
    Expand {
        size: String,
        before: Expansion,
    },
    /// The file system has grown.
    Finish,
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
            let file_system = self.file_systems.get(ordinal).copied();
            let action = match (self.max_bytes, expansion(claim)) {
                (None, None) => return None,
                (None, Some(_)) => VolumeAction::Forget,
                (Some(_), Some(before)) => follow(claim, &before, file_system?, now)?,
                (Some(max_bytes), None) => self.begin(claim, file_system?, max_bytes, now)?,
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

    fn begin(
        &self,
        claim: &PersistentVolumeClaim,
        file_system: FileSystem,
        max_bytes: u64,
        now: Timestamp,
    ) -> Option<VolumeAction> {
        let requested_bytes = requested_bytes(claim)?;
        // Up to `size`, the plan expands it.
        let capacity_bytes = capacity_bytes(claim).filter(|capacity| *capacity >= self.size_bytes)?;
        let least_bytes = capacity_bytes.saturating_add(INCREASE_BYTES_MIN);
        let is_full = file_system.is_full();

        if max_bytes < least_bytes {
            let why = format!(
                "the volume is over {FULL_PERCENT} % full, and has reached spec.storage.maxSize ({}); increase that, or \
                 delete data",
                plain_size(max_bytes)
            );
            return is_full.then_some(VolumeAction::Report(Reason::MaxSizeReached, why));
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
        if capacity_bytes < requested_bytes || file_system.total_bytes < capacity_bytes / 4 * 3 {
            return is_full.then(|| unfinished(claim));
        }

        let needed_bytes = if is_full { with_a_quarter_more(capacity_bytes) } else { 0 };
        let wanted_bytes = needed_bytes.max(self.grown_bytes).min(max_bytes);
        let before = Expansion {
            since: now,
            requested_bytes,
            capacity_bytes,
            file_system_bytes: file_system.total_bytes,
        };
        (wanted_bytes >= least_bytes).then(|| VolumeAction::Expand { size: plain_size(wanted_bytes), before })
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

/// The capacity alone proves nothing: a local volume may be a directory on a full disk.
fn follow(
    claim: &PersistentVolumeClaim,
    before: &Expansion,
    file_system: FileSystem,
    now: Timestamp,
) -> Option<VolumeAction> {
    let capacity_bytes = capacity_bytes(claim)?;
    let added_bytes = capacity_bytes.saturating_sub(before.capacity_bytes);
    let gained_bytes = file_system.total_bytes.saturating_sub(before.file_system_bytes);
    if capacity_bytes >= requested_bytes(claim)? && gained_bytes >= added_bytes / 2 {
        return Some(VolumeAction::Finish);
    }
    (now.duration_since(before.since) >= EXPANSION_TIME).then(|| unfinished(claim))
}

fn unfinished(claim: &PersistentVolumeClaim) -> VolumeAction {
    let size = volumes::requested(claim).unwrap_or_default();
    let what = if volumes::is_below(claim, size) { "volume" } else { "file system" };

    let conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let causes: Vec<&str> = conditions.filter_map(|condition| condition.message.as_deref()).collect();
    let cause = if causes.is_empty() { "see `kubectl describe pvc`".to_owned() } else { causes.join("; ") };
    VolumeAction::Report(Reason::ExpansionFailed, format!("the {what} has not grown to {size} ({cause})"))
}

/// Rounded up to a size that is easy to read.
fn with_a_quarter_more(bytes: u64) -> u64 {
    let unit = if bytes >= 100 * GIB { GIB } else { MIB };
    bytes.saturating_add(bytes / 4).div_ceil(unit).saturating_mul(unit)
}

/// The largest request that the volume has met.
fn reached_bytes(claim: &PersistentVolumeClaim) -> Option<u64> {
    let requested =
        expansion(claim).map(|before| before.requested_bytes).or_else(|| requested_bytes(claim))?;
    Some(requested.min(capacity_bytes(claim)?))
}

fn requested_bytes(claim: &PersistentVolumeClaim) -> Option<u64> {
    bytes(volumes::requested(claim)?)
}

fn capacity_bytes(claim: &PersistentVolumeClaim) -> Option<u64> {
    bytes(&claim.status.as_ref()?.capacity.as_ref()?.get("storage")?.0)
}

pub(crate) fn bytes(size: &str) -> Option<u64> {
    u64::try_from(quantity::milli(size)? / 1000).ok()
}
