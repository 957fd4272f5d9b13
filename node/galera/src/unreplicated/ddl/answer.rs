//! What the manager answers to a [`Question`](super::Question), and how the library receives it.

use std::io;

use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;

pub(crate) enum Answer {
    /// The library continues as it has planned.
    Proceed,
    /// The statement fails with this message for the client.
    Refuse(String),
    /// To `Propose`: the other members get these events.
    Send(Vec<u8>),
    /// To `Apply`: this member skips the statement, and votes with this error of its origin.
    Skip(Vec<u8>),
    /// To `Encloses`: other DDL can run inside of the statement.
    Encloses,
    /// To `Follow`: the consumer starts at this position instead of its own.
    MoveConsumer(String),
    /// The connection closes without an answer. [`super::question`] says what the library does then.
    HangUp,
}

impl Answer {
    pub(super) fn proceed_if(is_done: bool) -> Self {
        if is_done { Self::Proceed } else { Self::HangUp }
    }

    pub(super) fn unless_refused(refusal: Option<impl Into<String>>) -> Self {
        refusal.map_or(Self::Proceed, |message| Self::Refuse(message.into()))
    }

    pub(crate) async fn write(self, mut stream: UnixStream) -> io::Result<()> {
        let bytes = match self {
            Self::Proceed => Vec::new(),
            // The last byte tells these two apart, and makes the message a C string.
            Self::Refuse(message) => [message.as_bytes(), &[0]].concat(),
            Self::Send(events) => [events.as_slice(), &[1]].concat(),
            Self::Skip(error) => error,
            Self::Encloses => vec![1],
            Self::MoveConsumer(position) => {
                format!("SET @slave_connect_state = _binary'{position}'").into_bytes()
            }
            Self::HangUp => return Ok(()),
        };

        stream.write_u64_le(bytes.len() as u64).await?;
        stream.write_all(&bytes).await
    }
}
