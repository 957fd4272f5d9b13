//! Creates a cluster, exactly once.
//!
//! This needs members that all report an empty volume, and a resource without a recorded cluster. First the operation
//! is recorded with the members' incarnations. From then on, a member may have joined the cluster and served clients.
//! So if it comes back with another incarnation, it counts as one that has lost data. The operation starts again only
//! if too few members can have joined to form a quorum.

use quartet_client::{
    admin::{self, MemberReport, MemberState, Peer},
    recovery::supersedes,
};
use quartet_crds::{
    conditions::Reason,
    raft::{Founding, Operation, OperationKind},
};
use serde_json::json;
use uuid::Uuid;

use super::{
    Call, ClusterView, Command, Plan,
    members::{member, recorded},
    quorum,
    view::majority,
};
use crate::{
    members::volumes,
    plan::{IDLE, Record, list},
};

/// How long to wait for late commands, in seconds. No command of an operator that has lost its lease takes longer to
/// arrive.
const STRAY_COMMANDS: i64 = 30;

pub(super) fn step(view: &ClusterView<'_>) -> Option<Plan> {
    if view.recorded.cluster.is_some() {
        return None;
    }
    if let Some((id, operation)) = view.operation_of(OperationKind::Found) {
        return Some(continue_founding(view, id, operation));
    }
    if let Some(step) = volumes::wait_for_deletion(&view.desired.set.parent, &view.seen.members) {
        return Some(step);
    }
    let mut clusters: Vec<Uuid> = view.seen.reports.values().filter_map(|report| report.cluster).collect();
    clusters.sort_unstable();
    clusters.dedup();
    let all = clusters.clone();
    clusters.retain(|cluster| !all.iter().any(|newer| supersedes(*newer, *cluster)));
    Some(match clusters[..] {
        [] => start_founding(view),
        [cluster] => adopt(view, cluster),
        _ => Plan::wait(
            Reason::ForeignMember,
            format!(
                "The volumes belong to {} different clusters ({}). Keep the volumes of one cluster and \
                 delete the others.",
                clusters.len(),
                list(&clusters)
            ),
        )
        .advising_deletion()
        .after(IDLE),
    })
}

fn start_founding(view: &ClusterView<'_>) -> Plan {
    let wanted = view.desired.members;
    let silent: Vec<u16> = (0..wanted).filter(|k| !view.seen.is_empty(*k)).collect();
    if !silent.is_empty() {
        let message = format!("Waiting for {} to start.", view.names(&silent));
        return blocked(view).unwrap_or_else(|| Plan::wait(Reason::StartingMembers, message));
    }
    let older = volumes::with_unknown_data(
        &view.seen.members,
        view.desired.pods(),
        view.recorded.created_at.as_ref(),
    );
    if let Some(highest) = older.last() {
        let message = format!(
            "The volumes of {} are older than this resource and may contain data. Set {} to {} to use \
             them, or create the resource under another name to start without this data.",
            view.names(&older),
            view.desired.field,
            highest + 1 + highest % 2
        );
        return Plan::wait(Reason::ForeignMember, message).after(IDLE);
    }
    let founders = (0..view.desired.voters).filter_map(|k| view.peer(k)).collect::<Vec<_>>();
    record(view, &founders)
}

fn blocked(view: &ClusterView<'_>) -> Option<Plan> {
    let report = view.seen.reports.values().find(|report| report.state == MemberState::Blocked)?;
    let message = format!(
        "The volume of {} is damaged ({}). If you do not need its data, delete its \
         PersistentVolumeClaim and pod.",
        view.name(report.ordinal),
        report.message.as_deref().unwrap_or("no details")
    );
    Some(Plan::wait(Reason::StartingMembers, message).advising_deletion())
}

fn record(view: &ClusterView<'_>, founders: &[Peer]) -> Plan {
    let cluster = view.inputs.ids[1];
    let members = founders.iter().map(|peer| member(peer.ordinal, peer.incarnation)).collect();
    let own = Founding { cluster: Some(cluster.to_string()) };
    let (id, record) = view.open(Operation { own, ..Operation::new(OperationKind::Found, members) });
    Plan::wait(
        Reason::Founding,
        format!("Creating cluster {cluster}, number of members: {}.", founders.len()),
    )
    .recording(record)
    .calling(calls(view, id, cluster, founders, founders))
}

fn calls(view: &ClusterView<'_>, operation: Uuid, cluster: Uuid, all: &[Peer], to: &[Peer]) -> Vec<Call> {
    let members: Vec<_> = all.iter().map(|peer| view.address(*peer)).collect();
    to.iter()
        .map(|peer| Call {
            ordinal: peer.ordinal,
            command: Command::Found(admin::Found { operation, cluster, members: members.clone() }),
        })
        .collect()
}

fn continue_founding(view: &ClusterView<'_>, id: Uuid, operation: &Operation) -> Plan {
    let Some(cluster) = operation.own.cluster.as_deref().and_then(|cluster| cluster.parse::<Uuid>().ok())
    else {
        return Plan::wait(
            Reason::Founding,
            "The status contains no cluster ID for this operation. Delete the resource and create it again.",
        )
        .advising_deletion()
        .after(IDLE);
    };
    let founders: Vec<Peer> = operation
        .members
        .iter()
        .filter_map(recorded)
        .map(|(ordinal, incarnation)| Peer { ordinal, incarnation })
        .collect();
    let is = |peer: &&Peer, so: &dyn Fn(&MemberReport) -> bool| {
        let report = view.seen.report(peer.ordinal);
        report.is_some_and(|report| report.incarnation == peer.incarnation && so(report))
    };
    let is_of_it = |report: &MemberReport| report.cluster == Some(cluster);
    let is_empty = |report: &MemberReport| report.state == MemberState::Empty && report.cluster.is_none();
    let founded = founders.iter().filter(|peer| is(peer, &|it| is_of_it(it) && knows_voters(it))).count();
    let needs_command = |it: &MemberReport| is_empty(it) || (is_of_it(it) && !knows_voters(it));
    let waiting: Vec<Peer> = founders.iter().filter(|peer| is(peer, &needs_command)).copied().collect();
    let empty = founders.iter().filter(|peer| is(peer, &is_empty)).count();
    let wiped: Vec<u16> = founders
        .iter()
        .filter(|peer| view.seen.incarnation(peer.ordinal).is_some_and(|now| now != peer.incarnation))
        .map(|peer| peer.ordinal)
        .collect();
    let majority = majority(&founders);
    // Members that do not respond are added by the others later.
    let silent = founders.iter().filter(|peer| view.seen.report(peer.ordinal).is_none()).count();
    if founded >= majority && founded + wiped.len() + silent == founders.len() {
        return Plan::wait(Reason::Founding, format!("Cluster {cluster} was created."))
            .recording(Some(record_cluster(cluster)));
    }
    if wiped.len() > founders.len() - majority {
        return Plan::wait(
            Reason::DataLost,
            format!(
                "The volumes of {} were lost while the cluster was created, and may contain data. Bring \
                 them back, or create a resource with another name.",
                view.names(&wiped)
            ),
        )
        .after(IDLE);
    }
    if founded == 0 && !wiped.is_empty() && empty + wiped.len() == founders.len() {
        return restart_founding(view, operation, founders.len());
    }
    Plan::wait(
        Reason::Founding,
        format!("Creating cluster {cluster}: {founded} of {} members have joined.", founders.len()),
    )
    .calling(calls(view, id, cluster, &founders, &waiting))
}

/// Whether the member has received the command to create the cluster. A member that another one has only contacted does
/// not know the voters, and cannot continue alone.
fn knows_voters(report: &MemberReport) -> bool {
    !report.groups.is_empty() && report.groups.iter().all(|group| !group.configuration.voters.is_empty())
}

/// Records the cluster's ID and closes the operation.
pub(super) fn record_cluster(cluster: Uuid) -> Record {
    let status = json!({"clusterId": cluster.to_string(), "operation": null});
    Record { status, operation: None }
}

/// Too few members for a quorum can have taken part in the first attempt. The next one starts when no command of the
/// first one can still arrive.
fn restart_founding(view: &ClusterView<'_>, operation: &Operation, members: usize) -> Plan {
    let started = operation.started_at.as_ref().map_or(0, |time| time.0.as_second());
    if view.inputs.now.as_second() < started + STRAY_COMMANDS {
        return Plan::wait(
            Reason::Founding,
            "A member lost its volume while the cluster was created. Starting again soon.",
        );
    }
    let founders: Vec<Peer> =
        (0..u16::try_from(members).unwrap_or(0)).filter_map(|ordinal| view.peer(ordinal)).collect();
    record(view, &founders)
}

/// The volumes were retained and contain a cluster. The resource adopts it.
fn adopt(view: &ClusterView<'_>, cluster: Uuid) -> Plan {
    if view.seen.reports.len() < usize::from(quorum(view.members_wanted())) {
        return Plan::wait(
            Reason::StartingMembers,
            format!("The volumes contain cluster {cluster}. Waiting for more members."),
        );
    }
    let desired = usize::from(view.desired.groups);
    let of_it = |report: &&MemberReport| report.cluster == Some(cluster) && !report.groups.is_empty();
    let held = view.seen.reports.values().find(of_it).map_or(desired, |report| report.groups.len());
    if held != desired {
        return Plan::wait(
            Reason::ForeignMember,
            format!(
                "The volumes contain cluster {cluster} with {held} partitions, but spec.partitions is \
                 {desired}. To use their data, delete this resource and create it with spec.partitions: \
                 {held}. To start without it, create the resource under another name."
            ),
        )
        .advising_deletion()
        .after(IDLE);
    }
    Plan::wait(Reason::StartingMembers, format!("The volumes contain cluster {cluster}."))
        .recording(Some(record_cluster(cluster)))
}
