//! Relays connections between members, and can slow them down.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quartet_test_support::{pause, until, until_true};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

const BLOCK_BYTES: usize = 8 << 10;
/// A slow connection passes 160 KiB in a second.
const BLOCK_TIME: Duration = Duration::from_millis(50);
/// Only a transfer sends so much in full blocks.
const UNDER_WAY_BYTES: u64 = 256 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Speed {
    #[default]
    Full,
    Slow,
    /// Nothing passes, not even the end of a connection.
    Held,
}

#[derive(Default)]
pub(crate) struct Link {
    speed: watch::Sender<Speed>,
    /// Bytes of the full blocks that have passed slowly.
    slow_bytes: Arc<AtomicU64>,
    relays: JoinSet<()>,
}

impl Link {
    /// `patience`: how long a connection waits until somebody listens at `to`.
    pub(crate) async fn relay(&mut self, from: SocketAddr, to: SocketAddr, patience: Duration) {
        // A process that another test is starting can hold the socket of `free_port` for a moment.
        let listener = until("the port is free", async || TcpListener::bind(from).await.ok()).await;
        let pump = Pump { speed: self.speed.subscribe(), slow_bytes: Arc::clone(&self.slow_bytes) };

        self.relays.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(pump.clone().connect(client, to, patience));
            }
        });
    }

    pub(crate) fn set(&self, speed: Speed) {
        self.speed.send_replace(speed);
    }

    pub(crate) fn slow_bytes(&self) -> u64 {
        self.slow_bytes.load(Ordering::Relaxed)
    }

    pub(crate) async fn carries_a_transfer(&self) {
        let before = self.slow_bytes();
        until_true("a transfer is under way", async || self.slow_bytes() >= before + UNDER_WAY_BYTES).await;
    }
}

#[derive(Clone)]
struct Pump {
    speed: watch::Receiver<Speed>,
    slow_bytes: Arc<AtomicU64>,
}

impl Pump {
    async fn connect(self, mut client: TcpStream, to: SocketAddr, patience: Duration) {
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
        let _ =
            tokio::try_join!(self.clone().pass(from_client, to_server), self.pass(from_server, to_client));
    }

    async fn pass(mut self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> std::io::Result<()> {
        let mut block = vec![0; BLOCK_BYTES];
        loop {
            let read = from.read(&mut block).await;
            let speed = self.speed.wait_for(|speed| *speed != Speed::Held).await.map(|speed| *speed);
            let length = read?;
            if length == 0 {
                return to.shutdown().await;
            }

            to.write_all(&block[..length]).await?;
            if length == BLOCK_BYTES && speed.is_ok_and(|speed| speed == Speed::Slow) {
                self.slow_bytes.fetch_add(BLOCK_BYTES as u64, Ordering::Relaxed);
                tokio::time::sleep(BLOCK_TIME).await;
            }
        }
    }
}
