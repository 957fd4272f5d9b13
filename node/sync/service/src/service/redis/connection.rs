//! One connection: executes its requests in order, and writes the replies to all that arrived together at once.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use quartet_redis::Reply;
use quartet_redis::request::{self, Parsed};
use quartet_security::{Port, ReadHalf, Security, WriteHalf};
use rustix::net::sockopt::{set_socket_keepalive, set_tcp_keepidle};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::session::Session;
use crate::service::Service;

const BUFFER_BYTES: usize = 4 << 10;
/// More than this counts towards the memory that all connections share. A client without a token gets no more.
const OWN_BYTES: usize = 16 << 10;
/// For requests of a client that does not read its replies yet.
const UNREAD_BYTES_MAX: usize = 16 << 20;
/// To log in, to continue a request, and to read replies.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
const MEMORY_TIMEOUT: Duration = Duration::from_secs(5);
/// While the member drains, connections end after this time, so that clients connect to other members.
const DRAIN: Duration = Duration::from_secs(1);
/// How long a client may still send after the last reply.
const LINGER: Duration = Duration::from_secs(2);

pub(super) fn refuse(stream: TcpStream) {
    if let Ok(mut stream) = stream.into_std() {
        let _ = io::Write::write(&mut stream, b"-ERR max number of clients reached\r\n");
    }
}

pub(super) async fn serve(service: Arc<Service>, security: Security, stream: TcpStream, id: i64) {
    let served = async {
        stream.set_nodelay(true)?;
        set_socket_keepalive(&stream, true)?;
        set_tcp_keepidle(&stream, Duration::from_mins(1))?;
        if !security.now().needs_token() {
            // A pool may open a connection long before it sends something.
            stream.peek(&mut [0]).await?;
        }
        let stream = timeout(CLIENT_TIMEOUT, security.accept(stream, Port::Clients)).await??;
        let memory = Memory { shared: Arc::clone(&service.redis.memory), held: None };
        let session = Session::new(Arc::clone(&service), security, stream.peer, id);
        let (reader, writer) = stream.split();
        let (input, output) = (Vec::with_capacity(BUFFER_BYTES), Vec::new());
        Connection { reader, writer, input, output, memory, session }.run(&service).await
    };
    if let Err(error) = served.await {
        tracing::debug!(%error, "connection of a Redis client closed early");
    }
}

struct Connection {
    reader: ReadHalf,
    writer: WriteHalf,
    input: Vec<u8>,
    output: Vec<u8>,
    memory: Memory,
    session: Session,
}

impl Connection {
    async fn run(mut self, service: &Service) -> io::Result<()> {
        let mut draining = service.replicated.shell.draining();
        let mut drained = pin!(async move {
            draining.wait().await;
            sleep(DRAIN).await;
        });
        let (login_until, mut arguments) = (Instant::now() + CLIENT_TIMEOUT, Vec::new());
        while let Some(needed) = self.execute(&mut arguments).await? {
            if !self.make_room(needed).await {
                self.reply(&Reply::Error("OOM this member has no room for the request now".into()));
                break;
            }
            let deadline = if self.session.is_logged_in() {
                (!self.input.is_empty()).then(|| Instant::now() + CLIENT_TIMEOUT)
            } else {
                Some(login_until)
            };
            let is_idle = self.input.is_empty() && self.session.queued_bytes().is_none();
            let read = self.reader.read_buf(&mut self.input);
            let count = if let Some(deadline) = deadline {
                timeout_at(deadline, read).await??
            } else {
                tokio::select! {
                    biased;
                    count = read => count?,
                    () = &mut drained, if is_idle => 0,
                }
            };
            if count == 0 {
                return Ok(());
            }
        }
        timeout(CLIENT_TIMEOUT, self.writer.write_all(&self.output)).await??;
        timeout(CLIENT_TIMEOUT, self.writer.shutdown()).await??;
        // A connection that is closed with unread data is reset, and the client would lose the last reply.
        timeout(LINGER, tokio::io::copy(&mut self.reader, &mut tokio::io::sink())).await??;
        Ok(())
    }

    /// Executes all complete requests. Returns the least size of the next one, or None to close the connection.
    async fn execute(&mut self, arguments: &mut Vec<std::ops::Range<usize>>) -> io::Result<Option<usize>> {
        let mut done = 0;
        self.session.update_access();
        loop {
            let input = &self.input[done..];
            match request::parse(input, arguments) {
                Parsed::Complete(length) => {
                    done += length;
                    let reply = match arguments.as_slice() {
                        [] => continue,
                        [name, key] if input[name.clone()].eq_ignore_ascii_case(b"get") => {
                            self.session.hit(&input[key.clone()])
                        }
                        _ => None,
                    };
                    let reply = if let Some(reply) = reply {
                        reply
                    } else {
                        let copies =
                            arguments.iter().map(|at| Bytes::copy_from_slice(&input[at.clone()])).collect();
                        Box::pin(self.session.execute(copies)).await
                    };
                    self.reply(&reply);
                }
                Parsed::Incomplete(needed) if needed <= OWN_BYTES || self.session.is_logged_in() => {
                    self.input.drain(..done);
                    if !self.output.is_empty() {
                        let before = self.input.len();
                        self.flush().await?;
                        if self.input.len() > before {
                            done = 0;
                            continue;
                        }
                    }
                    arguments.clear();
                    arguments.shrink_to(64);
                    return Ok(Some(needed));
                }
                Parsed::Incomplete(_) => {
                    self.reply(&Reply::error("Protocol error: unauthenticated bulk length"));
                    return Ok(None);
                }
                Parsed::Invalid(why) => {
                    self.reply(&Reply::error(format!("Protocol error: {why}")));
                    return Ok(None);
                }
            }
            if self.session.has_quit() {
                return Ok(None);
            }
            if self.output.len() >= OWN_BYTES {
                // Moves the rest only when that frees half of the buffer.
                if done > self.input.len() / 2 {
                    self.input.drain(..std::mem::take(&mut done));
                }
                self.flush().await?;
            }
        }
    }

    fn reply(&mut self, reply: &Reply) {
        reply.write(self.session.is_resp3(), &mut self.output);
    }

    /// Sizes the buffer for a request of at least `needed` bytes.
    async fn make_room(&mut self, needed: usize) -> bool {
        let wanted = match self.input.capacity() {
            capacity if needed > capacity => needed + BUFFER_BYTES.max(needed / 8),
            capacity if capacity > OWN_BYTES && self.input.is_empty() => BUFFER_BYTES,
            capacity => capacity,
        };
        if !self.memory.hold(wanted + self.session.queued_bytes().unwrap_or(0)).await {
            return false;
        }
        self.input.shrink_to(wanted);
        self.input.reserve_exact(wanted - self.input.len());
        true
    }

    /// Goes on reading meanwhile, because many clients read no reply before they have sent their whole pipeline.
    async fn flush(&mut self) -> io::Result<()> {
        let Self { reader, writer, input, output, memory, session } = self;
        session.count_hits();
        {
            let mut sent = pin!(async {
                writer.write_all(output).await?;
                writer.flush().await
            });
            if let Some(sent) = (&mut sent).now_or_never() {
                sent?;
            } else {
                let other_bytes = output.len() + session.queued_bytes().unwrap_or(0);
                let mut reads = session.is_logged_in();
                loop {
                    let is_full = reads && input.len() == input.capacity();
                    let wanted = if is_full {
                        UNREAD_BYTES_MAX.min(2 * input.len()).max(input.len())
                    } else {
                        input.capacity()
                    };
                    if !memory.hold(wanted + other_bytes).await {
                        return Err(io::ErrorKind::OutOfMemory.into());
                    }
                    input.reserve_exact(wanted - input.len());
                    let has_room = input.len() < input.capacity();
                    tokio::select! {
                        biased;
                        sent = &mut sent => break sent?,
                        count = reader.read_buf(input), if reads && has_room => reads = count? > 0,
                        () = sleep(CLIENT_TIMEOUT) => return Err(io::ErrorKind::TimedOut.into()),
                    }
                }
            }
        }
        output.clear();
        output.shrink_to(OWN_BYTES);
        session.update_access();
        Ok(())
    }
}

/// A connection's part of the memory that all share.
struct Memory {
    shared: Arc<Semaphore>,
    held: Option<OwnedSemaphorePermit>,
}

impl Memory {
    /// Takes more or gives back. False if other connections use the memory for too long.
    async fn hold(&mut self, bytes: usize) -> bool {
        let wanted = bytes.saturating_sub(OWN_BYTES);
        let held = self.held.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        if wanted <= held {
            self.held = self.held.take().and_then(|mut held| held.split(wanted)).filter(|_| wanted > 0);
            return true;
        }
        let more =
            Arc::clone(&self.shared).acquire_many_owned(u32::try_from(wanted - held).unwrap_or(u32::MAX));
        let Ok(Ok(mut more)) = timeout(MEMORY_TIMEOUT, more).await else { return false };
        if let Some(held) = self.held.take() {
            more.merge(held);
        }
        self.held = Some(more);
        true
    }
}
