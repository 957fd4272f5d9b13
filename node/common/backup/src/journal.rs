//! Collects a member's [`JournalReport`].

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use axum::routing::get;
use axum::{Json, Router};
use jiff::Timestamp;
use quartet_client::journal::{
    FullCopy, JournalReport, LongTask, PATH, Recreation, ServerFailure, TaskProgress,
};

const TEXT_CHARS_MAX: usize = 400;

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Journal(Arc<Mutex<Entries>>);

/// Listed in the journal until it is dropped.
#[derive(Debug)]
pub struct RunningTask(Arc<Mutex<TaskProgress>>);

/// Adds bytes to a task while that runs. The default counts nothing.
#[derive(Clone, Default)]
pub(crate) struct ByteCounter(Weak<Mutex<TaskProgress>>);

#[derive(Debug, Default)]
struct Entries {
    tasks: Vec<Weak<Mutex<TaskProgress>>>,
    last_failure: Option<ServerFailure>,
    last_full_copy: Option<FullCopy>,
    last_recreation: Option<Recreation>,
    /// The server has not served since `last_full_copy` began.
    is_copying: bool,
}

impl Journal {
    #[must_use]
    pub fn begin(&self, task: LongTask, total_bytes: Option<u64>) -> RunningTask {
        let progress = TaskProgress { task, started_at: Timestamp::now(), bytes: None, total_bytes };
        let progress = Arc::new(Mutex::new(progress));

        let mut entries = lock(&self.0);
        entries.tasks.retain(|task| task.strong_count() > 0);
        entries.tasks.push(Arc::downgrade(&progress));
        RunningTask(progress)
    }

    /// Until the server serves, a repetition is no new failure.
    pub fn record_failure(&self, message: &str, out_of_memory: bool) {
        let message = shortened(message);
        let is_repeated = |last: &ServerFailure| {
            !last.recovered && last.message == message && last.out_of_memory == out_of_memory
        };

        let mut entries = lock(&self.0);
        if !entries.last_failure.as_ref().is_some_and(is_repeated) {
            entries.last_failure =
                Some(ServerFailure { at: Timestamp::now(), message, out_of_memory, recovered: false });
        }
    }

    /// Until the server serves, further copies are attempts at the same one.
    pub fn record_full_copy(&self, cause: &str) {
        let mut entries = lock(&self.0);
        if !entries.is_copying {
            tracing::warn!(cause, "replacing the data with a full copy");
            entries.last_full_copy = Some(FullCopy { at: Timestamp::now(), cause: shortened(cause) });
            entries.is_copying = true;
        }
    }

    pub fn record_recreation(&self, databases: Vec<String>) {
        tracing::warn!(?databases, "created databases of the spec again, because they were dropped");
        lock(&self.0).last_recreation = Some(Recreation { at: Timestamp::now(), databases });
    }

    pub fn record_serving(&self) {
        let mut entries = lock(&self.0);
        entries.is_copying = false;
        if let Some(failure) = &mut entries.last_failure {
            failure.recovered = true;
        }
    }

    pub fn report(&self) -> JournalReport {
        let entries = lock(&self.0);
        let running = entries.tasks.iter().filter_map(Weak::upgrade);
        let mut progress: Vec<_> = running.map(|task| lock(&task).clone()).collect();
        for task in &mut progress {
            task.total_bytes = task.total_bytes.map(|total| total.max(task.bytes.unwrap_or(0)));
        }

        JournalReport {
            progress,
            last_failure: entries.last_failure.clone(),
            last_full_copy: entries.last_full_copy.clone(),
            last_recreation: entries.last_recreation.clone(),
        }
    }

    /// For the authenticated port. [`crate::Backups::routes`] includes it.
    pub fn route<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        let journal = self.clone();
        Router::new().route(PATH, get(move || std::future::ready(Json(journal.report()))))
    }
}

impl RunningTask {
    pub fn set_bytes(&self, bytes: u64) {
        lock(&self.0).bytes = Some(bytes);
    }

    pub(crate) fn counter(&self) -> ByteCounter {
        ByteCounter(Arc::downgrade(&self.0))
    }
}

impl ByteCounter {
    pub(crate) fn add(&self, bytes: usize) {
        if let Some(task) = self.0.upgrade() {
            *lock(&task).bytes.get_or_insert(0) += bytes as u64;
        }
    }
}

fn shortened(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).map(|char| if char.is_control() { ' ' } else { char }).collect()
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Folder;

    #[tokio::test]
    async fn a_task_counts_the_transfers_of_its_folder_until_it_ends() {
        let journal = Journal::default();
        let sizes = || -> Vec<_> {
            journal.report().progress.iter().map(|task| (task.bytes, task.total_bytes)).collect()
        };
        let task = journal.begin(LongTask::Backup, Some(8));
        let other = Folder::in_memory();
        let folder = other.counting(&task).child("a");

        other.put("b", "12345").await.unwrap();
        assert_eq!(sizes(), [(None, Some(8))]);
        folder.put("b", "12345").await.unwrap();
        assert_eq!(sizes(), [(Some(5), Some(8))]);
        folder.get("b").await.unwrap();
        assert_eq!(sizes(), [(Some(10), Some(10))], "the estimate was too low");

        drop(task);
        assert!(sizes().is_empty());
    }

    #[test]
    fn attempts_change_nothing_until_the_server_has_served() {
        let journal = Journal::default();
        let attempt = |cause| {
            journal.record_failure("it exited", false);
            journal.record_full_copy(cause);
            journal.report()
        };
        assert_eq!(attempt("it was behind"), attempt("a copy was interrupted"));

        journal.record_serving();
        assert!(journal.report().last_failure.unwrap().recovered);
        let later = attempt("it is\ndamaged");
        assert!(!later.last_failure.unwrap().recovered);
        assert_eq!(later.last_full_copy.unwrap().cause, "it is damaged");
    }
}
