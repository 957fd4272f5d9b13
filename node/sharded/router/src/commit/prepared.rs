//! Prepared transactions.

use std::fmt;

use quartet_pgwire::SqlState;
use uuid::Uuid;

use super::confirmed;
use crate::instance::{Instance, QueryError};

/// The name of a prepared transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Prepared {
    pub(crate) decider: u16,
    pub(crate) id: Uuid,
}

impl fmt::Display for Prepared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "quartet_{}_{}", self.decider, self.id)
    }
}

impl Prepared {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (decider, id) = name.strip_prefix("quartet_")?.split_once('_')?;
        Some(Self { decider: decider.parse().ok()?, id: id.parse().ok()? })
    }

    pub(crate) fn finish(self, commit: bool) -> String {
        format!("{} PREPARED '{self}'", if commit { "COMMIT" } else { "ROLLBACK" })
    }
}

pub(crate) async fn finish(
    instance: &mut Instance,
    prepared: Prepared,
    commit: bool,
) -> Result<(), QueryError> {
    let finished = match instance.query(&prepared.finish(commit)).await {
        // Another router has finished it.
        Err(error) if error.code() == SqlState::UNDEFINED_OBJECT => Ok(()),
        other => other.map(drop),
    };
    confirmed(instance, finished).await
}
