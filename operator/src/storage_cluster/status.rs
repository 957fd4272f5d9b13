//! The status of a StorageCluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quartet_client::storage::admin::StorageReport;
use quartet_crds::{
    conditions::{self, Observation, Reason, Status, Type},
    storage_cluster::{
        CONDITIONS, MemberRole, MemberState, MemberStatus, StorageCluster, StorageClusterStatus,
    },
};

use super::{LABEL, Observed, StorageClusters, Valid, growth, layout, recorded, refill::Refill, warnings};
use crate::{
    children::Parent,
    raft::{
        ClusterView,
        status::{Member, Members, Membership, membership, observations},
    },
    reconcile::{Kind, Verdict},
    status::not_running,
};

pub(super) fn status(
    obj: &StorageCluster,
    seen: &Observed,
    verdict: &Verdict<'_, StorageClusters>,
) -> StorageClusterStatus {
    let mut before = obj.status.clone().unwrap_or_default();
    let view_of = |desired| ClusterView::new(desired, recorded(obj), &seen.cluster, verdict.inputs);
    let (mut needed, mut refill) = (None, None);
    if let Some(valid) = verdict.valid {
        let mut spec = view_of(&valid.members);
        let (copies, growth) = growth::next(obj, valid.copies, &spec, seen);
        before.copies = copies.map(i32::from);
        refill = Refill::next(obj, growth, &spec, seen);
        spec.hold = refill.as_ref().and_then(Refill::hold);
        needed = Some(layout::needed(&spec));
        before.refill = refill.as_ref().map(|refill| refill.status.clone());
    }

    let view = needed.as_ref().map(view_of);
    let mut observed = observations(view.as_ref(), verdict, &CONDITIONS);
    let (mut now, mut members) = (Members::default(), Vec::new());
    if let Some((valid, view)) = verdict.valid.zip(view.as_ref()) {
        add_own(valid, view, seen, refill.as_ref(), &mut observed);
        let last: Vec<_> = before.members.into_iter().map(|last| (last.incarnation, last.version)).collect();
        now = Members::new(view, &last, obj.spec.replicas);
        members.extend(now.all.into_iter().map(|member| of_member(member, valid, view, seen)));
    }
    if verdict.valid.is_none_or(|valid| valid.mysql.is_none()) {
        before.conditions.retain(|condition| condition.type_ != Type::MetadataCopied.as_str());
    }
    let generation = obj.metadata.generation;
    StorageClusterStatus {
        tls: crate::security::status(&seen.cluster.members),
        open: StorageClusters::secured(obj, seen).is_some_and(|secured| secured.is_open()),
        backup: before.backup.clone(),
        activity: before.activity,
        observed_generation: generation,
        conditions: conditions::update(&before.conditions, &observed, generation, &Time(verdict.inputs.now)),
        replicas: i32::try_from(seen.cluster.members.pods.len()).unwrap_or(i32::MAX),
        ready_replicas: now.ready,
        selector: Some(Parent::of(obj, LABEL).query(None)),
        members,
        member_summary: now.summary,
        leader: now.leader.map(|(name, _)| name),
        version: now.version.or(before.version),
        cluster_id: before.cluster_id,
        operation: before.operation,
        recovery: before.recovery,
        copies: before.copies,
        refill: before.refill,
    }
}

/// Large numbers are rounded down to two digits, because each change of the status starts a reconciliation.
pub(super) fn counted(count: u64) -> String {
    let unit = 10_u64.pow(count.max(1).ilog10().saturating_sub(1));
    if unit == 1 { count.to_string() } else { format!("about {}", count / unit * unit) }
}

/// Adds the conditions that only this kind has, and corrects the others.
fn add_own(
    valid: &Valid,
    view: &ClusterView<'_>,
    seen: &Observed,
    refill: Option<&Refill>,
    observed: &mut Vec<Observation>,
) {
    let report = layout::report(view).map(|(_, report)| report);
    let mut replicated = fully_replicated(valid, view, report);
    if let Some(refill) = refill {
        refill.explain(&mut replicated);
    }

    let needs_attention = matches!(replicated.reason, Reason::FilesLost | Reason::RefillStuck);
    for condition in observed.iter_mut() {
        match (condition.r#type, condition.status) {
            (Type::Degraded, Status::False) if needs_attention => {
                *condition =
                    Observation { r#type: Type::Degraded, status: Status::True, ..replicated.clone() };
            }
            (Type::Degraded, Status::False) => {
                if let Some(warning) = warnings::degraded(&view.desired.set.name, &seen.warnings) {
                    *condition = warning;
                }
            }
            (Type::MembershipStable, Status::True) if view.desired.members > valid.members.members => {
                let message = "Members are being emptied before they are removed.";
                *condition =
                    Observation::new(Type::MembershipStable, false, Reason::MembershipChanging, message);
            }
            _ => {}
        }
    }
    observed.push(replicated);
    observed.extend(valid.mysql.as_ref().map(|mysql| mysql.condition(seen, report)));
}

fn fully_replicated(valid: &Valid, view: &ClusterView<'_>, report: Option<&StorageReport>) -> Observation {
    let is_not = |reason, message: &str| Observation::new(Type::FullyReplicated, false, reason, message);
    if let Some((reason, message)) =
        not_running(view.desired.common.hibernated, view.recorded.cluster.is_some())
    {
        return is_not(reason, message);
    }
    let Some(report) = report.filter(|report| report.upgraded) else {
        let message = "There is no leader, or it does not report the copies yet.";
        return Observation::new(Type::FullyReplicated, Status::Unknown, Reason::CopiesUnknown, message);
    };
    if report.lost > 0 {
        // Quoted and cut, because names are users' text.
        let names =
            report.lost_names.iter().map(|name| format!("{:?}", name.chars().take(200).collect::<String>()));
        let names = names.collect::<Vec<_>>().join(", ");
        let message = format!(
            "Files without a good copy: {}. GET /lost-files lists them: {names}",
            counted(report.lost)
        );
        return is_not(Reason::FilesLost, &message);
    }
    let missing = (report.under_replicated > 0).then(|| {
        format!(
            "Files with too few copies: {}. Copies in the queue: {}.",
            counted(report.under_replicated),
            counted(report.queued)
        )
    });
    let is_away =
        |ordinal: u16| !matches!(membership(view, ordinal), Membership::Voter | Membership::Learner);
    let away = report.holders.iter().filter(|(ordinal, copies)| **copies > 0 && is_away(**ordinal));
    let (away, copies): (Vec<u16>, Vec<u64>) = away.unzip();
    if !away.is_empty() {
        let message = format!(
            "Copies that cannot be read: {}, on {}. {}",
            counted(copies.iter().sum()),
            view.names(&away),
            missing.unwrap_or_default()
        );
        return is_not(Reason::CopiesUnreachable, message.trim_end());
    }
    if let Some(message) = missing {
        return is_not(Reason::CopiesMissing, &message);
    }
    if growth::pods_with_old_settings(view) > 0 {
        return is_not(
            Reason::Rebalancing,
            "Not all members have the current settings, which include the number of copies.",
        );
    }
    let wanted = valid.members.members;
    if report.rebalancing
        || report.queued > 0
        || report.members != Some(wanted)
        || view.desired.members > wanted
    {
        let message = format!(
            "Adjusting the copies to the members, their zones and spec.copies. Copies in the queue: {}.",
            counted(report.queued)
        );
        return is_not(Reason::Rebalancing, &message);
    }
    Observation::new(Type::FullyReplicated, true, Reason::AllCopiesStored, "Every file has all its copies.")
}

fn of_member(member: Member, valid: &Valid, view: &ClusterView<'_>, seen: &Observed) -> MemberStatus {
    let ordinal = u16::try_from(member.ordinal).unwrap_or(u16::MAX);
    MemberStatus {
        name: member.name,
        ordinal: member.ordinal,
        node: format!("node-{}", member.ordinal + 1),
        role: match member.ordinal {
            0 => MemberRole::Main,
            1 => MemberRole::Replica,
            _ => MemberRole::Backup,
        },
        state: match member.membership {
            Membership::Voter | Membership::Learner if ordinal >= valid.members.members => {
                MemberState::Leaving
            }
            Membership::Voter => MemberState::Serving,
            Membership::Learner if view.stays_learner(ordinal) && view.is_ready(ordinal) => {
                MemberState::Serving
            }
            Membership::Learner => MemberState::Joining,
            Membership::Empty => MemberState::Empty,
            Membership::Outside => MemberState::Outside,
            Membership::Blocked => MemberState::Blocked,
            Membership::Unreachable => MemberState::Unreachable,
        },
        voter: member.membership == Membership::Voter,
        zone: seen.zones.get(&ordinal).cloned(),
        incarnation: member.incarnation,
        position: member.position,
        host: member.host,
        version: member.version,
        last_failure: None,
    }
}
