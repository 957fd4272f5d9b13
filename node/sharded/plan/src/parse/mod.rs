//! The first stage: reads a text, and finds what its syntax alone says. It knows no database.

pub(crate) mod action;
pub(crate) mod block;
mod cancel;
pub(crate) mod clock;
mod computed_settings;
pub(crate) mod depth;
pub(crate) mod effects;
pub(crate) mod explain;
pub(crate) mod expression;
pub(crate) mod literals;
pub(crate) mod node;
pub(crate) mod outline;
pub(crate) mod print;
pub(crate) mod scan;
pub(crate) mod statement;
pub(crate) mod statistics;
pub(crate) mod tokens;
pub(crate) mod tree;
pub(crate) mod words;
