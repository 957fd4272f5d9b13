//! The session's part in hits and pipelines, whose commands do not pass [`Session::execute`].

use quartet_redis::collection::is_collection;
use quartet_redis::command::Step;
use quartet_redis::{Reply, key};

use super::Session;
use crate::service::redis::pipeline::{self, Class};
use crate::service::transit::SMALL_BYTES;

impl Session {
    /// Whether a GET needs nothing but its value now. Check it before [`Self::write_hits`].
    pub(in crate::service::redis) fn takes_hits(&self) -> bool {
        self.is_logged_in()
            && self.transaction.is_none()
            && !self.is_interrupted
            && !self.fills.is_open()
            && self.subscriber.is_none()
    }

    /// Writes the replies to the first of these GETs, as long as this member has small values for them at hand, and the
    /// output is below `output_bytes_max`. Returns how many it has answered.
    pub(in crate::service::redis) fn write_hits(
        &mut self,
        keys: &[&[u8]],
        output: &mut Vec<u8>,
        output_bytes_max: usize,
    ) -> usize {
        let names: Vec<_> = keys.iter().map_while(|key| key::borrowed_name(self.database, key)).collect();
        let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
        let write = |value: &[u8]| {
            let is_answer =
                output.len() < output_bytes_max && value.len() <= SMALL_BYTES && !is_collection(value);
            if is_answer {
                Reply::write_bulk(value, output);
            }
            is_answer
        };

        let answered = self.service.cache.hits(&names, write);
        self.hits += answered as u64;
        answered
    }

    /// The class and the name of the key, if the command may join the pipeline. Otherwise it needs [`Self::execute`].
    ///
    /// `is_alone`: the pipeline is empty, and the input has nothing behind this request.
    pub(in crate::service::redis) fn classify(
        &mut self,
        step: &Step,
        is_alone: bool,
    ) -> Option<(Class, String)> {
        if self.transaction.is_some() || self.subscriber.is_some() || self.fills.is_open() {
            return None;
        }

        let command = self.allowed(&step.arguments).ok()?;
        let (class, name) = pipeline::classify(&self.service, self.database, command, step)?;

        // The client of a fill waits for each reply, so its commands arrive alone.
        let may_be_in_fill = is_alone && (class == Class::Conditional || step.is("get"));
        if may_be_in_fill {
            return None;
        }
        self.fills.forget(self.database, step.key());
        Some((class, name))
    }
}
