//! Writes that need no job.

use std::time::Duration;

use quartet_raft::MemberId;

use super::Leadership;
use crate::home::{Step, Stored};
use crate::message::{Write, Written};
use crate::{State, micros};

impl Leadership {
    /// None if too many idempotency keys are stored.
    pub(super) fn write_once(
        &mut self,
        step: &mut Step,
        from: MemberId,
        id: u64,
        key: &str,
        mut write: Write,
    ) -> Option<Written> {
        let Some(name) = write.once.take() else { return Some(self.write(step, from, id, key, write)) };
        if let Some(written) = self.idempotency_keys.get(&name) {
            return Some(written);
        }
        self.idempotency_keys.has_room(step.now).then(|| {
            let written = self.write(step, from, id, key, write);
            self.idempotency_keys.store(step.now, name, written);
            written
        })
    }

    fn write(&mut self, step: &mut Step, from: MemberId, id: u64, key: &str, write: Write) -> Written {
        self.writes += 1;
        let version = self.version();
        if let Some(entry) = self.directory.get_mut(key) {
            entry.holders.clear();
        }
        let existed = step.values.get(step.now, self.partition, key).is_some();
        if existed || write.value.is_some() {
            self.change_counts.increment(key);
        }
        let Some(value) = write.value else {
            step.values.remove(self.partition, key);
            return Written { version, lease_ms: 0, existed };
        };
        let expires_at = write.ttl_ms.and_then(|ttl| step.now.checked_add(Duration::from_millis(ttl)));
        step.values.put(
            self.partition,
            key,
            Stored { value, structure: None, version, expires_at, revision: 0, used_at_us: micros(step.now) },
        );
        let lease_ms =
            if write.without_line { 0 } else { self.hold(step, from, id, key, expires_at, State::Modified) };
        Written { version, lease_ms, existed }
    }
}
