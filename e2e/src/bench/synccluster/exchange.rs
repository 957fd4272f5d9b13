//! A client of the Redis protocol for pipelines whose replies are known in advance.
//!
//! This program is not optimized, so parsing replies or polling sockets would take longer than the server's work. The
//! client therefore only compares bytes, on a blocking socket.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::super::resp::encode;
use super::super::tls::TOKEN;

pub(super) const OK: &str = "+OK\r\n";
const DEADLINE: Duration = Duration::from_mins(1);
const BUFFER_BYTES: usize = 64 << 10;

/// Commands that are sent at once, and the replies that they must get.
#[derive(Default)]
pub(super) struct Exchange {
    request: String,
    replies: String,
}

pub(super) struct BlockingClient {
    stream: TcpStream,
    buffer: Vec<u8>,
}

impl Exchange {
    pub(super) fn of(words: &[&str], reply: &str) -> Self {
        Self { request: encode(words), replies: reply.to_owned() }
    }

    /// An MSET that gives all keys the same value.
    pub(super) fn mset(keys: &[String], value: &str) -> Self {
        let mut words = vec!["MSET"];
        words.extend(keys.iter().flat_map(|key| [key.as_str(), value]));
        Self::of(&words, OK)
    }

    pub(super) fn get(key: &str, value: &str) -> Self {
        Self::of(&["GET", key], &format!("${}\r\n{value}\r\n", value.len()))
    }

    /// The commands as one MULTI.
    pub(super) fn multi(commands: impl IntoIterator<Item = Self>) -> Self {
        let commands: Vec<_> = commands.into_iter().collect();
        let count = commands.len();
        let Self { request, replies } = Self::pipeline(commands);

        let queued = Self { request, replies: "+QUEUED\r\n".repeat(count) };
        Self::pipeline([
            Self::of(&["MULTI"], OK),
            queued,
            Self::of(&["EXEC"], &format!("*{count}\r\n{replies}")),
        ])
    }

    pub(super) fn pipeline(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut whole = Self::default();
        for part in parts {
            whole.request.push_str(&part.request);
            whole.replies.push_str(&part.replies);
        }
        whole
    }
}

impl BlockingClient {
    /// Connects with the token of the benchmarks.
    pub(super) fn log_in(address: SocketAddr) -> Result<Self> {
        let mut client = Self::open(address)?;
        client.run(&Exchange::of(&["AUTH", TOKEN], OK))?;
        Ok(client)
    }

    fn open(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).with_context(|| format!("connect to {address}"))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        stream.set_write_timeout(Some(DEADLINE))?;
        Ok(Self { stream, buffer: vec![0; BUFFER_BYTES] })
    }

    /// Returns the time until the last reply, in milliseconds.
    pub(super) fn run(&mut self, exchange: &Exchange) -> Result<f64> {
        let began = Instant::now();
        self.send(exchange)?;
        self.receive(exchange)?;
        Ok(began.elapsed().as_secs_f64() * 1e3)
    }

    pub(super) fn send(&mut self, exchange: &Exchange) -> Result<()> {
        self.stream.write_all(exchange.request.as_bytes()).context("send a pipeline")
    }

    /// Compares each part as it arrives, because an error may be shorter than the expected replies.
    pub(super) fn receive(&mut self, exchange: &Exchange) -> Result<()> {
        let mut expected = exchange.replies.as_bytes();
        while !expected.is_empty() {
            let length = self.stream.read(&mut self.buffer).context("read replies")?;
            ensure!(length > 0, "the server closed the connection");

            let received = &self.buffer[..length];
            expected = expected.strip_prefix(received).with_context(|| difference(received, expected))?;
        }
        Ok(())
    }
}

fn difference(received: &[u8], expected: &[u8]) -> String {
    let equal = received.iter().zip(expected).take_while(|(one, other)| one == other).count();
    format!("unexpected reply: {:.200}", String::from_utf8_lossy(&received[equal..]))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn two_gets_answered_with(replies: &str) -> Result<f64> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let mut client = BlockingClient::open(listener.local_addr()?)?;
        let (mut server, _) = listener.accept()?;
        server.write_all(replies.as_bytes())?;
        client.run(&Exchange::pipeline([Exchange::get("a", "one"), Exchange::get("b", "two")]))
    }

    #[test]
    fn only_the_expected_replies_are_accepted() {
        assert!(two_gets_answered_with("$3\r\none\r\n$3\r\ntwo\r\n").is_ok());

        let error = two_gets_answered_with("$3\r\none\r\n-OOM\r\n").unwrap_err();
        assert!(error.to_string().starts_with("unexpected reply: -"), "{error}");
    }
}
