//! Executes the [effects](Effect) that a call of the cache leaves.
//!
//! Jobs and confirmations start while the cache is locked. Answers and messages leave after it is unlocked.
//! A [confirmation](Runtime::confirm) checks with a quorum that this member still leads a partition.

use std::collections::VecDeque;
use std::sync::MutexGuard;
use std::time::Duration;

use quartet_cache::message::Kind;
use quartet_cache::{Cache, Effect, Outcome};
use quartet_raft::MemberId;
use tokio::sync::oneshot;

use super::{Runtime, State, clock};

/// The effects that wait until the cache is unlocked.
struct Outgoing {
    messages: Vec<(MemberId, Kind)>,
    answers: Vec<(oneshot::Sender<Outcome>, Outcome)>,
}

impl Runtime {
    /// Calls the cache with the current time, and executes the effects.
    pub(super) fn step(&self, call: impl FnOnce(&mut Cache, Duration)) {
        let mut state = self.0.state();
        call(&mut state.cache, clock::now());
        self.run_effects(state);
    }

    /// Executes all effects, and unlocks the cache.
    pub(super) fn run_effects<'a>(&'a self, mut state: MutexGuard<'a, State>) {
        loop {
            let Outgoing { messages, answers } = self.run_locked_effects(&mut state);
            let deadline = state.cache.deadline();
            self.wake_by(&mut state, deadline);
            drop(state);

            // A pipeline waits for its first answer first, so in this order it wakes once.
            for (sender, outcome) in answers.into_iter().rev() {
                // The client may have disconnected.
                let _ = sender.send(outcome);
            }

            let unsent = self.send(messages);
            if unsent.is_empty() {
                return;
            }

            // The cache retries these requests later. Telling it is a call too, which can leave new effects.
            state = self.0.state();
            for kind in unsent {
                state.cache.unsent(clock::now(), &kind);
            }
        }
    }

    /// Starts the jobs and confirmations, and returns the other effects.
    fn run_locked_effects(&self, state: &mut State) -> Outgoing {
        let mut effects = VecDeque::from(state.cache.take_effects());
        let sends = effects.iter().filter(|effect| matches!(effect, Effect::Send { .. })).count();
        let mut messages = Vec::with_capacity(sends);
        let mut answers = Vec::with_capacity(effects.len() - sends);

        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Send { to, message } => messages.push((to, message)),
                Effect::Run(job) => {
                    self.start(&mut state.cache, job);
                    // A job that has finished at once has left effects of its own.
                    effects.extend(state.cache.take_effects());
                }
                Effect::Answer { id, outcome } => {
                    if let Some(sender) = state.waiting.remove(&id) {
                        answers.push((sender, outcome));
                    }
                }
                Effect::Confirm { partition, term } => self.confirm(partition, term),
            }
        }
        Outgoing { messages, answers }
    }

    /// Makes [`Self::work`] wake up at this time or earlier.
    pub(super) fn wake_by(&self, state: &mut State, time: Option<Duration>) {
        if time.is_some() && (state.wakes_at.is_none() || time < state.wakes_at) {
            state.wakes_at = time;
            self.0.rescheduled.notify_one();
        }
    }
}
