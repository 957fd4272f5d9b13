//! During a rolling restart, members that have not restarted yet accept no new clients: those would have to move again.
//! Other members accept them. While the first member restarts there is no other one, so new clients wait at the
//! proxies, if `proxy.queueTimeout` is set.

use std::time::{Duration, Instant};

use quartet_client::galera::{PeerReport, Proxy};
use uuid::Uuid;

use super::Manager;

/// Clients stop waiting this long before they time out: they may have waited since the announcement.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(2);

/// The last announcement of a restarting member. It is kept while that member is away.
#[derive(Debug, Default)]
pub(super) struct RollingRestart(Option<Announcement>);

#[derive(Debug)]
struct Announcement {
    run: Uuid,
    received: Instant,
    next: Vec<u16>,
}

impl RollingRestart {
    /// `leaving`: the report of a restarting member. `queue`: how long clients may wait.
    fn update(&mut self, now: Instant, leaving: Option<&PeerReport>, queue: Duration) {
        match (&mut self.0, leaving) {
            (Some(announcement), Some(report)) if announcement.run == report.run => {
                announcement.next.clone_from(&report.next);
            }
            (_, Some(report)) => {
                self.0 = Some(Announcement { run: report.run, received: now, next: report.next.clone() });
            }
            (Some(announcement), None) if now - announcement.received >= queue => self.0 = None,
            (_, None) => {}
        }
    }

    /// New clients can wait until the restarting member is back.
    fn can_wait(&self, now: Instant, own: u16, queue: Duration) -> bool {
        let in_time = |announcement: &Announcement| now - announcement.received + TIMEOUT_MARGIN < queue;
        self.0.as_ref().is_some_and(|announcement| announcement.next.contains(&own) && in_time(announcement))
    }
}

impl Manager {
    pub(super) fn note_restarts(&mut self, now: Instant) {
        let queue = queue(&self.inputs.borrow().settings.proxy);
        let peers = self.peers.now();
        let mut reports = peers.iter().filter_map(|peer| peer.report.as_ref());
        self.rolling_restart.update(now, reports.find(|report| !report.next.is_empty()), queue);
    }

    /// Another member is restarting, this one is next, and new clients can use a third one or wait.
    pub(super) fn restarts_next(&self, now: Instant, queue: Duration) -> bool {
        let own = self.options.ordinal;
        if self.rolling_restart.can_wait(now, own, queue) {
            return true;
        }
        let peers = self.peers.now();
        let reports = || peers.iter().filter_map(|peer| peer.report.as_ref());
        let next = reports().map(|report| &report.next).find(|next| next.contains(&own));
        next.is_some_and(|next| reports().any(|report| report.serves && !next.contains(&report.ordinal)))
    }
}

/// How long new clients may wait.
pub(super) fn queue(proxy: &Proxy) -> Duration {
    Duration::from_secs(proxy.queue_seconds.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::Start;
    use crate::manager::fixture::Fixture;
    use crate::manager::running_server::StartCleanup;
    use crate::member::Route;
    use crate::peers::tests::report;

    const QUEUE: Duration = Duration::from_secs(30);

    fn leaving(run: u128, next: &[u16]) -> PeerReport {
        PeerReport { next: next.to_vec(), ..report(run, None, true) }
    }

    #[tokio::test]
    async fn a_member_that_restarts_next_accepts_no_new_clients_if_another_one_does() {
        let route = |next: &[u16], [leaving, stays]: [bool; 2]| {
            let mut it = Fixture::new();
            it.start_server(&Start::Found).cleanup = StartCleanup::Done;
            it.report_status(&[], Duration::ZERO, 0);
            let next_report =
                PeerReport { ordinal: 1, next: next.to_vec(), serves: leaving, ..report(1, None, true) };
            it.manager.peers.add_report(next_report);
            let other =
                PeerReport { ordinal: 0, serves: stays, takes_writers: stays, ..report(2, None, true) };
            it.manager.peers.add_report(other);
            let published = it.manager.to_publish(Instant::now());
            assert!(published.peer.serves, "the member can serve clients");
            published.route
        };
        assert_eq!(route(&[2], [false, true]), Route::Yield);
        assert_eq!(route(&[], [false, true]), Route::Serve);
        assert_eq!(route(&[3], [false, true]), Route::Serve);
        assert_eq!(route(&[2], [false, false]), Route::Serve, "no other member serves");
        assert_eq!(route(&[2, 0], [false, true]), Route::Serve, "the other member restarts next, too");
    }

    #[test]
    fn clients_wait_for_a_restarting_member_but_not_until_they_time_out() {
        let (mut rolling_restart, start) = (RollingRestart::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        rolling_restart.update(start, Some(&leaving(1, &[1, 0])), QUEUE);
        rolling_restart.update(at(4), Some(&leaving(1, &[1, 0])), QUEUE);
        rolling_restart.update(at(5), None, QUEUE);
        assert!(
            [0, 1].iter().all(|own| rolling_restart.can_wait(at(27), *own, QUEUE)),
            "the member is restarting"
        );
        assert!(!rolling_restart.can_wait(at(5), 2, QUEUE), "member 2 does not restart");
        assert!(!rolling_restart.can_wait(at(28), 0, QUEUE), "the first client would time out");
        assert!(!rolling_restart.can_wait(at(5), 0, Duration::ZERO), "clients cannot wait");
    }

    #[test]
    fn clients_wait_for_each_restart() {
        let (mut rolling_restart, start) = (RollingRestart::default(), Instant::now());
        rolling_restart.update(start, Some(&leaving(1, &[1, 0])), QUEUE);
        rolling_restart.update(start + QUEUE, Some(&leaving(2, &[0])), QUEUE);
        assert!(rolling_restart.can_wait(start + QUEUE, 0, QUEUE));
        assert!(!rolling_restart.can_wait(start + QUEUE, 1, QUEUE), "it is restarting itself");
        // A restart that was cancelled and requested again.
        rolling_restart.update(start + 2 * QUEUE, None, QUEUE);
        rolling_restart.update(start + 3 * QUEUE, Some(&leaving(2, &[0])), QUEUE);
        assert!(rolling_restart.can_wait(start + 3 * QUEUE, 0, QUEUE));
    }
}
