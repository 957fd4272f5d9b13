//! Rules that the simulator can disable. Without the feature `broken-rules`, all rules are always active.

use super::EngineSettings;

/// A disabled rule of the engine. The simulator must notice each of them.
#[cfg_attr(not(feature = "broken-rules"), allow(unreachable_pub))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokenRule {
    /// Replicated time jumps after the leader was suspended.
    LeapInTime,
    /// A new leader uses its own clock instead of continuing from the last time in its log.
    StampByOwnClock,
    /// A command that is twice in the log is applied twice.
    ApplyAgain,
    /// Messages that depend on the disk are sent before the sync.
    PromiseBeforeSync,
    /// Request numbers start from the same value after each restart.
    NumberLivesAlike,
    /// A leader keeps leading while its disk hangs.
    LeadOnHungDisk,
}

impl EngineSettings {
    #[cfg(feature = "broken-rules")]
    pub(super) fn breaks(&self, rule: BrokenRule) -> bool {
        self.broken == Some(rule)
    }

    #[cfg(not(feature = "broken-rules"))]
    #[allow(clippy::unused_self)]
    pub(super) const fn breaks(&self, _rule: BrokenRule) -> bool {
        false
    }
}
