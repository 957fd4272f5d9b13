//! The model's rules for declared queues.

use fastrand::Rng;

use super::{Model, ModelMessage, Reply, State};
use crate::declared::{ChangeVisibility, Declaration, Declare, Kind, Settings, Visibility};
use crate::{Nack, Settled, command};

impl Model {
    /// Sometimes a command for declared queues, in place of this one.
    pub(super) fn draw_declared(&self, random: &mut Rng, like: &command::Kind) -> Option<Kind> {
        let queue = random.choice(["q", "r"]).unwrap().to_owned();
        match (random.u64(..60), like.clone()) {
            (0, _) => Some(Kind::Remove(queue)),
            (1..=4, _) => {
                let settings = Settings {
                    retention_ms: random.u64(..2) * random.u64(..8000),
                    deliveries_max: random.u32(..3),
                    dead_letter_target: random.bool().then(|| "target".into()),
                    ..Settings::default()
                };
                let replaces = if random.u64(..5) == 0 { random.u64(..3) } else { self.revision(&queue) };
                Some(Kind::Declare(Declare { queue, replaces, settings }))
            }
            (30.., command::Kind::Publish(publish)) => Some(Kind::Send(publish)),
            (20.., command::Kind::Nack(Nack { queue, deliveries, .. })) => {
                let change = |delivery| Visibility { delivery, timeout_ms: random.u64(..2) * 800 };
                let changes = deliveries.into_iter().map(change).collect();
                Some(Kind::ChangeVisibility(ChangeVisibility { queue, changes }))
            }
            _ => None,
        }
    }

    pub(super) fn apply_declared(&mut self, ticket: u64, command: Kind) {
        match command {
            Kind::Declare(Declare { queue, replaces, settings }) => {
                let matches = self.revision(&queue) == replaces;
                if matches {
                    let since_ms = self.declared.get(&queue).map_or(self.now, |it| it.since_ms);
                    self.declared.insert(queue, Declaration { revision: ticket, since_ms, settings });
                }
                self.answers.push((ticket, Reply::Done(matches)));
            }
            Kind::Remove(queue) if self.declared.contains_key(&queue) => {
                self.declared.remove(&queue);
                self.apply(ticket, command::Kind::Delete(queue));
            }
            Kind::Send(publish) if self.declared.contains_key(&publish.queue) => {
                self.apply(ticket, command::Kind::Publish(publish));
            }
            Kind::ChangeVisibility(change) if self.declared.contains_key(&change.queue) => {
                self.change(ticket, &change);
            }
            _ => self.answers.push((ticket, Reply::NotDeclared(()))),
        }
    }

    fn change(&mut self, ticket: u64, change: &ChangeVisibility) {
        let (mut stale, mut freed) = (Vec::new(), Vec::new());
        for (position, Visibility { delivery, timeout_ms }) in (0..).zip(&change.changes) {
            let message = self.messages.iter_mut().find(|it| {
                (&it.queue, it.id, it.receipt) == (&change.queue, delivery.id, delivery.receipt)
                    && matches!(it.state, State::InFlight(_))
                    && !freed.contains(&it.id)
            });
            match message {
                None => stale.push(position),
                Some(message) if *timeout_ms == 0 => freed.push(message.id),
                Some(message) => message.state = State::InFlight(self.now + timeout_ms),
            }
        }
        self.answers.push((ticket, Reply::Settled(Settled { stale })));
        for id in freed {
            self.free(id, State::Ready);
            self.serve(|_| true);
        }
    }

    /// A message that had become ready gets no limit of deliveries from its consumer.
    pub(super) fn extend(&mut self, at: usize, until: u64) {
        let message = &mut self.messages[at];
        if !matches!(message.state, State::InFlight(_)) {
            message.deliveries_max = 0;
        }
        message.state = State::InFlight(until);
    }

    fn revision(&self, queue: &str) -> u64 {
        self.declared.get(queue).map_or(0, |it| it.revision)
    }

    /// The message that is delivered together with the one at this position.
    pub(super) fn follower(&self, at: usize) -> Option<usize> {
        let ModelMessage { queue, id, group, .. } = &self.messages[at];
        let next =
            self.messages.iter().position(|it| (&it.queue, &it.group) == (queue, group) && it.id > *id);
        next.filter(|next| {
            group.is_some() && self.declared.contains_key(queue) && self.messages[*next].state == State::Ready
        })
    }

    pub(super) fn expiry(&self, message: &ModelMessage) -> Option<u64> {
        let declared = self.declared.get(&message.queue).filter(|it| it.settings.retention_ms > 0)?;
        Some(message.added.max(declared.since_ms) + declared.settings.retention_ms)
    }

    /// Deletes all expired messages of the queue that has this one.
    pub(super) fn expire(&mut self, id: u64) {
        let queue = &self.messages.iter().find(|it| it.id == id).unwrap().queue;
        let is_kept =
            |it: &&ModelMessage| it.queue != *queue || self.expiry(it).is_some_and(|at| at > self.now);
        self.messages = self.messages.iter().filter(is_kept).cloned().collect();
        self.serve(|_| true);
    }

    pub(super) fn redriving(&self) -> u64 {
        let has_letters = |queue: &str| self.messages.iter().any(|it| it.queue == format!("{queue}.dlq"));
        let each = self
            .declared
            .iter()
            .filter(|(queue, it)| it.settings.dead_letter_target.is_some() && has_letters(queue));
        each.count() as u64
    }
}
