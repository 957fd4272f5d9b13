//! When the member ends a connection: because it drains, or instead of an error that would stop a worker.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quartet_redis::Reply;
use quartet_redis::command::Step;
use tokio::time::Instant;

use super::Connection;
use crate::service::Service;
use crate::service::redis::cache::unavailable;

/// While the member drains, idle connections end after this time, so that clients connect to other members.
const DRAIN: Duration = Duration::from_secs(1);
/// A client that has sent something within this time will soon send more. Its connection ends with its next reply instead,
/// because a command that crosses the end of an idle connection fails.
const RECENT: Duration = Duration::from_millis(500);
/// Connections that are never idle end after this time, between two commands.
const BUSY_DRAIN: Duration = Duration::from_secs(2);

/// What the commands that are waiting for their replies have in common.
#[derive(Default)]
pub(super) struct Unanswered {
    has_list_command: bool,
    /// See [`quartet_redis::command::Command::may_count`].
    may_count: bool,
    reply_count: usize,
    /// One of them gets no reply, and neither do those behind it.
    pub(super) ends_connection: bool,
}

impl Unanswered {
    pub(super) fn add(&mut self, step: &Step) {
        if let Some(command) = step.command() {
            self.has_list_command |= command.is_for_lists();
            self.may_count |= command.may_count;
        }
    }

    /// Decides whether the connection must end in place of this reply.
    ///
    /// Job queues expect a failed Redis to close their connections, and then reconnect. An error stops their workers, or is taken
    /// for success, whichever of their commands gets it. But clients repeat a whole pipeline after a closed connection, so one
    /// that may already have counted something gets its error.
    pub(super) fn answer(&mut self, reply: &Reply, has_job_queues: impl FnOnce() -> bool) {
        self.reply_count += 1;
        let Some(error) =
            reply.errors().find(|error| is(error, &unavailable()) || is(error, &Reply::unknown()))
        else {
            return;
        };

        let may_have_counted = self.may_count && (self.reply_count > 1 || is(error, &Reply::unknown()));
        self.ends_connection |= !may_have_counted && (self.has_list_command || has_job_queues());
    }
}

pub(super) fn has_job_queues(service: &Service) -> bool {
    service.gauges.first().is_some_and(|gauges| gauges.has_had_list.load(Ordering::Relaxed))
}

fn is(text: &str, error: &Reply) -> bool {
    matches!(error, Reply::Error(own) if own == text)
}

/// Returns when the member drains.
pub(super) async fn drain(service: &Service) {
    service.replicated.shell.draining().wait().await;
}

impl Connection {
    /// Whether the member drains, and takes no more commands of this connection.
    pub(super) fn must_end(&mut self, service: &Service) -> bool {
        if !service.replicated.shell.is_draining() {
            self.draining_since = None;
            return false;
        }
        let since = self.draining_since.get_or_insert_with(Instant::now);
        service.redis.closing.is_closed() || since.elapsed() >= BUSY_DRAIN
    }

    /// Whether the connection ends together with the replies that it is about to send.
    pub(super) fn ends_with_replies(&self) -> bool {
        self.is_idle() && self.draining_since.is_some_and(|since| since.elapsed() >= DRAIN)
    }

    /// When the connection ends if nothing more arrives. `read_at`: when something has last arrived.
    pub(super) fn idle_end(&self, read_at: Instant) -> Option<Instant> {
        if !self.is_idle() {
            return None;
        }
        Some((self.draining_since? + DRAIN).max(read_at + RECENT))
    }

    /// When a blocking pop must stop waiting.
    pub(super) fn busy_end(&self) -> Option<Instant> {
        Some(self.draining_since? + BUSY_DRAIN)
    }

    fn is_idle(&self) -> bool {
        self.input.is_empty() && self.session.queued_bytes().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_closed(commands: &[&str], replies: &[Reply]) -> bool {
        let mut unanswered = Unanswered::default();
        for command in commands {
            unanswered
                .add(&Step { arguments: command.split(' ').map(|word| word.to_owned().into()).collect() });
        }
        for reply in replies {
            unanswered.answer(reply, || true);
        }
        unanswered.ends_connection
    }

    #[test]
    fn a_connection_is_not_closed_if_a_repetition_could_count_twice() {
        assert!(is_closed(&["set k v", "lpush q x"], &[Reply::ok(), Reply::unknown()]));
        assert!(is_closed(&["incr n", "lpush q x"], &[unavailable()]));

        assert!(!is_closed(&["incr n", "llen q"], &[Reply::unknown()]));
        assert!(!is_closed(&["incr n", "set k v"], &[Reply::Integer(1), unavailable()]));
    }
}
