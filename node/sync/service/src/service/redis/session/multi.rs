//! The queue of commands between `MULTI` and `EXEC`. Nothing runs here.

use bytes::Bytes;
use quartet_redis::Reply;
use quartet_redis::request::REQUEST_BYTES_MAX;

use super::{ARGUMENT_BYTES, Session};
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
        }
    }

    /// The commands that `EXEC` must run, or its error.
    pub(super) fn end_multi(&mut self) -> Result<Vec<Vec<Bytes>>, Reply> {
        let Some(queued) = self.transaction.take() else { return Err(Reply::error("EXEC without MULTI")) };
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
        if self.transaction.take().is_some() { Reply::ok() } else { Reply::error("DISCARD without MULTI") }
    }

    /// None outside of a MULTI.
    pub(in crate::service::redis) fn queued_bytes(&self) -> Option<usize> {
        self.transaction.as_ref().map(|queued| queued.bytes)
    }
}
