//! The directory entry of one key: who holds lines, and which requests wait.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use quartet_raft::MemberId;

use crate::State;
use crate::message::{Ask, Get, Write, ask};

#[derive(Default)]
pub(super) struct Entry {
    pub(super) holders: BTreeMap<MemberId, Holder>,
    /// Only one request at a time changes the holders.
    pub(super) active: Option<ActiveRequest>,
    /// All requests wait until the job is finished.
    pub(super) has_job: bool,
    pub(super) queue: VecDeque<Request>,
    /// When the entry is checked next.
    pub(super) wake: Option<Duration>,
}

pub(super) struct Holder {
    /// ID of the latest request that the line was granted to.
    pub(super) id: u64,
    /// By then the lease has expired, whatever the drift of the holder's clock.
    pub(super) until: Duration,
    pub(super) state: State,
}

/// A request that waits until other members have given up their lines.
pub(super) struct ActiveRequest {
    pub(super) request: Request,
    pub(super) number: u64,
    pub(super) version: u64,
    /// The holders may keep their lines as Shared.
    pub(super) share: bool,
    /// Members that have not responded yet.
    pub(super) unanswered: BTreeSet<MemberId>,
}

/// A request of a member to the home.
pub(super) struct Request {
    pub(super) from: MemberId,
    pub(super) id: u64,
    pub(super) key: String,
    pub(super) write: Option<Write>,
    /// The value of `write` is an update.
    pub(super) is_update: bool,
    /// Empty for a write.
    pub(super) get: Get,
    /// When a write times out: it must not be applied from then on.
    pub(super) times_out_at: Duration,
}

impl Request {
    /// None if the request is from a later version and not supported here.
    pub(super) fn new(now: Duration, from: MemberId, ask: Ask) -> Option<Self> {
        let Ask { id, key, what, .. } = ask;
        let is_update = matches!(what, Some(ask::What::Update(_)));
        Some(match what? {
            ask::What::Get(get) => {
                Self { from, id, key, write: None, is_update, get, times_out_at: Duration::MAX }
            }
            ask::What::Write(write) | ask::What::Update(write) => {
                let times_out_at = now.saturating_add(Duration::from_millis(write.timeout_ms));
                Self { from, id, key, write: Some(write), is_update, get: Get::default(), times_out_at }
            }
        })
    }
}

impl Entry {
    pub(super) fn expire(&mut self, now: Duration) {
        self.holders.retain(|_, holder| now < holder.until);
        if let Some(active) = &mut self.active {
            active.unanswered.retain(|member| self.holders.contains_key(member));
        }
    }

    /// Members whose lines conflict with the request.
    pub(super) fn conflicting_holders(&self, request: &Request) -> BTreeSet<MemberId> {
        let conflicts = |(member, holder): (&MemberId, &Holder)| {
            let is_own = *member == request.from;
            match &request.write {
                None => !is_own && holder.state != State::Shared,
                // The writer gave up this line before its request.
                Some(write) => !(is_own && write.dropped == Some(holder.id)),
            }
        };
        self.holders.iter().filter(|entry| conflicts(*entry)).map(|(member, _)| *member).collect()
    }

    /// State of the line that `member` will get.
    pub(super) fn state_for(&self, member: MemberId) -> State {
        if self.holders.keys().any(|other| *other != member) {
            return State::Shared;
        }
        match self.holders.get(&member) {
            Some(Holder { state: State::Modified, .. }) => State::Modified,
            _ => State::Exclusive,
        }
    }

    /// If this grant is lost, the member keeps its earlier line. So the longer lease counts.
    pub(super) fn grant(&mut self, member: MemberId, id: u64, until: Duration, state: State) {
        let before = self.holders.get(&member).map_or(Duration::ZERO, |holder| holder.until);
        self.holders.insert(member, Holder { id, until: until.max(before), state });
    }

    /// Whether new requests must wait.
    pub(super) fn is_busy(&self) -> bool {
        self.active.is_some() || self.has_job
    }

    pub(super) fn is_idle(&self) -> bool {
        self.holders.is_empty() && !self.is_busy() && self.queue.is_empty()
    }

    /// When to check the entry if no member responds: when the first lease that blocks the active request has expired,
    /// or otherwise the last of all leases.
    pub(super) fn next_expiry(&self) -> Option<Duration> {
        let ends = self.holders.values().map(|holder| holder.until);
        match &self.active {
            None => ends.max(),
            Some(active) => {
                active.unanswered.iter().filter_map(|member| self.holders.get(member)).map(|h| h.until).min()
            }
        }
    }
}
