//! Turns TLS on and off in steps, so that any two members can always talk to each other.

use quartet_client::security::Mode;
use quartet_crds::common::Tls;

pub(super) fn wanted(spec: &Tls) -> Mode {
    match (spec.enabled, spec.required) {
        (false, _) => Mode::Off,
        (true, false) => Mode::Enabled,
        (true, true) => Mode::Required,
    }
}

/// Between members, every member acts as in one of these modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Modes {
    pub(super) now: Mode,
    pub(super) previous: Mode,
}

impl Modes {
    /// `confirmed`: all members have the mode `now`.
    pub(super) fn towards(self, wanted: Mode, confirmed: bool) -> Self {
        // `Required` differs only for clients.
        let (now, goal) = (self.now.min(Mode::Enabled), wanted.min(Mode::Enabled));
        let next = match goal.cmp(&now) {
            std::cmp::Ordering::Equal => return Self { now: wanted, ..self },
            std::cmp::Ordering::Greater => Mode::ALL[now as usize + 1],
            std::cmp::Ordering::Less => Mode::ALL[now as usize - 1],
        };
        // The way back is always open, also from a step that a member cannot take.
        if confirmed || next == self.previous || now == Mode::Off {
            Self { now: next, previous: now }
        } else {
            Self { now, ..self }
        }
    }
}
