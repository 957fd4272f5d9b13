//! Lets the runs that wait for a durable key share the log entry of the run before them.
//!
//! Each of these *followers* runs by itself, on the result of the one before, and gets the result that it would get alone. The
//! first one for which that is not certain ends the sharing. It and the rest get jobs of their own.

use std::time::Instant;

use bytes::Bytes;
use prost::Message as _;
use quartet_cache::job::{Job, NextUpdate};
use quartet_redis::run::{Mode, Report, Run};

use super::drafted::{Drafted, Place};
use super::{first_state, is_quick};
use crate::service::cache::runtime::draft::Draft;
use crate::service::cache::runtime::log::ENTRY_BYTES_MAX;
use crate::service::cache::runtime::{Runtime, TIMEOUT};

/// Upper limits for what the runs so far need. A key counts again for each run that has it.
#[derive(Default)]
struct Needs {
    growth_bytes: u64,
    entry_bytes: usize,
}

impl Runtime {
    /// All keys of the job after the followers that can share its entry, and their answers. None if there is none.
    ///
    /// `first`: the keys after the job's own run. `others`: the keys that only followers have.
    pub(super) fn with_next_runs(
        &self,
        job: &Job,
        first: &[Drafted],
        others: &[Draft],
    ) -> Option<(Vec<Drafted>, Vec<Bytes>)> {
        let mut needs = Needs::default();
        if job.next_updates.is_empty() || !self.still_fits(job, &mut needs, first) {
            return None;
        }

        let mut keys = first.to_vec();
        for (part, draft) in job.parts[first.len()..].iter().zip(others) {
            keys.push(Drafted::new(draft.clone(), first_state(&part.key, draft)));
        }

        let mut answers = Vec::new();
        for next in &job.next_updates {
            let Some((changed, report)) = follow(next, &keys) else { break };
            if !self.still_fits(job, &mut needs, &changed) {
                break;
            }

            for (at, key) in next.positions.iter().zip(changed) {
                keys[*at] = key;
            }
            answers.push(report.encode_to_vec().into());
        }
        (!answers.is_empty()).then_some((keys, answers))
    }

    /// Adds the keys of one run to the needs. Within the room, no decision depends on the purpose of a key.
    fn still_fits(&self, job: &Job, needs: &mut Needs, keys: &[Drafted]) -> bool {
        for key in keys {
            needs.growth_bytes += key.peak_growth.max(key.growth_in_room().try_into().unwrap_or(0));
            needs.entry_bytes += key.entry_bytes;
        }
        needs.entry_bytes <= ENTRY_BYTES_MAX
            && self.has_room(job.partition, needs.growth_bytes, self.room_for(keys))
    }
}

/// The follower's keys after its run, and its report. None if it needs a job of its own.
fn follow(next: &NextUpdate, keys: &[Drafted]) -> Option<(Vec<Drafted>, Report)> {
    let run = Run::decode(next.transaction.update.clone()?).ok()?;
    let before: Vec<_> = next.positions.iter().map(|at| &keys[*at]).collect();
    let mut states: Vec<_> = before.iter().map(|key| first_state(&key.name, &key.draft)).collect();

    let is_ordinary = matches!(run.mode(), Mode::Checked | Mode::Pipeline);
    if !is_ordinary || !is_quick(&run, &states) {
        return None;
    }

    let replies = run.execute(&mut states, Instant::now() + TIMEOUT).ok()?;
    let after: Vec<_> =
        before.iter().zip(states).map(|(key, state)| Drafted::new(key.draft.clone(), state)).collect();

    let is_as_alone = |(before, after): (&&Drafted, &Drafted)| {
        keeps_its_place(before) || (before.draft.stays_list() && after.draft.stays_list())
    };
    before.iter().zip(&after).all(is_as_alone).then(|| (after, Report { replies, ..Report::default() }))
}

/// Whether the runs so far have left the key as durable or evictable as it was. A further change is then judged together with
/// theirs as it would be alone.
fn keeps_its_place(key: &Drafted) -> bool {
    let place_before = if key.draft.revision() > 0 { Place::Log } else { Place::Memory };
    !key.draft.slot.is_changed || (key.draft.slot.value.is_some() && key.place == place_before)
}
