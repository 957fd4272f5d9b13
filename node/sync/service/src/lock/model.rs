//! Compares the table with a naive model of the rules on random histories. A second table is snapshotted and restored
//! in between and must behave the same.

use fastrand::Rng;
use quartet_raft::LogTime;

use super::answer::Kind as Reply;
use super::tests::Bench;
use super::{
    Acquire, CancelWait, Cancelled, Granted, Mode, OwnerReleased, Release, ReleaseOwner, Renew, Table,
    command, sample,
};

const OWNERS: [&str; 5] = ["a", "b", "c", "d", "e"];
const RESOURCES: [&str; 2] = ["r", "s"];

#[derive(Clone, Debug, PartialEq)]
struct Hold {
    resource: String,
    owner: String,
    mode: Mode,
    token: u64,
    expires: u64,
}

#[derive(Clone, Debug, PartialEq)]
struct Waiting {
    ticket: u64,
    asked: Acquire,
    mode: Mode,
    deadline: u64,
}

/// Flat lists with linear search.
#[derive(Default)]
struct Model {
    now: u64,
    tokens: u64,
    holds: Vec<Hold>,
    /// Resource and owner of each place in a queue.
    queue: Vec<(String, String)>,
    waits: Vec<Waiting>,
    /// Requests that were cancelled before they arrived.
    early: Vec<Vec<u8>>,
    answers: Vec<(u64, &'static str, u64)>,
}

impl Model {
    fn hold(&self, resource: &str, owner: &str) -> Option<&Hold> {
        self.holds.iter().find(|hold| hold.resource == resource && hold.owner == owner)
    }

    fn conflicts(&self, resource: &str, owner: &str, mode: Mode) -> bool {
        self.holds.iter().any(|hold| {
            hold.resource == resource
                && hold.owner != owner
                && (mode == Mode::Exclusive || hold.mode == Mode::Exclusive)
        })
    }

    fn first_in_queue(&self, resource: &str) -> Option<String> {
        self.queue.iter().find(|(of, _)| of == resource).map(|(_, owner)| owner.clone())
    }

    fn is_place_of(resource: &str, owner: &str) -> impl Fn(&Waiting) -> bool {
        move |wait| wait.asked.resource == resource && wait.asked.owner == owner
    }

    fn remove_empty_places(&mut self) {
        let waits = &self.waits;
        self.queue.retain(|(resource, owner)| waits.iter().any(Self::is_place_of(resource, owner)));
    }

    fn grant(&mut self, resource: &str, owner: &str, mode: Mode, ttl_ms: u64) -> u64 {
        self.tokens += 1;
        self.holds.retain(|hold| !(hold.resource == resource && hold.owner == owner));
        self.holds.push(Hold {
            resource: resource.into(),
            owner: owner.into(),
            mode,
            token: self.tokens,
            expires: self.now + ttl_ms,
        });
        self.tokens
    }

    fn serve(&mut self) {
        for resource in RESOURCES {
            while let Some(owner) = self.first_in_queue(resource) {
                let place: Vec<_> =
                    self.waits.iter().filter(|w| Self::is_place_of(resource, &owner)(w)).cloned().collect();
                let strongest = place.iter().map(|wait| wait.mode).min().unwrap();
                if self.conflicts(resource, &owner, strongest) {
                    break;
                }
                let token = self.grant(resource, &owner, strongest, place.last().unwrap().asked.ttl_ms);
                self.answers.extend(place.iter().map(|wait| (wait.ticket, granted(strongest), token)));
                self.waits.retain(|wait| !Self::is_place_of(resource, &owner)(wait));
                self.remove_empty_places();
            }
        }
    }

    fn pass(&mut self, ms: u64) {
        self.now += ms;
        loop {
            let lease = self.holds.iter().map(|hold| (hold.expires, 0, hold.token)).min();
            let wait = self.waits.iter().map(|wait| (wait.deadline, 1, wait.ticket)).min();
            let Some((time, kind, id)) = lease.into_iter().chain(wait).min() else { return };
            if time > self.now {
                return;
            }
            if kind == 0 {
                self.holds.retain(|hold| hold.token != id);
            } else {
                self.waits.retain(|wait| wait.ticket != id);
                self.remove_empty_places();
                self.answers.push((id, "held", 0));
            }
            self.serve();
        }
    }

    fn acquire(&mut self, ticket: u64, asked: &Acquire) {
        let mode = Mode::try_from(asked.mode).unwrap();
        let (resource, owner) = (asked.resource.as_str(), asked.owner.as_str());
        let expires = self.now + asked.ttl_ms;
        let held = self.hold(resource, owner).cloned();
        let first = self.first_in_queue(resource);
        if let Some(at) = self.early.iter().position(|request| *request == asked.request) {
            self.early.remove(at);
            self.answers.push((ticket, "cancelled", 0));
        } else if let Some(hold) = held.as_ref().filter(|hold| hold.mode <= mode) {
            self.answers.push((ticket, granted(hold.mode), hold.token));
            let token = hold.token;
            self.holds.iter_mut().filter(|hold| hold.token == token).for_each(|hold| hold.expires = expires);
        } else if (held.is_some() || first.is_none()) && !self.conflicts(resource, owner, mode) {
            let token = self.grant(resource, owner, mode, asked.ttl_ms);
            self.answers.push((ticket, granted(mode), token));
        } else if asked.wait_ms == 0 {
            self.answers.push((ticket, "held", 0));
        } else if held.is_some()
            && first.is_some_and(|first| first != owner && self.hold(resource, &first).is_some())
        {
            self.answers.push((ticket, "deadlock", 0));
        } else {
            let place = (resource.to_owned(), owner.to_owned());
            if !self.queue.contains(&place) {
                let at = if held.is_some() { 0 } else { self.queue.len() };
                self.queue.insert(at, place);
            }
            let deadline = self.now + asked.wait_ms;
            self.waits.push(Waiting { ticket, asked: asked.clone(), mode, deadline });
        }
    }

    fn run(&mut self, ticket: u64, command: &command::Kind) {
        match command {
            command::Kind::Acquire(asked) => self.acquire(ticket, asked),
            command::Kind::Renew(renew) => {
                let expires = self.now + renew.ttl_ms;
                let hold = self.holds.iter_mut().find(|hold| {
                    (hold.resource.as_str(), hold.owner.as_str(), hold.token)
                        == (renew.resource.as_str(), renew.owner.as_str(), renew.token)
                });
                self.answers.push(match hold {
                    Some(hold) => {
                        hold.expires = expires;
                        (ticket, granted(hold.mode), hold.token)
                    }
                    None => (ticket, "lost", 0),
                });
            }
            command::Kind::Release(release) => {
                let before = self.holds.len();
                self.holds.retain(|hold| {
                    hold.resource != release.resource
                        || hold.owner != release.owner
                        || release.token.is_some_and(|token| token != hold.token)
                });
                let outcome = if self.holds.len() < before { "released" } else { "not held" };
                self.answers.push((ticket, outcome, 0));
            }
            command::Kind::ReleaseOwner(ReleaseOwner { owner }) => {
                let before = self.holds.len();
                self.holds.retain(|hold| hold.owner != *owner);
                let ended: Vec<_> =
                    self.waits.iter().filter(|wait| wait.asked.owner == *owner).map(|w| w.ticket).collect();
                self.waits.retain(|wait| wait.asked.owner != *owner);
                self.answers.extend(ended.iter().map(|ended| (*ended, "ended by owner", 0)));
                let released = (before - self.holds.len(), ended.len());
                self.answers.push((ticket, "owner released", both(released.0 as u64, released.1 as u64)));
            }
            command::Kind::CancelWait(cancel) => {
                let at = self.position_of(cancel);
                self.answers.push((ticket, "done", u64::from(at.is_some())));
                if let Some(at) = at {
                    let wait = self.waits.remove(at);
                    self.answers.push((wait.ticket, "cancelled", 0));
                } else if !self.early.contains(&cancel.request) {
                    self.early.push(cancel.request.clone());
                }
            }
        }
        self.remove_empty_places();
        self.serve();
    }

    /// Request IDs are unique here, so the order does not matter.
    fn position_of(&self, cancel: &CancelWait) -> Option<usize> {
        self.waits
            .iter()
            .position(|wait| wait.asked.resource == cancel.resource && wait.asked.request == cancel.request)
    }
}

fn granted(mode: Mode) -> &'static str {
    if mode == Mode::Exclusive { "granted" } else { "granted shared" }
}

/// Packs two small numbers into one.
fn both(one: u64, other: u64) -> u64 {
    1000 * one + other
}

/// The answers in the model's form; sorted, because the order of waits that end with their owner differs.
fn comparable(answers: &[(u64, Reply)]) -> Vec<(u64, &'static str, u64)> {
    let mut all: Vec<_> = answers
        .iter()
        .map(|(ticket, answer)| match answer {
            Reply::Granted(Granted { token, mode, .. }) => {
                (*ticket, granted(Mode::try_from(*mode).unwrap()), *token)
            }
            Reply::Held(_) => (*ticket, "held", 0),
            Reply::Deadlock(_) => (*ticket, "deadlock", 0),
            Reply::Lost(()) => (*ticket, "lost", 0),
            Reply::Released(()) => (*ticket, "released", 0),
            Reply::NotHeld(()) => (*ticket, "not held", 0),
            Reply::OwnerReleased(OwnerReleased { released, cancelled }) => {
                (*ticket, "owner released", both(*released, *cancelled))
            }
            Reply::Cancelled(Cancelled { by_owner: true }) => (*ticket, "ended by owner", 0),
            Reply::Cancelled(Cancelled { by_owner: false }) => (*ticket, "cancelled", 0),
            Reply::Done(found) => (*ticket, "done", u64::from(*found)),
            Reply::Full(_)
            | Reply::Invalid(_)
            | Reply::Status(_)
            | Reply::Contended(_)
            | Reply::Listed(_) => {
                panic!("unexpected answer: {answer:?}")
            }
        })
        .collect();
    all.sort_unstable();
    all
}

fn random_command(random: &mut Rng, ticket: u64, model: &Model) -> command::Kind {
    let resource = random.choice(RESOURCES).unwrap().to_owned();
    let owner = random.choice(OWNERS).unwrap().to_owned();
    let known = model.hold(&resource, &owner).map_or(0, |hold| hold.token);
    let token = if random.u64(..8) == 0 { known + 1 } else { known };
    let longest = if random.u64(..2) == 0 { 60 } else { 2000 };
    let ttl_ms = 1 + random.u64(..longest);
    match random.u64(..20) {
        0..10 => command::Kind::Acquire(Acquire {
            resource,
            owner,
            mode: if random.u64(..3) == 0 { Mode::Exclusive } else { Mode::Shared }.into(),
            ttl_ms,
            wait_ms: if random.u64(..4) == 0 { 0 } else { 1 + random.u64(..80) },
            request: ticket.to_le_bytes().to_vec(),
        }),
        10..13 => command::Kind::Renew(Renew { resource, owner, token, ttl_ms }),
        13..17 => {
            let token = (random.u64(..2) == 0).then_some(token);
            command::Kind::Release(Release { resource, owner, token })
        }
        17 => command::Kind::ReleaseOwner(ReleaseOwner { owner }),
        _ => {
            // An earlier request or a future one.
            let request = (ticket + random.u64(..4)).saturating_sub(random.u64(..9)).to_le_bytes().to_vec();
            command::Kind::CancelWait(CancelWait { resource, request, cycle: Vec::new() })
        }
    }
}

fn run(seed: u64, coverage: &mut std::collections::BTreeMap<&'static str, u64>) {
    let mut random = Rng::with_seed(seed);
    let (mut bench, mut twin, mut model) = (Bench::new(), Bench::new(), Model::default());
    for step in 0..400 {
        let ms = [0, 0, 1, 5, 40][random.usize(..5)];
        model.pass(ms);
        let passed = bench.pass(ms);
        assert_eq!(twin.pass(ms), passed, "restored, seed {seed} step {step}");

        let command = random_command(&mut random, step + 1, &model);
        let (ticket, answers) = bench.run(command.clone());
        assert_eq!(twin.run(command.clone()), (ticket, answers.clone()), "restored, seed {seed} step {step}");
        model.run(ticket, &command);

        let all: Vec<_> = passed.into_iter().chain(answers).collect();
        let mut expected = std::mem::take(&mut model.answers);
        expected.sort_unstable();
        assert_eq!(comparable(&all), expected, "seed {seed} step {step}: {command:?}");
        for (_, what, _) in expected {
            *coverage.entry(what).or_default() += 1;
        }

        let due = |model: &Model| {
            let leases = model.holds.iter().map(|hold| hold.expires);
            leases.chain(model.waits.iter().map(|wait| wait.deadline)).min()
        };
        assert_eq!(bench.table.deadline(), due(&model).map(LogTime), "seed {seed} step {step}");
        assert_eq!((bench.table.held(), bench.table.waiting()), (model.holds.len(), model.waits.len()));
        if random.u64(..10) == 0 {
            twin.table = Table::restored(twin.table.snapshot()).unwrap();
        }
        assert_eq!(twin.table.snapshot(), bench.table.snapshot(), "seed {seed} step {step}");
    }
}

#[test]
fn random_histories_match_the_model_and_survive_snapshots() {
    let mut coverage = std::collections::BTreeMap::new();
    let seeds = sample(500);
    for seed in 1..=seeds {
        run(seed, &mut coverage);
    }
    let outcomes = [
        "granted",
        "granted shared",
        "held",
        "deadlock",
        "lost",
        "released",
        "not held",
        "owner released",
        "ended by owner",
        "cancelled",
        "done",
    ];
    for outcome in outcomes {
        let times = coverage.get(outcome).copied().unwrap_or(0);
        assert!(times > seeds / 5, "only {times} cases of: {outcome}");
    }
}
