//! `mode: async`: a shard that was stopped on purpose loses nothing, whichever instance starts first.
//!
//! A primary confirms writes after its replica has stopped, as in a hibernation. If the primary then stops too, the shard
//! waits for it. Every other election is unaffected: a primary that crashes, or that leaves a running replica, is replaced.

use crate::message::{Report, Role};
use crate::state::{Instance, Shard};

impl Shard {
    /// Must be called before the report replaces the instance's previous one. Returns [`Instance::left_at`].
    pub(crate) fn record_stop(&mut self, now: u64, report: &Report) -> u64 {
        if self.last == Some(report.id) {
            if report.stopping {
                self.primary_left_at = now;
            } else if self.holder == Some(report.id) && self.has_resumed(report) {
                (self.primary_left_at, self.forced) = (0, None);
            }
        }

        match self.instance(report.id).map_or(0, |known| known.left_at) {
            0 if report.stopping => now,
            earlier => earlier,
        }
    }

    /// Whether the standby must not replace the primary, because that has stopped after it.
    pub(crate) fn is_left_behind(&self, standby: &Instance) -> bool {
        !self.sync && standby.left_at > 0 && standby.left_at <= self.primary_left_at
    }

    /// Whether the stopped primary has a lease again, but has not served since.
    pub(crate) fn is_waking(&self) -> bool {
        self.primary_left_at > 0 && self.holder == self.last
    }

    fn has_resumed(&self, report: &Report) -> bool {
        self.primary_left_at > 0 && report.term == self.term && report.role() == Role::Primary
    }
}

impl Instance {
    /// The primary reports that this instance streams from it.
    pub(crate) fn record_streaming(&mut self, now: u64) {
        self.streamed = now;
        if self.report.role() == Role::Standby && !self.report.stopping {
            self.left_at = 0;
        }
    }
}
