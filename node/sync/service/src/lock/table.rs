//! All locks of a partition, and how commands change them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use quartet_raft::{Index, LogTime};
use quartet_replica::{At, EarlyEnds};

use super::ledger::{Due, Ledger, Name};
use super::message::{
    Acquire, CancelWait, Cancelled, Command, Contention, Deadlock, List, Listed, Mode, NamedStatus,
    OwnerReleased, Query, Release, Renew, Status, answer, command,
};
use super::resource::{Resource, Wait};

// Limits of a partition. They are part of the replicated rules: never let them differ between members.

/// Length of the name of a resource or an owner.
pub(super) const NAME_BYTES_MAX: usize = 512;
/// Waiting requests of one resource.
pub(crate) const WAITS_PER_RESOURCE_MAX: usize = 1024;
/// Grants and waits of a partition together. Limits the number of resources too, since one without holders and waiters
/// is dropped.
pub(crate) const CLAIMS_MAX: usize = 65_536;
const REQUEST_BYTES_MAX: usize = 64;

/// The memory of a grant or a wait with the longest names, and its own resource and owner.
const CLAIM_BYTES: u64 = 2048;

/// The answers that a step produced, in order. Each goes to the command with that log index (its ticket).
pub type Answers = Vec<(Index, answer::Kind)>;

#[derive(Debug, Default)]
pub struct Table {
    pub(super) ledger: Ledger,
    /// Only resources that are held or waited for.
    pub(super) resources: BTreeMap<Name, Resource>,
    pub(super) early: EarlyEnds,
}

impl Table {
    /// Ends the leases and waits that are due by `now`, in order of their deadlines.
    pub fn advance(&mut self, now: LogTime, answers: &mut Answers) {
        self.ledger.now = self.ledger.now.max(now);
        // Terminates: a new grant is due later than now, because a lease has at least one millisecond.
        while let Some(due) = self.ledger.pop_due() {
            match due {
                Due::Lease { token } => self.expire(token, answers),
                Due::Wait { ticket } => self.time_out(ticket, answers),
            }
        }
    }

    pub fn apply(&mut self, at: At, command: Command, answers: &mut Answers) {
        let ticket = at.index;
        match command.kind {
            Some(command::Kind::Acquire(acquire)) => self.acquire(ticket, acquire, answers),
            Some(command::Kind::Renew(renew)) => answers.push((ticket, self.renew(&renew))),
            Some(command::Kind::Release(release)) => self.release(ticket, &release, answers),
            Some(command::Kind::ReleaseOwner(release)) => self.release_owner(ticket, &release.owner, answers),
            Some(command::Kind::CancelWait(cancel)) => self.cancel_wait(ticket, &cancel, answers),
            None => answers.push((ticket, invalid("this version does not know the lock command"))),
        }
    }

    /// The clients have disconnected. All these waits end before others are served, so that none of them is granted in
    /// between.
    pub fn abandon(&mut self, tickets: &[Index], answers: &mut Answers) {
        let mut left = BTreeSet::new();
        for ticket in tickets {
            let Some(name) = self.ledger.wait(*ticket) else { continue };
            if let Some(resource) = self.resources.get_mut(&name) {
                resource.dequeue(|wait| wait.ticket == *ticket, &mut self.ledger);
                answers.push((*ticket, answer::Kind::Cancelled(Cancelled { by_owner: false })));
                left.insert(name);
            }
        }
        for name in left {
            self.serve(&name, answers);
        }
    }

    /// The command that ends the wait with this ticket, if it waits for a lock.
    pub fn cancellation(&self, ticket: Index) -> Option<Command> {
        let name = self.ledger.wait(ticket)?;
        let mut waits = self.resources.get(&name)?.queue.iter().flat_map(|place| &place.waits);
        let request = waits.find(|wait| wait.ticket == ticket)?.request.clone();
        let cancel = CancelWait { resource: name.to_string(), request, cycle: Vec::new() };
        Some(command::Kind::CancelWait(cancel).into())
    }

    /// An estimate of the memory of all grants and waits.
    pub fn size_bytes(&self) -> u64 {
        (self.held() + self.waiting()) as u64 * CLAIM_BYTES
    }

    /// Whether the command acquires a lock that its owner already holds in a sufficient mode.
    pub fn renews(&self, command: &Command) -> bool {
        let Some(command::Kind::Acquire(acquire)) = &command.kind else { return false };
        let resource = self.resources.get(acquire.resource.as_str());
        let covers = |mode| resource.is_some_and(|resource| resource.covers(&acquire.owner, mode));
        Mode::try_from(acquire.mode).is_ok_and(covers)
    }

    pub fn query(&self, now: LogTime, query: &Query) -> answer::Kind {
        if let Some(Contention { owners }) = &query.contention {
            return answer::Kind::Contended(self.contended(owners));
        }
        if let Some(list) = &query.list {
            return answer::Kind::Listed(self.list(now, list));
        }
        let resource = self.resources.get(query.resource.as_str());
        answer::Kind::Status(resource.map_or_else(Status::default, |resource| self.status(now, resource)))
    }

    fn status(&self, now: LogTime, resource: &Resource) -> Status {
        Status { holders: resource.claims(now.max(self.ledger.now)), waiters: resource.waiters() }
    }

    fn list(&self, now: LogTime, List { prefix, after, max }: &List) -> Listed {
        let from =
            if after < prefix { Bound::Included(prefix.as_str()) } else { Bound::Excluded(after.as_str()) };
        let found = self.resources.range::<str, _>((from, Bound::Unbounded));
        let found = found.take_while(|(name, _)| name.starts_with(prefix.as_str())).take(*max as usize);
        let named = |(name, resource): (&Name, &Resource)| NamedStatus {
            resource: name.to_string(),
            status: self.status(now, resource),
        };
        Listed { locks: found.map(named).collect() }
    }

    pub fn deadline(&self) -> Option<LogTime> {
        self.ledger.deadline()
    }

    /// Number of active grants.
    pub fn held(&self) -> usize {
        self.ledger.held()
    }

    /// Number of waiting requests.
    pub fn waiting(&self) -> usize {
        self.ledger.waiting()
    }

    fn acquire(&mut self, ticket: Index, acquire: Acquire, answers: &mut Answers) {
        let Acquire { resource: name, owner, mode, ttl_ms, wait_ms, request } = acquire;
        let Ok(mode) = Mode::try_from(mode) else {
            return answers.push((ticket, invalid("this version does not know the mode of the lock")));
        };
        if let Err(why) = check(&name, &owner, ttl_ms, &request) {
            return answers.push((ticket, why));
        }
        if self.early.take(self.ledger.now, &request) {
            return answers.push((ticket, answer::Kind::Cancelled(Cancelled { by_owner: false })));
        }
        let full = self.ledger.held() + self.ledger.waiting() >= CLAIMS_MAX;
        let name: Name = name.into();
        let resource = self.resources.entry(name.clone()).or_insert_with(|| Resource::new(name));
        let ledger = &mut self.ledger;

        let holds = resource.holders.contains_key(owner.as_str());
        let answer = if resource.covers(&owner, mode) {
            resource.renew(&owner, None, ttl_ms, ledger).map(answer::Kind::Granted)
        } else if full && !(holds && resource.admits(&owner, mode)) {
            Some(answer::Kind::Full("the partition has reached its limit of locks".into()))
        } else if (holds || resource.queue.is_empty()) && resource.admits(&owner, mode) {
            Some(answer::Kind::Granted(resource.grant(&owner.into(), mode, ttl_ms, ledger)))
        } else if wait_ms == 0 {
            Some(answer::Kind::Held(resource.held(ledger)))
        } else if let Some(other) = resource.upgrading(&owner).filter(|_| holds) {
            Some(answer::Kind::Deadlock(Deadlock {
                cycle: vec![owner, other.to_string()],
                ended_wait: false,
            }))
        } else if resource.waits() >= WAITS_PER_RESOURCE_MAX {
            Some(answer::Kind::Full("too many requests wait for this resource".into()))
        } else {
            let deadline = ledger.after(wait_ms);
            resource.enqueue(&owner.into(), Wait { ticket, mode, ttl_ms, deadline, request }, ledger);
            None
        };
        let idle = resource.is_idle().then(|| resource.name.clone());
        if let Some(name) = idle {
            self.resources.remove(&name);
        }
        answers.extend(answer.map(|answer| (ticket, answer)));
    }

    fn renew(&mut self, renew: &Renew) -> answer::Kind {
        if renew.ttl_ms == 0 {
            return invalid("ttl_ms must be at least 1");
        }
        self.resources
            .get_mut(renew.resource.as_str())
            .and_then(|held| held.renew(&renew.owner, Some(renew.token), renew.ttl_ms, &mut self.ledger))
            .map_or(answer::Kind::Lost(()), answer::Kind::Granted)
    }

    fn release(&mut self, ticket: Index, release: &Release, answers: &mut Answers) {
        let released = self
            .resources
            .get_mut(release.resource.as_str())
            .is_some_and(|held| held.release(&release.owner, release.token, &mut self.ledger));
        answers.push((ticket, if released { answer::Kind::Released(()) } else { answer::Kind::NotHeld(()) }));
        if released {
            self.serve(&release.resource, answers);
        }
    }

    fn release_owner(&mut self, ticket: Index, owner: &str, answers: &mut Answers) {
        let mut outcome = OwnerReleased::default();
        for name in self.ledger.resources_of(owner) {
            if let Some(resource) = self.resources.get_mut(&name) {
                outcome.cancelled += resource.cancel(owner, &mut self.ledger, answers);
                outcome.released += u64::from(resource.release(owner, None, &mut self.ledger));
                self.serve(&name, answers);
            }
        }
        answers.push((ticket, answer::Kind::OwnerReleased(outcome)));
    }

    fn cancel_wait(&mut self, ticket: Index, cancel: &CancelWait, answers: &mut Answers) {
        let wait = self
            .resources
            .get_mut(cancel.resource.as_str())
            .and_then(|resource| resource.dequeue(|wait| wait.request == cancel.request, &mut self.ledger));
        answers.push((ticket, answer::Kind::Done(wait.is_some())));
        if wait.is_none() && cancel.request.len() <= REQUEST_BYTES_MAX {
            self.early.remember(self.ledger.now, &cancel.request);
        }
        if let Some(wait) = wait {
            let ended = match cancel.cycle.as_slice() {
                [] => answer::Kind::Cancelled(Cancelled { by_owner: false }),
                cycle => answer::Kind::Deadlock(Deadlock { cycle: cycle.to_vec(), ended_wait: true }),
            };
            answers.push((wait.ticket, ended));
            self.serve(&cancel.resource, answers);
        }
    }

    fn expire(&mut self, token: u64, answers: &mut Answers) {
        let Some((name, owner)) = self.ledger.grant(token) else { return };
        if let Some(resource) = self.resources.get_mut(&name) {
            resource.release(&owner, Some(token), &mut self.ledger);
            self.serve(&name, answers);
        }
    }

    fn time_out(&mut self, ticket: Index, answers: &mut Answers) {
        let Some(name) = self.ledger.wait(ticket) else { return };
        if let Some(resource) = self.resources.get_mut(&name) {
            resource.dequeue(|wait| wait.ticket == ticket, &mut self.ledger);
            answers.push((ticket, answer::Kind::Held(resource.held(&self.ledger))));
            self.serve(&name, answers);
        }
    }

    /// Call this after a grant or wait has ended. Grants the lock to the next waiters, and drops an unused resource.
    fn serve(&mut self, name: &str, answers: &mut Answers) {
        if let Some(resource) = self.resources.get_mut(name) {
            resource.serve(&mut self.ledger, answers);
            if resource.is_idle() {
                self.resources.remove(name);
            }
        }
    }
}

fn check(resource: &str, owner: &str, ttl_ms: u64, request: &[u8]) -> Result<(), answer::Kind> {
    for (field, name) in [("resource", resource), ("owner", owner)] {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err(invalid(&format!("{field} must have 1 to {NAME_BYTES_MAX} bytes")));
        }
    }
    if ttl_ms == 0 {
        return Err(invalid("ttl_ms must be at least 1"));
    }
    if request.len() > REQUEST_BYTES_MAX {
        return Err(invalid("the request's id is too long"));
    }
    Ok(())
}

/// This answer is final, so its text is part of the replicated state: members of versions with different texts would
/// diverge.
fn invalid(message: &str) -> answer::Kind {
    answer::Kind::Invalid(message.into())
}
