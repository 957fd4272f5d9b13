//! Status messages for the cases in which no member may bootstrap: why not, and what the user can do.

use std::fmt::Write;

use quartet_client::galera::{MemberState, Position};
use quartet_crds::conditions::Reason;
use uuid::Uuid;

use super::decision::{Decision, Evidence};
use crate::{names, plan::list};

pub(super) fn wait_for_network(
    evidence: &Evidence<'_>,
    running: &[u16],
    best: Option<(u16, Position)>,
) -> Decision {
    let message = format!(
        "Running members cannot reach each other: {}. They form a Primary component as soon as they can. If this \
         lasts, check the network between them. {}",
        evidence.names(running),
        manual_recovery_hint(evidence, best)
    );
    Decision::wait(Reason::Recovering, message)
}

/// Galera forms a Primary component without the operator once it knows that the others are gone. So a stopped member is
/// not bootstrapped while a server runs.
pub(super) fn wait_for_stop(evidence: &Evidence<'_>, running: &[u16], best: (u16, Position)) -> Decision {
    let (ordinal, position) = best;
    let message = format!(
        "The newest data ({position}) is on {}, which is stopped. Waiting for the servers of {} to stop, too: then it \
         is bootstrapped. If this lasts, check the network between them, or delete the pods of the running ones.",
        evidence.member(ordinal),
        evidence.names(running),
    );
    Decision::wait(Reason::Recovering, message)
}

pub(super) fn wait_for(
    evidence: &Evidence<'_>,
    unreachable: &[u16],
    best: Option<(u16, Position)>,
) -> Decision {
    let message = format!(
        "Waiting for {}, which may have newer data or still be running. Check the pods and nodes. If a volume is \
         lost, delete its claim and pod, but first make sure that its node is off or its server has stopped: it may \
         be serving clients. {}",
        evidence.names(unreachable),
        manual_recovery_hint(evidence, best)
    );
    Decision::Wait { reason: Reason::WaitingForMembers, message, advises_deletion: true }
}

pub(super) fn data_missing(
    evidence: &Evidence<'_>,
    cluster: Uuid,
    best: (u16, Position),
    highest: u64,
) -> Decision {
    let (ordinal, position) = best;
    let without = evidence.without_data(cluster);
    let suspects = if without.is_empty() {
        "No volume is empty, so one of them has an older state than before. ".to_owned()
    } else {
        format!("There is no data of this cluster on {}. ", evidence.names(&without))
    };
    let message = format!(
        "Data is missing: the cluster {cluster} had reached transaction {highest}, and the newest available one is \
         {}, on {} ({} missing). {suspects}Restore the right volumes. {}",
        position.seqno,
        evidence.member(ordinal),
        highest - position.seqno,
        manual_recovery_hint(evidence, Some(best))
    );
    Decision::blocked(Reason::DataLost, message)
}

/// These members may have acknowledged transactions that no other member has. Galera marks a volume as a whole, so it
/// is unknown which of its data is inconsistent.
pub(super) fn newest_inconsistent(
    evidence: &Evidence<'_>,
    inconsistent: &[u16],
    best: (u16, Position),
) -> Decision {
    let message = format!(
        "The newest data is on {}, but Galera marked it as inconsistent. The last acknowledged transactions may be \
         nowhere else. If there is a volume that has them and is not marked, restore it. {}",
        evidence.names(inconsistent),
        manual_recovery_hint(evidence, Some(best))
    );
    Decision::blocked(Reason::DataLost, message)
}

/// A member that acknowledges a write has it on its disk before the others do. So the last writes may have been only
/// there.
pub(super) fn volume_emptied(evidence: &Evidence<'_>, emptied: &[u16], best: (u16, Position)) -> Decision {
    let (ordinal, position) = best;
    let claims = emptied.iter().map(|ordinal| names::claim(evidence.name, *ordinal));
    let message = format!(
        "The volume of {0} lost its data. The last transactions that it acknowledged before the crash may be nowhere \
         else. The newest available data is {position}, on {1}. If the wrong disk is mounted, mount the right one and \
         delete the pod. If the data is lost, delete the claim {2} and then the pod: the cluster continues without it.",
        evidence.names(emptied),
        evidence.member(ordinal),
        list(claims),
    );
    Decision::Blocked { reason: Reason::DataLost, message, advises_deletion: true }
}

pub(super) fn no_data(evidence: &Evidence<'_>, cluster: Uuid) -> Decision {
    let foreign = evidence.positions(|report| {
        report.state != MemberState::Unusable
            && report.position.is_some_and(|position| position.cluster != cluster)
    });
    let (reason, foreign) = if foreign.is_empty() {
        (Reason::DataLost, String::new())
    } else {
        let text = format!(
            " There is data of other clusters: {}. spec.recovery.bootstrapFrom can continue from one of them.",
            list(foreign)
        );
        (Reason::ForeignMember, text)
    };
    let all = evidence.without_data(cluster);
    let message = format!(
        "No volume of {} has usable data of the cluster {cluster}{}. Restore the volumes. To start without data, \
         create a resource with another name.{foreign}{}",
        evidence.names(&all),
        evidence.messages(&all),
        evidence.inconsistent_data()
    );
    Decision::blocked(reason, message)
}

/// How to use `bootstrapFrom`, and why its current value has no effect.
pub(super) fn manual_recovery_hint(evidence: &Evidence<'_>, best: Option<(u16, Position)>) -> String {
    let mut text = match best {
        Some((ordinal, position)) => format!(
            "To continue with the available data and lose the rest, set spec.recovery.bootstrapFrom to {{member: {}, \
             position: \"{position}\"}}.",
            evidence.member(ordinal)
        ),
        None => "No reachable member has usable data.".to_owned(),
    };
    text.push_str(&evidence.inconsistent_data());
    if let Some((ordinal, position)) = evidence.bootstrap_from {
        let now = match evidence.report(ordinal).and_then(|report| report.position) {
            Some(now) if now == position => {
                "was already bootstrapped from it, when other members were missing".to_owned()
            }
            Some(now) => format!("is at {now}"),
            None => "has not reported a position".to_owned(),
        };
        // Writing to a String cannot fail.
        let _ = write!(
            text,
            " The current value has no effect: it contains the position {position}, but {} {now}.",
            evidence.member(ordinal)
        );
    }
    text
}
