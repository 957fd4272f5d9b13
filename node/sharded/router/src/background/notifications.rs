//! Passes notifications on to the sessions that listen. They share one connection to each shard's primary.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::select_all;
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::{Backend, Frame, Reader, SqlError, SqlState};
use tokio::sync::{Notify, mpsc, oneshot};

use crate::commit::gate::Gate;
use crate::control::interrupts::Interrupts;
use crate::shards::Shards;
use crate::shards::connection::{Result, ServerConnection};

/// The largest total size of the notifications that wait for one session.
const INBOX_BYTES: usize = 16 << 20;
const BATCH_MAX: usize = 1000;
/// How often channels without listeners are given up.
const PRUNE_INTERVAL: Duration = Duration::from_secs(5);

/// A database, and the only shard of clients with direct access.
type Source = (String, Option<u16>);

pub(crate) struct Notifications {
    shards: Arc<Shards>,
    relays: Mutex<HashMap<Source, mpsc::Sender<Request>>>,
}

/// The notifications of one channel arrive in the inbox while it exists.
pub(crate) struct Subscription(Arc<Inbox>);

#[derive(Default)]
pub(crate) struct Inbox {
    content: Mutex<Content>,
    filled: Notify,
}

#[derive(Default)]
struct Content {
    /// Each with its channel.
    waiting: VecDeque<(String, Frame)>,
    bytes: usize,
    /// Why notifications were missed.
    gap: Option<&'static str>,
}

struct Request {
    channel: String,
    subscription: Weak<Subscription>,
    done: oneshot::Sender<()>,
}

impl Inbox {
    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for notifications. An error ends the session, as it would on one server, so that its client knows.
    pub(crate) async fn take(&self) -> Result<VecDeque<(String, Frame)>, SqlError> {
        loop {
            let Content { waiting, gap, .. } = std::mem::take(&mut *self.content());
            if let Some(why) = gap {
                let why = format!("terminating connection because it may have missed notifications: {why}");
                return Err(SqlError::fatal(SqlState::ADMIN_SHUTDOWN, why).hint("Connect and LISTEN again."));
            }
            if !waiting.is_empty() {
                return Ok(waiting);
            }
            self.filled.notified().await;
        }
    }

    fn add(&self, channel: &str, frame: &Frame) {
        let mut content = self.content();
        content.bytes += frame.body.len() + size_of::<(String, Frame)>();
        if content.bytes > INBOX_BYTES {
            content.gap = Some("too many were waiting");
        } else {
            content.waiting.push_back((channel.to_owned(), frame.clone()));
        }
        self.filled.notify_one();
    }
}

impl Notifications {
    pub(crate) fn new(shards: Arc<Shards>) -> Self {
        Self { shards, relays: Mutex::default() }
    }

    /// Returns when all shards send the channel's notifications.
    pub(crate) async fn subscribe(
        &self,
        source: Source,
        channel: &str,
        inbox: &Arc<Inbox>,
    ) -> Result<Arc<Subscription>, SqlError> {
        // The first relay may just be ending, because it had no listeners.
        for _ in 0..2 {
            let (subscription, (done, is_done)) = (Arc::new(Subscription(inbox.clone())), oneshot::channel());
            let request =
                Request { channel: channel.to_owned(), subscription: Arc::downgrade(&subscription), done };
            if self.relay(&source).send(request).await.is_ok() && is_done.await.is_ok() {
                return Ok(subscription);
            }
        }
        Err(SqlError::new(SqlState::CANNOT_CONNECT_NOW, "cannot listen, because a shard is not available")
            .hint("Try again."))
    }

    fn relay(&self, source: &Source) -> mpsc::Sender<Request> {
        let mut relays = self.relays.lock().unwrap_or_else(PoisonError::into_inner);
        relays.retain(|_, relay| !relay.is_closed());
        let start = || {
            let (sender, requests) = mpsc::channel(1);
            // It ends with its last listener.
            tokio::spawn(Relay::run(self.shards.clone(), source.clone(), requests));
            sender
        };
        relays.entry(source.clone()).or_insert_with(start).clone()
    }
}

struct Relay<'a> {
    shards: &'a Shards,
    database: &'a str,
    admins: Vec<ServerConnection>,
    channels: HashMap<String, Vec<Weak<Subscription>>>,
    received: Vec<Frame>,
}

impl Relay<'_> {
    async fn run(shards: Arc<Shards>, (database, direct): Source, mut requests: mpsc::Receiver<Request>) {
        let (admins, channels, received) = (Vec::new(), HashMap::new(), Vec::new());
        let mut relay = Relay { shards: &shards, database: &database, admins, channels, received };
        if let Err(error) = relay.serve(direct, &mut requests).await {
            tracing::debug!(why = error.describe(), database, "cannot pass on notifications");
        }
        drop(requests);
        for subscription in relay.channels.values().flatten().filter_map(Weak::upgrade) {
            subscription.0.content().gap = Some("a shard has lost its primary, or has moved");
            subscription.0.filled.notify_one();
        }
    }

    async fn serve(&mut self, direct: Option<u16>, requests: &mut mpsc::Receiver<Request>) -> Result<()> {
        let count = self.shards.count();
        for shard in direct.map_or(0..count, |shard| shard..shard + 1) {
            self.admins.push(self.shards.admin(self.database, shard).await?.detach());
        }
        let mut prunes =
            tokio::time::interval_at(tokio::time::Instant::now() + PRUNE_INTERVAL, PRUNE_INTERVAL);
        loop {
            let next = select_all(self.admins.iter_mut().map(|admin| Box::pin(admin.next_message())));
            tokio::select! {
                frame = next.map(|(frame, ..)| frame) => self.received.extend(frame?),
                Some(request) = requests.recv() => {
                    if !self.channels.contains_key(&request.channel) {
                        self.on_each(&format!("LISTEN {}", escape_identifier(&request.channel))).await?;
                    }
                    self.channels.entry(request.channel).or_default().push(request.subscription);
                    request.done.send(()).ok();
                }
                _ = prunes.tick() => self.prune().await?,
            }
            if self.channels.is_empty() {
                return Ok(());
            }
            self.deliver().await?;
        }
    }

    async fn on_each(&mut self, sql: &str) -> Result<()> {
        for admin in &mut self.admins {
            admin.begin_query(sql).await?;
            while let Some(frame) = admin.next_message().await? {
                self.received.push(frame);
            }
        }
        Ok(())
    }

    async fn prune(&mut self) -> Result<()> {
        self.channels.values_mut().for_each(|listeners| listeners.retain(|it| it.strong_count() > 0));
        let unused: Vec<_> = self.channels.extract_if(|_, listeners| listeners.is_empty()).collect();
        for (channel, _) in unused {
            self.on_each(&format!("UNLISTEN {}", escape_identifier(&channel))).await?;
        }
        Ok(())
    }

    async fn deliver(&mut self) -> Result<()> {
        for admin in &mut self.admins {
            while self.received.len() < BATCH_MAX
                && let Some(frame) = admin.next_message().now_or_never()
            {
                self.received.extend(frame?);
            }
        }
        self.received.retain(|frame| frame.tag == Backend::NotificationResponse);
        if self.received.is_empty() {
            return Ok(());
        }
        // A notification comes from the shard that commits first. A listener must find the rows on the others, too.
        let targets: Vec<_> = self.admins.iter().map(|admin| admin.target.clone()).collect();
        Gate::close(self.shards, self.database, &targets, &Interrupts::default()).await?.open().await?;
        for frame in self.received.drain(..) {
            let mut body = Reader::new(frame.body.clone());
            let (_process, channel) = (body.u32()?, body.text()?);
            for subscription in self.channels.get(&channel).into_iter().flatten().filter_map(Weak::upgrade) {
                subscription.0.add(&channel, &frame);
            }
        }
        Ok(())
    }
}
