//! Executes the pipeline of a connection in order, and skips the commands behind one that has failed.

use std::io;
use std::time::Duration;

use futures::FutureExt;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;

use super::{Connection, OWN_BYTES, REQUEST_COPIES};
use crate::service::Service;
use crate::service::redis::cache::{fetch_copies, is_interruption, skipped};
use crate::service::redis::pipeline::{self, Class, GROUP_STEPS_MAX, Group, Sent};
use crate::service::redis::run;
use crate::service::transit::SMALL_BYTES;

/// Copies that are fetched together: the first number if there is memory for it.
const FETCHED_KEYS: [usize; 2] = [256, 64];
/// The memory that a group of a run needs at its home.
const RUN_GROUP_BYTES: usize = 2 << 10;
const RUN_REPLY_BYTES_MAX: usize = 256 << 10;
/// A run of so many groups needs no more memory than any connection may have.
const SHORT_RUN_GROUPS: usize = 16;
/// After a run that has done fewer commands than this, so many groups go one by one.
const RUN_PROGRESS_MIN: usize = 8;
const GROUPS_ALONE: usize = 64;
/// See [`Connection::must_try_home`].
const ANSWER_AGE_MAX: Duration = Duration::from_secs(1);

impl Connection {
    pub(super) async fn send_pipeline(&mut self, service: &Service) -> io::Result<()> {
        if self.pipeline.is_empty() {
            return Ok(());
        }
        self.sending_bytes = REQUEST_COPIES * self.pipeline.bytes();
        let groups = std::mem::take(&mut self.pipeline).groups;
        Box::pin(self.send_groups(service, groups)).await?;
        self.sending_bytes = 0;
        Ok(())
    }

    /// Reads what has already arrived, so that it joins the pipeline. Returns whether there was something.
    pub(super) fn reads_more(&mut self) -> io::Result<bool> {
        if !self.pipeline.expects_more() || self.input.len() >= OWN_BYTES {
            return Ok(false);
        }
        self.input.reserve_exact(OWN_BYTES - self.input.len());
        self.read_at_once()
    }

    /// Ends an interruption when no more input has arrived. Returns whether it has read some.
    pub(super) fn skips_more(&mut self) -> io::Result<bool> {
        if !self.input.is_empty() {
            return Ok(false);
        }
        self.session.is_interrupted = self.read_at_once()?;
        Ok(self.session.is_interrupted)
    }

    fn read_at_once(&mut self) -> io::Result<bool> {
        let read = tokio::task::unconstrained(self.reader.read_buf(&mut self.input)).now_or_never();
        Ok(read.transpose()?.is_some_and(|count| count > 0))
    }

    async fn send_groups(&mut self, service: &Service, mut groups: Vec<Group>) -> io::Result<()> {
        let mut next = 0;
        let mut fetched_until = 0;
        let mut alone_until = 0;
        while next < groups.len() {
            let rest = &mut groups[next..];
            if next >= fetched_until && !self.session.is_interrupted {
                fetched_until = next + self.fetch_reads(service, rest).await;
            }

            if let answered @ 1.. = self.answer_groups_of_hits(rest) {
                next += answered;
                self.flush_if_due().await?;
                continue;
            }

            let may_run = next >= alone_until && !self.session.is_interrupted;
            match may_run.then(|| pipeline::first_run(service, rest)).flatten() {
                Some((partition, length)) if !self.must_try_home(&rest[..length]) => {
                    let done = self.send_run(service, partition, &rest[..length]).await?;
                    if done < length.min(RUN_PROGRESS_MIN) {
                        alone_until = next + length.min(GROUPS_ALONE);
                    }
                    next += pipeline::remove_first(rest, done);
                }
                _ => {
                    self.send_group(service, &mut rest[0]).await?;
                    next += 1;
                }
            }
        }
        Ok(())
    }

    /// Fetches the copies for the reads at the start. Returns for how many groups.
    async fn fetch_reads(&mut self, service: &Service, groups: &[Group]) -> usize {
        let mut count = 0;
        for count_max in FETCHED_KEYS {
            let reads = groups.iter().take(count_max).take_while(|group| group.class == Class::Reading);
            let names: Vec<_> = reads.map(|group| group.name.as_str()).collect();
            count = names.len();
            if fetch_copies(service, names, &mut self.share).await {
                break;
            }
        }
        count
    }

    /// If a home has failed, all writes of a run have an unknown outcome. So after a pause, a long run begins with one
    /// group alone: if that fails, the client learns that the others had no effect.
    fn must_try_home(&mut self, run: &[Group]) -> bool {
        if run.len() <= GROUP_STEPS_MAX {
            return false;
        }
        self.ran_at.replace(Instant::now()).is_none_or(|before| before.elapsed() > ANSWER_AGE_MAX)
    }

    /// Returns how many commands have got their replies.
    async fn send_run(
        &mut self,
        service: &Service,
        partition: u32,
        mut groups: &[Group],
    ) -> io::Result<usize> {
        let before = self.share.bytes();
        let mut reply_bytes = RUN_REPLY_BYTES_MAX;
        while !self.share.try_hold(before + groups.len() * RUN_GROUP_BYTES + 2 * reply_bytes) {
            reply_bytes = SMALL_BYTES.max(reply_bytes / 2);
            if groups.len() <= SHORT_RUN_GROUPS {
                reply_bytes = SMALL_BYTES;
                break;
            }
            groups = &groups[..groups.len() / 2];
        }

        let replies = run::send(service, partition, groups, reply_bytes).await;
        let done = replies.len();

        self.sending_bytes += reply_bytes;
        self.write_results(replies.into_iter().map(Sent::Done).collect()).await?;
        self.sending_bytes -= reply_bytes;
        self.share.shrink_to(before);
        Ok(done)
    }

    async fn send_group(&mut self, service: &Service, group: &mut Group) -> io::Result<()> {
        let steps = std::mem::take(&mut group.steps);
        let results = if self.session.is_interrupted {
            steps.iter().map(|_| Sent::Done(skipped())).collect()
        } else {
            pipeline::send(service, group.class, &group.name, steps).await
        };
        self.write_results(results).await
    }

    async fn write_results(&mut self, results: Vec<Sent>) -> io::Result<()> {
        for sent in results {
            match sent {
                Sent::Done(reply) => {
                    self.session.is_interrupted |= is_interruption(&reply);
                    self.reply(&reply);
                }
                Sent::Left(arguments) => {
                    self.share.shrink_to(self.bytes_with(self.input.capacity(), 0));
                    self.execute_alone(arguments).await;
                }
            }
            self.flush_if_due().await?;
        }
        Ok(())
    }

    async fn flush_if_due(&mut self) -> io::Result<()> {
        if self.output.len() >= OWN_BYTES || self.has_late_replies() {
            self.flush().await?;
        }
        Ok(())
    }
}
