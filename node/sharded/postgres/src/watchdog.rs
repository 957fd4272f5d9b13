//! Notices a server that accepts no new connections. The prober cannot: open sessions go on without the main process.

use std::io;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use crate::fence::Fence;

const EVERY: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);
const HUNG_AFTER_SECONDS: u32 = 60;

/// Returns when the server has answered once, and later leaves a connection without an answer.
pub(crate) async fn until_hung(socket: &Path, fence: &Fence) {
    while ping(socket).await.is_err() {
        sleep(SECOND / 10).await;
    }
    while reacts(socket, fence).await {
        sleep(EVERY).await;
    }
}

/// A refusal is a reaction too. Seconds are counted one by one, so that a pause of the whole pod counts as one.
async fn reacts(socket: &Path, fence: &Fence) -> bool {
    let mut answer = pin!(ping(socket));
    let mut seconds = 0;
    while seconds < HUNG_AFTER_SECONDS {
        if timeout(SECOND, &mut answer).await.is_ok() {
            return true;
        }
        seconds = if fence.state().is_paused() { 0 } else { seconds + 1 };
    }
    false
}

/// The server answers a request for TLS before it needs a lock or a free connection slot.
async fn ping(socket: &Path) -> io::Result<u8> {
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    let mut stream = UnixStream::connect(socket).await?;
    stream.write_all(&request).await?;
    stream.read_u8().await
}
