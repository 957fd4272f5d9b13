//! Reads the members of the last Primary component from the data, if the permission to bootstrap does not arrive.

use std::time::{Duration, Instant};

use quartet_client::galera::Component;

use super::state::State;
use super::{Event, Manager, step};
use crate::decide::Waiting;
use crate::decide::view::Peer;
use crate::error::chain;

/// Usually the permission arrives sooner. It does not if a member is unreachable. Then the operator must know whether
/// that member was in the last Primary component.
const READ_AFTER: Duration = Duration::from_secs(3);

/// The cause of a failure may be temporary.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// The last Primary component in the data of a stopped server.
pub(super) enum LastComponent {
    Unread {
        since: Instant,
    },
    /// Nothing else may use the data while it is being read.
    BeingRead,
    Read(Option<Component>),
}

impl LastComponent {
    pub(super) fn unread() -> Self {
        Self::Unread { since: Instant::now() }
    }

    fn is_due(&self, now: Instant, peers: &[Peer]) -> bool {
        let delay = if peers.iter().all(|peer| peer.report.is_some()) { READ_AFTER } else { Duration::ZERO };
        matches!(self, Self::Unread { since } if now >= *since + delay)
    }
}

impl Manager {
    /// Starts reading if the permission has not arrived in time, or at once if a peer does not respond.
    pub(super) fn read_last_component(&mut self, now: Instant, peers: &[Peer]) {
        let State::Stopped { last_component, .. } = &mut self.state else { return };
        if self.waiting != Waiting::Permission || self.checking_grant || !last_component.is_due(now, peers) {
            return;
        }
        *last_component = LastComponent::BeingRead;
        let recovery = step::recovery(self.children.clone(), &self.options);
        self.spawn_step(async move {
            Event::LastComponent(match recovery.last_component().await {
                Ok(read) => LastComponent::Read(read),
                Err(error) => {
                    tracing::warn!(
                        error = chain(&error),
                        "cannot read the members of the last Primary component"
                    );
                    LastComponent::Unread { since: Instant::now() + RETRY_AFTER }
                }
            })
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::Start;
    use crate::decide::view::Phase;
    use crate::manager::fixture::{Fixture, at, found};
    use crate::manager::running_server::StartCleanup;

    /// The operator needs it if a member is unreachable.
    #[tokio::test]
    async fn a_member_that_gets_no_permission_reads_the_last_component() {
        let mut it = Fixture::new();
        let identity = it.manager.identity;
        it.manager.examined(Ok((identity, found(at(9)))));
        let reported = |it: &Fixture| {
            let member = it.manager.to_publish(Instant::now()).member;
            (member.state, member.position, member.message)
        };
        it.manager.act();
        let before = reported(&it);
        assert_eq!(
            it.manager.phase(Instant::now()),
            Phase::Stopped(at(9)),
            "the permission may still arrive"
        );

        let State::Stopped { last_component, .. } = &mut it.manager.state else { panic!() };
        *last_component = LastComponent::Unread { since: Instant::now().checked_sub(READ_AFTER).unwrap() };
        it.manager.act();
        assert_eq!(it.manager.phase(Instant::now()), Phase::Busy, "no server is started in the meantime");
        it.manager.act();
        assert_eq!(reported(&it), before, "the operator still needs the position");

        let component = Component { since: at(7), members: vec![1, 2] };
        it.manager.on_event(Event::LastComponent(LastComponent::Read(Some(component.clone()))));
        it.manager.act();
        assert_eq!(it.manager.phase(Instant::now()), Phase::Stopped(at(9)), "it is read only once");
        assert_eq!(reported(&it), before);
        assert_eq!(it.manager.to_publish(Instant::now()).member.last_component, Some(component));
    }

    #[test]
    fn a_silent_peer_ends_the_wait_but_not_the_delay_after_a_failure() {
        let (now, silent) = (Instant::now(), [Peer::default()]);
        assert!(LastComponent::Unread { since: now }.is_due(now, &silent));
        assert!(!LastComponent::Unread { since: now + RETRY_AFTER }.is_due(now, &silent));
    }

    /// In a Primary component it will soon have a newer one.
    #[tokio::test]
    async fn a_non_primary_server_reports_its_last_component() {
        let mut it = Fixture::new();
        let component = Component { since: at(1), members: vec![2] };
        for (changed, expected) in
            [(vec![("wsrep_cluster_status", "non-Primary")], Some(component.clone())), (vec![], None)]
        {
            it.start_server(&Start::Bootstrap(at(1))).cleanup = StartCleanup::Done;
            it.report_status(&[], Duration::ZERO, 0);
            it.report_status(&changed, Duration::ZERO, 0);
            it.responses.send_modify(|response| {
                response.as_mut().unwrap().status.last_component = Some(component.clone());
            });
            assert_eq!(it.manager.to_publish(Instant::now()).member.last_component, expected);
        }
    }
}
