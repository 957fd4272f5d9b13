//! Reads messages, and the formats of COPY.

pub(crate) mod copy;
pub(crate) mod frames;
