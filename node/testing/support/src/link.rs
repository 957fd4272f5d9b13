//! A relay of TCP connections that stands for a network: it delays, limits the bandwidth, and records what passes.
//!
//! Each direction of a connection has two steps. The first reads a block, and applies the [`Speed`]. The second writes it
//! when the delay has passed. So the delay does not limit the bandwidth.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::traffic::{Event, Request, Traffic};
use crate::{free_port, loopback, pause, until, until_true};

const BLOCK_BYTES: usize = 8 << 10;
/// How many blocks can be under way in one direction of a connection.
const WINDOW_BLOCKS: usize = 128;
/// Only a transfer sends so much in full blocks.
const UNDER_WAY_BYTES: u64 = 256 << 10;
/// A timer cannot wait for less.
const TIMER_STEP: Duration = Duration::from_millis(1);
/// A shared speed makes up for a timer that is so late.
const LATE_TIMER_MAX: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Speed {
    #[default]
    Full,
    /// For each direction of each connection.
    BytesPerSecond(u32),
    /// For each direction of all connections together. They take turns.
    SharedBytesPerSecond(u32),
    /// Nothing passes, not even the end of a connection.
    Held,
}

/// Any number of relays with the same speed and delay. They close their connections when it is dropped.
#[derive(Default)]
pub struct Link {
    state: Arc<State>,
    relays: JoinSet<()>,
}

#[derive(Default)]
struct State {
    speed: watch::Sender<Speed>,
    delay: Mutex<Duration>,
    is_delay_exact: AtomicBool,
    /// Bytes of the full blocks that have passed at a limited speed.
    slow_bytes: AtomicU64,
    /// Until when each [`Direction`] is in use, at a shared speed.
    busy_until: Mutex<[Option<Instant>; 2]>,
    /// Numbers the connections and the requests.
    last_id: AtomicU64,
    recording: Mutex<Option<Traffic>>,
}

impl Link {
    /// Relays from a free port, and returns its address.
    pub async fn to(&mut self, server: SocketAddr) -> SocketAddr {
        let from = loopback(free_port());
        self.relay(from, server, Duration::ZERO).await;
        from
    }

    /// `patience`: how long a connection waits until somebody listens at `to`.
    pub async fn relay(&mut self, from: SocketAddr, to: SocketAddr, patience: Duration) {
        // A process that another test is starting can hold the socket of `free_port` for a moment.
        let listener = until("the port is free", async || TcpListener::bind(from).await.ok()).await;
        let listener = listener.into_std().unwrap();
        let state = Arc::clone(&self.state);

        let accepting = async move {
            let listener = TcpListener::from_std(listener).unwrap();
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(Connection::new(Arc::clone(&state)).run(client, to, patience));
                while connections.try_join_next().is_some() {}
            }
        };
        self.relays.spawn_on(accepting, runtime().handle());
    }

    pub fn set(&self, speed: Speed) {
        self.state.speed.send_replace(speed);
    }

    /// For each direction, so a round trip takes twice as long. Timers add up to 1 ms.
    pub fn set_delay(&self, delay: Duration) {
        *self.state.delay.lock().unwrap() = delay;
    }

    /// The same for a delay that is too short for timers. A thread waits for each block, which costs more CPU time.
    pub fn set_exact_delay(&self, delay: Duration) {
        self.state.is_delay_exact.store(true, Ordering::Relaxed);
        self.set_delay(delay);
    }

    /// Returns the result of `work`, and what has passed on all connections meanwhile.
    pub async fn record<T>(&self, work: impl Future<Output = T>) -> (T, Traffic) {
        *self.state.recording.lock().unwrap() = Some(Traffic::default());
        let result = work.await;
        let traffic = self.state.recording.lock().unwrap().take();

        (result, traffic.expect("a link has one recording at a time"))
    }

    /// Bytes of the full blocks that have passed at a limited speed.
    pub fn slow_bytes(&self) -> u64 {
        self.state.slow_bytes.load(Ordering::Relaxed)
    }

    /// Waits until much has passed at a limited speed.
    pub async fn carries_a_transfer(&self) {
        let before = self.slow_bytes();
        until_true("a transfer is under way", async || self.slow_bytes() >= before + UNDER_WAY_BYTES).await;
    }
}

/// Relays have their own thread, so they go on while a test blocks, and several tests can share them.
fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap())
}

impl State {
    fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    async fn wait_until(&self, due: Instant) {
        if due <= Instant::now() {
            return;
        }
        if !self.is_delay_exact.load(Ordering::Relaxed) {
            return tokio::time::sleep_until(due).await;
        }
        let sleep = move || std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let _ = tokio::task::spawn_blocking(sleep).await;
    }

    /// Takes the next turn at a shared speed, and returns the time until its end.
    fn take_turn(&self, direction: Direction, lasts: Duration) -> Duration {
        let now = Instant::now();
        let busy_until = &mut self.busy_until.lock().unwrap()[direction as usize];
        let begin = busy_until.filter(|until| *until + LATE_TIMER_MAX > now).unwrap_or(now);

        busy_until.insert(begin + lasts).saturating_duration_since(now)
    }

    fn record(&self, event: impl FnOnce() -> Event) {
        if let Some(traffic) = &mut *self.recording.lock().unwrap() {
            traffic.events.push(event());
        }
    }
}

struct Connection {
    state: Arc<State>,
    id: u64,
    greeting: OnceLock<Arc<[u8]>>,
    /// The last request that the server has got.
    delivered: AtomicU64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    ToServer,
    ToClient,
}

struct Block {
    /// Empty at the end of the connection.
    bytes: io::Result<Vec<u8>>,
    due: Instant,
    /// The request that this block is, or that it answers.
    request: u64,
}

impl Connection {
    fn new(state: Arc<State>) -> Self {
        Self { id: state.next_id(), state, greeting: OnceLock::new(), delivered: AtomicU64::new(0) }
    }

    async fn run(self, mut client: TcpStream, to: SocketAddr, patience: Duration) {
        let began = Instant::now();
        let mut server = loop {
            match TcpStream::connect(to).await {
                Ok(server) => break server,
                Err(_) if began.elapsed() < patience => pause().await,
                Err(_) => return,
            }
        };
        let _ = (client.set_nodelay(true), server.set_nodelay(true));

        let (from_client, to_client) = client.split();
        let (from_server, to_server) = server.split();
        // An error in one direction closes both connections.
        let _ = tokio::try_join!(
            self.pass(from_client, to_server, Direction::ToServer),
            self.pass(from_server, to_client, Direction::ToClient)
        );
    }

    async fn pass(&self, from: ReadHalf<'_>, to: WriteHalf<'_>, direction: Direction) -> io::Result<()> {
        let (sender, receiver) = mpsc::channel(WINDOW_BLOCKS);
        let reading = async {
            self.read(from, sender, direction).await;
            Ok(())
        };

        tokio::try_join!(reading, self.write(receiver, to, direction)).map(drop)
    }

    async fn read(&self, mut from: ReadHalf<'_>, blocks: mpsc::Sender<Block>, direction: Direction) {
        let mut speeds = self.state.speed.subscribe();
        let mut buffer = vec![0; BLOCK_BYTES];
        let mut owed = Duration::ZERO;

        loop {
            let bytes = from.read(&mut buffer).await.map(|length| buffer[..length].to_vec());
            let length = bytes.as_ref().map_or(0, Vec::len);
            let request = match direction {
                Direction::ToServer if length > 0 => self.record_request(&buffer[..length]),
                _ => self.delivered.load(Ordering::Relaxed),
            };

            let speed = *speeds.wait_for(|speed| *speed != Speed::Held).await.unwrap();
            let due = Instant::now() + *self.state.delay.lock().unwrap();
            if blocks.send(Block { bytes, due, request }).await.is_err() || length == 0 {
                return;
            }

            if let Speed::BytesPerSecond(rate) | Speed::SharedBytesPerSecond(rate) = speed {
                if length == BLOCK_BYTES {
                    self.state.slow_bytes.fetch_add(BLOCK_BYTES as u64, Ordering::Relaxed);
                }
                let lasts = Duration::from_secs(length as u64) / rate;
                owed = match speed {
                    Speed::SharedBytesPerSecond(_) => self.state.take_turn(direction, lasts),
                    _ => owed + lasts,
                };
                if owed >= TIMER_STEP {
                    tokio::time::sleep(std::mem::take(&mut owed)).await;
                }
            }
        }
    }

    fn record_request(&self, bytes: &[u8]) -> u64 {
        let id = self.state.next_id();
        let greeting = Arc::clone(self.greeting.get_or_init(|| bytes.into()));

        self.state
            .record(|| Event::Request(Request { id, connection: self.id, greeting, bytes: bytes.to_vec() }));
        id
    }

    async fn write(
        &self,
        mut blocks: mpsc::Receiver<Block>,
        mut to: WriteHalf<'_>,
        direction: Direction,
    ) -> io::Result<()> {
        while let Some(Block { bytes, due, request }) = blocks.recv().await {
            self.state.wait_until(due).await;

            let bytes = bytes?;
            if bytes.is_empty() {
                break;
            }
            match direction {
                Direction::ToServer => self.delivered.store(request, Ordering::Relaxed),
                Direction::ToClient => self.state.record(|| Event::Answer { request, length: bytes.len() }),
            }
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    }
}
