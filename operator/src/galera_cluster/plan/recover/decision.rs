//! Decides which member may bootstrap a Primary component. A wrong decision loses data.
//!
//! Galera lets any member bootstrap from what its disk holds, and does not check whether another disk has newer data.
//! So a member gets permission only after every member that may hold the newest data has reported its position, and
//! never if it is behind a position that was seen before. A member that does not respond may still be running.
//! [`super::last_component`] decides which members need not be waited for.
//!
//! An existing Primary component always takes precedence. So does one that may form without the operator: if servers
//! run without a Primary component, only one of them gets permission.
//!
//! A manual recovery (`spec.recovery.bootstrapFrom`) gives up the newer data of other members. It starts a new history
//! with its own UUID. Otherwise a member that holds the given-up data would look like one that only lags behind. The
//! same happens if the newest data is torn.

use std::cmp::Reverse;

use quartet_client::galera::{MemberState, Position};
use quartet_crds::conditions::Reason;
use uuid::Uuid;

use super::{
    last_component::{LastComponent, required_members},
    messages::{
        data_missing, manual_recovery_hint, newest_inconsistent, no_data, volume_emptied, wait_for,
        wait_for_network, wait_for_stop,
    },
};
use crate::{names, plan::list};

/// The complete input of the decision.
#[derive(Clone, Debug)]
pub(crate) struct Evidence<'a> {
    /// The resource's name, for messages.
    pub(crate) name: &'a str,
    /// Every member that may hold data, by ordinal.
    pub(crate) members: Vec<MemberEvidence>,
    /// UUID of the history that the status records.
    pub(crate) recorded: Option<Uuid>,
    /// The highest seqno of this history that was ever seen.
    pub(crate) highest: Option<u64>,
    /// `spec.recovery.bootstrapFrom`.
    pub(crate) bootstrap_from: Option<(u16, Position)>,
    /// Where the recorded history started, if a manual recovery or torn data started it.
    pub(crate) begun_from: Option<Position>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum MemberEvidence {
    /// It does not respond. It may be running, and may hold newer data.
    Unreachable,
    /// Its claim was never bound to a volume, so it has no data.
    NoVolume,
    /// It does not respond, and did not when a manual recovery started the recorded history. It has no data of this
    /// history: its manager lets it join only after it has responded and was removed from `status.steppedOver`.
    SteppedOver,
    Reported(Reported),
}

impl MemberEvidence {
    pub(super) fn report(&self) -> Option<&Reported> {
        if let Self::Reported(report) = self { Some(report) } else { None }
    }
}

/// What a member reports.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Reported {
    pub(crate) state: MemberState,
    pub(crate) position: Option<Position>,
    /// Its server was killed during a DDL statement. Other members may have completed the statement or not.
    pub(crate) torn: bool,
    /// It has no data of the recorded history, but its volume is the one that had such data. Not set if the claim was
    /// deleted: then the data was given up deliberately.
    pub(crate) data_lost: bool,
    /// Its server is part of a Primary component, even if the manager reports another state.
    pub(crate) in_primary: bool,
    /// Number of members that its server sees in its component, including itself.
    pub(crate) component_size: Option<u32>,
    /// None if it is unknown, or if it had members that are not part of this cluster.
    pub(crate) last_component: Option<LastComponent>,
    pub(crate) message: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Decision {
    /// There is a Primary component: no member may bootstrap.
    Primary,
    /// No member may bootstrap yet. No manual action is needed.
    Wait { reason: Reason, message: String, advises_deletion: bool },
    /// No member may bootstrap until a user acts.
    Blocked { reason: Reason, message: String, advises_deletion: bool },
    /// The volumes hold this history: record it as the cluster's.
    Adopt(Uuid),
    /// This member may bootstrap from exactly this position. Without a position it creates the cluster.
    Grant { ordinal: u16, position: Option<Position> },
    /// This member starts a new history from exactly this position, and all others receive a copy. Reasons are a manual
    /// recovery or torn data. The servers of `running` have no Primary component and must stop first.
    NewHistory { ordinal: u16, position: Position, running: Vec<u16> },
}

impl Decision {
    pub(super) fn wait(reason: Reason, message: String) -> Self {
        Self::Wait { reason, message, advises_deletion: false }
    }

    pub(super) fn blocked(reason: Reason, message: String) -> Self {
        Self::Blocked { reason, message, advises_deletion: false }
    }
}

pub(crate) fn decide(evidence: &Evidence<'_>) -> Decision {
    if let Some((_, primary)) = evidence.reports().find(|(_, report)| report.in_primary) {
        return match (evidence.recorded, primary.position) {
            (None, Some(position)) => Decision::Adopt(position.cluster),
            _ => Decision::Primary,
        };
    }
    if let Some(decision) = manual_recovery(evidence) {
        return decision;
    }
    match evidence.recorded {
        Some(cluster) => recover(evidence, cluster),
        None => create(evidence),
    }
}

/// `bootstrapFrom` applies to one member at one position. The member soon moves on from this position, and is there
/// again only if its volume was restored from an old copy. A member that does not respond then may serve the history
/// that this recovery started, so the same recovery is not repeated without it.
fn manual_recovery(evidence: &Evidence<'_>) -> Option<Decision> {
    let (ordinal, position) = evidence.bootstrap_from?;
    if evidence.begun_from == Some(position) && !evidence.unreachable().is_empty() {
        return None;
    }
    let report = evidence.report(ordinal)?;
    // An unusable volume has a position only if its data is complete and Galera marked it as inconsistent.
    let is_usable = can_bootstrap(report) || report.state == MemberState::Unusable;
    let running = evidence.reporting(server_runs);
    (is_usable && report.position == Some(position)).then_some(Decision::NewHistory {
        ordinal,
        position,
        running,
    })
}

/// It may become part of a Primary component without the operator.
fn server_runs(report: &Reported) -> bool {
    report.component_size.is_some()
        || matches!(
            report.state,
            MemberState::NonPrimary
                | MemberState::Joining
                | MemberState::Initialising
                | MemberState::Stopping
        )
}

fn can_bootstrap(report: &Reported) -> bool {
    matches!(report.state, MemberState::Waiting | MemberState::NonPrimary)
}

/// The status records no history: the cluster is new, or its resource is.
fn create(evidence: &Evidence<'_>) -> Decision {
    let missing = evidence.ordinals(|member| member.report().is_none());
    if !missing.is_empty() {
        let message = format!(
            "Waiting for {}: the cluster is created when all members have reported that their volumes are empty.",
            evidence.names(&missing)
        );
        return Decision::wait(Reason::StartingMembers, message);
    }
    let busy = evidence.reporting(is_busy);
    if !busy.is_empty() {
        let message =
            format!("Checking the volumes of {}{}.", evidence.names(&busy), evidence.messages(&busy));
        return Decision::wait(Reason::StartingMembers, message);
    }
    // The rest of an interrupted transfer is not needed if another member has the complete data.
    let has_data = evidence.reports().any(|(_, report)| can_bootstrap(report) && report.position.is_some());
    let stuck = evidence.reporting(|report| {
        report.state == MemberState::Failed || (report.state == MemberState::Unusable && !has_data)
    });
    if !stuck.is_empty() {
        let message = format!(
            "The data on the volumes of {} is not usable{}. If it is not needed, delete the claims and pods.{}",
            evidence.names(&stuck),
            evidence.messages(&stuck),
            evidence.inconsistent_data()
        );
        return Decision::Blocked { reason: Reason::MemberBlocked, message, advises_deletion: true };
    }
    let mut histories: Vec<Uuid> =
        evidence.reports().filter_map(|(_, report)| Some(report.position?.cluster)).collect();
    histories.sort_unstable();
    histories.dedup();
    match histories[..] {
        [] => Decision::Grant { ordinal: 0, position: None },
        [cluster] => Decision::Adopt(cluster),
        _ => Decision::Blocked {
            reason: Reason::ForeignMember,
            message: format!(
                "The volumes have data of {} different clusters ({}). Keep one and delete the claims and pods of the \
                 others, or set spec.recovery.bootstrapFrom to the member and position to continue from.",
                histories.len(),
                list(evidence.positions(|_| true))
            ),
            advises_deletion: true,
        },
    }
}

/// Its server runs or starts, or its position is not known yet.
fn is_busy(report: &Reported) -> bool {
    match report.state {
        MemberState::Examining
        | MemberState::Initialising
        | MemberState::Joining
        | MemberState::Stopping
        | MemberState::Synced
        | MemberState::Donor => true,
        MemberState::Waiting | MemberState::NonPrimary => report.position.is_none(),
        MemberState::Empty | MemberState::Unusable | MemberState::Failed => false,
    }
}

fn recover(evidence: &Evidence<'_>, cluster: Uuid) -> Decision {
    let best = evidence
        .reports()
        .filter(|(_, report)| can_bootstrap(report))
        .filter_map(|(ordinal, report)| Some((ordinal, report, report.position?)))
        .filter(|(_, _, position)| position.cluster == cluster)
        .max_by_key(|(ordinal, report, position)| {
            (position.seqno, report.state == MemberState::NonPrimary, !report.torn, Reverse(*ordinal))
        })
        .map(|(ordinal, _, position)| (ordinal, position));
    let required = best.and_then(|best| required_members(evidence, best));
    let may_be_ahead = |ordinal: &u16| required.is_none_or(|members| members.contains(ordinal));
    let unreachable: Vec<u16> = evidence.unreachable().into_iter().filter(may_be_ahead).collect();
    if !unreachable.is_empty() {
        return wait_for(evidence, &unreachable, best);
    }
    let busy = evidence.reporting(is_busy);
    if !busy.is_empty() {
        let message = format!(
            "There is no Primary component. Checking the data of {}{}.",
            evidence.names(&busy),
            evidence.messages(&busy)
        );
        return Decision::wait(Reason::Recovering, message);
    }
    let running = evidence.reporting(|report| report.state == MemberState::NonPrimary);
    if are_partitioned(evidence, &running) {
        return wait_for_network(evidence, &running, best);
    }
    let failed = evidence.reports().filter(|(ordinal, report)| {
        report.state == MemberState::Failed
            && report.position.map_or_else(
                || may_be_ahead(ordinal),
                |theirs| theirs.cluster == cluster && best.is_none_or(|(_, best)| theirs.seqno > best.seqno),
            )
    });
    let failed: Vec<u16> = failed.map(|(ordinal, _)| ordinal).collect();
    if !failed.is_empty() {
        let message = format!(
            "The newest data may be on {}, whose server does not start{}. Check its log. {}",
            evidence.names(&failed),
            evidence.messages(&failed),
            manual_recovery_hint(evidence, best)
        );
        return Decision::blocked(Reason::MemberBlocked, message);
    }
    let Some((ordinal, position)) = best else { return no_data(evidence, cluster) };
    if !running.is_empty() && !running.contains(&ordinal) {
        return wait_for_stop(evidence, &running, (ordinal, position));
    }
    if let Some(highest) = evidence.highest.filter(|highest| position.seqno < *highest) {
        return data_missing(evidence, cluster, (ordinal, position), highest);
    }
    let mut inconsistent = evidence.reporting(|report| {
        report.state == MemberState::Unusable
            && report
                .position
                .is_some_and(|theirs| theirs.cluster == cluster && theirs.seqno > position.seqno)
    });
    inconsistent.retain(may_be_ahead);
    if !inconsistent.is_empty() {
        return newest_inconsistent(evidence, &inconsistent, (ordinal, position));
    }
    let mut emptied = evidence.reporting(|report| report.data_lost);
    emptied.retain(may_be_ahead);
    if !emptied.is_empty() {
        return volume_emptied(evidence, &emptied, (ordinal, position));
    }
    if evidence.report(ordinal).is_some_and(|report| report.torn) {
        return Decision::NewHistory { ordinal, position, running: Vec::new() };
    }
    Decision::Grant { ordinal, position: Some(position) }
}

/// Running servers that do not see each other are separated by the network. They form a Primary component without the
/// operator once they are connected. Permission is only for servers whose peers are gone.
fn are_partitioned(evidence: &Evidence<'_>, running: &[u16]) -> bool {
    let sees_all = |report: &Reported| {
        report
            .component_size
            .is_some_and(|size| usize::try_from(size).is_ok_and(|size| size >= running.len()))
    };
    evidence.reports().any(|(ordinal, report)| running.contains(&ordinal) && !sees_all(report))
}

impl Evidence<'_> {
    pub(super) fn reports(&self) -> impl Iterator<Item = (u16, &Reported)> {
        (0_u16..).zip(&self.members).filter_map(|(ordinal, member)| Some((ordinal, member.report()?)))
    }

    pub(super) fn report(&self, ordinal: u16) -> Option<&Reported> {
        self.members.get(usize::from(ordinal))?.report()
    }

    fn ordinals(&self, which: impl Fn(&MemberEvidence) -> bool) -> Vec<u16> {
        let members = (0_u16..).zip(&self.members);
        members.filter(|(_, member)| which(member)).map(|(ordinal, _)| ordinal).collect()
    }

    fn reporting(&self, which: impl Fn(&Reported) -> bool) -> Vec<u16> {
        self.ordinals(|member| member.report().is_some_and(&which))
    }

    fn unreachable(&self) -> Vec<u16> {
        self.ordinals(|member| matches!(member, MemberEvidence::Unreachable))
    }

    /// Members that certainly have no usable data of this history.
    pub(super) fn without_data(&self, cluster: Uuid) -> Vec<u16> {
        self.ordinals(|member| match member {
            MemberEvidence::Reported(report) => {
                report.state == MemberState::Unusable
                    || report.position.is_none_or(|position| position.cluster != cluster)
            }
            MemberEvidence::Unreachable => false,
            MemberEvidence::NoVolume | MemberEvidence::SteppedOver => true,
        })
    }

    /// "shop-0 at UUID:SEQNO" for each of these members that reports a position.
    pub(super) fn positions(&self, which: impl Fn(&Reported) -> bool) -> Vec<String> {
        let members = self.reports().filter(|(_, report)| which(report));
        members
            .filter_map(|(ordinal, report)| Some(format!("{} at {}", self.member(ordinal), report.position?)))
            .collect()
    }

    /// A sentence about complete data that only a manual recovery can use. Empty if there is none.
    pub(super) fn inconsistent_data(&self) -> String {
        let held = self.positions(|report| report.state == MemberState::Unusable);
        if held.is_empty() {
            return String::new();
        }
        let held = list(held);
        format!(" Complete, but marked as inconsistent: {held}. Only spec.recovery.bootstrapFrom can use it.")
    }

    /// The messages of these members, in parentheses.
    pub(super) fn messages(&self, ordinals: &[u16]) -> String {
        let messages = ordinals.iter().filter_map(|ordinal| {
            Some(format!("{}: {}", self.member(*ordinal), self.report(*ordinal)?.message.as_deref()?))
        });
        let messages = messages.collect::<Vec<_>>().join("; ");
        if messages.is_empty() { messages } else { format!(" ({messages})") }
    }

    pub(super) fn member(&self, ordinal: u16) -> String {
        names::member(self.name, ordinal)
    }

    pub(super) fn names(&self, ordinals: &[u16]) -> String {
        list(ordinals.iter().map(|ordinal| self.member(*ordinal)))
    }
}
