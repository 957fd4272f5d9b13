//! A blocking connection to the Redis port. A command is a line of words. Of a reply it returns the last line, and of an
//! array the last line of each item.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;

use quartet_test_support::{Cluster, MEMBERS, WAIT_TIMEOUT};

pub(super) struct Client(BufReader<TcpStream>);

impl Client {
    pub(super) fn new(cluster: &Cluster, member: usize) -> Self {
        Self::connect(cluster.redis[member % MEMBERS]).unwrap()
    }

    pub(super) fn connect(port: u16) -> io::Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(2 * WAIT_TIMEOUT))?;
        Ok(Self(BufReader::new(stream)))
    }

    pub(super) fn ask(&mut self, line: &str) -> String {
        self.try_ask(line).unwrap().remove(0)
    }

    pub(super) fn try_ask(&mut self, line: &str) -> io::Result<Vec<String>> {
        self.try_command(&words(line))
    }

    /// For arguments with spaces, which a line cannot have.
    pub(super) fn try_command(&mut self, words: &[&str]) -> io::Result<Vec<String>> {
        self.0.get_mut().write_all(encode(words).as_bytes())?;
        self.read()
    }

    /// Sends the lines as one pipeline, and returns their replies.
    pub(super) fn send(&mut self, lines: &[String]) -> Vec<String> {
        self.write(lines).unwrap();
        lines.iter().flat_map(|_| self.read().unwrap()).collect()
    }

    /// The replies of `EXEC`.
    pub(super) fn multi(&mut self, lines: &[String]) -> Vec<String> {
        self.try_multi(lines).unwrap()
    }

    /// Repeats a transaction that an election has refused.
    pub(super) fn multi_until_run(&mut self, lines: &[String]) -> Vec<String> {
        let attempts = (0..20).map(|_| self.multi(lines));
        attempts.into_iter().find(|replies| !replies[0].starts_with("-TRYAGAIN")).unwrap()
    }

    pub(super) fn try_multi(&mut self, lines: &[String]) -> io::Result<Vec<String>> {
        self.write(&[&["MULTI".to_owned()], lines, &["EXEC".to_owned()]].concat())?;
        for _ in 0..=lines.len() {
            self.read()?;
        }
        self.read()
    }

    pub(super) fn write(&mut self, lines: &[String]) -> io::Result<()> {
        let request: String = lines.iter().map(|line| encode(&words(line))).collect();
        self.0.get_mut().write_all(request.as_bytes())
    }

    /// The next reply.
    pub(super) fn read(&mut self) -> io::Result<Vec<String>> {
        let line = self.line()?;
        match line.split_at(1) {
            ("*", count) if count != "-1" => {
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

fn words(line: &str) -> Vec<&str> {
    line.split(' ').filter(|word| !word.is_empty()).collect()
}

fn encode(words: &[&str]) -> String {
    let items: Vec<_> = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{}", words.len(), items.concat())
}
