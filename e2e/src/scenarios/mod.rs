//! The scenarios, with one file for each subject, and their list.
//!
//! To add one, write a file with `pub(super) async fn run(stage: Stage) -> Result<()>`, and add an entry to [`ALL`] or
//! to the list in its kind's folder. `by_default` makes it part of every test run: for each kind, its whole life and
//! the two or three worst failures.

/// Defines a list of scenarios: name, function, options, description.
macro_rules! scenarios {
    ($($name:literal = $run:path $(, $how:ident $(($minutes:literal))?)*: $description:literal;)*) => {
        &[$(Scenario {
            name: $name,
            description: $description,
            exclusive: false,
            on_kind: false,
            deadline: Duration::from_mins(10),
            by_default: false,
            run: |stage| Box::pin($run(stage)),
        }$(.$how($($minutes)?))*),*]
    };
}

mod admission;
pub mod backup;
mod chart;
mod console;
mod convergence;
mod damage;
mod deletion;
mod examples;
mod failover;
mod faults;
mod file_faults;
mod file_layout;
mod files;
mod foreign;
mod full_disk;
mod galera;
mod growth;
mod image_change;
pub(crate) mod limits;
mod loaded;
mod managed;
mod members_lost;
mod monitoring;
mod name_taken;
mod operator;
mod policies;
mod quickstart;
mod recovery;
mod rest;
mod sharded;
mod sharded_settings;
mod specs;
mod steady;
mod storage;
mod witness;

use std::time::Duration;

use anyhow::Result;
use futures::future::LocalBoxFuture;

use crate::stage::Stage;

#[derive(Clone, Copy)]
#[must_use]
pub struct Scenario {
    pub name: &'static str,
    pub description: &'static str,
    /// Runs alone, after the others. For scenarios that break hosts, the operator or the network, count all writes to
    /// the API server, or need every request to succeed, which the disk load of others can delay by seconds. All others
    /// touch only their namespace and run three at a time.
    pub exclusive: bool,
    /// Needs a kind cluster on this machine: for faults, the audit log, or locally built images.
    pub on_kind: bool,
    pub deadline: Duration,
    /// Part of `cargo e2e test`. Others run by name or with `--all`.
    pub by_default: bool,
    pub run: fn(Stage) -> LocalBoxFuture<'static, Result<()>>,
}

impl Scenario {
    const fn exclusive(mut self) -> Self {
        self.exclusive = true;
        self
    }

    const fn on_kind(mut self) -> Self {
        self.on_kind = true;
        self
    }

    const fn by_default(mut self) -> Self {
        self.by_default = true;
        self
    }

    const fn within_mins(mut self, minutes: u64) -> Self {
        self.deadline = Duration::from_mins(minutes);
        self
    }
}

/// All scenarios. A kind with a folder has its list there. They start in this order, so the longest default
/// scenario comes first.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    [galera::SCENARIOS, ALL, backup::SCENARIOS, file_layout::SCENARIOS, limits::SCENARIOS, managed::SCENARIOS]
        .into_iter()
        .flatten()
}

const ALL: &[Scenario] = scenarios! {
    "console" = console::used, on_kind:
        "two users with separate browsers change the same table and see a member hang";
    "faults-processes-and-volumes" = faults::processes_and_volumes, on_kind:
        "kill, pause, fill and wipe affect one pod and nothing else";
    "faults-network-and-hosts" = faults::network_and_hosts, on_kind, exclusive:
        "network partitions and lost hosts take effect, and end when healed";
    "operator-takeover" = operator::takeover, on_kind, exclusive, by_default:
        "when the operator's leader hangs or crashes, another replica leads within 20 s";
    "failover-members" = failover::killed_and_deleted, on_kind, exclusive, by_default:
        "a leader killed or deleted: others serve within 5 s, no lock is granted twice, tokens increase, TTLs are kept";
    "failover-pause" = failover::paused, on_kind:
        "a leader paused for 20 s: others serve within 5 s, and it revokes and grants nothing when it resumes";
    "failover-hosts" = failover::hosts_lost, on_kind, exclusive:
        "the leader's host isolated or powered off: others serve within 5 s, no lock is granted twice, TTLs are kept";
    "cache-coherent" = members_lost::cache, on_kind:
        "a key's home killed, a member paused for 6 s: no stale reads, and writes succeed again within 10 s";
    "queues-killed-leader" = members_lost::queues, on_kind:
        "the main leader killed twice under load: no message is lost, or delivered to two consumers at once";
    "members-come-and-go" = growth::members, exclusive:
        "3→5→3→1→3 members under load: only retryable 503s, no data is lost, removed volumes are deleted";
    "image-change" = image_change::rolled, on_kind, exclusive:
        "a rolling image change under load: one member at a time, the main leaders last, only retryable 503s";
    "killed-and-wiped" = recovery::killed_and_wiped, on_kind, by_default:
        "all killed: no data is lost; one volume wiped: repaired; two of three: no member serves, the status says why";
    "damaged-log" = damage::one_of_three, on_kind:
        "a flipped bit in the middle of a member's log: the member is reset and joins again without help";
    "damaged-log-single" = damage::single, on_kind, exclusive:
        "a flipped bit in the log of a single member: it stays blocked, serves nothing and reports the position";
    "full-disk" = full_disk::run, on_kind:
        "full volumes of one or all members: new locks are refused with the reason, renewals and releases succeed";
    "files-faults" = file_faults::killed_and_flipped, on_kind:
        "each member killed during uploads, a byte flipped in a copy: every member returns all acknowledged files";
    "files-whole-life" = files::whole_life, on_kind, by_default:
        "files and an object survive a killed member, a wiped volume, growth and recreation; a SyncCluster is restored from it";
    "sharded-whole-life" = sharded::whole_life, on_kind, by_default:
        "rows are routed to their shards and read from all replicas; failover, scaling, recreation";
    "sharded-primaries-lost" = sharded::primaries_lost, on_kind, exclusive, by_default:
        "synchronous mode, a primary's server, pod and host killed: writes continue, no confirmed row is lost";
    "sharded-postgres-17" = sharded_settings::with_17, on_kind:
        "PostgreSQL 17 with extensions and a locale; switchovers and changed parameters lose no confirmed row";
    "sharded-postgres-18" = sharded_settings::with_18, on_kind:
        "the same with PostgreSQL 18";
    "quickstart" = quickstart::first_kind, by_default:
        "the commands for a SyncCluster in docs/quickstart.md print what the page shows";
    "quickstart-other-kinds" = quickstart::other_kinds:
        "the same for the other three kinds";
    "admission-rules" = admission::rules, by_default:
        "each validation rule of the CRDs rejects what it should, and nothing else";
    "examples" = examples::accepted:
        "the API server and the operator accept every manifest in examples/";
    "admission-kubectl" = admission::kubectl_applies:
        "kubectl apply -f crds/ installs the CRDs";
    "chart-defaults" = chart::installs_by_default, on_kind:
        "the chart installs without values beside another release, and is uninstalled completely";
    "specs-refused" = specs::refused:
        "a spec that cannot take effect is refused with the name of its field";
    "specs-last-accepted" = specs::last_accepted:
        "a bad spec does not stop repairs, a failing rollout affects only one member, both can be reverted";
    "policies-enforced" = policies::enforced, on_kind, exclusive:
        "other pods reach only the client ports of members and proxies, and only if the spec allows it";
    "name-taken" = name_taken::left_alone:
        "a user's object with the name of a child is never changed";
    "claim-taken" = name_taken::claim_left_alone:
        "a user's claim with the name of a member's claim is never mounted";
    "deletion" = deletion::retained_and_deleted:
        "deletion keeps only the volumes, and with the policy Delete nothing";
    "storage-growth" = storage::of_sync_cluster:
        "volumes grow if their StorageClass allows it; otherwise a condition gives the reason";
    "hibernation" = rest::hibernated:
        "hibernation stops all pods and keeps volumes and locks";
    "paused" = rest::paused:
        "while paused, the operator changes nothing; afterwards it applies the pending changes";
    "foreign-hands" = foreign::put_back:
        "children that others edit or delete are restored within 10 s, and no volume is lost";
    "foreign-token" = foreign::token:
        "a deleted or emptied token is replaced, and members use the new one without a restart";
    "operator-killed" = convergence::killed_at_random, on_kind, exclusive:
        "the operator killed at random moments of creation, scaling, rollout and hibernation: all clusters converge";
    "operator-killed-beside-losses" = convergence::killed_beside_losses, on_kind, exclusive:
        "the same while leaders, processes, volumes and a host are lost: all that is possible is repaired";
    "steady-state" = steady::writes_nothing, on_kind, exclusive:
        "with 20 idle clusters, the operator writes only its Lease for 2 minutes";
};
