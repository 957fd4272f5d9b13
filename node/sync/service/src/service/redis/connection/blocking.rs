//! A blocking pop outside of a MULTI. It is repeated whenever one of its lists may have an element, until its timeout.

use std::io;
use std::pin::pin;
use std::time::Duration;

use futures::future::OptionFuture;
use quartet_redis::Reply;
use quartet_redis::command::{Command, Step};
use quartet_redis::list::pops::Pop;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep_until};

use super::output::UNREAD_BYTES_MAX;
use super::{BUFFER_BYTES, Connection, leaving, slow};
use crate::service::Service;
use crate::service::redis::transaction::names;

/// What a blocking pop waits for.
pub(super) struct Wait {
    names: Vec<String>,
    timeout: Duration,
}

enum Waited {
    /// The list with this position may have an element.
    Woken(usize),
    TimedOut,
    /// The client has gone or has sent too much, or the member stops.
    Ended,
}

impl Connection {
    /// None unless the command is a valid blocking pop that may block now.
    pub(super) fn wait_of(&self, step: &Step) -> Option<Wait> {
        if self.session.is_in_multi() || !self.session.is_logged_in() {
            return None;
        }
        let pop = Pop::parse(&step.arguments)?.ok()?;
        let timeout = pop.timeout?;
        Command::of(&step.arguments).ok()?;
        Some(Wait { names: names(self.session.database(), pop.sources).ok()?, timeout })
    }

    /// False if the connection must end. The pop then had no effect, and gets no reply.
    pub(super) async fn execute_blocking(
        &mut self,
        service: &Service,
        step: Step,
        wait: Wait,
    ) -> io::Result<bool> {
        let deadline = Instant::now() + wait.timeout;
        let request_bytes = self.share.bytes();
        let mut waiter = service.cache.waiter(wait.names);

        let reply = loop {
            let woken = waiter.listen();
            let reply = self.session.execute(step.arguments.clone(), &mut self.share).await;
            if let Some(reply) = reply.filter(|reply| !reply.is_nil()) {
                break reply;
            }
            waiter.woken_by = None;

            self.share.shrink_to(request_bytes.max(self.input.capacity()));
            if !self.output.is_empty() {
                self.flush().await?;
            }
            match self.wait_for_element(service, woken, deadline).await? {
                Waited::Woken(by) => waiter.woken_by = Some(by),
                Waited::TimedOut => break Reply::nil_array(),
                Waited::Ended => return Ok(false),
            }
            if self.must_end(service) {
                return Ok(false);
            }
            // The wait is no latency of the member.
            self.collects_since = Instant::now();
        };

        if reply.is_nil() {
            self.collects_since = Instant::now();
        }
        self.reply(&reply);
        Ok(true)
    }

    /// Goes on reading, because a pop for a client that has gone would lose its element.
    async fn wait_for_element(
        &mut self,
        service: &Service,
        woken: impl Future<Output = usize>,
        deadline: Instant,
    ) -> io::Result<Waited> {
        let mut woken = pin!(woken);
        loop {
            if self.input.len() == self.input.capacity() && !self.grow_input() {
                return Ok(Waited::Ended);
            }
            let busy_end = self.busy_end().map(sleep_until);

            tokio::select! {
                biased;
                count = self.share.with_client(self.reader.read_buf(&mut self.input)) => {
                    if count.ok_or_else(slow)?? == 0 {
                        return Ok(Waited::Ended);
                    }
                }
                by = &mut woken => return Ok(Waited::Woken(by)),
                () = sleep_until(deadline) => return Ok(Waited::TimedOut),
                () = leaving::drain(service), if self.draining_since.is_none() => self.draining_since = Some(Instant::now()),
                Some(()) = OptionFuture::from(busy_end) => return Ok(Waited::Ended),
            }
        }
    }

    /// Makes room for the requests that the client sends behind the pop. False if they are too many.
    fn grow_input(&mut self) -> bool {
        let bytes = (2 * self.input.len()).clamp(BUFFER_BYTES, UNREAD_BYTES_MAX);
        if bytes <= self.input.len() || !self.share.try_hold(self.bytes_with(bytes, 0)) {
            return false;
        }
        self.input.reserve_exact(bytes - self.input.len());
        true
    }
}
