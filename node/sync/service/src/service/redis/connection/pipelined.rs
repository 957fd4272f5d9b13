//! Executes the pipeline of a connection in order, and skips the commands behind one that has failed.

use std::io;

use futures::FutureExt;
use tokio::io::AsyncReadExt;

use super::{Connection, OWN_BYTES};
use crate::service::Service;
use crate::service::redis::cache::{fetch_copies, is_interruption, skipped};
use crate::service::redis::pipeline::{self, Pipeline, Sent};

impl Connection {
    pub(super) async fn send_pipeline(&mut self, service: &Service) -> io::Result<()> {
        if self.pipeline.is_empty() {
            return Ok(());
        }
        self.sending_bytes = self.pipeline.bytes();
        let Pipeline { class, groups, .. } = std::mem::take(&mut self.pipeline);
        if groups.len() > 1 {
            Box::pin(fetch_copies(service, &groups, &mut self.share)).await;
        }
        for (name, steps) in groups {
            let results = if self.session.is_interrupted {
                steps.iter().map(|_| Sent::Done(skipped())).collect()
            } else {
                Box::pin(pipeline::send(service, class, &name, steps)).await
            };
            self.write_results(results).await?;
        }
        self.sending_bytes = 0;
        Ok(())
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
            if self.output.len() >= OWN_BYTES {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Ends an interruption when no more input has arrived. Returns whether it has read some.
    pub(super) fn skips_more(&mut self) -> io::Result<bool> {
        if !self.input.is_empty() {
            return Ok(false);
        }
        let read = tokio::task::unconstrained(self.reader.read_buf(&mut self.input)).now_or_never();
        self.session.is_interrupted = read.transpose()?.is_some_and(|count| count > 0);
        Ok(self.session.is_interrupted)
    }
}
