//! What the planner knows about functions and procedures.

use std::collections::HashMap;
use std::sync::Arc;

use crate::schema::functions::Functions;
use crate::schema::key::Key;
use crate::schema::placement::Sharding;

/// A key in a condition, with the rule of its table.
pub(crate) type Named = (Sharding, Key);

/// The functions and procedures that use sharded tables, by name. Then those that only read.
#[derive(Debug, Default)]
pub struct Routines(pub(crate) HashMap<String, Vec<Routine>>, pub(crate) Arc<Functions>);

#[derive(Debug, PartialEq)]
pub(crate) struct Routine {
    pub(crate) arguments: Vec<String>,
    pub(crate) defaults: usize,
    /// Their parameters are its arguments.
    pub(crate) keys: Vec<Named>,
}
