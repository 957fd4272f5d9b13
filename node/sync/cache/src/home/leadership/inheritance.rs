//! A new home fetches the [legacy](crate::home::legacy) of the home before it, page by page, before it serves.
//!
//! It may give up at any time: the values that it has by then are current, and the others are lost.

use std::collections::BTreeSet;
use std::time::Duration;

use quartet_raft::MemberId;

use super::Leadership;
use crate::Effect;
use crate::home::legacy::SILENCE_MAX;
use crate::home::{Step, Stored};
use crate::message::{Fetch, Fetched, HandedValue, Kind, fetched};

const RETRY_AFTER: Duration = Duration::from_millis(300);
const WAIT_FOR_JOBS: Duration = Duration::from_millis(20);

pub(super) struct Inheritance {
    next: Fetch,
    /// Empty until [`Leadership::inherit`].
    members: BTreeSet<MemberId>,
    /// Those that may have the legacy.
    sources: BTreeSet<MemberId>,
    /// None before the first request.
    retry_at: Option<Duration>,
    gives_up_at: Duration,
}

impl Inheritance {
    pub(super) fn new(partition: u32, term: u64, gives_up_at: Duration) -> Self {
        let next = Fetch { partition, term, earlier_term: term.saturating_sub(1), ..Fetch::default() };
        Self { next, members: BTreeSet::new(), sources: BTreeSet::new(), retry_at: None, gives_up_at }
    }

    pub(super) fn earlier_term(&self) -> u64 {
        self.next.earlier_term
    }

    pub(super) fn deadline(&self) -> Duration {
        self.retry_at.map_or(self.gives_up_at, |at| at.min(self.gives_up_at))
    }

    fn turn_to(&mut self, term: u64) {
        self.next.earlier_term = self.next.earlier_term.min(term);
        self.sources.clone_from(&self.members);
    }

    fn ask(&mut self, step: &mut Step) {
        self.retry_at = Some(step.now + RETRY_AFTER);
        let fetch = Fetch { sent_at_us: u64::try_from(step.now.as_micros()).unwrap_or(0), ..self.next };
        step.out.extend(self.sources.iter().map(|to| Effect::Send { to: *to, message: Kind::Fetch(fetch) }));
    }
}

impl Leadership {
    pub(crate) fn inherit(&mut self, step: &mut Step, earlier_term: u64, members: BTreeSet<MemberId>) {
        let Some(inheritance) = self.inheritance.as_mut().filter(|it| it.members.is_empty()) else { return };
        inheritance.members = members;
        inheritance.turn_to(earlier_term);
        // The next leader may not know of a term that was never confirmed, and would not look for the values here.
        inheritance.gives_up_at = step.now + 2 * SILENCE_MAX;
        self.confirm(step.out);
    }

    /// The leadership was confirmed.
    pub(super) fn start_fetching(&mut self, step: &mut Step) {
        if let Some(inheritance) =
            self.inheritance.as_mut().filter(|it| it.retry_at.is_none() && !it.members.is_empty())
        {
            inheritance.gives_up_at = self.opens_at.max(step.now + crate::LEASE_MAX);
            inheritance.ask(step);
        }
    }

    pub(crate) fn fetched(&mut self, step: &mut Step, from: MemberId, Fetched { fetch, result }: Fetched) {
        let Some(inheritance) =
            self.inheritance.as_mut().filter(|it| it.next == Fetch { sent_at_us: 0, ..fetch })
        else {
            return;
        };
        let Some(result) = result else {
            inheritance.sources.remove(&from);
            if inheritance.sources.is_empty() {
                self.end_inheritance(step);
            }
            return;
        };
        (inheritance.sources, inheritance.gives_up_at) = ([from].into(), step.now + SILENCE_MAX);
        match result {
            fetched::Result::NotYet(()) => inheritance.retry_at = Some(step.now + WAIT_FOR_JOBS),
            fetched::Result::Earlier(term) => {
                inheritance.turn_to(term);
                inheritance.ask(step);
            }
            fetched::Result::Page(page) => {
                inheritance.next.offset += page.values.len() as u64;
                let (partition, sent_at) = (self.partition, Duration::from_micros(fetch.sent_at_us));
                for HandedValue { key, value, version, ttl_ms } in page.values {
                    let expires_at =
                        ttl_ms.map(|ttl_ms| sent_at.saturating_add(Duration::from_millis(ttl_ms)));
                    step.values.put(
                        &key,
                        Stored { partition, value: value.into(), version, expires_at, revision: 0 },
                    );
                }
                if page.is_last {
                    self.end_inheritance(step);
                } else {
                    inheritance.ask(step);
                }
            }
        }
    }

    pub(super) fn tick_inheritance(&mut self, step: &mut Step) {
        match &mut self.inheritance {
            Some(inheritance) if inheritance.gives_up_at <= step.now => self.end_inheritance(step),
            Some(inheritance) if inheritance.deadline() <= step.now => inheritance.ask(step),
            _ => {}
        }
    }

    fn end_inheritance(&mut self, step: &mut Step) {
        let Some(Inheritance { members, next, .. }) = self.inheritance.take() else { return };
        step.out.extend(members.into_iter().map(|to| Effect::Send { to, message: Kind::Release(next) }));
        self.open(step);
    }
}
