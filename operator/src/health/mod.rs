//! What people are told, in the same way for all kinds: causes, findings, events, last failures and the progress of long work.
//!
//! It is added to the status that a kind has made. Plans never read it. Only [`ask_members`] does IO.

mod causes;
mod failures;
mod findings;
mod members;
mod outages;
mod pod;
mod primaries;
#[cfg(test)]
mod tests;
mod work;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quartet_crds::common::{ActivityStatus, Outage, OutageScope};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::status::Conditions;
pub(crate) use findings::{LastFindings, Redundancy, Vote};
pub(crate) use members::{DAMAGE_REPAIRED, FindingsMode, ask_members};
pub use pod::PodHealth;
pub(crate) use pod::{Answer, Standing};

/// An event. Its note has a time, because equal notes are published only once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct News {
    pub(crate) is_warning: bool,
    pub(crate) reason: &'static str,
    pub(crate) note: String,
}

/// Completes the status that follows `before`: its `conditions`, and its other fields in `next`. Returns
/// the events to publish once it is written.
pub(crate) fn report(
    pods: &[PodHealth<'_>],
    is_hibernated: bool,
    before: &Value,
    next: &mut Value,
    conditions: &mut Conditions,
) -> Vec<News> {
    causes::add_to_ready(pods, next, conditions);
    causes::point_to_backups(conditions);
    findings::report(pods, conditions);

    let recorded = ActivityStatus::deserialize(before).unwrap_or_default();
    let mut review = Review {
        pods,
        before,
        conditions,
        recorded: &recorded.outages,
        now: whole_seconds(conditions.now()),
        outages: Vec::new(),
        news: Vec::new(),
    };

    if !is_hibernated {
        review.follow_members();
        review.follow_service();
    }
    review.follow_failures(next);
    review.follow_primaries(next);

    set_list(next, "progress", &work::progress(pods, &recorded.progress, review.now));
    set_list(next, "outages", &review.outages);
    review.news
}

/// [`report`] for a whole status.
#[cfg(test)]
pub(crate) fn complete(
    pods: &[PodHealth<'_>],
    is_hibernated: bool,
    before: &Value,
    next: &mut Value,
    now: Timestamp,
) -> Vec<News> {
    Conditions::edit(before, next, now, |next, conditions| {
        report(pods, is_hibernated, before, next, conditions)
    })
}

/// Compares the pods with the last status.
struct Review<'a> {
    pods: &'a [PodHealth<'a>],
    before: &'a Value,
    conditions: &'a Conditions,
    /// The outages of the last status.
    recorded: &'a [Outage],
    now: Timestamp,
    /// The outages of the next status.
    outages: Vec<Outage>,
    news: Vec<News>,
}

impl<'a> Review<'a> {
    fn recorded(&self, of: OutageScope, pod: Option<&str>) -> Option<&'a Outage> {
        find(self.recorded, of, pod)
    }

    fn begin(&self, of: OutageScope, pod: Option<&str>) -> Outage {
        Outage { of, pod: pod.map(str::to_owned), since: Time(self.now), cause: None }
    }

    fn seconds_since(&self, time: Timestamp) -> i64 {
        self.now.as_second() - time.as_second()
    }

    fn warn(&mut self, reason: &'static str, note: String) {
        self.news.push(News { is_warning: true, reason, note });
    }

    fn inform(&mut self, reason: &'static str, note: String) {
        self.news.push(News { is_warning: false, reason, note });
    }
}

fn find<'a>(outages: &'a [Outage], of: OutageScope, pod: Option<&str>) -> Option<&'a Outage> {
    outages.iter().find(|outage| outage.of == of && outage.pod.as_deref() == pod)
}

fn items<'a>(object: &'a Value, list: &str) -> &'a [Value] {
    object[list].as_array().map_or(&[], Vec::as_slice)
}

fn items_mut<'a>(object: &'a mut Value, list: &str) -> &'a mut [Value] {
    object.get_mut(list).and_then(Value::as_array_mut).map_or_default(Vec::as_mut_slice)
}

/// An empty list is left out, as the kinds' types do it.
fn set_list(status: &mut Value, name: &str, list: &[impl Serialize]) {
    let Some(fields) = status.as_object_mut() else { return };
    if list.is_empty() {
        fields.remove(name);
    } else {
        fields.insert(name.to_owned(), json!(list));
    }
}

/// The API server stores no fractions.
fn whole_seconds(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second()).unwrap_or(time)
}
