//! The levels of the topology. A new rule needs one, because a member without that rule would elect differently.

use prost::Message;
use quartet_member::Levels;

use crate::message::{Command, Kind};

/// From this level on, the topology reads [`Report::stopping`](crate::message::Report::stopping).
pub(crate) const STOPS_LEVEL: u32 = 1;
/// From this level on, the topology keeps the records of [slots](crate::slots).
pub(crate) const SLOTS_LEVEL: u32 = 2;

pub(crate) const LEVELS: Levels = Levels {
    released: STOPS_LEVEL,
    current: SLOTS_LEVEL,
    command: |level| Command { kind: Some(Kind::Level(level)) }.encode_to_vec().into(),
};
