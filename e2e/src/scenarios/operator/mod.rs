//! What the operator does for every kind, and failures of the operator itself.

mod convergence;
mod deletion;
mod drift;
mod hibernation;
mod invalid_specs;
mod lost_quorum;
mod name_taken;
mod network_policies;
mod steady_state;
mod takeover;
pub(super) mod volume_growth;

use std::time::Duration;

use super::Scenario;

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    "operator-takeover" = takeover::takeover, on_kind, exclusive, core:
        "when the operator's leader hangs or crashes, another replica leads within 20 s";
    "specs-refused" = invalid_specs::refused:
        "a spec that cannot take effect is refused with the name of its field";
    "specs-last-accepted" = invalid_specs::last_accepted:
        "a bad spec does not stop repairs, a failing rollout affects only one member, both can be reverted";
    "policies-enforced" = network_policies::enforced, on_kind, exclusive, never_in_turn:
        "other pods reach only the client ports of members and proxies, and only if the spec allows it";
    "name-taken" = name_taken::left_alone:
        "a user's object with the name of a child is never changed";
    "claim-taken" = name_taken::claim_left_alone:
        "a user's claim with the name of a member's claim is never mounted";
    "deletion" = deletion::retained_and_deleted:
        "deletion keeps only the volumes, and with the policy Delete nothing";
    "quorum-recovered" = lost_quorum::recovered, on_kind:
        "a SyncCluster and a StorageCluster lose two of three volumes, and continue from the third as the docs say";
    "storage-growth" = volume_growth::of_sync_cluster, no_faults:
        "volumes grow if their StorageClass allows it; otherwise a condition gives the reason";
    "hibernation" = hibernation::hibernated, no_faults:
        "hibernation stops all pods and keeps volumes and locks";
    "paused" = hibernation::paused:
        "while paused, the operator changes nothing; afterwards it applies the pending changes";
    "foreign-hands" = drift::put_back:
        "children that others edit or delete are restored within 10 s, and no volume is lost";
    "foreign-token" = drift::token:
        "a deleted or emptied token is replaced, and members use the new one without a restart";
    "operator-killed" = convergence::killed_at_random, on_kind, exclusive:
        "the operator killed at random moments of creation, scaling, rollout and hibernation: all clusters converge";
    "operator-killed-beside-losses" = convergence::killed_beside_losses, on_kind, exclusive:
        "the same while leaders, processes, volumes and a host are lost: all that is possible is repaired";
    "steady-state" = steady_state::writes_nothing, on_kind, exclusive, no_faults:
        "with 20 idle clusters, the operator writes only its Lease for 2 minutes";
};
