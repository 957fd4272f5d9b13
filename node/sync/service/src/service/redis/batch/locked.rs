//! The fallback for a MULTI that returns to a key after another one, until all members support transactions.
//!
//! All steps of one key take effect together, so such a MULTI cannot run in the order sent. It locks all its keys, and
//! other clients see them only before or after it.

use quartet_redis::Reply;

use super::{Batch, KeySteps};
use crate::service::redis::cache::unavailable;

impl Batch<'_> {
    /// Returns the replies of each key. `uses` has the position of each step's key, in the order sent.
    ///
    /// Keys change in the order of their last use, which shows only after a failure.
    pub(super) async fn execute_locked(&mut self, keys: &[KeySteps], uses: &[usize]) -> Vec<Vec<Reply>> {
        let names = keys.iter().map(|key| key.name.as_str()).collect();
        let locked = if self.failure.is_none() { self.service.cache.lock(names).await } else { None };
        if locked.is_none() {
            self.failure.get_or_insert_with(unavailable);
        }

        let mut replies = vec![Vec::new(); keys.len()];
        let mut steps_seen = vec![0; keys.len()];
        for &at in uses {
            steps_seen[at] += 1;
            let is_last_use = steps_seen[at] == keys[at].steps.len();
            if is_last_use {
                replies[at] =
                    self.execute_together(&keys[at..=at], locked.as_ref()).await.pop().unwrap_or_default();
            }
        }
        replies
    }
}
