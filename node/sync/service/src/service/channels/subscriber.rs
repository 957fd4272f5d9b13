//! The subscriptions of one connection.

use std::sync::Arc;

use bytes::Bytes;
use quartet_redis::{Reply, key};
use tokio::sync::Notify;

use super::commands::check_channel;
use super::subscribers::Target;
use super::{Channels, lock};

pub(in crate::service) struct Subscriber {
    channels: Arc<Channels>,
    id: i64,
    changed: Arc<Notify>,
}

impl Subscriber {
    pub(in crate::service) fn new(channels: &Arc<Channels>, id: i64) -> Self {
        Self { channels: Arc::clone(channels), id, changed: lock(&channels.subscribers).add(id) }
    }

    /// `SUBSCRIBE`, `UNSUBSCRIBE`, or their forms for patterns. The confirmations take their place among the messages.
    pub(in crate::service) async fn execute(
        &self,
        command: &'static str,
        names: &[Bytes],
    ) -> Result<(), Reply> {
        let target = if command.starts_with('p') { Target::Pattern } else { Target::Channel };
        let subscribes = !command.ends_with("unsubscribe");
        if subscribes {
            let check = if target == Target::Pattern { key::check_pattern } else { check_channel };
            names.iter().try_for_each(|name| check(name))?;
            self.channels.start_listening().await?;
        }
        let mut all = lock(&self.channels.subscribers);
        if subscribes {
            all.check_room(target, names)?;
        }
        let names = if names.is_empty() { all.names(self.id, target) } else { names.to_vec() };
        for name in names.iter().map(Some).chain(names.is_empty().then_some(None)) {
            match name {
                Some(name) if subscribes => all.subscribe(self.id, target, name),
                Some(name) => all.unsubscribe(self.id, target, name),
                None => {}
            }
            let (name, count) =
                (name.cloned().map_or(Reply::NIL, Reply::Bulk), all.count(self.id).unwrap_or(0));
            all.push(&[self.id], [Reply::bulk(command), name, Reply::count(count)].into());
        }
        Ok(())
    }

    /// The number of subscriptions. None: it may have missed a message, and must be disconnected.
    pub(in crate::service) fn count(&self) -> Option<usize> {
        lock(&self.channels.subscribers).count(self.id)
    }

    pub(in crate::service) fn next(&self) -> Option<Vec<Reply>> {
        lock(&self.channels.subscribers).pop(self.id)
    }

    /// Waits until [`Self::count`] or [`Self::next`] may have changed.
    pub(in crate::service) async fn changed(&self) {
        self.changed.notified().await;
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        lock(&self.channels.subscribers).remove(self.id);
    }
}
