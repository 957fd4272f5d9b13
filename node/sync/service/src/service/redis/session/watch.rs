//! The keys that a client watches, each with the [stamp](quartet_redis::watch) that it had then.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quartet_redis::Reply;
use quartet_redis::watch::changed;

use super::{ARGUMENT_BYTES, Session};
use crate::service::redis::cache::{is_interruption, not_upgraded};
use crate::service::redis::transaction::{Transaction, names};
use crate::service::transit::Share;

const KEYS_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Watched {
    stamps: BTreeMap<String, Bytes>,
    /// Counts towards the connection's share.
    pub(super) bytes: usize,
    /// A `WATCH` has failed. A client that goes on anyway must not get its transaction without that protection.
    pub(super) has_failed: bool,
}

impl Watched {
    pub(super) fn is_empty(&self) -> bool {
        self.stamps.is_empty() && !self.has_failed
    }

    /// Makes the transaction fail if a key has changed.
    pub(super) fn guard(self, transaction: &mut Transaction<'_>) -> Result<(), Reply> {
        if self.has_failed {
            return Err(changed());
        }
        self.stamps.into_iter().try_for_each(|(name, stamp)| transaction.require_stamp(name, stamp))
    }
}

impl Session {
    pub(super) async fn watch(&mut self, keys: &[Bytes], share: &mut Share) -> Result<(), Reply> {
        if self.transaction.is_some() {
            return Err(Reply::error("WATCH inside MULTI is not allowed"));
        }
        Box::pin(self.read_stamps(keys, share)).await.inspect_err(|error| {
            self.watched.has_failed = true;
            self.is_interrupted |= is_interruption(error);
        })
    }

    async fn read_stamps(&mut self, keys: &[Bytes], share: &mut Share) -> Result<(), Reply> {
        let mut names = names(self.database, keys)?;
        // The first stamp of a key counts.
        names.retain(|name| !self.watched.stamps.contains_key(name));
        if self.watched.stamps.len() + names.len() > KEYS_MAX {
            return Err(Reply::error(format!("a client may watch at most {KEYS_MAX} keys")));
        }
        let service = Arc::clone(&self.service);
        if !service.cache.supports_lists().await {
            return Err(not_upgraded());
        }

        let mut transaction = Transaction::new(&service, share);
        for name in &names {
            transaction.read_stamp(name.clone())?;
        }
        for (name, reply) in names.into_iter().zip(transaction.finish().await?) {
            let Reply::Bulk(stamp) = reply else { return Err(reply) };
            self.watched.bytes += name.len() + ARGUMENT_BYTES;
            self.watched.stamps.insert(name, Bytes::copy_from_slice(&stamp));
        }
        Ok(())
    }
}
