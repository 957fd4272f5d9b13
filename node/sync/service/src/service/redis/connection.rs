//! One connection: executes its requests in order, and writes the replies to all that arrived together at once.

mod hits;
mod pipelined;

use std::io;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::OptionFuture;
use quartet_redis::Reply;
use quartet_redis::command::Step;
use quartet_redis::request::{self, Parsed};
use quartet_security::{Port, ReadHalf, Security, WriteHalf};
use rustix::net::sockopt::{set_socket_keepalive, set_tcp_keepidle};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::pipeline::Pipeline;
use super::session::{ARGUMENT_BYTES, Session};
use crate::service::Service;
use crate::service::channels::Subscriber;
use crate::service::transit::{NoMemory, Share};

const BUFFER_BYTES: usize = 4 << 10;
/// How often a request is in memory on its way to its home, besides the buffer of the connection.
const REQUEST_COPIES: usize = 4;
/// What a connection keeps of each buffer. A client without a token gets no more.
const OWN_BYTES: usize = 16 << 10;
/// The limit for requests of a client that does not read its replies yet.
const UNREAD_BYTES_MAX: usize = 16 << 20;
/// How long a client may take to log in, to continue a request, and to read replies.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Replies are collected for so long. A client that hears nothing of its pipeline gives up, or sends it again.
const COLLECT_TIME: Duration = Duration::from_millis(100);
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
        quartet_serve::server::limit_unsent(&stream)?;
        set_socket_keepalive(&stream, true)?;
        set_tcp_keepidle(&stream, Duration::from_mins(1))?;
        if !security.now().needs_token() {
            // A pool may open a connection long before it sends something.
            stream.peek(&mut [0]).await?;
        }
        let stream = timeout(CLIENT_TIMEOUT, security.accept(stream, Port::Clients)).await??;
        let share = service.transit.share();
        let session = Session::new(Arc::clone(&service), security, stream.peer, id);
        let (reader, writer) = stream.split();
        let (input, output) = (Vec::with_capacity(BUFFER_BYTES), Vec::new());
        Connection {
            reader,
            writer,
            input,
            output,
            share,
            session,
            pipeline: Pipeline::default(),
            sending_bytes: 0,
            ran_at: None,
            has_more: false,
            collects_since: Instant::now(),
        }
        .run(&service)
        .await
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
    share: Share,
    session: Session,
    pipeline: Pipeline,
    /// The memory for the pipeline that is being executed.
    sending_bytes: usize,
    /// When the last long run began.
    ran_at: Option<Instant>,
    /// The last read has filled the buffer.
    has_more: bool,
    /// When requests have last arrived, or replies were last sent.
    collects_since: Instant,
}

impl Connection {
    async fn run(mut self, service: &Service) -> io::Result<()> {
        let mut draining = service.replicated.shell.draining();
        let mut drained = pin!(async move {
            draining.wait().await;
            sleep(DRAIN).await;
        });
        let (login_until, mut arguments) = (Instant::now() + CLIENT_TIMEOUT, Vec::new());
        while let Some(needed) = self.execute(service, &mut arguments).await? {
            if let Err(full) = self.make_room(needed).await {
                self.reply(&full.into());
                break;
            }
            let deadline = if self.session.is_logged_in() {
                (!self.input.is_empty()).then(|| Instant::now() + CLIENT_TIMEOUT)
            } else {
                Some(login_until)
            };
            let is_idle = self.input.is_empty() && self.session.queued_bytes().is_none();
            let read = async {
                self.share.with_client(self.reader.read_buf(&mut self.input)).await.ok_or_else(slow)?
            };
            let count = if let Some(deadline) = deadline {
                timeout_at(deadline, read).await??
            } else {
                tokio::select! {
                    biased;
                    count = read => count?,
                    () = &mut drained, if is_idle => 0,
                    Some(()) = OptionFuture::from(self.session.subscriber().map(Subscriber::changed)) => continue,
                }
            };
            if count == 0 {
                return Ok(());
            }
            self.share.moved(count);
            self.has_more = self.input.len() == self.input.capacity();
        }
        self.input = Vec::new();
        self.share.shrink_to(self.bytes_with(0, 0));
        timeout(CLIENT_TIMEOUT, self.writer.write_all(&self.output)).await??;
        timeout(CLIENT_TIMEOUT, self.writer.shutdown()).await??;
        // A connection that is closed with unread data is reset, and the client would lose the last reply.
        timeout(LINGER, tokio::io::copy(&mut self.reader, &mut tokio::io::sink())).await??;
        Ok(())
    }

    /// Executes all complete requests. Returns the least size of the next one, or None to close the connection.
    async fn execute(
        &mut self,
        service: &Service,
        arguments: &mut Vec<Range<usize>>,
    ) -> io::Result<Option<usize>> {
        let mut done = 0;
        self.collects_since = Instant::now();
        self.session.update_access();
        loop {
            if self.session.subscriber().is_some() && !Box::pin(self.write_messages()).await? {
                return Ok(None);
            }
            let input = &self.input[done..];
            match request::parse(input, arguments) {
                Parsed::Complete(length) if arguments.is_empty() => {
                    done += length;
                    continue;
                }
                Parsed::Complete(length) => {
                    let answered_bytes = self.answer_hits(done, length, arguments);
                    if answered_bytes > 0 {
                        done += answered_bytes;
                    } else {
                        done += length;
                        if !self.take_request(service, done - length..done, arguments).await? {
                            return Ok(None);
                        }
                    }
                }
                Parsed::Incomplete(_) if !self.pipeline.is_empty() => {
                    self.input.drain(..std::mem::take(&mut done));
                    if !self.reads_more()? {
                        self.send_pipeline(service).await?;
                    }
                }
                Parsed::Invalid(_) if !self.pipeline.is_empty() => self.send_pipeline(service).await?,
                Parsed::Incomplete(needed) if needed <= OWN_BYTES || self.session.is_logged_in() => {
                    self.input.drain(..done);
                    if self.session.is_interrupted && self.skips_more()? {
                        done = 0;
                        continue;
                    }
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

    /// Executes the request at this place of the input, or adds it to the pipeline. False if there is no memory for it.
    async fn take_request(
        &mut self,
        service: &Service,
        place: Range<usize>,
        arguments: &[Range<usize>],
    ) -> io::Result<bool> {
        let bytes = place.len() + ARGUMENT_BYTES * arguments.len();
        if bytes > OWN_BYTES || !self.share.try_hold(self.bytes_with(self.input.capacity(), bytes)) {
            self.send_pipeline(service).await?;
            if let Err(full) = self.share.hold(self.bytes_with(self.input.capacity(), bytes)).await {
                self.reply(&full.into());
                return Ok(false);
            }
        }
        let is_alone = self.pipeline.is_empty() && place.end == self.input.len();
        let input = &self.input[place];
        let step = Step {
            arguments: arguments.iter().map(|at| Bytes::copy_from_slice(&input[at.clone()])).collect(),
        };
        let classified = self.session.classify(&step, is_alone);
        if classified.is_none() || self.pipeline.is_full() {
            self.send_pipeline(service).await?;
        }
        match classified {
            Some((class, name)) => self.pipeline.add(class, service.cache.partition(&name), name, step),
            None => self.execute_alone(step.arguments).await,
        }
        if self.has_late_replies() {
            self.flush().await?;
        }
        Ok(true)
    }

    /// Not after a failure, or the client's next commands could be skipped with the rest of its pipeline.
    fn has_late_replies(&self) -> bool {
        !self.output.is_empty()
            && !self.session.is_interrupted
            && self.collects_since.elapsed() >= COLLECT_TIME
    }

    async fn execute_alone(&mut self, arguments: Vec<Bytes>) {
        if let Some(reply) = Box::pin(self.session.execute(arguments, &mut self.share)).await {
            self.reply(&reply);
        }
    }

    /// Writes what the subscriptions have received. False if the client may have missed something, or may not read it.
    async fn write_messages(&mut self) -> io::Result<bool> {
        while self.session.is_logged_in()
            && let Some(push) = self.session.subscriber().and_then(Subscriber::next)
        {
            let bytes: usize = push.iter().map(Reply::size_bytes).sum();
            if self.share.hold(self.bytes_with(self.input.capacity(), 0) + bytes).await.is_err() {
                return Ok(false);
            }
            self.output.reserve(bytes);
            Reply::write_push(&push, self.session.is_resp3(), &mut self.output);
            if self.output.len() >= OWN_BYTES {
                self.flush().await?;
            }
        }
        Ok(self.session.is_logged_in() && self.session.subscriber().and_then(Subscriber::count).is_some())
    }

    fn reply(&mut self, reply: &Reply) {
        self.session.count_errors(reply);
        self.output.reserve(reply.size_bytes());
        reply.write(self.session.is_resp3(), &mut self.output);
    }

    /// The share for an input buffer and a request of these sizes.
    fn bytes_with(&self, input_bytes: usize, request_bytes: usize) -> usize {
        let requests = request_bytes + self.pipeline.bytes() + self.session.queued_bytes().unwrap_or(0);
        input_bytes
            + self.sending_bytes
            + REQUEST_COPIES * requests
            + self.output.capacity().saturating_sub(2 * OWN_BYTES)
    }

    /// Sizes the buffer for a request of at least `needed` bytes.
    async fn make_room(&mut self, needed: usize) -> Result<(), NoMemory> {
        let enough = needed + BUFFER_BYTES.max(needed / 8);
        let capacity = self.input.capacity();
        let capacity = if self.has_more { capacity.max(OWN_BYTES) } else { capacity };
        let wanted = if (needed..=enough.max(OWN_BYTES)).contains(&capacity) { capacity } else { enough };
        // With the copies of a large request, so that it does not wait again when it is complete.
        let is_large = needed > OWN_BYTES;
        self.share.hold(self.bytes_with(wanted, if is_large { wanted } else { 0 })).await?;
        self.input.shrink_to(wanted);
        self.input.reserve_exact(wanted - self.input.len());
        Ok(())
    }

    /// Goes on reading meanwhile, because many clients read no reply before they have sent their whole pipeline.
    async fn flush(&mut self) -> io::Result<()> {
        let other_bytes = self.bytes_with(0, 0);
        let Self { reader, writer, input, output, share, session, .. } = self;
        session.count_hits();
        share.shrink_to(other_bytes + input.capacity());
        let (mut unsent, mut reads) = (output.as_slice(), session.is_logged_in());
        loop {
            let is_full = input.len() == input.capacity();
            let wanted = UNREAD_BYTES_MAX.min(2 * input.len());
            let moved = if reads && is_full && wanted > input.len() {
                // The client may be waiting for this member, so it does not count as slow.
                tokio::select! {
                    biased;
                    sent = send(writer, &mut unsent) => sent?,
                    held = share.hold(other_bytes + wanted) => {
                        held.map_err(|NoMemory| io::ErrorKind::OutOfMemory)?;
                        input.reserve_exact(wanted - input.len());
                        Some(0)
                    }
                }
            } else {
                let transfer = async {
                    tokio::select! {
                        biased;
                        sent = send(writer, &mut unsent) => sent,
                        count = reader.read_buf(input), if reads && !is_full => {
                            count.inspect(|count| reads = *count > 0).map(Some)
                        }
                        () = async { sleep(CLIENT_TIMEOUT).await } => Err(io::ErrorKind::TimedOut.into()),
                    }
                };
                share.with_client(transfer).await.ok_or_else(slow)??
            };
            let Some(bytes) = moved else { break };
            share.moved(bytes);
        }
        output.clear();
        output.shrink_to(OWN_BYTES);
        session.update_access();
        self.collects_since = Instant::now();
        self.share.shrink_to(self.bytes_with(self.input.capacity(), 0));
        Ok(())
    }
}

/// Sends a part and returns its size. None when all is sent.
async fn send(writer: &mut WriteHalf, unsent: &mut &[u8]) -> io::Result<Option<usize>> {
    if unsent.is_empty() {
        return writer.flush().await.map(|()| None);
    }
    match writer.write_buf(unsent).await? {
        0 => Err(io::ErrorKind::WriteZero.into()),
        bytes => Ok(Some(bytes)),
    }
}

fn slow() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the client is slow, and others wait for its memory")
}
