//! Errors that several modules return.

use axum::http::StatusCode;
use quartet_serve::Refusal;

use crate::blocks::BlockError;

pub(crate) fn disk_full(message: &str) -> Refusal {
    Refusal::new(StatusCode::INSUFFICIENT_STORAGE, "disk_full", message, true)
}

pub(crate) fn no_such_file() -> Refusal {
    Refusal::new(StatusCode::NOT_FOUND, "not_found", "no file with this key", false)
}

pub(crate) fn no_such_node(name: &str) -> Refusal {
    let message = format!("no node {name:?}; GET /nodes lists all nodes");
    Refusal::new(StatusCode::NOT_FOUND, "not_found", message, false)
}

impl From<BlockError> for Refusal {
    fn from(error: BlockError) -> Self {
        let (message, damage) = (error.to_string(), error.is_damage());
        match error {
            BlockError::NotFound => Self::new(StatusCode::NOT_FOUND, "not_found", message, false),
            BlockError::Exists => Self::conflict("exists", message, false),
            BlockError::Full { .. } | BlockError::NoInodes => disk_full(&message),
            BlockError::Damaged(_) | BlockError::Io { .. } => {
                tracing::warn!(message, "cannot use a block");
                if damage {
                    Self::new(StatusCode::INTERNAL_SERVER_ERROR, "damaged", message, true)
                } else {
                    Self::unavailable("block_error", message)
                }
            }
        }
    }
}
