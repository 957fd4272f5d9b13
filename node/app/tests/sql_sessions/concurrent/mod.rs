//! Three sessions take generated steps in a fixed order, as in PostgreSQL's isolation tester. The same sessions wait and fail
//! through the routers as on one PostgreSQL, and get the same rows.
//!
//! Each step runs on PostgreSQL first. At most one session waits at a time: a second one may pass a migration that has not
//! reached its shard yet.

mod side;
mod steps;

use std::fmt::Write;
use std::time::Instant;

use quartet_test_support::sized;

use self::side::{Answer, Side};
use self::steps::{Role, SCHEMA, Step, TABLES};
use crate::Options;
use crate::request::Request;
use crate::servers::{Oracle, Product, SecondRouter};

const SESSIONS: usize = 3;
const STEPS: usize = 40;
/// A session that has waited for this many steps of the others is canceled.
const WAITED_STEPS_MAX: usize = 6;

#[test]
fn sessions_in_a_fixed_order_wait_and_fail_as_on_one_postgresql() {
    let Options { seed, duration, .. } = Options::read();
    let (product, oracle) = (Product::start(2), Oracle::start());
    let second = SecondRouter::start(&product);
    let (login, superuser) = oracle.database("concurrent");
    // The test ends a second wait itself.
    superuser.connect().rows("ALTER ROLE app SET deadlock_timeout = '1h'");

    let (mut counts, began) = (Counts::default(), Instant::now());
    let goes_on =
        |number: &u64| duration.map_or(*number < sized(10, 100), |duration| began.elapsed() < duration);
    for number in (0..).take_while(goes_on) {
        let mut case = Case {
            oracle: Side::start(&[&login], std::slice::from_ref(&superuser)),
            routers: Side::start(&[&product.router, &second.login], &product.shards),
            random: fastrand::Rng::with_seed(seed.wrapping_mul(1000).wrapping_add(number)),
            roles: [Role::Idle; SESSIONS],
            waiter: None,
            log: format!("-- seed {seed}, case {number}\n"),
            counts: &mut counts,
        };
        case.run();
    }

    println!("{counts:?}");
    assert!(
        [counts.waits, counts.steps_beside_waits, counts.cancels, counts.timeouts].iter().all(|it| *it > 0)
    );
}

#[derive(Debug, Default)]
struct Counts {
    steps: usize,
    waits: usize,
    steps_beside_waits: usize,
    cancels: usize,
    timeouts: usize,
}

struct Case<'a> {
    oracle: Side,
    routers: Side,
    random: fastrand::Rng,
    roles: [Role; SESSIONS],
    /// The session that waits, and the number of the step since which it does.
    waiter: Option<(usize, usize)>,
    log: String,
    counts: &'a mut Counts,
}

impl Case<'_> {
    fn run(&mut self) {
        self.take(0, &Step::plain(SCHEMA));
        for _ in 0..STEPS {
            let session = self.random.usize(..SESSIONS);
            match self.waiter {
                Some((waiter, since)) if waiter == session => {
                    if self.counts.steps - since > WAITED_STEPS_MAX || self.random.usize(..4) == 0 {
                        self.cancel(waiter);
                    }
                }
                _ => {
                    let (has_failed, number) = (self.oracle.has_failed(session), self.counts.steps);
                    let step = self.roles[session].next(&mut self.random, has_failed, number);
                    self.take(session, &step);
                }
            }
        }

        if let Some((waiter, _)) = self.waiter {
            self.cancel(waiter);
        }
        for session in 0..SESSIONS {
            self.take(session, &Step::plain("COMMIT"));
        }
        for table in TABLES {
            self.take(0, &Step::plain(&format!("SELECT k, v FROM {table} ORDER BY k, v")));
        }
        self.take(0, &Step::plain(&format!("DROP TABLE {}", TABLES.join(", "))));
    }

    fn take(&mut self, session: usize, step: &Step) {
        self.counts.steps += 1;
        let limited = step.with_lock_timeout.as_ref().filter(|_| self.waiter.is_none());
        let mut request = limited.unwrap_or(&step.request);
        write!(self.log, "-- session {session}\n{request}").unwrap();

        self.oracle.send(session, request);
        let ends_itself = limited.is_some() || step.ends_itself;
        let expected =
            if ends_itself { Some(self.oracle.answer(session)) } else { self.oracle.settle(session) };
        if expected.as_ref().is_some_and(|answer| answer.has_error("55P03")) {
            self.counts.timeouts += 1;
        } else {
            // A router's own checks take short locks, too.
            request = &step.request;
        }

        match (expected, self.waiter) {
            (Some(expected), _) => {
                self.routers.send(session, request);
                self.expect(session, &expected);
                self.follow_waiter();
            }
            (None, None) => {
                self.routers.send(session, request);
                self.expect_wait(session);
                self.waiter = Some((session, self.counts.steps));
                self.counts.waits += 1;
            }
            (None, Some(_)) => {
                self.log += "-- It would wait, too, and fails instead.\n";
                self.oracle.cancel(session);
                self.oracle.answer(session);
                self.routers.send(session, &Request::one("", "SELECT 1 / 0"));
                self.routers.answer(session);
                self.follow_waiter();
            }
        }
    }

    /// After a step of another session.
    fn follow_waiter(&mut self) {
        let Some((waiter, _)) = self.waiter else { return };
        self.counts.steps_beside_waits += 1;
        match self.oracle.settle(waiter) {
            Some(expected) => {
                self.waiter = None;
                self.expect(waiter, &expected);
            }
            None => self.expect_wait(waiter),
        }
    }

    fn cancel(&mut self, waiter: usize) {
        writeln!(self.log, "-- session {waiter} is canceled").unwrap();
        (self.waiter, self.counts.cancels) = (None, self.counts.cancels + 1);

        self.oracle.cancel(waiter);
        self.routers.cancel(waiter);
        let expected = self.oracle.answer(waiter);
        self.expect(waiter, &expected);
    }

    fn expect(&mut self, session: usize, expected: &Answer) {
        assert_eq!(&self.routers.answer(session), expected, "session {session} after:\n{}", self.log);
    }

    fn expect_wait(&mut self, session: usize) {
        writeln!(self.log, "-- session {session} waits").unwrap();
        assert_eq!(self.routers.settle(session), None, "session {session} after:\n{}", self.log);
    }
}
