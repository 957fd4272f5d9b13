//! Publish and subscribe of Redis, through any member.
//!
//! All messages pass the `hub`, which is the leader of partition 0, so all subscribers get them in one order. A member
//! with `subscribers` *listens* to the hub, which numbers its deliveries. After a gap, a silence or a change of the hub,
//! the member disconnects its subscribers. Nothing is stored or repeated.

mod commands;
mod hub;
mod message;
mod subscriber;
mod subscribers;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prost::Message as _;
use quartet_member::Shell;
use quartet_raft::MemberId;
use quartet_redis::command::Step;
use quartet_redis::{List, Reply};
use quartet_replica::GroupId;
use quartet_replica::wire::Failure;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::redis::unavailable;
pub(super) use commands::{LIST_BYTES_MAX, check};
use message::{Kind, Message};
pub(super) use subscriber::Subscriber;
use subscribers::Subscribers;

/// The first byte of these messages. No message of the cache begins with it, because it is not valid protobuf.
pub(super) const MARK: u8 = 0;
const HUB_GROUP: GroupId = GroupId(0);
const LISTEN_EVERY: Duration = Duration::from_millis(500);
/// How long the hub and a listener wait for each other.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// Enough for an election.
const TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_AFTER: Duration = Duration::from_millis(50);

pub(super) struct Channels {
    shell: Shell,
    /// Locked before `subscribers`.
    listeners: Mutex<hub::Listeners>,
    subscribers: Mutex<Subscribers>,
    /// The hub has answered that this member listens.
    listening: Notify,
    calls: Mutex<HashMap<u64, oneshot::Sender<Option<List>>>>,
    next_id: AtomicU64,
}

/// A request that was sent.
struct Call<'a> {
    channels: &'a Channels,
    id: u64,
    answer: oneshot::Receiver<Option<List>>,
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        lock(&self.channels.calls).remove(&self.id);
    }
}

impl Channels {
    /// `transit_bytes`: the memory for requests. Unread messages may use half as much again.
    pub(super) fn new(shell: Shell, transit_bytes: u64) -> Arc<Self> {
        let subscribers =
            Mutex::new(Subscribers::new(usize::try_from(transit_bytes / 2).unwrap_or(usize::MAX)));
        let (listeners, listening, calls) = Default::default();
        Arc::new(Self { shell, listeners, subscribers, listening, calls, next_id: random_start().into() })
    }

    /// Executes [checked](check) commands in order, at most once.
    pub(super) async fn execute(self: &Arc<Self>, commands: Vec<Step>) -> Result<Vec<Reply>, Reply> {
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            if let Some((term, hub)) = self.hub()
                && let Some(mut call) = self.call(
                    hub,
                    Message {
                        kind: Kind::Submit.into(),
                        term,
                        commands: commands.clone(),
                        ..Message::default()
                    },
                )
            {
                let answer = loop {
                    let is_last_wait = self.hub() != Some((term, hub)) || Instant::now() >= deadline;
                    match timeout(LISTEN_EVERY, &mut call.answer).await {
                        Ok(Ok(answer)) => break answer,
                        Err(_) if !is_last_wait => {}
                        _ => {
                            self.record(Some(Failure::Unknown));
                            return Err(Reply::unknown());
                        }
                    }
                };
                if let Some(replies) = answer {
                    self.record(None);
                    return Ok(replies.into_replies());
                }
            }
            sleep(RETRY_AFTER).await;
        }
        self.record(Some(Failure::Unavailable));
        Err(unavailable())
    }

    fn record(&self, failure: Option<Failure>) {
        self.shell.record_outcome(failure, || "commands for channels");
    }

    /// Keeps this member listening while it has subscribers.
    pub(super) async fn work(self: &Arc<Self>) {
        loop {
            sleep(LISTEN_EVERY).await;
            let hub = self.hub();
            let has_subscribers = lock(&self.subscribers).check(hub.map(|(term, _)| term));
            if let Some(hub) = hub.filter(|_| has_subscribers) {
                self.listen(hub);
            }
        }
    }

    pub(super) fn receive(self: &Arc<Self>, from: MemberId, message: &[u8]) {
        match Message::decode(message) {
            Ok(message) => self.handle(from, message),
            Err(error) => tracing::warn!("ignoring a message for channels from member {from}: {error}"),
        }
    }

    fn handle(self: &Arc<Self>, from: MemberId, message: Message) {
        let Message { kind, id, term, number, commands, replies } = message;
        match Kind::try_from(kind) {
            Ok(Kind::Answer) => {
                if let Some(caller) = lock(&self.calls).remove(&id) {
                    // It may have given up.
                    let _ = caller.send(replies);
                }
            }
            Ok(Kind::Submit) => {
                let this = Arc::clone(self);
                tokio::spawn(async move {
                    let replies = this.distribute(term, commands).await;
                    this.send(from, Message { id, replies, ..Message::default() });
                });
            }
            Ok(Kind::Listen) => self.add_listener(term, from),
            Ok(Kind::Deliver) => {
                let is_current = self.hub() == Some((term, from));
                let replies = is_current.then(|| lock(&self.subscribers).deliver(term, number, &commands));
                if commands.is_empty() {
                    self.listening.notify_waiters();
                } else {
                    self.send(from, Message { id, replies, ..Message::default() });
                }
            }
            Err(_) => {}
        }
    }

    /// Returns when the hub delivers all later messages to this member.
    async fn start_listening(self: &Arc<Self>) -> Result<(), Reply> {
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            let answered = self.listening.notified();
            match self.hub() {
                Some((term, _)) if lock(&self.subscribers).is_listening(term, SILENCE_MAX / 3) => {
                    return Ok(());
                }
                Some(hub) => self.listen(hub),
                None => {}
            }
            let _: Result<(), _> = timeout(RETRY_AFTER, answered).await;
        }
        Err(unavailable())
    }

    fn listen(self: &Arc<Self>, (term, hub): (u64, MemberId)) {
        self.send(hub, Message { kind: Kind::Listen.into(), term, ..Message::default() });
    }

    /// The hub's term and member.
    fn hub(&self) -> Option<(u64, MemberId)> {
        self.shell.standings().borrow().get(&HUB_GROUP).and_then(|it| Some((it.term.0, it.leader?)))
    }

    /// None if it was not sent.
    fn call(self: &Arc<Self>, to: MemberId, message: Message) -> Option<Call<'_>> {
        let (id, (caller, answer)) = (self.next_id.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        lock(&self.calls).insert(id, caller);
        let call = Call { channels: self, id, answer };
        self.send(to, Message { id, ..message }).then_some(call)
    }

    fn send(self: &Arc<Self>, to: MemberId, message: Message) -> bool {
        if to == self.shell.id() {
            self.handle(to, message);
            return true;
        }
        let mut body = vec![MARK];
        message.encode(&mut body).is_ok() && self.shell.tell(to, body.into())
    }
}

fn random_start() -> u64 {
    uuid::Uuid::new_v4().as_u64_pair().0 >> 1
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
