//! Collects what is known, decides, and starts the next step.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quartet_client::galera::BegunFrom;

use super::last_component::LastComponent;
use super::running_server::RunningServer;
use super::state::State;
use super::{Event, Manager, step};
use crate::decide::view::{Phase, View};
use crate::decide::{self, Action, Restart, Start, Waiting};
use crate::server::upgrade;
use crate::unreplicated::votes;

impl Manager {
    /// Starts the next step. Returns true if the member has stopped and the manager must end.
    pub(super) fn act(&mut self) -> bool {
        let now = Instant::now();
        self.maintain(now);
        let mut peers = self.peers.now();
        self.ignore_removed_servers(&mut peers);
        if self.unused_permission.is_some() && peers.iter().any(|peer| peer.primary().is_some()) {
            self.revoke_grant();
        }
        if let Some(running) = self.state.running_mut() {
            running.note_other_primary(now, decide::other_primary_exists(self.options.address, &peers));
        }
        let stopping = self.must_stop_server(now);
        let (begun_from, stepped_over) = self.new_history_settings();
        let running = self.state.running();
        let view = View {
            ordinal: self.options.ordinal,
            address: self.options.address,
            phase: self.phase(now),
            peers: &peers,
            granted: self.unused_permission,
            stopping,
            may_start: now >= self.not_before,
            failures: self.failures,
            donor_asked_for: self.donor_asked.map_or(Duration::ZERO, |since| now - since),
            schema_due: self.schema.is_due(now, self.inputs.borrow().schema_hash()),
            runs_init_sql: self.schema.runs_init_sql(),
            primary_group: running.and_then(RunningServer::primary_group),
            begun_from,
            stepped_over,
            no_primary_for: running.and_then(|running| running.no_primary_for(now, &peers)),
            unmerged_for: running.and_then(|running| running.unmerged_for(now)),
            transfer_progresses: self.transfer_progresses(),
            evictions_done_for: running.and_then(|running| running.evictions.done_for(now)),
            evictions_pending_for: running.and_then(|running| running.evictions.pending_for(now)),
        };
        if stopping && !matches!(view.phase, Phase::Running(_)) {
            return true;
        }
        if let State::Stopped { last_component: LastComponent::BeingRead, .. } = self.state {
            // Keep `waiting`, so that the status message does not change.
            return false;
        }
        let action = decide::decide(&view);
        self.schema.applied_here = decide::should_apply_schema(&view);
        let asked_for = view.donor_asked_for;
        let (action, only_named_donors) = self.join_through_source(action, asked_for);
        self.waiting = Waiting::Nothing;
        match action {
            Action::Wait(why) => {
                self.waiting = why;
                let asks = matches!(why, Waiting::DonorClients(_));
                self.donor_asked = asks.then(|| self.donor_asked.unwrap_or(now));
                self.read_last_component(now, &peers);
            }
            Action::Examine => self.examine(),
            Action::Start(start) => self.start(start, only_named_donors),
            Action::Evict(node) => self.evict(node),
            Action::Unevict => self.unevict(now),
            Action::Restart(why) => self.restart(now, why),
            Action::ApplySchema => self.apply_schema(now),
            Action::Stop => self.stop_server(now),
        }
        false
    }

    /// Reads from the settings: how the current history was started, and whether that was without this member.
    fn new_history_settings(&mut self) -> (Option<BegunFrom>, bool) {
        let inputs = self.inputs.borrow();
        let begun_from = inputs.settings.begun_from;
        if let Some(running) = self.state.running_mut()
            && begun_from.map(|begun| begun.history) == running.new_history
        {
            // From now on the settings are authoritative, even if they change.
            running.new_history = None;
        }
        (begun_from, inputs.settings.stepped_over.contains(&self.options.ordinal))
    }

    fn examine(&mut self) {
        self.state = State::Examining;
        let (volume, children, options) =
            (Arc::clone(&self.volume), self.children.clone(), Arc::clone(&self.options));
        let (inputs, mark) = (self.inputs.borrow().clone(), self.mark);
        let version = self.installed.version.clone();
        self.spawn_step(async move {
            let found = match version.and_then(|server| upgrade::check(volume.data(), server)) {
                Ok(()) => step::examine(&volume, children, &options, &inputs, mark).await,
                Err(error) => Err(error.into()),
            };
            Event::Examined(found)
        });
    }

    fn start(&mut self, mut start: Start, only_named_donors: bool) {
        tracing::info!(?start, "starting the server");
        self.record_start(&start);
        (self.unused_permission, self.donor_asked) = (None, None);
        self.state = State::Starting { founding: start == Start::Found };
        let (volume, children, options) =
            (Arc::clone(&self.volume), self.children.clone(), Arc::clone(&self.options));
        let (inputs, client) = (self.inputs.borrow().clone(), self.client.clone());
        let history = self.peers.now().iter().find_map(|peer| Some(peer.primary()?.position?.cluster));
        let mut more = Vec::from_iter(self.deadlock.server_argument());
        self.spawn_step(async move {
            if let Start::Join(join) = &mut start {
                let names = step::donor_names(&inputs, &join.donors);
                let names = if only_named_donors { names.trim_end_matches(',') } else { &names };
                more.push(format!("--wsrep-sst-donor={names}"));
                if let Some(client) = &client {
                    votes::before_join(client, &volume, join).await;
                }
            } else if let Err(error) = votes::forget_join(&volume) {
                tracing::warn!(%error, "cannot remove the record of the last join");
            }
            let group = step::Group { history, client };
            Event::ServerStarted(step::start(&volume, &children, &options, &inputs, start, group, more).await)
        });
    }

    fn restart(&mut self, now: Instant, why: Restart) {
        if self.state.running().is_some_and(|running| running.stop_requested.is_none()) {
            tracing::warn!(?why, "restarting the server");
        }
        match why {
            // These servers wait for dead ones and would not stop. Killing them loses no data.
            Restart::Behind | Restart::ApplyBlocked | Restart::PrimaryGone | Restart::GroupStuck => {
                self.kill_server(now);
            }
            Restart::NotMerged | Restart::Disconnected => self.stop_server(now),
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::manager::fixture::{Fixture, at};

    /// Members join a new history only when their settings contain it.
    #[tokio::test]
    async fn a_member_reports_its_new_history_until_the_settings_contain_it() {
        let mut it = Fixture::new();
        let begun = BegunFrom { history: Uuid::from_u128(8), position: at(5) };
        let reported_history = |it: &mut Fixture| {
            it.manager.new_history_settings();
            it.manager.to_publish(Instant::now()).peer.begun
        };
        it.start_server(&Start::NewHistory { history: begun.history, from: begun.position });
        assert_eq!(reported_history(&mut it), Some(begun.history));
        it.inputs.send_modify(|inputs| inputs.settings.begun_from = Some(begun));
        assert_eq!(reported_history(&mut it), Some(begun.history));
        // After the resource was created again, the settings do not contain it any more.
        it.inputs.send_modify(|inputs| inputs.settings.begun_from = None);
        assert_eq!(reported_history(&mut it), None);
        it.inputs.send_modify(|inputs| inputs.settings.stepped_over = vec![1]);
        assert_eq!(it.manager.new_history_settings(), (None, false));
        it.inputs.send_modify(|inputs| inputs.settings.stepped_over = vec![1, 2]);
        assert_eq!(it.manager.new_history_settings(), (None, true));
    }
}
