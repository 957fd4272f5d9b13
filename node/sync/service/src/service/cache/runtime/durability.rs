//! Decides whether the change of one key goes into the log, stays in memory, or is refused.
//!
//! A change that needs the log goes there while the [room](super::room) has space, unless it is too large for one entry.
//!
//! | the key | in a full room |
//! |---|---|
//! | new, undeclared, not renamed, and resembles cached data | stays in memory, as an evictable key |
//! | the same, but it has no TTL and the cluster has one partition | may use a part of the reserve, and is refused beyond that |
//! | any other | may use the reserve, and is refused beyond that |
//!
//! [`super::runs`] makes this decision for several keys together.

use prost::Message as _;
use quartet_cache::job::Job;
use quartet_cache::message::Refusal;
use quartet_redis::durable::Put;
use quartet_redis::multi_key::{RESTORE, RESTORE_NEW};
use quartet_redis::program::Program;
use quartet_redis::purpose::is_short;
use quartet_redis::{List, Reply};

use super::draft::{Draft, Ended};
use super::log::ENTRY_BYTES_MAX;
use super::{Runtime, clock};

impl Runtime {
    /// Whether the key is durable when a Redis command leaves it without a TTL. With several partitions, that would cost a
    /// pipeline one sync for almost each write.
    pub(in crate::service) fn is_durable_without_ttl(&self, name: &str) -> bool {
        self.has_one_partition() && self.0.declared.durability(name).is_none()
    }

    /// Whether the program comes from [`Self::filled`], and the key still has the value of that fill and still lacks room.
    pub(super) fn must_demote(&self, job: &Job, program: &Program, draft: &Draft) -> bool {
        let filled = program.demote.as_ref().and_then(|demote| demote.filled.as_deref());
        let value = draft.slot.judged_value();
        filled == Some(value) && !draft.lacks_ttl() && self.is_excess_fill(job.partition, &job.key, value)
    }

    /// Ends a draft that [needs the log](Draft::needs_log), by the table above.
    pub(super) async fn make_durable(
        &self,
        job: &Job,
        program: &Program,
        draft: Draft,
    ) -> Result<Ended, Refusal> {
        let is_new = draft.revision() == 0;
        let fits_room = !is_new || self.check_room(job.partition, &job.key, draft.slot.value_bytes());
        let fits_entry = draft.slot.logged_bytes() <= ENTRY_BYTES_MAX;
        let may_be_evictable = !is_rename(program) && draft.is_new_data(&job.key);

        if may_be_evictable && !fits_room {
            return self.keep_in_memory(job, draft).await;
        }
        if !fits_entry {
            return Ok(refuse_as_too_large(program, draft));
        }

        if may_be_evictable {
            match self.commit(job, draft.clone(), self.room_bytes()).await {
                // Other keys may have taken the room since the check.
                Err(Refusal::Full) => self.mark_full(job.partition),
                ended => return ended,
            }
            return self.keep_in_memory(job, draft).await;
        }

        let is_fill = program.may_fill && !is_short(draft.slot.judged_value());
        let bytes_max = self.bytes_max_for(job.partition, &job.key, &draft, is_fill);

        if let Some(joined) = self.with_followers(job, program, &draft, bytes_max).await {
            match self.commit(job, joined, bytes_max).await {
                // The first write may fit alone.
                Err(Refusal::Full) => {}
                ended => return ended,
            }
        }
        self.commit(job, draft, bytes_max).await
    }

    /// Writes the key to the log, if the durable keys of its partition then have at most `bytes_max`.
    async fn commit(&self, job: &Job, draft: Draft, bytes_max: u64) -> Result<Ended, Refusal> {
        let stored = match draft.put(&job.key) {
            (put, None) => self.0.log.put(job, Put { bytes_max, ..put }).await?,
            edited => self.0.log.put_all(job, vec![edited], Some(bytes_max)).await?.pop().flatten(),
        };
        Ok(draft.committed(stored))
    }

    /// Makes the key evictable. If it was durable, the log loses it.
    pub(super) async fn keep_in_memory(&self, job: &Job, draft: Draft) -> Result<Ended, Refusal> {
        if draft.revision() == 0 {
            return if clock::now() < job.times_out_at { Ok(draft.in_memory()) } else { Err(Refusal::Late) };
        }

        self.0.log.put(job, draft.removal(&job.key)).await?;
        Ok(draft.removed_from_log())
    }
}

/// Whether the program writes a value that comes from another key. Remove after 0.8: a rename is a run, except from a member
/// of 0.7.0 that catches up.
fn is_rename(program: &Program) -> bool {
    program.steps.iter().any(|step| step.is(RESTORE) || step.is(RESTORE_NEW))
}

fn refuse_as_too_large(program: &Program, mut draft: Draft) -> Ended {
    if program.steps.is_empty() {
        tracing::warn!(
            "a hash or set matches cache.durableKeys, but stays evictable and refuses writes, because it has more than 12 MiB; \
             delete it, and write it again"
        );
    }

    let error = Reply::error(
        "a command may change at most 12 MiB of a durable key, and make a key of at most that size durable; it had no effect",
    );
    draft.answer = program.steps.iter().map(|_| error.clone()).collect::<List>().encode_to_vec().into();
    draft.discarded()
}
