//! Executes the pipeline of a connection in order, and skips the commands behind one that has failed.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use quartet_redis::Reply;
use quartet_redis::command::Step;
use tokio::time::Instant;

use super::{Connection, REQUEST_COPIES};
use crate::service::Service;
use crate::service::redis::cache::{Attempt, Work, attempt, fetch_lines, full, is_interruption, skipped};
use crate::service::redis::pipeline::{self, Class, GROUP_STEPS_MAX, Group};
use crate::service::redis::{burst, run};
use crate::service::transit::SMALL_BYTES;

/// How many lines are fetched together. The second number applies if there is no memory for the first.
const FETCHED_KEYS: [usize; 2] = [256, 64];
/// The memory that a group of a run needs at its home.
const RUN_GROUP_BYTES: usize = 2 << 10;
/// A run of so many groups needs no more memory than any connection may have.
const SHORT_RUN_GROUPS: usize = 16;
/// After a run that has done fewer commands than this, up to [`GROUPS_ALONE`] groups go one by one.
const RUN_PROGRESS_MIN: usize = 8;
const GROUPS_ALONE: usize = 64;
/// See [`Connection::must_try_home`].
const ANSWER_AGE_MAX: Duration = Duration::from_secs(1);

/// The result of one command.
enum Sent {
    Done(Reply),
    /// The command had no effect, and has to take the full way through `Session::execute`.
    Left(Vec<Bytes>),
}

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

    /// Sends a full pipeline. Its last writes stay, so that the few that may follow are still enough for a burst.
    pub(super) async fn send_full_pipeline(&mut self, service: &Service) -> io::Result<()> {
        let last_writes = self.pipeline.split_off_last_writes();
        self.send_pipeline(service).await?;
        self.pipeline = last_writes;
        Ok(())
    }

    /// Each turn executes one or more groups from the front in the fastest way: as hits, as a burst, as a run, or one group alone.
    /// The lines for reads are fetched first, so that GETs become hits.
    async fn send_groups(&mut self, service: &Service, mut groups: Vec<Group>) -> io::Result<()> {
        // All four are positions in `groups`.
        let mut next = 0;
        let mut fetched_until = 0;
        let mut alone_until = 0;
        let mut no_burst_until = 0;

        while next < groups.len() {
            let rest = &mut groups[next..];
            if next >= fetched_until && !self.session.is_interrupted {
                fetched_until = next + self.fetch_reads(service, rest).await;
            }

            let hits = self.answer_groups_of_hits(rest);
            if hits > 0 {
                next += hits;
                self.flush_if_due().await?;
            } else if next >= no_burst_until && rest.len() >= burst::WRITES_MIN {
                let length = rest.iter().take_while(|group| group.is_plain_write()).count();
                no_burst_until = next + length.max(1);
                if self.send_burst(service, &rest[..length]).await? {
                    next += length;
                }
            } else if next >= alone_until
                && let Some((partition, length)) = self.choose_run(service, rest)
            {
                let done_commands = self.send_run(service, partition, &rest[..length]).await?;
                if done_commands < length.min(RUN_PROGRESS_MIN) {
                    alone_until = next + length.min(GROUPS_ALONE);
                }
                next += pipeline::remove_first(rest, done_commands);
            } else {
                self.send_group(service, &mut rest[0]).await?;
                next += 1;
            }
        }
        Ok(())
    }

    /// Fetches the lines for the reads at the start. Returns for how many groups.
    async fn fetch_reads(&mut self, service: &Service, groups: &[Group]) -> usize {
        let mut count = 0;
        for count_max in FETCHED_KEYS {
            let reads = groups.iter().take(count_max).take_while(|group| group.class == Class::Reading);
            let names: Vec<_> = reads.map(|group| group.name.as_str()).collect();
            count = names.len();
            if fetch_lines(service, names, &mut self.share).await {
                break;
            }
        }
        count
    }

    /// False if the groups had no effect, and must go another way.
    async fn send_burst(&mut self, service: &Service, groups: &[Group]) -> io::Result<bool> {
        let before = self.share.bytes();
        if self.session.is_interrupted || !self.share.try_hold(before + groups.len() * RUN_GROUP_BYTES) {
            return Ok(false);
        }

        let writes: Vec<_> = groups.iter().flat_map(Group::writes).collect();
        let sent = burst::send(service, &writes).await;
        self.share.shrink_to(before);
        let Some(sent) = sent else { return Ok(false) };

        let replies = sent.unwrap_or_else(|error| vec![error; writes.len()]);
        run::count_in_metrics(service, groups, &replies);
        self.write_results(replies.into_iter().map(Sent::Done).collect()).await?;
        Ok(true)
    }

    /// The partition and the number of the first groups, if they should go as a run now.
    fn choose_run(&mut self, service: &Service, groups: &[Group]) -> Option<(u32, usize)> {
        if self.session.is_interrupted {
            return None;
        }
        let (partition, length) = run::at_start(service, groups)?;
        if self.must_try_home(&groups[..length]) {
            return None;
        }
        Some((partition, length))
    }

    /// If a home has failed, all writes of a run have an unknown outcome. So after a pause, a long run begins with one
    /// group alone: if that fails, the client learns that the others had no effect.
    fn must_try_home(&mut self, run: &[Group]) -> bool {
        if run.len() <= GROUP_STEPS_MAX {
            return false;
        }
        self.ran_at.replace(Instant::now()).is_none_or(|before| before.elapsed() > ANSWER_AGE_MAX)
    }

    /// Sends fewer groups if memory is short. Returns how many commands have got their replies.
    async fn send_run(
        &mut self,
        service: &Service,
        partition: u32,
        mut groups: &[Group],
    ) -> io::Result<usize> {
        let before = self.share.bytes();
        let mut reply_bytes = run::RUN_REPLY_BYTES_MAX;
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
            execute_group(service, group.class, &group.name, steps).await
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
}

/// Returns a result for each step.
async fn execute_group(service: &Service, class: Class, name: &str, steps: Vec<Step>) -> Vec<Sent> {
    let result = if class == Class::Publishing {
        service.channels.execute(steps.clone()).await.map(Attempt::Done)
    } else {
        let works = [Work { name, steps: &steps, reply_bytes_max: SMALL_BYTES }];
        attempt(service, &works, false).await.pop().unwrap_or_else(|| Err(Reply::unknown()))
    };

    match result {
        Ok(Attempt::Done(mut replies)) => {
            replies.resize_with(steps.len(), Reply::unknown);
            replies.into_iter().map(Sent::Done).collect()
        }
        // If the home has no room for the whole group, single steps may still fit. Any other error is final.
        Err(error) if steps.len() == 1 || error != full() => {
            steps.iter().map(|_| Sent::Done(error.clone())).collect()
        }
        Err(_) | Ok(Attempt::TooLarge(_)) => {
            steps.into_iter().map(|step| Sent::Left(step.arguments)).collect()
        }
    }
}
