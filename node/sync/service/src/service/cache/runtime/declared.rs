//! Applies `cache.durableKeys` and `cache.evictableKeys` to keys that were written before these were set.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quartet_cache::Outcome;
use quartet_raft::Role;
use quartet_redis::declared::Durability;

use super::{Runtime, clock};

const POLL: Duration = Duration::from_millis(200);
/// The pause after a failure, because each attempt goes through all keys.
const RETRY_AFTER: Duration = Duration::from_secs(2);
const KEYS_AT_ONCE: usize = 64;

impl Runtime {
    /// Converts the keys of a partition once in each term, because the previous home may have had other settings.
    pub(in crate::service) async fn apply_declarations(&self) {
        let mut converted = BTreeMap::new();
        while !self.0.declared.is_empty() {
            let (standings, mut pause) = (self.0.shell.standings().borrow().clone(), POLL);
            for (group, standing) in standings {
                if standing.role != Role::Leader || converted.get(&group) == Some(&standing.term) {
                    continue;
                }
                match self.convert_all(group.0.into()).await {
                    Some(()) => _ = converted.insert(group, standing.term),
                    None => pause = RETRY_AFTER,
                }
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn convert_all(&self, partition: u32) -> Option<()> {
        // The home answers when it has the values of the previous one.
        self.convert(partition, "").await?;
        for names in self.unconverted(partition)?.chunks(KEYS_AT_ONCE) {
            let results = join_all(names.iter().map(|name| self.convert(partition, name))).await;
            results.into_iter().collect::<Option<()>>()?;
        }
        Some(())
    }

    /// The evictable keys come first, because they free room.
    fn unconverted(&self, partition: u32) -> Option<Vec<String>> {
        let durable = self.0.log.keys(partition)?;
        let is = |name: &str, wanted| self.0.declared.durability(name) == Some(wanted);
        let mut names: Vec<_> = durable.with_names(|names| {
            names.into_iter().filter(|name| is(name, Durability::Evictable)).map(str::to_owned).collect()
        });
        let state = self.0.state();
        let stored = state.cache.stored_keys(clock::now(), partition);
        names.extend(
            stored.filter(|it| is(it, Durability::Durable) && !durable.contains(it)).map(str::to_owned),
        );
        Some(names)
    }

    /// An empty update makes the home store the key as it is declared.
    async fn convert(&self, partition: u32, name: &str) -> Option<()> {
        matches!(self.update(partition, name, Bytes::new()).await?, Outcome::Updated(_)).then_some(())
    }
}
