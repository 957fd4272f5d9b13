//! One connection: executes its requests in order, and writes the replies to all that arrived together at once.
//!
//! This file has the loop over the requests. A request takes the first way that is open to it: [`hits`], the pipeline,
//! which [`pipelined`] sends, or [`Session::execute`]. [`blocking`] repeats that for a pop that waits. [`input`] and [`output`] have
//! the two buffers, and [`leaving`] decides when the member ends the connection.

mod blocking;
mod hits;
mod input;
mod leaving;
mod output;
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
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::pipeline::Pipeline;
use super::session::{ARGUMENT_BYTES, Session};
use crate::service::Service;
use crate::service::channels::Subscriber;
use crate::service::transit::Share;

/// The size of the input buffer at first, and the least room behind an incomplete request when it is resized.
const BUFFER_BYTES: usize = 4 << 10;
/// How often a request is in memory on its way to its home, besides the buffer of the connection.
const REQUEST_COPIES: usize = 4;
/// What a connection keeps of each buffer. A client without a token gets no more.
const OWN_BYTES: usize = 16 << 10;
/// How long a client may take to log in, to continue a request, and to read replies.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

struct Connection {
    reader: ReadHalf,
    writer: WriteHalf,
    input: Vec<u8>,
    output: Vec<u8>,
    share: Share,
    session: Session,
    /// The commands that are collected, and not sent yet.
    pipeline: Pipeline,
    /// The memory for the pipeline that is being executed.
    sending_bytes: usize,
    /// When the last long run began.
    ran_at: Option<Instant>,
    /// The last read has filled the input buffer.
    has_more: bool,
    /// When requests have last arrived, or replies were last sent.
    collects_since: Instant,
    /// When the connection has noticed that the member drains.
    draining_since: Option<Instant>,
    unanswered: leaving::Unanswered,
}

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
        let address = stream.peer_addr().ok();
        let stream = timeout(CLIENT_TIMEOUT, security.accept(stream, Port::Clients)).await??;

        let share = service.transit.share();
        let session = Session::new(Arc::clone(&service), security, stream.peer, address, id);
        let (reader, writer) = stream.split();
        Connection {
            reader,
            writer,
            input: Vec::with_capacity(BUFFER_BYTES),
            output: Vec::new(),
            share,
            session,
            pipeline: Pipeline::default(),
            sending_bytes: 0,
            ran_at: None,
            has_more: false,
            collects_since: Instant::now(),
            draining_since: None,
            unanswered: leaving::Unanswered::default(),
        }
        .run(&service)
        .await
    };

    if let Err(error) = served.await {
        tracing::debug!(%error, "connection of a Redis client closed early");
    }
}

impl Connection {
    /// Executes what has arrived and waits for more, until one side ends the connection.
    async fn run(mut self, service: &Service) -> io::Result<()> {
        let mut drain = pin!(leaving::drain(service));
        let mut read_at = Instant::now();
        let login_until = Instant::now() + CLIENT_TIMEOUT;
        let mut arguments = Vec::new();

        loop {
            let busy = service.redis.closing.busy();
            let Some(needed_bytes) = self.execute_arrived(service, &mut arguments).await? else {
                return self.close().await;
            };
            drop(busy);

            if let Err(no_memory) = self.make_room(needed_bytes).await {
                self.reply(&no_memory.into());
                return self.close().await;
            }

            let deadline = self.read_deadline(login_until);
            let idle_end = self.idle_end(read_at).map(sleep_until);
            let read = async {
                self.share.with_client(self.reader.read_buf(&mut self.input)).await.ok_or_else(slow)?
            };
            let read_bytes = if let Some(deadline) = deadline {
                timeout_at(deadline, read).await??
            } else {
                tokio::select! {
                    biased;
                    count = read => count?,
                    () = &mut drain, if self.draining_since.is_none() => {
                        self.draining_since = Some(Instant::now());
                        // A drain can end, and another one begin.
                        drain.set(leaving::drain(service));
                        continue;
                    }
                    Some(()) = OptionFuture::from(idle_end) => return Ok(()),
                    Some(()) = OptionFuture::from(self.session.subscriber().map(Subscriber::changed)) => continue,
                }
            };
            if read_bytes == 0 {
                return Ok(());
            }

            read_at = Instant::now();
            self.share.moved(read_bytes);
            self.has_more = self.input.len() == self.input.capacity();
        }
    }

    /// Executes all complete requests, and sends their replies. Returns the least size of the next request, or None to
    /// close the connection.
    ///
    /// `arguments` is the parser's buffer for the positions of a request's arguments.
    async fn execute_arrived(
        &mut self,
        service: &Service,
        arguments: &mut Vec<Range<usize>>,
    ) -> io::Result<Option<usize>> {
        // Where the next request begins in the input.
        let mut start = 0;
        self.collects_since = Instant::now();
        self.session.update_access();
        if !self.session.is_in_multi() {
            self.unanswered = leaving::Unanswered::default();
        }

        loop {
            if self.session.subscriber().is_some() && !Box::pin(self.write_messages()).await? {
                return Ok(None);
            }

            match request::parse(&self.input[start..], arguments) {
                // An empty line.
                Parsed::Complete(length) if arguments.is_empty() => {
                    start += length;
                    continue;
                }
                // The commands in the pipeline are dropped too, so the client has a reply for each command that has run.
                Parsed::Complete(_) if self.must_end(service) => return Ok(None),
                Parsed::Complete(length) => {
                    let answered_bytes = self.answer_hits(start, length, arguments);
                    if answered_bytes > 0 {
                        start += answered_bytes;
                    } else if self.take_request(service, start..start + length, arguments).await? {
                        start += length;
                    } else {
                        return Ok(None);
                    }
                }

                // The pipeline is sent when no more requests have arrived. Then the same bytes are parsed again.
                Parsed::Incomplete(_) if !self.pipeline.is_empty() => {
                    self.discard_input_before(&mut start);
                    if !self.read_more_for_pipeline()? {
                        self.send_pipeline(service).await?;
                    }
                }
                Parsed::Invalid(_) if !self.pipeline.is_empty() => self.send_pipeline(service).await?,

                // All requests have their replies.
                Parsed::Incomplete(needed_bytes)
                    if needed_bytes <= OWN_BYTES || self.session.is_logged_in() =>
                {
                    self.discard_input_before(&mut start);
                    if self.session.is_interrupted && self.read_more_to_skip()? {
                        continue;
                    }

                    if !self.output.is_empty() && self.ends_with_replies() {
                        return Ok(None);
                    }

                    let bytes_before_flush = self.input.len();
                    if !self.output.is_empty() {
                        self.flush().await?;
                    }
                    if self.input.len() > bytes_before_flush {
                        continue;
                    }

                    arguments.clear();
                    arguments.shrink_to(64);
                    return Ok(Some(needed_bytes));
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

            if self.session.has_quit() || self.unanswered.ends_connection {
                return Ok(None);
            }
            if self.output.len() >= OWN_BYTES {
                // Moving the rest of the input is worth it only if that frees half of the buffer.
                if start > self.input.len() / 2 {
                    self.discard_input_before(&mut start);
                }
                self.flush().await?;
            }
        }
    }

    /// Executes the request at this place of the input, or adds it to the pipeline. False if the connection must end.
    async fn take_request(
        &mut self,
        service: &Service,
        place: Range<usize>,
        arguments: &[Range<usize>],
    ) -> io::Result<bool> {
        let bytes = place.len() + ARGUMENT_BYTES * arguments.len();
        if bytes > OWN_BYTES || !self.share.try_hold(self.bytes_with(self.input.capacity(), bytes)) {
            // The pipeline frees its memory before this request waits for more.
            self.send_pipeline(service).await?;
            if let Err(no_memory) = self.share.hold(self.bytes_with(self.input.capacity(), bytes)).await {
                self.reply(&no_memory.into());
                return Ok(false);
            }
        }

        let is_alone = self.pipeline.is_empty() && place.end == self.input.len();
        let input = &self.input[place];
        let step = Step {
            arguments: arguments.iter().map(|at| Bytes::copy_from_slice(&input[at.clone()])).collect(),
        };

        self.unanswered.add(&step);
        let classified = self.session.classify(&step, is_alone);
        if classified.is_none() {
            self.send_pipeline(service).await?;
        } else if self.pipeline.is_full() {
            self.send_full_pipeline(service).await?;
        }

        if let Some((class, name)) = classified {
            self.pipeline.add(class, service.cache.partition(&name), name, step);
        } else if let Some(wait) = self.wait_of(&step) {
            return Box::pin(self.execute_blocking(service, step, wait)).await;
        } else {
            self.execute_alone(step.arguments).await;
        }

        if self.has_late_replies() {
            self.flush().await?;
        }
        Ok(true)
    }

    async fn execute_alone(&mut self, arguments: Vec<Bytes>) {
        if let Some(reply) = Box::pin(self.session.execute(arguments, &mut self.share)).await {
            self.reply(&reply);
        }
    }

    /// The share that the connection needs with an input buffer and one more request of these sizes.
    fn bytes_with(&self, input_bytes: usize, request_bytes: usize) -> usize {
        let requests = request_bytes + self.pipeline.bytes() + self.session.queued_bytes().unwrap_or(0);
        input_bytes
            + self.sending_bytes
            + REQUEST_COPIES * requests
            + self.output.capacity().saturating_sub(2 * OWN_BYTES)
    }
}

fn slow() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the client is slow, and others wait for its memory")
}
