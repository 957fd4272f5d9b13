//! Acts on sessions from outside: cancels them, holds them, and samples their statements for a preview.

pub(crate) mod holds;
pub(crate) mod interrupts;
pub(crate) mod pause;
pub(crate) mod samples;
