//! The ways to run a plan: on one shard, or on several as its [`quartet_plan::Strategy`] says.

pub(crate) mod gather;
pub(crate) mod insert;
mod lookup;
pub(crate) mod modify;
mod modify_with_fetch;
pub(crate) mod one_shard;
mod sequence_loans;
pub(crate) mod serial_insert;
