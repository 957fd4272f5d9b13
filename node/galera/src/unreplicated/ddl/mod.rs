//! DDL has the same result on all members, or none.
//!
//! Galera sends the text of a statement, and each member runs it. The member with the client's session is the *origin*.
//! At four points, `provider.c` asks its manager and waits for the answer:
//!
//! | question | on | the manager |
//! |---|---|---|
//! | `Propose` | the origin, before it sends | adds what the others need from the session, or refuses: [`proposal`] |
//! | `Apply` | the others, before they run it | waits a moment for the origin, whose failure they adopt: [`outcome`] |
//! | `Failed` | any member, before it votes | records whether the statement can have had an effect: [`outcome`] |
//! | `Confirm` | the origin, after a success | waits for a majority: [`super::majority`] |
//!
//! Each question has its own connection. It consists of a byte for its kind, a byte for the number of its parts, Galera's
//! position, and the parts. Each part and the answer follow their length. Numbers have 8 bytes, the lowest first.

mod harm;
pub(crate) mod outcome;
pub(crate) mod proposal;
pub(super) mod rows;
mod statement;
mod time_zone;
pub(crate) mod tokens;
mod write_set;

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::sleep;
use uuid::Uuid;

use super::Unreplicated;
use crate::server::config::SOCKET;
use outcome::StatementId;
use proposal::Proposal;

const RETRY_AFTER: Duration = Duration::from_millis(50);

pub(crate) enum Question {
    Propose(Proposal),
    Apply(StatementId),
    Failed { id: StatementId, history: Uuid, events: Vec<u8>, error: Vec<u8> },
    Confirm(StatementId),
}

impl Question {
    pub(crate) async fn read(stream: &mut UnixStream) -> io::Result<Self> {
        let kind = stream.read_u8().await?;
        let count = stream.read_u8().await?;
        let history = Uuid::from_u128(stream.read_u128().await?);
        let seqno = stream.read_u64_le().await?;
        let id = StatementId { seqno, origin: Uuid::from_u128(stream.read_u128().await?) };

        let mut parts = Vec::new();
        for _ in 0..count {
            let length = stream.read_u64_le().await?;
            let mut part = Vec::new();
            if (&mut *stream).take(length).read_to_end(&mut part).await? as u64 != length {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            parts.push(part);
        }

        match (kind, parts.as_slice()) {
            (0, [events, text, start, times]) => Ok(Self::Propose(Proposal::new(events, text, start, times))),
            (1, []) => Ok(Self::Apply(id)),
            (2, [events, error]) => {
                Ok(Self::Failed { id, history, events: events.clone(), error: error.clone() })
            }
            (3, []) => Ok(Self::Confirm(id)),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

pub(crate) async fn write_answer(stream: &mut UnixStream, answer: &[u8]) -> io::Result<()> {
    stream.write_u64_le(answer.len() as u64).await?;
    stream.write_all(answer).await
}

pub(crate) fn listen(run: &Path) -> io::Result<UnixListener> {
    let path = run.join(format!("{SOCKET}.ask"));
    fs::create_dir_all(run)?;
    if path.try_exists()? {
        fs::remove_file(&path)?;
    }
    UnixListener::bind(path)
}

impl Unreplicated {
    pub(super) async fn answer_library(&self, listener: UnixListener) {
        let mut answers = JoinSet::new();
        loop {
            match listener.accept().await {
                Ok((stream, _)) => drop(answers.spawn(self.clone().answer_connection(stream))),
                Err(_) => sleep(RETRY_AFTER).await,
            }
            while answers.try_join_next().is_some() {}
        }
    }

    async fn answer_connection(self, mut stream: UnixStream) -> io::Result<()> {
        let question = Question::read(&mut stream).await?;
        let answer = tokio::select! {
            answer = self.answer_question(question) => answer,
            _closed = stream.read_u8() => None,
        };
        match answer {
            Some(answer) => write_answer(&mut stream, &answer).await,
            None => Ok(()),
        }
    }

    /// None closes the connection, which means "no".
    async fn answer_question(&self, question: Question) -> Option<Vec<u8>> {
        match question {
            Question::Propose(proposal) => {
                self.has_majority(0).await.then_some(())?;
                Some(proposal::encode(self.review(&proposal).await))
            }
            Question::Apply(id) => Some(self.error_of_origin(id).await.unwrap_or_default()),
            Question::Failed { id, history, events, error } => {
                self.note_failure(id, history, &events, error).await.then(Vec::new)
            }
            Question::Confirm(id) => {
                self.outcomes.note(id, None);
                self.has_majority(id.seqno).await.then(Vec::new)
            }
        }
    }
}
