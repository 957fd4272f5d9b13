//! Why pods do not serve. The texts have no times and no counters, so they stay the same while a fault lasts.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use quartet_crds::conditions::{MESSAGE_LENGTH, Reason, Status, Type};
use serde_json::Value;

use super::{PodHealth, Standing};
use crate::{
    members::pods,
    plan::list,
    status::{
        Conditions,
        warning::{KEEP_DATA, quotes_member_advice},
    },
};

const CAUSES_SHOWN: usize = 3;
const PODS_SHOWN: usize = 10;

/// The most telling one comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    HostLost,
    Crashed,
    Blocked,
    Silent,
    Failing,
    /// The member's own message. This and the next one also occur in healthy starts.
    Reported,
    Passing,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cause {
    rank: Rank,
    pub(super) fact: String,
    /// What happens next, or what to do. Records of the past leave it out.
    outlook: Option<&'static str>,
}

impl Cause {
    /// A member is also silent or failing on its way back from another fault.
    pub(super) fn is_specific(&self) -> bool {
        self.rank < Rank::Silent
    }

    fn new(rank: Rank, fact: impl Into<String>) -> Self {
        Self { rank, fact: fact.into(), outlook: None }
    }

    fn then(self, outlook: &'static str) -> Self {
        Self { outlook: Some(outlook), ..self }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.fact)?;
        self.outlook.map_or(Ok(()), |outlook| write!(f, "; {outlook}"))
    }
}

/// Appends the causes to the message of Ready, as far as there is room.
pub(super) fn add_to_ready(pods: &[PodHealth<'_>], status: &Value, conditions: &mut Conditions) {
    // No cluster is created until a restore has found its backup. Members that wait for it are not the cause.
    let lacks_backup = status["restore"].is_object() && status["restore"]["backup"].is_null();
    let pods = pods.iter().filter(|pod| !(lacks_backup && pod.only_waits()));

    if !conditions.is(Type::Ready, Status::True)
        && let Some(message) = conditions.message_mut(Type::Ready)
    {
        *message = appended(message, pods);
    }
}

/// Failed backups do not make a resource Degraded, but that condition must not deny them.
pub(super) fn point_to_backups(conditions: &mut Conditions) {
    let backups_fail = conditions.is(Type::BackedUp, Status::False)
        && !conditions.has_reason(Type::BackedUp, Reason::BackupPending);
    if backups_fail
        && conditions.has_reason(Type::Degraded, Reason::Healthy)
        && let Some(message) = conditions.message_mut(Type::Degraded)
    {
        "Only the backups need attention: see the condition BackedUp.".clone_into(message);
    }
}

/// The message stays whole, because it may have the advice.
pub(super) fn appended<'a>(message: &str, pods: impl IntoIterator<Item = &'a PodHealth<'a>>) -> String {
    let causes = sentences(pods, message);
    let needs_warning = !message.contains(KEEP_DATA) && quotes_member_advice(&causes);
    let warning = if needs_warning { format!(" {KEEP_DATA}") } else { String::new() };
    let gap = if message.ends_with('.') { " " } else { " - " };

    let room = MESSAGE_LENGTH.saturating_sub(message.chars().count() + gap.len() + warning.len());
    if causes.is_empty() || room == 0 {
        return message.to_owned();
    }
    let causes = if causes.chars().count() > room {
        causes.chars().take(room - 1).chain(['…']).collect()
    } else {
        causes
    };
    format!("{message}{gap}{causes}{warning}")
}

/// One sentence for each cause, with all its pods. Leaves out the members' messages that `known` has.
fn sentences<'a>(pods: impl IntoIterator<Item = &'a PodHealth<'a>>, known: &str) -> String {
    let mut groups = BTreeMap::<Cause, Vec<String>>::new();
    for pod in pods {
        for cause in pod
            .causes()
            .into_iter()
            .filter(|cause| cause.rank != Rank::Reported || !known.contains(&cause.fact))
        {
            groups.entry(cause).or_default().push(pod.name.clone());
        }
    }

    let mut groups = groups.into_iter();
    let shown = groups.by_ref().take(CAUSES_SHOWN);
    let mut named = BTreeSet::new();
    let mut sentences = Vec::new();
    for (cause, names) in shown {
        named.extend(names.clone());
        sentences.push(format!("{}: {cause}.", some_of(names)));
    }

    let others: Vec<String> =
        groups.flat_map(|(_, names)| names).filter(|name| named.insert(name.clone())).collect();
    if !others.is_empty() {
        sentences.push(format!("Also affected: {}.", some_of(others)));
    }
    sentences.join(" ")
}

fn some_of(mut names: Vec<String>) -> String {
    names.sort();
    if names.len() > PODS_SHOWN {
        let more = names.split_off(PODS_SHOWN).len();
        names.push(format!("{more} more"));
    }
    list(names)
}

impl PodHealth<'_> {
    /// Why the pod is down. None if it is healthy, or only starts or stops.
    pub(super) fn fault(&self) -> Option<Cause> {
        self.causes().into_iter().find(|cause| cause.rank < Rank::Reported)
    }

    fn only_waits(&self) -> bool {
        self.standing() == Some(Standing::Waiting) && self.fault().is_none()
    }

    /// The main cause, and the member's message if it says more.
    fn causes(&self) -> Vec<Cause> {
        if self.is_healthy() {
            return Vec::new();
        }
        let main = self.main_cause();
        let message =
            self.answer.and_then(|answer| answer.message).map(|message| message.trim_end_matches('.'));
        let message = message.filter(|message| main.as_ref().is_none_or(|main| !main.fact.contains(message)));
        main.into_iter().chain(message.map(|message| Cause::new(Rank::Reported, message))).collect()
    }

    fn main_cause(&self) -> Option<Cause> {
        let host = self.pod.and_then(|pod| pod.spec.as_ref()?.node_name.as_deref()).unwrap_or("unknown");
        if self.is_on_lost_host() {
            return Some(
                Cause::new(Rank::HostLost, format!("node {host} is unreachable"))
                    .then("waiting for it to return"),
            );
        }
        if self.is_deleted() {
            return Some(Cause::new(Rank::Passing, pods::problem(self.pod)?));
        }
        if let Some(crash) = self.last_crash().filter(|crash| crash.lasts) {
            return Some(Cause::new(Rank::Crashed, crash.message).then(crash.outlook));
        }
        if !self.has_started() {
            return self.obstacle();
        }
        match self.standing() {
            None => Some(
                Cause::new(Rank::Silent, format!("no answer on node {host}"))
                    .then("if this lasts, check the node and the network"),
            ),
            Some(Standing::Failing(how)) => Some(Cause::new(Rank::Failing, how)),
            Some(_) => None,
        }
    }

    /// Why the containers do not run.
    fn obstacle(&self) -> Option<Cause> {
        let stuck = self.containers().find_map(|container| {
            let reason = container.state.as_ref()?.waiting.as_ref()?.reason.as_deref()?;
            (!matches!(reason, "ContainerCreating" | "PodInitializing")).then_some(container)
        });
        if let Some(container) = stuck {
            if pods::lacks_image(container) {
                let cause =
                    Cause::new(Rank::Blocked, format!("the image {} cannot be pulled", container.image));
                return Some(cause.then("check its name, spec.imagePullPolicy and spec.imagePullSecrets"));
            }
            return Some(Cause::new(Rank::Blocked, pods::of_container(container)?));
        }

        let is_unschedulable =
            self.condition("PodScheduled").is_some_and(|scheduled| scheduled.status == "False");
        let rank = if is_unschedulable { Rank::Blocked } else { Rank::Passing };
        Some(Cause::new(rank, pods::problem(self.pod)?))
    }
}
