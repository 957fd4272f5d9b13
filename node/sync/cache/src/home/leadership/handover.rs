//! A new home fetches the [values](crate::home::handed_over) of the home before it, page by page, before it serves.
//!
//! It may give up at any time: the values that it has by then are current, and the others are lost.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quartet_raft::MemberId;

use super::Leadership;
use crate::home::handed_over::{HANDOVER_TIMEOUT, HandedLocks};
use crate::home::{Step, Stored};
use crate::message::{Fetch, Fetched, HandedValue, Kind, Page, PageDetails, fetched};
use crate::structure::Structure;
use crate::{Effect, LOCK_TIMEOUT, micros};

const WAIT_MIN: Duration = Duration::from_millis(300);
const WAIT_FOR_JOBS: Duration = Duration::from_millis(20);

pub(super) struct Handover {
    next: Fetch,
    /// Empty until [`Leadership::begin_handover`].
    members: BTreeSet<MemberId>,
    /// The members that may have the values.
    sources: BTreeSet<MemberId>,
    /// None before the first request.
    retry_at: Option<Duration>,
    /// The time until a request is repeated. It grows when pages are slow, so that repetitions do not fill the link.
    wait: Duration,
    gives_up_at: Duration,
    locks: HandedLocks,
    /// The beginning of a structure that the next page continues.
    partial: Vec<u8>,
}

impl Handover {
    pub(super) fn new(partition: u32, term: u64, gives_up_at: Duration) -> Self {
        let next = Fetch { partition, term, earlier_term: term.saturating_sub(1), ..Fetch::default() };
        Self {
            next,
            members: BTreeSet::new(),
            sources: BTreeSet::new(),
            retry_at: None,
            wait: WAIT_MIN,
            gives_up_at,
            locks: HandedLocks::default(),
            partial: Vec::new(),
        }
    }

    pub(super) fn earlier_term(&self) -> u64 {
        self.next.earlier_term
    }

    pub(super) fn deadline(&self) -> Duration {
        self.retry_at.map_or(self.gives_up_at, |at| at.min(self.gives_up_at))
    }

    fn switch_to_term(&mut self, term: u64) {
        self.next.earlier_term = self.next.earlier_term.min(term);
        self.sources.clone_from(&self.members);
    }

    fn store(&mut self, step: &mut Step, mut page: Page, sent_at: Duration) {
        self.next.offset += page.values.len() as u64;
        let details = page.values.pop_if(|last| last.key.is_empty());
        let mut details = details.and_then(|it| PageDetails::decode(&*it.value).ok()).unwrap_or_default();
        self.locks.keys.extend(details.locks);
        self.locks.unwritten.extend(details.unwritten);

        let count = page.values.len();
        for (at, HandedValue { key, value, version, ttl_ms }) in page.values.into_iter().enumerate() {
            let mut structure = None;
            if let Some(part) = details.structures.remove(&(at as u64)) {
                self.partial.extend(part);
                if details.is_continued && at + 1 == count {
                    break;
                }
                structure =
                    Some(Structure::new(Bytes::from(std::mem::take(&mut self.partial).into_boxed_slice())));
            }

            let expires_at = ttl_ms.map(|ttl_ms| sent_at.saturating_add(Duration::from_millis(ttl_ms)));
            let used_at_us = micros(step.now).saturating_sub(details.idle_us.get(at).copied().unwrap_or(0));
            let stored =
                Stored { value: value.into(), structure, version, expires_at, revision: 0, used_at_us };
            step.values.put(self.next.partition, &key, stored);
        }
    }

    fn wait_longer_than(&mut self, time: Duration) {
        self.wait = (2 * time).clamp(WAIT_MIN, HANDOVER_TIMEOUT / 2);
    }

    fn ask(&mut self, step: &mut Step) {
        self.retry_at = Some(step.now + self.wait);
        let fetch = Fetch { sent_at_us: u64::try_from(step.now.as_micros()).unwrap_or(0), ..self.next };
        step.out.extend(self.sources.iter().map(|to| Effect::Send { to: *to, message: Kind::Fetch(fetch) }));
    }
}

impl Leadership {
    pub(crate) fn begin_handover(&mut self, step: &mut Step, earlier_term: u64, members: BTreeSet<MemberId>) {
        let Some(handover) = self.handover.as_mut().filter(|it| it.members.is_empty()) else { return };
        handover.members = members;
        handover.switch_to_term(earlier_term);
        // The next leader may not know of a term that was never confirmed, and would not look for the values here.
        handover.gives_up_at = step.now + 2 * HANDOVER_TIMEOUT;
        self.confirm(step.out);
    }

    /// The leadership was confirmed.
    pub(super) fn start_fetching(&mut self, step: &mut Step) {
        if let Some(handover) =
            self.handover.as_mut().filter(|it| it.retry_at.is_none() && !it.members.is_empty())
        {
            handover.gives_up_at = self.opens_at.max(step.now + crate::LEASE_MAX);
            handover.ask(step);
        }
    }

    pub(crate) fn fetched(&mut self, step: &mut Step, from: MemberId, Fetched { fetch, result }: Fetched) {
        let Some(handover) = self.handover.as_mut().filter(|it| it.next == Fetch { sent_at_us: 0, ..fetch })
        else {
            return;
        };
        let Some(result) = result else {
            handover.sources.remove(&from);
            if handover.sources.is_empty() {
                self.end_handover(step);
            }
            return;
        };
        (handover.sources, handover.gives_up_at) = ([from].into(), step.now + HANDOVER_TIMEOUT);
        let sent_at = Duration::from_micros(fetch.sent_at_us);
        handover.wait_longer_than(step.now.saturating_sub(sent_at));

        match result {
            fetched::Result::NotYet(()) => handover.retry_at = Some(step.now + WAIT_FOR_JOBS),
            fetched::Result::Earlier(term) => {
                handover.switch_to_term(term);
                handover.ask(step);
            }
            fetched::Result::Page(page) => {
                let is_last = page.is_last;
                handover.store(step, page, sent_at);
                if is_last {
                    self.end_handover(step);
                } else {
                    handover.ask(step);
                }
            }
        }
    }

    pub(super) fn tick_handover(&mut self, step: &mut Step) {
        match &mut self.handover {
            Some(handover) if handover.gives_up_at <= step.now => self.end_handover(step),
            Some(handover) if handover.deadline() <= step.now => {
                handover.wait_longer_than(handover.wait);
                handover.ask(step);
            }
            _ => {}
        }
    }

    fn end_handover(&mut self, step: &mut Step) {
        let Some(Handover { members, next, locks, .. }) = self.handover.take() else { return };
        step.out.extend(members.into_iter().map(|to| Effect::Send { to, message: Kind::Release(next) }));
        for (key, transaction) in locks.keys {
            self.add_lock(transaction, key, self.opens_at.max(step.now) + LOCK_TIMEOUT);
        }
        for transaction in locks.unwritten {
            self.locks.entry(transaction).and_modify(|locks| locks.awaits_writes = true);
        }
        self.open(step);
    }
}
