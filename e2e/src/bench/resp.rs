//! A minimal client of the Redis protocol, which only checks that no reply is an error.

use std::fmt::Write as _;
use std::net::SocketAddr;

use anyhow::{Result, bail};

use super::http::Connection;

pub(super) struct Redis(Connection);

impl Redis {
    pub(super) async fn open(address: SocketAddr) -> Result<Self> {
        Connection::open(address).await.map(Self)
    }

    /// Sends all commands at once, and reads their replies. Spaces separate the words of a command.
    pub(super) async fn pipeline(&mut self, commands: &[String]) -> Result<()> {
        let request = commands.join("\r\n") + "\r\n";
        self.0.write(&[request.as_bytes()]).await?;
        self.read_replies(commands.len()).await
    }

    /// Sends one command, which may be longer than a line of a pipeline.
    pub(super) async fn command(&mut self, words: &[&str]) -> Result<()> {
        let mut request = format!("*{}\r\n", words.len());
        for word in words {
            write!(request, "${}\r\n{word}\r\n", word.len())?;
        }
        self.0.write(&[request.as_bytes()]).await?;
        self.read_replies(1).await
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
