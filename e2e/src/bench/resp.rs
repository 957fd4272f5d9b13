//! A minimal client of the Redis protocol, which fails if a reply is an error.

use std::net::SocketAddr;

use anyhow::{Context, Result, bail};

use super::http::Connection;

pub(super) struct Redis(Connection);

impl Redis {
    pub(super) async fn open(address: SocketAddr) -> Result<Self> {
        Connection::open(address).await.map(Self)
    }

    /// Connects with the token of the benchmarks.
    pub(super) async fn log_in(address: SocketAddr) -> Result<Self> {
        let mut client = Self::open(address).await?;
        client.command(&["AUTH", super::tls::TOKEN]).await?;
        Ok(client)
    }

    /// Sends all commands at once, and reads their replies. Spaces separate the words of a command.
    pub(super) async fn pipeline(&mut self, commands: &[String]) -> Result<()> {
        let request = commands.join("\r\n") + "\r\n";
        self.0.write(&[request.as_bytes()]).await?;
        self.read_replies(commands.len()).await
    }

    /// Sends one command, which may be longer than a line of a pipeline.
    pub(super) async fn command(&mut self, words: &[&str]) -> Result<()> {
        self.0.write(&[encode(words).as_bytes()]).await?;
        self.read_replies(1).await
    }

    /// Sends one command, and returns the string that is its reply.
    pub(super) async fn text(&mut self, words: &[&str]) -> Result<String> {
        self.0.write(&[encode(words).as_bytes()]).await?;
        let line = self.0.line().await?;
        let length: usize =
            line.strip_prefix('$').with_context(|| format!("the reply is {line}"))?.parse()?;

        let text = String::from_utf8(self.0.read(length).await?)?;
        self.0.line().await?;
        Ok(text)
    }

    /// Sends BRPOP, and returns whether it got an element before the timeout.
    pub(super) async fn blocking_pop(&mut self, list: &str, seconds: &str) -> Result<bool> {
        self.0.write(&[encode(&["BRPOP", list, seconds]).as_bytes()]).await?;
        match &self.0.line().await?[..] {
            "*-1" => Ok(false),
            "*2" => self.read_replies(2).await.map(|()| true),
            line => bail!("the reply is {line}"),
        }
    }

    async fn read_replies(&mut self, mut unread: usize) -> Result<()> {
        while unread > 0 {
            let line = self.0.line().await?;
            match line.split_at_checked(1) {
                Some(("+" | ":", _) | ("$" | "*", "-1")) => {}
                Some(("$", length)) => drop(self.0.read(length.parse::<usize>()? + "\r\n".len()).await?),
                Some(("*", count)) => unread += count.parse::<usize>()?,
                _ => bail!("the reply is {line}"),
            }
            unread -= 1;
        }
        Ok(())
    }
}

/// A command as client libraries send it.
pub(super) fn encode(words: &[&str]) -> String {
    let mut request = format!("*{}\r\n", words.len());
    for word in words {
        request.extend(["$", word.len().to_string().as_str(), "\r\n", *word, "\r\n"]);
    }
    request
}
