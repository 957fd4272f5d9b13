//! Kubernetes events for `kubectl describe`, without repetitions.

use std::{
    num::NonZeroUsize,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use jiff::Timestamp;
use k8s_openapi::{
    api::{core::v1::ObjectReference, events::v1::Event},
    apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta},
};
use kube::{Api, Client, api::PostParams, runtime::events::EventType};
use lru::LruCache;
use tokio::time::Instant;

use super::{FIELD_MANAGER, request};

/// The same event for the same object is not published again within this time.
const REPEAT_AFTER: Duration = Duration::from_hours(1);
/// The limit of [`Events::publish_limited`], for each object and reason.
const HOURLY_MAX: usize = 60;
const REMEMBERED: NonZeroUsize = NonZeroUsize::new(2048).unwrap();
/// Maximum length of a note. The API server rejects longer ones.
const NOTE_LENGTH: usize = 1000;

/// When each event was last published, by the object's UID and the text.
type Recent = LruCache<(String, String), Instant>;

pub struct Events {
    client: Client,
    reporter: String,
    recent: Mutex<Recent>,
}

impl Events {
    pub fn new(client: Client, reporter: impl Into<String>) -> Self {
        Self { client, reporter: reporter.into(), recent: Mutex::new(Recent::new(REMEMBERED)) }
    }

    pub async fn warn(&self, about: &ObjectReference, action: &str, reason: &str, note: &str) {
        self.publish(about, EventType::Warning, action, reason, note).await;
    }

    /// For events that a fault can cause again and again, each time with another note.
    pub(crate) async fn publish_limited(
        &self,
        about: &ObjectReference,
        event_type: EventType,
        reason: &str,
        note: &str,
    ) {
        let uid = about.uid.as_deref().unwrap_or_default();
        if is_within_limit(&mut self.recent.lock().unwrap_or_else(PoisonError::into_inner), uid, reason, note)
        {
            self.publish(about, event_type, "Observe", reason, note).await;
        }
    }

    /// An event that cannot be written is logged and not retried.
    pub async fn publish(
        &self,
        about: &ObjectReference,
        event_type: EventType,
        action: &str,
        reason: &str,
        note: &str,
    ) {
        let key = key(about.uid.as_deref().unwrap_or_default(), reason, note);
        if !should_publish(&mut self.recent.lock().unwrap_or_else(PoisonError::into_inner), key) {
            return;
        }
        let (now, name) = (Timestamp::now(), about.name.as_deref().unwrap_or_default());
        let event = Event {
            metadata: ObjectMeta {
                name: Some(format!("{name}.{:x}", now.as_nanosecond())),
                namespace: about.namespace.clone(),
                ..ObjectMeta::default()
            },
            action: Some(action.to_owned()),
            event_time: Some(MicroTime(now)),
            note: Some(shorten(note)),
            reason: Some(reason.to_owned()),
            regarding: Some(about.clone()),
            reporting_controller: Some("quartet.dev/operator".to_owned()),
            reporting_instance: Some(self.reporter.clone()),
            type_: Some(match event_type {
                EventType::Normal => "Normal".to_owned(),
                EventType::Warning => "Warning".to_owned(),
            }),
            ..Event::default()
        };
        let namespace = about.namespace.as_deref().unwrap_or("default");
        let api = Api::<Event>::namespaced(self.client.clone(), namespace);
        let params = PostParams { field_manager: Some(FIELD_MANAGER.into()), ..PostParams::default() };
        if let Err(failure) = request("write an event", api.create(&params, &event)).await {
            tracing::warn!(error = failure.chain(), reason, "event not written");
        }
    }
}

fn key(uid: &str, reason: &str, note: &str) -> (String, String) {
    (uid.to_owned(), format!("{reason}\n{note}"))
}

/// Each new note takes one of the reason's places for an hour.
fn is_within_limit(recent: &mut Recent, uid: &str, reason: &str, note: &str) -> bool {
    recent.contains(&key(uid, reason, note))
        || (0..HOURLY_MAX).any(|place| should_publish(recent, key(uid, reason, &place.to_string())))
}

fn should_publish(recent: &mut Recent, key: (String, String)) -> bool {
    if recent.peek(&key).is_some_and(|at| at.elapsed() < REPEAT_AFTER) {
        return false;
    }
    recent.put(key, Instant::now());
    true
}

fn shorten(note: &str) -> String {
    note.char_indices().take_while(|(at, c)| at + c.len_utf8() <= NOTE_LENGTH).map(|(_, c)| c).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_same_event_is_published_once_an_hour() {
        let mut recent = Recent::new(REMEMBERED);
        let mut should_publish =
            |uid: &str, text: &str| should_publish(&mut recent, (uid.to_owned(), text.to_owned()));
        assert!(should_publish("a", "RollingOut: demo-1"));
        tokio::time::advance(REPEAT_AFTER / 2).await;
        assert!(!should_publish("a", "RollingOut: demo-1"));
        assert!(should_publish("a", "RollingOut: demo-2") && should_publish("b", "RollingOut: demo-1"));
        tokio::time::advance(REPEAT_AFTER / 2).await;
        assert!(should_publish("a", "RollingOut: demo-1"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_one_reason_is_limited_and_hides_no_other() {
        let mut recent = Recent::new(REMEMBERED);
        let mut publish = |reason: &str, number: usize| {
            let note = format!("at {number}");
            is_within_limit(&mut recent, "a", reason, &note)
                && should_publish(&mut recent, key("a", reason, &note))
        };
        assert_eq!((0..500).filter(|number| publish("ServerCrashed", number / 2)).count(), HOURLY_MAX);
        assert!(publish("Failover", 0));
        tokio::time::advance(REPEAT_AFTER).await;
        assert!(publish("ServerCrashed", 500));
    }

    #[test]
    fn long_notes_are_cut_at_a_character() {
        assert_eq!(shorten("fine"), "fine");
        let long = "ü".repeat(600);
        assert_eq!(shorten(&long).len(), NOTE_LENGTH);
    }
}
