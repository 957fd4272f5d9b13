//! The directory entry of one key: who holds lines, and which requests wait.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use quartet_raft::MemberId;

use crate::State;
use crate::message::{Ask, Get, Write, ask};
use crate::shared_lease::{Coverage, SharedLeases};

#[derive(Default)]
pub(super) struct Entry {
    pub(super) holders: Vec<Holder>,
    /// Only one request at a time changes the holders.
    pub(super) active: Option<Box<ActiveRequest>>,
    /// All requests wait until the job is finished.
    pub(super) has_job: bool,
    /// A transaction has locked the key. All other requests wait.
    pub(super) is_locked: bool,
    pub(super) queue: VecDeque<Request>,
    /// When the entry is checked next.
    pub(super) wake: Option<Duration>,
}

pub(super) struct Holder {
    pub(super) member: MemberId,
    /// ID of the latest request that the line was granted to.
    pub(super) id: u64,
    /// By then the lease has expired, whatever the drift of the holder's clock.
    pub(super) until: Duration,
    pub(super) coverage: Option<Coverage>,
    pub(super) state: State,
}

impl Holder {
    pub(super) fn end(&self, shared_leases: &SharedLeases) -> Duration {
        self.until.max(
            self.coverage
                .and_then(|coverage| shared_leases.end_of(self.member, coverage))
                .unwrap_or_default(),
        )
    }
}

/// A request that waits until other members have given up their lines.
pub(super) struct ActiveRequest {
    /// None if the home recalls the lines because it has evicted the value.
    pub(super) request: Option<Request>,
    pub(super) number: u64,
    pub(super) version: u64,
    /// The holders may keep their lines as Shared.
    pub(super) share: bool,
    /// Members that have not responded yet.
    pub(super) unanswered: BTreeSet<MemberId>,
}

/// A request of a member to the home.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Request {
    pub(super) from: MemberId,
    pub(super) id: u64,
    pub(super) key: String,
    pub(super) write: Option<Write>,
    /// The value of `write` is an update.
    pub(super) is_update: bool,
    /// See [`ask::What::Update`].
    pub(super) transaction: Option<String>,
    /// The home has made this request, to lock one of the keys that the transaction has claimed.
    pub(super) is_claimed: bool,
    /// The transaction only reads this claimed key.
    pub(super) keeps_lines: bool,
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
            ask::What::Get(get) => Self {
                from,
                id,
                key,
                write: None,
                is_update,
                transaction: None,
                is_claimed: false,
                keeps_lines: false,
                get,
                times_out_at: Duration::MAX,
            },
            ask::What::Write(mut write) | ask::What::Update(mut write) => {
                let transaction = write.once.take_if(|_| is_update);
                let times_out_at = now.saturating_add(Duration::from_millis(write.timeout_ms));
                Self {
                    from,
                    id,
                    key,
                    write: Some(write),
                    is_update,
                    transaction,
                    is_claimed: false,
                    keeps_lines: false,
                    get: Get::default(),
                    times_out_at,
                }
            }
        })
    }
}

impl Entry {
    pub(super) fn expire(&mut self, now: Duration, shared_leases: &SharedLeases) {
        self.holders.retain(|holder| now < holder.end(shared_leases));
        if let Some(active) = &mut self.active {
            active.unanswered.retain(|member| self.holders.iter().any(|holder| holder.member == *member));
        }
    }

    /// Members whose lines conflict with the request.
    pub(super) fn conflicting_holders(&self, request: &Request) -> BTreeSet<MemberId> {
        let conflicts = |holder: &&Holder| {
            let is_own = holder.member == request.from;
            match &request.write {
                _ if request.keeps_lines => false,
                None => !is_own && holder.state != State::Shared,
                // The writer gave up this line before its request.
                Some(write) => !(is_own && write.dropped == Some(holder.id)),
            }
        };
        self.holders.iter().filter(conflicts).map(|holder| holder.member).collect()
    }

    /// State of the line that `member` will get.
    pub(super) fn state_for(&self, member: MemberId) -> State {
        if self.holders.iter().any(|other| other.member != member) {
            return State::Shared;
        }
        match self.holders.first() {
            Some(Holder { state: State::Modified, .. }) => State::Modified,
            _ => State::Exclusive,
        }
    }

    /// If this grant is lost, the member keeps its earlier line. So the longer lease counts.
    pub(super) fn grant(&mut self, new: Holder) {
        if let Some(old) = self.holders.iter_mut().find(|old| old.member == new.member) {
            *old =
                Holder { until: new.until.max(old.until), coverage: new.coverage.max(old.coverage), ..new };
        } else {
            self.holders.reserve_exact(1);
            self.holders.push(new);
        }
    }

    /// All lines must have been recalled.
    pub(super) fn lock(&mut self) {
        self.is_locked = true;
        self.holders.clear();
    }

    /// Whether new requests must wait.
    pub(super) fn is_busy(&self) -> bool {
        self.active.is_some() || self.has_job || self.is_locked
    }

    pub(super) fn is_idle(&self) -> bool {
        self.holders.is_empty() && !self.is_busy() && self.queue.is_empty()
    }

    /// When to check the entry if no member responds: when the first lease that blocks the active request has expired,
    /// or otherwise the last of all leases.
    pub(super) fn next_expiry(&self, shared_leases: &SharedLeases) -> Option<Duration> {
        let holders = self.holders.iter();
        match &self.active {
            None => {
                holders.map(|it| it.coverage.map_or(it.until, |coverage| coverage.until.max(it.until))).max()
            }
            Some(active) => holders
                .filter(|it| active.unanswered.contains(&it.member))
                .map(|it| it.end(shared_leases))
                .min(),
        }
    }
}
