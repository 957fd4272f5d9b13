//! The subscriptions on this member, and the messages that their clients have not read yet.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quartet_redis::command::Step;
use quartet_redis::{List, Reply, key};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::SILENCE_MAX;
use super::commands::{Command, list, parse};

/// Holds the confirmations of the largest request.
const UNREAD_BYTES_MIN: usize = 24 << 20;
const SUBSCRIPTIONS_BYTES_MAX: usize = 32 << 20;
/// What a subscription counts as, besides its name.
const OVERHEAD_BYTES: usize = 256;
/// Each message is compared with each of them.
const PATTERNS_MAX: usize = 1024;

/// An index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Channel,
    Pattern,
}

/// Shared by its receivers.
type Push = Arc<[Reply]>;

#[derive(Default)]
pub(super) struct Subscribers {
    /// A client that is removed from here has to be disconnected.
    clients: HashMap<i64, Client>,
    by_name: [HashMap<Bytes, BTreeSet<i64>>; 2],
    subscriptions_bytes: usize,
    unread_bytes: usize,
    unread_bytes_max: usize,
    /// The term of the hub and the number of its last delivery.
    delivered: (u64, u64),
    /// When the hub last confirmed that this member listens.
    confirmed_at: Option<Instant>,
}

#[derive(Default)]
struct Client {
    names: [BTreeSet<Bytes>; 2],
    unread: VecDeque<Push>,
    unread_bytes: usize,
    changed: Arc<Notify>,
}

impl Subscribers {
    pub(super) fn new(unread_bytes_max: usize) -> Self {
        Self { unread_bytes_max: unread_bytes_max.max(UNREAD_BYTES_MIN), ..Self::default() }
    }

    /// The result is notified of messages, and of the client's removal.
    pub(super) fn add(&mut self, id: i64) -> Arc<Notify> {
        Arc::clone(&self.clients.entry(id).or_default().changed)
    }

    pub(super) fn remove(&mut self, id: i64) {
        for target in [Target::Channel, Target::Pattern] {
            for name in self.names(id, target) {
                self.unsubscribe(id, target, &name);
            }
        }
        while self.pop(id).is_some() {}
        if let Some(client) = self.clients.remove(&id) {
            client.changed.notify_one();
        }
    }

    /// The number of its subscriptions. None if it was removed.
    pub(super) fn count(&self, id: i64) -> Option<usize> {
        self.clients.get(&id).map(|client| client.names.iter().map(BTreeSet::len).sum())
    }

    pub(super) fn names(&self, id: i64, target: Target) -> Vec<Bytes> {
        self.clients.get(&id).into_iter().flat_map(|client| &client.names[target as usize]).cloned().collect()
    }

    pub(super) fn check_room(&self, target: Target, names: &[Bytes]) -> Result<(), Reply> {
        let known = &self.by_name[target as usize];
        if target == Target::Pattern
            && known.len() + names.iter().filter(|it| !known.contains_key(*it)).count() > PATTERNS_MAX
        {
            return Err(Reply::Error(format!("OOM a member may have at most {PATTERNS_MAX} patterns")));
        }
        if self.subscriptions_bytes + names.iter().map(|name| name.len() + OVERHEAD_BYTES).sum::<usize>()
            > SUBSCRIPTIONS_BYTES_MAX
        {
            return Err(Reply::Error("OOM the subscriptions of a member may have at most 32 MiB".into()));
        }
        Ok(())
    }

    pub(super) fn subscribe(&mut self, id: i64, target: Target, name: &Bytes) {
        if self.clients.get_mut(&id).is_some_and(|client| client.names[target as usize].insert(name.clone()))
        {
            self.subscriptions_bytes += name.len() + OVERHEAD_BYTES;
            self.by_name[target as usize].entry(name.clone()).or_default().insert(id);
        }
    }

    pub(super) fn unsubscribe(&mut self, id: i64, target: Target, name: &Bytes) {
        if self.clients.get_mut(&id).is_some_and(|client| client.names[target as usize].remove(name)) {
            self.subscriptions_bytes -= name.len() + OVERHEAD_BYTES;
            let by_name = &mut self.by_name[target as usize];
            if by_name.get_mut(name).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
                by_name.remove(name);
            }
        }
    }

    /// Without room, the clients that are furthest behind are removed.
    pub(super) fn push(&mut self, ids: &[i64], push: Push) {
        let bytes = size(&push);
        for id in ids {
            let Some(client) = self.clients.get_mut(id) else { continue };
            self.unread_bytes += cost(&push);
            client.unread_bytes += bytes;
            client.unread.push_back(Arc::clone(&push));
            client.changed.notify_one();
        }
        drop(push);
        while self.unread_bytes > self.unread_bytes_max
            && let Some((&slowest, _)) = self.clients.iter().max_by_key(|(_, client)| client.unread_bytes)
        {
            self.remove(slowest);
        }
    }

    pub(super) fn pop(&mut self, id: i64) -> Option<Vec<Reply>> {
        let client = self.clients.get_mut(&id)?;
        let Some(push) = client.unread.pop_front() else {
            client.unread.shrink_to(16);
            return None;
        };
        client.unread_bytes -= size(&push);
        self.unread_bytes -= cost(&push);
        Some(push.to_vec())
    }

    pub(super) fn is_listening(&self, term: u64, silence_max: Duration) -> bool {
        self.delivered.0 == term && self.confirmed_at.is_some_and(|at| at.elapsed() < silence_max)
    }

    /// `term`: of the hub, if there is one. Returns whether subscriptions remain.
    pub(super) fn check(&mut self, term: Option<u64>) -> bool {
        if !term.is_some_and(|term| self.is_listening(term, SILENCE_MAX)) {
            self.remove_all();
        }
        self.subscriptions_bytes > 0
    }

    pub(super) fn deliver(&mut self, term: u64, number: u64, commands: &[Step]) -> List {
        if std::mem::replace(&mut self.delivered, (term, number)) != (term, number.wrapping_sub(1)) {
            self.remove_all();
        }
        if commands.is_empty() {
            self.confirmed_at = Some(Instant::now());
        }
        commands
            .iter()
            .map(|command| parse(command).map_or_else(|error| error, |it| self.execute(&it)))
            .collect()
    }

    fn execute(&mut self, command: &Command) -> Reply {
        let [channels, patterns] = &self.by_name;
        match *command {
            Command::CountSubscribers(names) => Reply::array(
                names.iter().map(|name| Reply::count(channels.get(name).map_or(0, BTreeSet::len))),
            ),
            Command::CountPatterns => list(patterns.keys()),
            Command::ListChannels(pattern) => {
                list(channels.keys().filter(|name| key::matches(pattern, name)))
            }
            Command::Publish { channel, payload } => {
                let direct = channels.get(channel).map(|ids| (vec![Bytes::from("message")], ids));
                let matching = patterns.iter().filter(|(pattern, _)| key::matches(pattern, channel));
                let all = direct
                    .into_iter()
                    .chain(matching.map(|(pattern, ids)| (vec!["pmessage".into(), pattern.clone()], ids)));
                let all: Vec<(_, Vec<i64>)> =
                    all.map(|(head, ids)| (head, ids.iter().copied().collect())).collect();
                let count = all.iter().map(|(_, ids)| ids.len()).sum();
                for (head, ids) in all {
                    self.push(
                        &ids,
                        head.into_iter().chain([channel.clone(), payload.clone()]).map(Reply::Bulk).collect(),
                    );
                }
                Reply::array([Reply::count(count)])
            }
        }
    }

    /// All clients with subscriptions may have missed a message.
    fn remove_all(&mut self) {
        let ids: BTreeSet<i64> = self.by_name.iter().flat_map(HashMap::values).flatten().copied().collect();
        for id in ids {
            self.remove(id);
        }
    }
}

fn size(push: &Push) -> usize {
    push.iter().map(Reply::size_bytes).sum()
}

/// The memory for one more receiver of a push that is in hand. Its content counts only if no queue has it.
fn cost(push: &Push) -> usize {
    2 * size_of::<Push>() + if Arc::strong_count(push) == 1 { size(push) } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients 1 and 2 have subscribed after delivery 10 of term 1.
    fn subscribed() -> Subscribers {
        let mut all = Subscribers::new(0);
        all.deliver(1, 10, &[]);
        for id in [1, 2] {
            all.add(id);
            all.subscribe(id, Target::Channel, &"c".into());
        }
        all
    }

    #[tokio::test(start_paused = true)]
    async fn a_gap_a_silence_and_another_hub_remove_the_subscribers() {
        for (term, number, stays) in [(1, 11, true), (1, 12, false), (1, 10, false), (2, 11, false)] {
            let mut all = subscribed();
            all.deliver(term, number, &[]);
            assert_eq!(all.count(1).is_some(), stays, "{term} {number}");
        }
        assert_eq!([Some(1), Some(2), None].map(|term| subscribed().check(term)), [true, false, false]);
        let mut all = subscribed();
        tokio::time::advance(SILENCE_MAX).await;
        assert!(!all.check(Some(1)) && all.count(1).is_none());
    }

    #[test]
    fn only_the_subscriber_that_does_not_read_is_removed() {
        let mut all = subscribed();
        let publish = [Step { arguments: vec!["publish".into(), "c".into(), vec![0; 1 << 20].into()] }];
        for number in 11..50 {
            all.deliver(1, number, &publish);
            assert!(all.pop(1).is_some());
        }
        assert_eq!((all.count(1), all.count(2), all.unread_bytes), (Some(1), None, 0));
    }
}
