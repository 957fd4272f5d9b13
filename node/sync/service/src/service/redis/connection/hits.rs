//! The short way for a *hit*: a GET whose value this member has at hand. Its reply goes straight into the output.

use std::ops::Range;

use quartet_redis::request::{self, Parsed};

use super::{Connection, OWN_BYTES};
use crate::service::redis::pipeline::Group;

/// So many GETs are answered with one lock of the cache.
const HITS_AT_ONCE: usize = 16;

impl Connection {
    /// Answers the hits from `start` in the input on. Returns the size of their requests.
    ///
    /// `first_bytes` and `first_arguments` describe the request at `start`.
    pub(super) fn answer_hits(
        &mut self,
        start: usize,
        first_bytes: usize,
        first_arguments: &[Range<usize>],
    ) -> usize {
        let input = &self.input[start..];
        let Some(first_key) = key_of_get(input, first_arguments) else { return 0 };
        // A hit must not overtake the commands that wait in the pipeline.
        if !self.pipeline.is_empty() || !self.session.takes_hits() {
            return 0;
        }

        let mut keys = [first_key; HITS_AT_ONCE];
        let mut ends = [first_bytes; HITS_AT_ONCE];
        let mut count = 1;
        let mut arguments = Vec::new();
        while count < HITS_AT_ONCE
            && let rest = &input[ends[count - 1]..]
            && let Parsed::Complete(length) = request::parse(rest, &mut arguments)
            && let Some(key) = key_of_get(rest, &arguments)
        {
            keys[count] = key;
            ends[count] = ends[count - 1] + length;
            count += 1;
        }

        let answered = self.session.write_hits(&keys[..count], &mut self.output, OWN_BYTES);
        ends[..answered].last().copied().unwrap_or(0)
    }

    /// Answers the hits at the start of a pipeline's groups. Returns for how many groups.
    pub(super) fn answer_groups_of_hits(&mut self, groups: &[Group]) -> usize {
        let keys: Vec<_> = groups.iter().take(HITS_AT_ONCE).map_while(Group::key_of_only_get).collect();
        if keys.is_empty() || !self.session.takes_hits() {
            return 0;
        }
        self.session.write_hits(&keys, &mut self.output, OWN_BYTES)
    }
}

fn key_of_get<'a>(request: &'a [u8], arguments: &[Range<usize>]) -> Option<&'a [u8]> {
    match arguments {
        [name, key] if request[name.clone()].eq_ignore_ascii_case(b"get") => Some(&request[key.clone()]),
        _ => None,
    }
}
