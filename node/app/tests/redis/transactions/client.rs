//! A connection that sends lines, and a cluster whose room for durable keys is full.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;

use quartet_client::partition_of;
use quartet_test_support::{Cluster, MEMBERS, WAIT_TIMEOUT};

/// Above the size of a lock, so that it gets no reserve.
pub(super) const FILLER_BYTES: usize = 3000;

pub(super) struct Client(BufReader<TcpStream>);

impl Client {
    pub(super) fn new(cluster: &Cluster, member: usize) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", cluster.redis[member % MEMBERS])).unwrap();
        stream.set_read_timeout(Some(2 * WAIT_TIMEOUT)).unwrap();
        Self(BufReader::new(stream))
    }

    /// The last line of the reply.
    pub(super) fn ask(&mut self, line: &str) -> String {
        self.try_ask(line).unwrap().remove(0)
    }

    /// The last line of each reply of `EXEC`.
    pub(super) fn multi(&mut self, lines: &[String]) -> Vec<String> {
        self.try_multi(lines).unwrap()
    }

    /// Repeats a transaction that an election has refused.
    pub(super) fn multi_until_run(&mut self, lines: &[String]) -> Vec<String> {
        let attempts = (0..20).map(|_| self.multi(lines));
        attempts.into_iter().find(|replies| !replies[0].starts_with("-TRYAGAIN")).unwrap()
    }

    pub(super) fn try_ask(&mut self, line: &str) -> io::Result<Vec<String>> {
        self.0.get_mut().write_all(format!("{line}\n").as_bytes())?;
        self.read()
    }

    /// For arguments with spaces or quotes, which a line cannot have.
    pub(super) fn try_command(&mut self, words: &[&str]) -> io::Result<Vec<String>> {
        let mut request = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            write!(request, "${}\r\n{word}\r\n", word.len())?;
        }
        self.0.get_mut().write_all(&request)?;
        self.read()
    }

    pub(super) fn try_multi(&mut self, lines: &[String]) -> io::Result<Vec<String>> {
        self.0.get_mut().write_all(format!("MULTI\n{}\nEXEC\n", lines.join("\n")).as_bytes())?;
        for _ in 0..=lines.len() {
            self.read()?;
        }
        self.read()
    }

    /// Writes durable keys until each partition refuses one. Returns the keys of each partition.
    pub(super) fn fill_room(&mut self, partitions: u16) -> Vec<Vec<String>> {
        let value = "0".repeat(FILLER_BYTES);
        let mut fill = |partition| {
            let mut written = Vec::new();
            for key in keys_in("key:filler", partition, partitions) {
                match self.ask(&format!("SET {key} {value}")).as_str() {
                    "+OK" => written.push(key),
                    reply if reply.starts_with("-OOM") => break,
                    reply => println!("while filling the room: {reply}"),
                }
            }
            written
        };
        (0..partitions).map(&mut fill).collect()
    }

    fn read(&mut self) -> io::Result<Vec<String>> {
        let line = self.line()?;
        match line.split_at(1) {
            ("*", count) => {
                let items = (0..count.parse::<usize>().unwrap()).map(|_| self.read());
                Ok(items.collect::<io::Result<Vec<_>>>()?.concat())
            }
            ("$", length) if length != "-1" => Ok(vec![self.line()?]),
            _ => Ok(vec![line]),
        }
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        Ok(line.strip_suffix("\r\n").ok_or(io::ErrorKind::UnexpectedEof)?.to_owned())
    }
}

/// Names of one length.
pub(super) fn keys_in(prefix: &str, partition: u16, partitions: u16) -> impl Iterator<Item = String> {
    let keys = (0..100_000).map(move |number| format!("{prefix}{number:05}"));
    keys.filter(move |key| partition_of(key, partitions) == partition)
}

/// The keys `key:*` are durable.
pub(super) async fn small_cluster(partitions: u16) -> Cluster {
    let partitions = partitions.to_string();
    Cluster::start(&[
        "sync",
        "--partitions",
        &partitions,
        "--cache-max-bytes",
        "1Mi",
        "--durable-keys",
        "key:*",
    ])
    .await
}
