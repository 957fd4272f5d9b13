//! The queue of commands between `MULTI` and `EXEC`. Nothing runs here.

use bytes::Bytes;
use quartet_redis::Reply;
use quartet_redis::request::REQUEST_BYTES_MAX;

use super::{ARGUMENT_BYTES, Session, Watched};
use crate::service::redis::cache::skipped;
use crate::service::redis::scripts;

/// The commands since `MULTI`.
#[derive(Default)]
pub(super) struct Queued {
    commands: Vec<Vec<Bytes>>,
    bytes: usize,
    /// A command was refused, so `EXEC` runs none.
    has_failed: bool,
    /// A command was skipped because of an interruption.
    is_interrupted: bool,
}

impl Queued {
    pub(super) fn add(&mut self, arguments: Vec<Bytes>) -> Reply {
        let bytes: usize = arguments.iter().map(|argument| argument.len() + ARGUMENT_BYTES).sum();
        if self.bytes + bytes > REQUEST_BYTES_MAX {
            self.has_failed = true;
            return Reply::error("a transaction may have at most 8 MiB");
        }

        self.bytes += bytes;
        self.commands.push(arguments);
        Reply::Status("QUEUED".into())
    }
}

impl Session {
    pub(super) fn begin_multi(&mut self) -> Reply {
        if self.transaction.is_some() {
            return Reply::error("MULTI calls can not be nested");
        }
        self.transaction = Some(Queued::default());
        Reply::ok()
    }

    /// Records that a command was refused or skipped. That fails an open MULTI.
    pub(super) fn record_refusal(&mut self, arguments: &[Bytes], error: &Reply) {
        let is_skipped = *error == skipped();
        if is_skipped {
            // The client may count a script as sent, whatever the reply.
            self.scripts.remember_all(scripts::source(arguments));
        }

        if let Some(queued) = &mut self.transaction {
            queued.has_failed = true;
            queued.is_interrupted |= is_skipped;
        } else if is_skipped && arguments[0].eq_ignore_ascii_case(b"watch") {
            self.watched.has_failed = true;
        }
    }

    /// The commands that `EXEC` must run, or its error.
    pub(super) fn end_multi(&mut self) -> Result<Vec<Vec<Bytes>>, Reply> {
        let queued = self.transaction.take().unwrap_or_default();
        if !queued.has_failed {
            return Ok(queued.commands);
        }

        if queued.is_interrupted {
            self.scripts
                .remember_all(queued.commands.iter().filter_map(|arguments| scripts::source(arguments)));
        }
        Err(Reply::Error("EXECABORT Transaction discarded because of previous errors.".into()))
    }

    pub(super) fn discard_multi(&mut self) -> Reply {
        if self.transaction.take().is_none() {
            return Reply::error("DISCARD without MULTI");
        }
        self.watched = Watched::default();
        Reply::ok()
    }

    pub(in crate::service::redis) fn is_in_multi(&self) -> bool {
        self.transaction.is_some()
    }

    /// What the session keeps for its next `EXEC`. None if it neither watches nor is in a MULTI.
    pub(in crate::service::redis) fn queued_bytes(&self) -> Option<usize> {
        let queued_bytes = self.transaction.as_ref().map(|queued| queued.bytes);
        if self.watched.is_empty() {
            queued_bytes
        } else {
            Some(queued_bytes.unwrap_or(0) + self.watched.bytes)
        }
    }
}
