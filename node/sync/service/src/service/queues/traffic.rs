//! Counts the messages of each queue that pass this member. Not in `/metrics`, which needs no token and would show names.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::Json;
use serde::Serialize;
use serde_json::{Value, json};

use crate::service::ServiceState;

/// Further queues are counted when others have been idle for [`IDLE`].
const QUEUES_MAX: usize = 1000;
const IDLE: Duration = Duration::from_mins(5);

#[derive(Debug, Default)]
pub(in crate::service) struct QueueTraffic(Mutex<BTreeMap<String, Passed>>);

#[derive(Debug, Serialize)]
struct Passed {
    published: usize,
    delivered: usize,
    #[serde(skip)]
    last: Instant,
}

impl QueueTraffic {
    pub(in crate::service) fn published(&self, queue: &str, messages: usize) {
        self.add(queue, messages, 0);
    }

    pub(super) fn delivered(&self, queue: &str, messages: usize) {
        self.add(queue, 0, messages);
    }

    fn add(&self, queue: &str, published: usize, delivered: usize) {
        let (mut queues, last) = (self.0.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        if let Some(it) = queues.get_mut(queue) {
            *it = Passed { published: it.published + published, delivered: it.delivered + delivered, last };
        } else if published + delivered > 0 && queues.len() < QUEUES_MAX {
            queues.insert(queue.to_owned(), Passed { published, delivered, last });
        }
    }
}

pub(super) async fn counted(service: ServiceState) -> Json<Value> {
    let mut queues = service.transit.queues.0.lock().unwrap_or_else(PoisonError::into_inner);
    queues.retain(|_, it| it.last.elapsed() < IDLE);
    Json(json!({"max_bytes": service.settings.queue.bytes_max, "queues": *queues}))
}
