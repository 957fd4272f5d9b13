//! Passes commands on to all members that listen.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quartet_raft::MemberId;
use quartet_redis::List;
use quartet_redis::command::Step;
use tokio::time::{Instant, timeout_at};

use super::message::{Kind, Message};
use super::{Channels, HUB_GROUP, SILENCE_MAX, commands, lock, random_start};

/// The listeners, by term and member. One that is removed and listens again gets other numbers, which shows it the gap.
pub(super) type Listeners = BTreeMap<(u64, MemberId), Listener>;

pub(super) struct Listener {
    number: u64,
    heard_at: Instant,
}

impl Listener {
    fn delivery(&mut self, term: u64, commands: Vec<Step>) -> Message {
        self.number += 1;
        Message { kind: Kind::Deliver.into(), term, number: self.number, commands, ..Message::default() }
    }
}

impl Channels {
    pub(super) fn add_listener(self: &Arc<Self>, term: u64, member: MemberId) {
        if !self.is_hub(term) {
            return;
        }
        let (mut listeners, heard_at) = (lock(&self.listeners), Instant::now());
        listeners.retain(|(of, _), _| *of >= term);
        let listener =
            listeners.entry((term, member)).or_insert_with(|| Listener { number: random_start(), heard_at });
        listener.heard_at = heard_at;
        self.send(member, listener.delivery(term, Vec::new()));
    }

    /// None if this member is not the hub. Otherwise, a listener that does not answer counts as without subscribers.
    pub(super) async fn distribute(self: &Arc<Self>, term: u64, commands: Vec<Step>) -> Option<List> {
        // A later hub could have subscribers already, who would never learn what they have missed.
        self.shell.query(HUB_GROUP, Bytes::new(), SILENCE_MAX).await.ok().filter(|_| self.is_hub(term))?;
        let mut calls = Vec::new();
        lock(&self.listeners).retain(|(of, member), listener| {
            let listens = listener.heard_at.elapsed() < SILENCE_MAX;
            if listens && *of == term {
                calls.extend(self.call(*member, listener.delivery(term, commands.clone())));
            }
            listens
        });
        let (deadline, mut answers) = (Instant::now() + SILENCE_MAX, Vec::new());
        for mut call in calls {
            if let Ok(Ok(Some(replies))) = timeout_at(deadline, &mut call.answer).await {
                answers.push(replies.into_replies().into_iter());
            }
        }
        Some(
            commands
                .iter()
                .map(|command| {
                    commands::merge(command, answers.iter_mut().filter_map(Iterator::next))
                        .unwrap_or_else(|error| error)
                })
                .collect(),
        )
    }

    fn is_hub(&self, term: u64) -> bool {
        self.hub() == Some((term, self.shell.id()))
    }
}
