//! `replication.keepChangeStreams`: the reports of the members, and the condition `ChangeStreamsProtected`.

use std::collections::BTreeMap;

use futures::future;
use quartet_client::streams::{SlotState, SlotsReport};
use quartet_crds::{
    conditions::{Observation, Reason, Status, Type},
    sharded_database::ShardedDatabaseSpec,
};

use super::{Observed, Shard, Valid};
use crate::{
    kube::Context, members::observe::ask_all, names, plan::list, reconcile::Fault, spec::faults::fault,
};

const FEEDBACK: &str = "hot_standby_feedback";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Streams {
    /// For each shard that serves, the reports by ordinal.
    pub(super) reports: Vec<BTreeMap<u16, SlotsReport>>,
}

/// Why some streams would end in a failover.
struct Gap {
    reason: Reason,
    sentence: String,
}

pub(super) async fn observe(ctx: &Context, spec: &ShardedDatabaseSpec, seen: &Observed) -> Streams {
    if !spec.replication.keep_change_streams {
        return Streams::default();
    }

    let mut asked = Vec::new();
    for shard in &seen.shards {
        asked.push(ask_all(ctx, &shard.members, |member| async move { member.slots().await }));
    }
    Streams { reports: future::join_all(asked).await }
}

/// PostgreSQL copies no slot without this feedback.
pub(super) fn fault_of_parameters(spec: &ShardedDatabaseSpec) -> Option<Fault> {
    let parameters = quartet_client::parameters::read(&spec.parameters).ok()?;
    let value = parameters.get(FEEDBACK)?.trim().to_ascii_lowercase();
    // PostgreSQL accepts every prefix of these words that is not ambiguous.
    let is_off = value != "o" && ["off", "false", "no", "0"].iter().any(|word| word.starts_with(&value));

    let message = "must be on while replication.keepChangeStreams is true; remove the parameter";
    (is_off && spec.replication.keep_change_streams)
        .then(|| fault(format!("spec.parameters.{FEEDBACK}"), Reason::SpecInvalid, message))
}

/// Whether the primary of this serving shard asks a planned switchover to wait. None if it has not answered.
pub(super) fn delays_switchover(valid: &Valid, seen: &Observed, number: u16) -> Option<bool> {
    if !valid.spec.replication.keep_change_streams {
        return Some(false);
    }

    let primary = u16::try_from(seen.shards.get(usize::from(number))?.primary()?.ordinal).ok()?;
    Some(seen.streams.reports.get(usize::from(number))?.get(&primary)?.delays_switchover)
}

/// None if the resource must not have the condition.
pub(super) fn condition(valid: &Valid, seen: &Observed) -> Option<Observation> {
    if !valid.spec.replication.keep_change_streams || valid.spec.common.hibernated || valid.follows() {
        return None;
    }

    let mut gaps = Vec::new();
    let mut unknown = Vec::new();
    for (number, shard) in (0..).zip(&seen.shards) {
        let set = valid.shard(number).name;
        let reports = seen.streams.reports.get(usize::from(number));
        match reports.and_then(|reports| gaps_of(valid, &set, shard, reports)) {
            Some(found) => gaps.extend(found),
            None => unknown.push(set),
        }
    }

    let observation = |status, reason, message| {
        Some(Observation::new(Type::ChangeStreamsProtected, status, reason, message))
    };
    if let Some(first) = gaps.first() {
        let sentences: Vec<_> = gaps.iter().map(|gap| gap.sentence.as_str()).collect();
        return observation(Status::False, first.reason, sentences.join(" "));
    }
    if !unknown.is_empty() || seen.shards.is_empty() {
        let message = format!("The primary has not reported its replication slots: {}.", list(&unknown));
        return observation(Status::Unknown, Reason::Unobserved, message);
    }
    if seen.streams.reports.iter().flat_map(BTreeMap::values).all(|report| report.slots.is_empty()) {
        return observation(Status::True, Reason::NoSlots, "There is no replication slot yet.".to_owned());
    }
    observation(
        Status::True,
        Reason::SlotsCopied,
        "All replication slots would survive a failover.".to_owned(),
    )
}

/// None if the shard has no primary that answers.
fn gaps_of(
    valid: &Valid,
    set: &str,
    shard: &Shard,
    reports: &BTreeMap<u16, SlotsReport>,
) -> Option<Vec<Gap>> {
    let primary = shard.primary()?;
    let own = reports.get(&u16::try_from(primary.ordinal).ok()?)?;
    if !own.is_kept {
        let cause = if valid.spec.version == "15" {
            "it still runs PostgreSQL 15"
        } else {
            "its members have not all received the setting"
        };
        let sentence = format!("No slot of {set} is protected yet, because {cause}.");
        return Some(vec![Gap { reason: Reason::NotInEffect, sentence }]);
    }

    let mut slots_by_cause = BTreeMap::<(Reason, String), Vec<&str>>::new();
    for (name, state) in &own.slots {
        let cause = match state {
            SlotState::Usable if primary.volume.full => Some((
                Reason::VolumeFull,
                "slots are not copied while the primary's volume is full".to_owned(),
            )),
            SlotState::Usable => missing_copy(set, name, own, reports),
            SlotState::Invalidated => Some((
                Reason::SlotInvalidated,
                "the consumer has fallen too far behind, and needs a new snapshot".to_owned(),
            )),
            SlotState::Ended => Some((
                Reason::SlotInvalidated,
                "the stream has already ended with a gap, and the consumer needs a new snapshot".to_owned(),
            )),
            _ => Some((Reason::WaitingForConsumer, "the consumer must connect once".to_owned())),
        };
        if let Some(cause) = cause {
            slots_by_cause.entry(cause).or_default().push(name);
        }
    }

    let gap = |((reason, cause), slots): ((Reason, String), Vec<&str>)| {
        let noun = if slots.len() == 1 { "Slot" } else { "Slots" };
        Gap {
            reason,
            sentence: format!("{noun} {} of {set} would not survive a failover: {cause}.", list(slots)),
        }
    };
    Some(slots_by_cause.into_iter().map(gap).collect())
}

/// Any replica that can be elected may become the primary, so all of them need the copy.
fn missing_copy(
    set: &str,
    slot: &str,
    primary: &SlotsReport,
    reports: &BTreeMap<u16, SlotsReport>,
) -> Option<(Reason, String)> {
    if primary.electable.is_empty() {
        return Some((Reason::NoReplica, "no replica is streaming".to_owned()));
    }

    primary.electable.iter().find_map(|(ordinal, is_ahead)| {
        let ordinal = u16::try_from(*ordinal).unwrap_or(u16::MAX);
        let pod = names::member(set, ordinal);
        let Some(replica) = reports.get(&ordinal).filter(|_| *is_ahead) else {
            return Some((Reason::NoReplica, format!("{pod} is down or still catching up")));
        };
        let cause = format!("{pod} can finish its copy only after the consumer has confirmed newer changes");
        (replica.slots.get(slot) != Some(&SlotState::Usable)).then_some((Reason::WaitingForConsumer, cause))
    })
}
