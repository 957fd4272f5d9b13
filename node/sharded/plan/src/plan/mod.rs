//! Runs the stages for each kind of statement.

pub(crate) mod copy;
pub(crate) mod definition;
mod foreign_key;
mod lookup;
mod passive;
mod statistics;
pub(crate) mod strategy;
pub(crate) mod template;
pub(crate) mod view;
