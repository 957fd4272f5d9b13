//! Decides how long a request waits for its home.
//!
//! Messages are lost only with a connection, so a missing answer is usually late. Repeating a read then makes the home send
//! the value twice, over a link that is already full. So:
//!
//! - A request waits while its home is still answering requests that were sent before it, or just after it.
//! - A read is repeated only after twice the time of that home's last answer, and each repetition waits twice as long.
//! - The first answer to any attempt counts. Its lease begins when that attempt was sent.
//! - A request waits while its home reports that it is blocked by a transaction that goes on.
//! - A write waits for a home that has stepped down, if that says that it is finishing its jobs. Otherwise a slow disk during a
//!   planned handover would leave the outcome unknown, and a pop would lose its element.

use std::collections::BTreeMap;
use std::time::Duration;

use quartet_raft::MemberId;

use super::Lines;
use crate::message::{Finishing, Kind, Waiters};
use crate::pending::Pending;
use crate::{Effect, millis};

const WAIT_MIN: Duration = Duration::from_millis(300);
const WAIT_MAX: Duration = Duration::from_secs(3);
/// A larger read always waits longest, because each attempt makes a busy home hold another copy of the value.
const LARGE_BYTES: u64 = 64 << 10;
/// How long a request waits after its home has last reported it as blocked. It outlasts [`crate::LOCK_TIMEOUT`].
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(8);

/// The last answer of each member.
#[derive(Default)]
pub(super) struct Patience(BTreeMap<MemberId, Answer>);

struct Answer {
    asked_at: Duration,
    arrived_at: Duration,
}

impl Answer {
    /// How long the next answer may take.
    fn wait(&self) -> Duration {
        (2 * self.arrived_at.saturating_sub(self.asked_at)).clamp(WAIT_MIN, WAIT_MAX)
    }
}

impl Patience {
    pub(super) fn record_answer(&mut self, now: Duration, request: &Pending) {
        if let Some((asked_at, home)) = request.sent {
            self.0.insert(home.member, Answer { asked_at, arrived_at: now });
        }
    }

    /// The time after which this attempt of a read is repeated.
    pub(super) fn for_read(&self, home: MemberId, read: &Pending) -> Duration {
        if read.bytes_max.is_some_and(|bytes| bytes > LARGE_BYTES) {
            return WAIT_MAX;
        }
        let first = self.0.get(&home).map_or(WAIT_MIN, Answer::wait);
        read.earlier.iter().fold(first, |wait, _| WAIT_MAX.min(2 * wait))
    }

    /// Until when the request waits behind other answers, even beyond its deadline. None if its home makes no progress.
    pub(super) fn extension(&self, now: Duration, request: &Pending) -> Option<Duration> {
        let (sent_at, home) = request.sent?;
        let last = self.0.get(&home.member)?;

        let is_behind = sent_at < last.arrived_at && last.asked_at <= sent_at + WAIT_MIN;
        let until = last.arrived_at + last.wait();
        (is_behind && now < until).then_some(until)
    }
}

impl Lines {
    /// Handles [`Kind::Finishing`], which may arrive before or after the news of the next home.
    pub(crate) fn await_earlier_home(&mut self, Finishing { partition, term }: Finishing) {
        self.finishing.insert(partition, term);

        let promised = self.pending.iter().filter(|(_, request)| self.is_answer_promised(request));
        for id in promised.map(|(id, _)| *id).collect::<Vec<_>>() {
            if let Some(request) = self.remove(id) {
                self.insert(id, Pending { wake: request.deadline, ..request });
            }
        }
    }

    pub(super) fn is_answer_promised(&self, request: &Pending) -> bool {
        let is_finishing = |term: u64| self.finishing.get(&request.partition) == Some(&term);
        request.write.is_some() && request.sent.is_some_and(|(_, home)| is_finishing(home.term))
    }

    /// Handles [`Kind::Blocked`].
    pub(crate) fn wait_longer(
        &mut self,
        now: Duration,
        from: MemberId,
        blocked: Waiters,
        out: &mut Vec<Effect>,
    ) {
        if self.homes.get(&blocked.partition).is_none_or(|home| home.term != blocked.term) {
            return;
        }

        let mut writes = Vec::new();
        for id in &blocked.ids {
            let id = *self.latest_ids.get(id).unwrap_or(id);
            let Some(mut request) = self.remove(id) else { continue };
            if request.waiter.is_some() {
                request.deadline = request.deadline.max(now + BLOCKED_TIMEOUT);
                // The home has the request, so a read need not be repeated yet.
                request.wake = if request.write.is_some() { request.deadline } else { now + WAIT_MAX };
            }
            if request.write.is_some() {
                writes.push(id);
            }
            self.insert(id, request);
        }

        if !writes.is_empty() {
            let waiters = Waiters { ids: writes, timeout_ms: millis(BLOCKED_TIMEOUT), ..blocked };
            out.push(Effect::Send { to: from, message: Kind::StillWaiting(waiters) });
        }
    }
}
