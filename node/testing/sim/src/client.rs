//! Clients: they send one request at a time, retry it with its idempotency key, and record everything.

use std::collections::BTreeMap;

use quartet_history::linear::{RegisterAnswer, RegisterOperation, RegisterRequest};
use quartet_history::{Operation, Outcome};
use quartet_replica::GroupId;
use quartet_replica::engine::{Request, RequestId};
use quartet_replica::wire::{Failure, Key};

use crate::locks::{self, LockClient};
use crate::queue::Micros;
use crate::queues::{self, QueueClient};
use crate::register;
use crate::rng::Rng;
use crate::system::{Call, Reply};

pub(crate) struct Client {
    pub(crate) number: u32,
    pub(crate) locks: LockClient,
    pub(crate) queues: QueueClient,
    pub(crate) current: Option<PendingRequest>,
    requests: u64,
}

/// The pending request of a client.
pub(crate) struct PendingRequest {
    pub(crate) task: Task,
    pub(crate) request: Request,
    pub(crate) started_us: Micros,
    /// ID of the current attempt.
    pub(crate) attempt: RequestId,
    pub(crate) timeout_us: u64,
    attempts_left: u32,
    /// Whether an attempt may have been applied.
    uncertain: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Task {
    Register { register: u8, request: RegisterRequest },
    Lock(quartet_history::lock::LockRequest),
    Queue(quartet_history::queue::QueueRequest),
    System(Call),
}

/// What to do after a failed attempt.
pub(crate) enum Next {
    Again,
    Done,
}

#[derive(Default)]
pub(crate) struct Record {
    pub(crate) registers: BTreeMap<(GroupId, u8), Vec<RegisterOperation>>,
    pub(crate) locks: Vec<quartet_history::lock::LockOperation>,
    pub(crate) queues: Vec<quartet_history::queue::QueueOperation>,
    pub(crate) acknowledged: u64,
    /// When each group's last answered request was first sent.
    pub(crate) served_us: BTreeMap<GroupId, Micros>,
}

impl Client {
    pub(crate) fn new(number: u32) -> Self {
        Self {
            number,
            locks: LockClient::new(number),
            queues: QueueClient::new(number),
            current: None,
            requests: 0,
        }
    }

    pub(crate) fn ask(&mut self, task: Task, group: GroupId, keyed: bool, now: Micros, rng: &mut Rng) {
        self.requests += 1;
        let name = format!("{}-{}", self.number, self.requests);
        let digest = u128::from(xxhash_rust::xxh3::xxh3_64(format!("{task:?}").as_bytes())).to_be_bytes();
        let key = keyed.then_some(Key { name, digest });
        let request = match &task {
            Task::Register { register, request: RegisterRequest::Write(value) } => {
                Request::Execute { group, key, command: register::write(*register, *value) }
            }
            Task::Register { register, request: RegisterRequest::Read } => {
                Request::Query { group, query: register::read(*register) }
            }
            Task::Lock(request) => locks::request(request, group, key),
            Task::Queue(request) => queues::request(request, group, key),
            Task::System(Call::Command(command)) => {
                Request::Execute { group, key: None, command: command.clone() }
            }
            Task::System(Call::Query(query)) => Request::Query { group, query: query.clone() },
        };
        let wait_us = match &task {
            Task::Lock(quartet_history::lock::LockRequest::Acquire { wait_ms, .. })
            | Task::Queue(quartet_history::queue::QueueRequest::Consume { wait_ms, .. }) => wait_ms * 1000,
            _ => 0,
        };
        self.current = Some(PendingRequest {
            task,
            request,
            started_us: now,
            attempt: RequestId(0),
            timeout_us: wait_us + rng.between(300_000, 2_500_000),
            attempts_left: u32::try_from(rng.between(2, 8)).unwrap_or(2),
            uncertain: false,
        });
    }
}

impl PendingRequest {
    fn is_safe_to_repeat(&self) -> bool {
        match &self.request {
            Request::Execute { key, .. } => key.is_some() || !self.uncertain,
            Request::Query { .. } => true,
        }
    }

    pub(crate) fn group(&self) -> GroupId {
        match &self.request {
            Request::Execute { group, .. } | Request::Query { group, .. } => *group,
        }
    }

    pub(crate) fn reply<'a>(&self, answer: Option<&'a [u8]>) -> Reply<'a> {
        answer.map_or(if self.uncertain { Reply::Unknown } else { Reply::NotApplied }, Reply::Answer)
    }

    /// `failure` is None if the attempt timed out.
    pub(crate) fn attempt_failed(&mut self, failure: Option<Failure>) -> Next {
        self.uncertain |= matches!(failure, None | Some(Failure::Unknown));
        self.attempts_left = self.attempts_left.saturating_sub(1);
        if self.attempts_left > 0 && self.is_safe_to_repeat() { Next::Again } else { Next::Done }
    }

    /// Ends the request without an answer.
    pub(crate) fn abandon(mut self, client: u32, now: Micros, record: &mut Record) {
        self.uncertain = true;
        self.record(client, None, now, record);
    }

    /// Records the outcome. Returns true if it is unknown.
    pub(crate) fn record(self, client: u32, answer: Option<&[u8]>, now: Micros, record: &mut Record) -> bool {
        let (group, start_us, uncertain) = (self.group(), self.started_us, self.uncertain);
        let completion = Completion { client, start_us, now, uncertain };
        let answered = match self.task {
            Task::Register { register, request } => {
                let reply = answer.and_then(register::value).map(|value| match request {
                    RegisterRequest::Write(_) => RegisterAnswer::Replaced(value),
                    RegisterRequest::Read => RegisterAnswer::Value(value),
                });
                completion.record(request, reply, record.registers.entry((group, register)).or_default())
            }
            Task::Lock(request) => {
                let reply = answer.and_then(|answer| locks::answer(&request, answer));
                completion.record(request, reply, &mut record.locks)
            }
            Task::Queue(request) => {
                completion.record(request, answer.and_then(queues::answer), &mut record.queues)
            }
            Task::System(_) => answer.is_some(),
        };
        if answered {
            record.acknowledged += 1;
            let served = record.served_us.entry(group).or_default();
            *served = start_us.max(*served);
        }
        uncertain && !answered
    }
}

struct Completion {
    client: u32,
    start_us: Micros,
    now: Micros,
    uncertain: bool,
}

impl Completion {
    /// `answer` is None for answers that are not final. Returns whether there was one.
    fn record<Q, A>(self, request: Q, answer: Option<A>, history: &mut Vec<Operation<Q, A>>) -> bool {
        let Self { client, start_us, now, uncertain } = self;
        let answered = answer.is_some();
        let (end_us, outcome) = match answer {
            Some(answer) => (Some(now), Outcome::Answered(answer)),
            None if uncertain => (None, Outcome::Unknown),
            None => (Some(now), Outcome::Failed),
        };
        history.push(Operation { client, start_us, end_us, request, outcome });
        answered
    }
}
