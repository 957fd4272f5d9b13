//! Lets the writes that wait for a durable key share the log entry of the write before them.
//!
//! Each of these *followers* runs by itself, on the result of the one before. So a script has its own limits, and one that
//! exceeds them undoes only its own changes. The first follower that cannot share the entry ends the sharing. It and
//! the rest get jobs of their own.

use std::time::Duration;

use quartet_cache::job::{Job, Task};
use quartet_redis::program::Program;
use quartet_redis::purpose::LOCK_BYTES_MAX;

use super::computing::{SCRIPT_TIME, is_quick};
use super::draft::Draft;
use super::jobs::program;
use super::{Runtime, clock};

/// How long an entry waits for a turn to run scripts, and then for how long further scripts start.
const WAIT_MAX: Duration = Duration::from_millis(50);
/// The largest change of a collection that shares an entry.
const EDIT_BYTES_MAX: usize = 64 << 10;
/// No follower starts after the answers have reached this size.
const ANSWER_BYTES_MAX: usize = 256 << 10;

impl Runtime {
    /// The draft after the followers that can share its entry. None if there is none.
    ///
    /// `first`: the program that has made the draft. `bytes_max`: the limit for the durable keys of the partition.
    pub(super) async fn with_followers(
        &self,
        job: &Job,
        first: &Program,
        draft: &Draft,
        bytes_max: u64,
    ) -> Option<Draft> {
        let mut tasks = job.next_tasks().peekable();
        tasks.peek()?;

        let bytes_max = match draft.revision() {
            // A follower may be a push.
            _ if draft.stays_list() => bytes_max.min(self.push_room_bytes()),
            0 => return None,
            _ => bytes_max,
        };
        let free_bytes = bytes_max.saturating_sub(self.used_bytes(job.partition));
        let value_bytes_max = draft.bytes_before.saturating_add(usize::try_from(free_bytes).ok()?);
        if !may_share_entry(draft, value_bytes_max) {
            return None;
        }

        // A command never waits for a script that was sent after it.
        if !first.has_script() {
            return run_followers(draft.clone(), tasks, value_bytes_max, Duration::ZERO);
        }

        let tasks: Vec<_> = tasks.collect();
        let draft = draft.clone();
        let latest = job.times_out_at.saturating_sub(SCRIPT_TIME);
        let run = move || run_followers(draft, tasks, value_bytes_max, latest.min(clock::now() + WAIT_MAX));
        self.compute_within(WAIT_MAX, run).await?
    }
}

/// `slow_until`: from then on, only quick programs start.
fn run_followers(
    mut draft: Draft,
    tasks: impl IntoIterator<Item = Task>,
    value_bytes_max: usize,
    slow_until: Duration,
) -> Option<Draft> {
    let first_answer = std::mem::take(&mut draft.answer);
    let mut answers = Vec::new();
    let mut answer_bytes = 0;
    for task in tasks {
        let Some(program) = program(&task).filter(|program| program.demote.is_none()) else { break };
        let has_time = is_quick(&program, &draft.slot) || clock::now() < slow_until;
        if !has_time || answer_bytes >= ANSWER_BYTES_MAX {
            break;
        }

        // A plain write would learn that the key has existed, and a new value of another type has its own durability.
        let is_missing = draft.slot.value.is_none();
        if is_missing && matches!(task, Task::Write { .. }) {
            break;
        }
        let next = draft.clone().write(&task).run(&program);
        if (is_missing && !next.stays_list()) || !may_share_entry(&next, value_bytes_max) {
            break;
        }

        answer_bytes += next.answer.len();
        answers.push(next.answer.clone());
        draft = next;
    }

    draft.answer = first_answer;
    draft.shared = answers;
    (!draft.shared.is_empty()).then_some(draft)
}

/// A deletion or a TTL may end the key's durability, and a value that lacks room must get its own `OOM`.
fn may_share_entry(draft: &Draft, value_bytes_max: usize) -> bool {
    let slot = &draft.slot;
    let is_small_edit = slot.edit.as_ref().is_some_and(|edit| edit.bytes() <= EDIT_BYTES_MAX);
    let whole_bytes_max = if draft.stays_list() { EDIT_BYTES_MAX } else { LOCK_BYTES_MAX };
    let is_small = is_small_edit || slot.value_bytes() <= whole_bytes_max;
    let stays_durable = (slot.value.is_some() || draft.stays_list()) && !draft.leaves_log();

    stays_durable && is_small && slot.value_bytes() <= value_bytes_max
}
