//! The cache: routes, and the runtime of the protocol in `quartet-cache`.

mod clock;
mod routes;
mod runtime;
#[cfg(test)]
mod tests;

pub(super) use routes::routes;
pub(super) use runtime::{Access, Counts, LockedKeys, Request, Runtime};
