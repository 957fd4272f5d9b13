//! The conditions of the next status, while the control loop adds to those that a kind has made.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use quartet_crds::conditions::{self, MESSAGE_LENGTH, Observation, Reason, Status, Type};
use serde::Deserialize;
use serde_json::{Value, json};

pub(crate) struct Conditions {
    /// Those of the last status. The times of transitions come from there, because the kind may have taken its time for
    /// another status.
    last: Vec<Condition>,
    next: Vec<Condition>,
    generation: Option<i64>,
    now: Timestamp,
}

impl Conditions {
    /// `before`: the last status. `next`: the kind's conditions.
    pub(crate) fn new(before: &Value, next: Vec<Condition>, generation: Option<i64>, now: Timestamp) -> Self {
        Self { last: read(before), next, generation, now }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.now
    }

    /// The condition in the last status.
    pub(crate) fn last(&self, r#type: Type) -> Option<&Condition> {
        conditions::find(&self.last, r#type)
    }

    pub(crate) fn get(&self, r#type: Type) -> Option<&Condition> {
        conditions::find(&self.next, r#type)
    }

    pub(crate) fn is(&self, r#type: Type, status: Status) -> bool {
        self.get(r#type).is_some_and(|condition| condition.status == status.as_str())
    }

    pub(crate) fn has_reason(&self, r#type: Type, reason: Reason) -> bool {
        self.get(r#type).is_some_and(|condition| condition.reason == reason.as_str())
    }

    pub(crate) fn message_mut(&mut self, r#type: Type) -> Option<&mut String> {
        Some(&mut self.get_mut(r#type)?.message)
    }

    pub(crate) fn set(&mut self, seen: &Observation) {
        self.set_parts(seen.r#type, seen.status, seen.reason.as_str(), &seen.message);
    }

    /// Like [`Self::set`], for a reason that is taken from a finding or from another condition.
    pub(crate) fn set_parts(&mut self, r#type: Type, status: Status, reason: &str, message: &str) {
        let unchanged = self.last(r#type).filter(|last| last.status == status.as_str());
        let new = Condition {
            type_: r#type.as_str().to_owned(),
            status: status.as_str().to_owned(),
            reason: reason.to_owned(),
            message: message.chars().take(MESSAGE_LENGTH).collect(),
            observed_generation: self.generation,
            last_transition_time: unchanged.map_or(Time(self.now), |last| last.last_transition_time.clone()),
        };

        match self.get_mut(r#type) {
            Some(old) => *old = new,
            None => self.next.push(new),
        }
    }

    pub(crate) fn remove(&mut self, r#type: Type) {
        self.next.retain(|condition| condition.type_ != r#type.as_str());
    }

    /// Adds the conditions to the other fields of the status. An empty list is left out, as the kinds' types do it.
    pub(crate) fn write(&self, status: &mut Value) {
        if !self.next.is_empty() {
            status["conditions"] = json!(self.next);
        }
    }

    fn get_mut(&mut self, r#type: Type) -> Option<&mut Condition> {
        self.next.iter_mut().find(|condition| condition.type_ == r#type.as_str())
    }
}

#[cfg(test)]
impl Conditions {
    /// Lets one step of the control loop change a whole status.
    pub(crate) fn edit<T>(
        before: &Value,
        status: &mut Value,
        now: Timestamp,
        step: impl FnOnce(&mut Value, &mut Self) -> T,
    ) -> T {
        let mut conditions = Self::new(before, read(status), status["observedGeneration"].as_i64(), now);
        let result = step(status, &mut conditions);
        conditions.write(status);
        result
    }
}

/// The conditions of a stored status.
pub(crate) fn read(status: &Value) -> Vec<Condition> {
    Vec::deserialize(&status["conditions"]).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transition_keeps_its_time_although_the_kind_has_seen_another_status() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let ready = |holds| Observation::new(Type::Ready, holds, Reason::Settled, "");
        let stored = conditions::update(&[], &[ready(false)], Some(1), &Time(at(10)));
        let of_kind = conditions::update(&stored, &[ready(true)], Some(1), &Time(at(20)));
        let before = json!({"conditions": stored});

        let mut conditions = Conditions::new(&before, of_kind, Some(1), at(20));
        conditions.set(&ready(false));
        let mut next = json!({});
        conditions.write(&mut next);
        assert_eq!(next, before);

        conditions.set(&ready(true));
        assert_eq!(conditions.get(Type::Ready).unwrap().last_transition_time.0, at(20));
    }
}
