//! Counts the logins that this process has refused, and logs them at a limited rate. Also knows where a refused person
//! can find a token.
//!
//! Nothing that a client has sent is logged, except a name that exists: an unknown one may be a misplaced password.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// Causes that several protocols have.
pub const NO_TLS: &str = "TLS is required";
pub const NO_CREDENTIALS: &str = "the client has sent no credentials";
pub const UNKNOWN_NAME: &str = "the user or key does not exist";
pub const WRONG_SECRET: &str = "the password, token or signature is wrong";

const PERIOD: Duration = Duration::from_mins(1);
/// For each protocol, in one period.
const LINES_MAX: usize = 10;

static REFUSALS: [Mutex<Refusals>; Protocol::ALL.len()] =
    [const { Mutex::new(Refusals::NONE) }; Protocol::ALL.len()];
static TOKEN_PLACE: OnceLock<String> = OnceLock::new();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocol {
    Http,
    Postgres,
    Redis,
    S3,
    Sqs,
}

/// `known_user`: the name that the client has given, only if such a user, token or key exists.
pub fn record_refusal(
    protocol: Protocol,
    address: Option<SocketAddr>,
    known_user: Option<&str>,
    cause: &'static str,
) {
    let address = address.map(|address| address.ip().to_canonical());
    let line = Line { address, user: known_user.map(str::to_owned), cause };
    let Some(not_logged) = protocol.refusals().add(line, Instant::now()) else { return };

    tracing::warn!(
        protocol = protocol.as_str(),
        address = address.map(tracing::field::display),
        user = known_user,
        cause,
        not_logged = (not_logged > 0).then_some(not_logged),
        "login refused"
    );
}

/// The name of each protocol, and the number of its refusals.
pub fn refusal_counts() -> impl Iterator<Item = (&'static str, u64)> {
    Protocol::ALL.into_iter().map(|protocol| (protocol.as_str(), protocol.refusals().count))
}

/// Where a person finds a token, as a part of a sentence. Strangers read it, so it holds no secret.
pub fn token_place() -> &'static str {
    TOKEN_PLACE
        .get()
        .map_or("the tokens are in the file that the member was given with --tokens", String::as_str)
}

/// Replaces the [`token_place`] of a member that is started by hand. Only the first call counts.
pub fn set_token_place(place: String) {
    TOKEN_PLACE.get_or_init(|| place);
}

impl Protocol {
    const ALL: [Self; 5] = [Self::Http, Self::Postgres, Self::Redis, Self::S3, Self::Sqs];

    fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Postgres => "postgres",
            Self::Redis => "redis",
            Self::S3 => "s3",
            Self::Sqs => "sqs",
        }
    }

    fn refusals(self) -> MutexGuard<'static, Refusals> {
        REFUSALS[self as usize].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(PartialEq, Eq)]
struct Line {
    address: Option<IpAddr>,
    user: Option<String>,
    cause: &'static str,
}

struct Refusals {
    count: u64,
    /// Refusals since the last line.
    not_logged: u64,
    /// The lines of the last period. None is repeated, so a client that retries does not hide the others.
    logged: Vec<(Line, Instant)>,
}

impl Refusals {
    const NONE: Self = Self { count: 0, not_logged: 0, logged: Vec::new() };

    /// If the line is to be logged, returns how many were left out before it.
    fn add(&mut self, line: Line, now: Instant) -> Option<u64> {
        self.count += 1;
        self.logged.retain(|(_, at)| now.duration_since(*at) < PERIOD);

        if self.logged.len() >= LINES_MAX || self.logged.iter().any(|(logged, _)| *logged == line) {
            self.not_logged += 1;
            return None;
        }
        self.logged.push((line, now));
        Some(std::mem::take(&mut self.not_logged))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn from(client: u8) -> Line {
        Line { address: Some([10, 0, 0, client].into()), user: None, cause: WRONG_SECRET }
    }

    #[test]
    fn a_client_that_retries_is_logged_once_in_a_period_and_hides_no_other() {
        let mut refusals = Refusals::NONE;
        let start = Instant::now();

        assert_eq!((0..100).filter_map(|_| refusals.add(from(1), start)).count(), 1);
        assert_eq!(refusals.add(from(2), start), Some(99));
        assert_eq!(refusals.add(from(1), start + PERIOD), Some(0));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn every_refusal_is_counted_and_no_period_has_too_many_lines(
            attempts in prop::collection::vec((0..30_u8, 0..4_u64), 0..100),
        ) {
            let mut refusals = Refusals::NONE;
            let mut now = Instant::now();
            let mut lines = Vec::new();
            let mut reported = 0;
            for (client, pause) in &attempts {
                now += Duration::from_secs(*pause);
                if let Some(not_logged) = refusals.add(from(*client), now) {
                    lines.push(now);
                    reported += 1 + not_logged;
                }
            }

            prop_assert_eq!(refusals.count, attempts.len() as u64);
            prop_assert_eq!(reported + refusals.not_logged, refusals.count);
            prop_assert!(lines.windows(LINES_MAX + 1).all(|times| times[LINES_MAX] - times[0] >= PERIOD));
        }
    }
}
