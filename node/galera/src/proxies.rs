//! The proxies that send clients to this member: the result of their last health check, and which are shutting down.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Each proxy checks five times a second. After this time without a check it is gone, or sends no clients.
const EXPIRES_AFTER: Duration = Duration::from_secs(1);
/// A limit, because any client that reaches the port can claim to be a proxy.
const PROXIES_MAX: usize = 64;
/// A header of each health check: the proxy's open connections and its limit, as `OPEN/LIMIT`.
pub(crate) const CONNECTIONS_HEADER: &str = "quartet-connections";

#[derive(Clone, Debug, Default)]
pub struct Proxies(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    /// The time of each proxy's last health check, and whether it allowed new clients.
    checks: BTreeMap<String, (Instant, bool)>,
    /// Proxies that are shutting down: the time of the last notice, and whether new clients may still connect to them.
    leaving: BTreeMap<IpAddr, (Instant, bool)>,
    /// When a proxy last reported that it has reached its limit of connections, and that limit.
    full: Option<(Instant, u32)>,
}

impl Proxies {
    pub fn record_check(&self, now: Instant, proxy: String, allowed: bool) {
        let checks = &mut self.lock().checks;
        checks.retain(|_, (at, _)| is_current(now, *at));
        if checks.len() < PROXIES_MAX {
            checks.insert(proxy, (now, allowed));
        }
    }

    /// Takes the value of [`CONNECTIONS_HEADER`].
    pub(crate) fn record_connections(&self, now: Instant, header: &str) {
        let Some((open, limit)) = header.split_once('/') else { return };
        if let (Ok(open), Ok(limit)) = (open.parse::<u32>(), limit.parse::<u32>())
            && open >= limit
        {
            self.lock().full = Some((now, limit));
        }
    }

    /// The limit of a proxy that accepts no further connections.
    pub(crate) fn reached_limit(&self, now: Instant) -> Option<u32> {
        self.lock().full.filter(|(at, _)| is_current(now, *at)).map(|(_, limit)| limit)
    }

    /// No proxy sends new clients to this member.
    pub fn all_know(&self, now: Instant) -> bool {
        !self.lock().checks.values().any(|(at, allowed)| *allowed && is_current(now, *at))
    }

    /// A proxy that is shutting down repeats this until its clients are gone. `reached`: it may still get new clients.
    pub fn record_shutdown(&self, now: Instant, proxy: IpAddr, reached: bool) {
        let leaving = &mut self.lock().leaving;
        leaving.retain(|_, (at, _)| is_current(now, *at));
        if leaving.len() < PROXIES_MAX {
            leaving.insert(proxy, (now, reached));
        }
    }

    /// Proxies that are shutting down and get no new clients. Disconnected clients reconnect through other proxies.
    pub fn leaving(&self, now: Instant) -> Vec<IpAddr> {
        let known = self.lock();
        let current = known.leaving.iter().filter(|(_, (at, reached))| is_current(now, *at) && !reached);
        current.map(|(proxy, _)| *proxy).collect()
    }

    /// Clients that are disconnected now may reconnect through a proxy that is shutting down, and be disconnected
    /// again.
    pub fn may_still_get_clients(&self, now: Instant) -> bool {
        self.lock().leaving.values().any(|(at, reached)| is_current(now, *at) && *reached)
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_current(now: Instant, at: Instant) -> bool {
    now.saturating_duration_since(at) < EXPIRES_AFTER
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_know_after_each_proxy_has_checked_or_expired() {
        let (proxies, start) = (Proxies::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        assert!(proxies.all_know(start), "there is no proxy");
        for name in ["a", "b"] {
            proxies.record_check(start, name.into(), true);
        }
        proxies.record_check(at(100), "a".into(), false);
        assert!(!proxies.all_know(at(100)));
        assert!(proxies.all_know(start + EXPIRES_AFTER));
        proxies.record_check(at(200), "b".into(), false);
        assert!(proxies.all_know(at(200)));
    }

    #[test]
    fn the_number_of_proxies_is_limited() {
        let (proxies, start) = (Proxies::default(), Instant::now());
        for number in 0..2 * PROXIES_MAX {
            proxies.record_check(start, number.to_string(), true);
        }
        assert_eq!(proxies.lock().checks.len(), PROXIES_MAX);
        proxies.record_check(start + EXPIRES_AFTER, "a".into(), true);
        assert_eq!(proxies.lock().checks.len(), 1);
    }

    #[test]
    fn a_shutdown_is_forgotten_unless_it_is_repeated() {
        let (proxies, start) = (Proxies::default(), Instant::now());
        let [one, other] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        proxies.record_shutdown(start, one, false);
        proxies.record_shutdown(start + EXPIRES_AFTER / 2, other, false);
        assert_eq!(proxies.leaving(start + EXPIRES_AFTER / 2), [one, other]);
        assert_eq!(proxies.leaving(start + EXPIRES_AFTER), [other]);
    }

    #[test]
    fn a_proxy_that_still_gets_clients_may_mislead_them() {
        let (proxies, start, one) = (Proxies::default(), Instant::now(), IpAddr::from([10, 0, 0, 1]));
        proxies.record_shutdown(start, one, true);
        assert!(proxies.may_still_get_clients(start));
        assert!(proxies.leaving(start).is_empty(), "clients would reconnect through it");
        assert!(!proxies.may_still_get_clients(start + EXPIRES_AFTER));
        proxies.record_shutdown(start, one, false);
        assert!(!proxies.may_still_get_clients(start));
    }
}
