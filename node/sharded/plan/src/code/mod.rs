//! Plans the statements inside of functions and DO blocks. PL/pgSQL has no syntax tree here.

pub(crate) mod body;
pub(crate) mod routines;
pub(crate) mod tenant;
