//! DDL has the same result on all members, or none.
//!
//! Galera sends the text of a statement, and each member runs it. The member with the client's session is the *origin*.
//! At these points, the library asks its manager and waits for the answer:
//!
//! | question | on | the manager |
//! |---|---|---|
//! | `Propose` | the origin, before it sends | adds what the others need from the session, or refuses: [`proposal`] |
//! | `Begin` | the origin, when the statement is next | repeats the checks that other clients can outdate: [`proposal`] |
//! | `Apply` | the others, before they run it | waits a moment for the origin, whose failure they adopt: [`outcome`] |
//! | `Failed` | any member, before it votes | records whether the statement can have had an effect: [`outcome`] |
//! | `Confirm` | the origin, after a success | waits for a majority: [`super::majority`] |
//! | `Set` | a session's member, after `SET` | remembers the values for the session's DDL: [`settings`] |
//! | `Local` | the origin, before an `ALTER` that is not sent | refuses it: [`local`] |
//! | `Dropped` | the origin, after a failure has cost a table | drops it on the others: [`local`] |
//! | `Encloses` | a session's member, before `SET STATEMENT` | says whether it can run DDL inside: [`settings`] |
//! | `History` | the origin, before `DELETE HISTORY` | refuses it if the others cannot apply it: [`history`] |
//! | `Follow` | any member, before a consumer reads its log | skips earlier DDL that only this member has logged: [`super::consumers`] |
//!
//! Each question has its own connection. It consists of a byte for its kind, a byte for the number of its parts, Galera's
//! position, and the parts. Each part and the answer follow their length. Numbers have 8 bytes, the lowest first.

mod definition;
mod harm;
pub(super) mod history;
mod local;
pub(crate) mod outcome;
pub(crate) mod proposal;
pub(super) mod rows;
pub(crate) mod settings;
mod statement;
mod time_zone;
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
use crate::error::chain;
use crate::server::config::SOCKET;
use outcome::StatementId;
use proposal::Proposal;
use rows::Table;
use settings::Sessions;

const RETRY_AFTER: Duration = Duration::from_millis(50);

pub(crate) enum Question {
    Propose(Proposal),
    Apply(StatementId),
    Failed { id: StatementId, history: Uuid, events: Vec<u8>, error: Vec<u8> },
    Confirm(StatementId),
    Begin { id: StatementId, client: Client, events: Vec<u8> },
    Set { client: Client, text: Vec<u8> },
    Local { client: Client, text: Vec<u8>, is_routine: bool },
    Dropped(Table),
    Encloses { text: Vec<u8> },
    History { client: Client, text: Vec<u8>, table: Table },
    Follow { position: String },
}

/// The session that a question is about.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    pub(crate) id: u64,
    /// It has asked [`Question::Set`] since its last reset.
    has_settings: bool,
    /// Its current command has got "yes" to [`Question::Encloses`].
    is_enclosed: bool,
    /// It may create code for any account, so it is as powerful as the superuser.
    names_definers: bool,
}

impl Client {
    fn parse(part: &[u8]) -> io::Result<Self> {
        let Some((id, &[has_settings, is_enclosed, names_definers])) = part.split_first_chunk() else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        Ok(Self {
            id: u64::from_le_bytes(*id),
            has_settings: has_settings != 0,
            is_enclosed: is_enclosed != 0,
            names_definers: names_definers != 0,
        })
    }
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
            (0, [client, events, text, start, times]) => {
                Ok(Self::Propose(Proposal::new(Client::parse(client)?, events, text, start, times)))
            }
            (1, []) => Ok(Self::Apply(id)),
            (2, [events, error]) => {
                Ok(Self::Failed { id, history, events: events.clone(), error: error.clone() })
            }
            (3, []) => Ok(Self::Confirm(id)),
            (4, [client, events]) => {
                Ok(Self::Begin { id, client: Client::parse(client)?, events: events.clone() })
            }
            (5, [client, text]) => Ok(Self::Set { client: Client::parse(client)?, text: text.clone() }),
            (6, [client, text, kind]) => Ok(Self::Local {
                client: Client::parse(client)?,
                text: text.clone(),
                is_routine: kind.first() == Some(&1),
            }),
            (7, [database, name]) => Ok(Self::Dropped(parse_table(database, name)?)),
            (8, [text]) => Ok(Self::Encloses { text: text.clone() }),
            (9, [client, text, database, name]) => Ok(Self::History {
                client: Client::parse(client)?,
                text: text.clone(),
                table: parse_table(database, name)?,
            }),
            (10, [position]) => Ok(Self::Follow { position: String::from_utf8_lossy(position).into() }),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

fn parse_table(database: &[u8], name: &[u8]) -> io::Result<Table> {
    let text = |part: &[u8]| String::from_utf8(part.to_vec()).map_err(io::Error::other);
    Ok(Table { database: text(database)?, name: text(name)? })
}

pub(crate) async fn write_answer(stream: &mut UnixStream, answer: &[u8]) -> io::Result<()> {
    stream.write_u64_le(answer.len() as u64).await?;
    stream.write_all(answer).await
}

/// The answer to a question that can refuse its statement: nothing, or the error message for the client.
pub(crate) fn encode_refusal(refusal: Option<&str>) -> Vec<u8> {
    refusal.map(|message| format!("{message}\0").into_bytes()).unwrap_or_default()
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
        let sessions = Sessions::default();
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    drop(answers.spawn(self.clone().answer_connection(stream, sessions.clone())));
                }
                Err(_) => sleep(RETRY_AFTER).await,
            }
            while answers.try_join_next().is_some() {}
        }
    }

    async fn answer_connection(self, mut stream: UnixStream, sessions: Sessions) -> io::Result<()> {
        let question = Question::read(&mut stream).await?;
        let answer = tokio::select! {
            answer = self.answer_question(question, &sessions) => answer,
            _closed = stream.read_u8() => None,
        };
        match answer {
            Some(answer) => write_answer(&mut stream, &answer).await,
            None => Ok(()),
        }
    }

    /// None closes the connection, which means "no".
    async fn answer_question(&self, question: Question, sessions: &Sessions) -> Option<Vec<u8>> {
        match question {
            Question::Propose(proposal) => {
                self.has_majority(0).await.then_some(())?;
                Some(proposal::encode(self.review(&proposal, &sessions.settings(proposal.client)).await))
            }
            Question::Begin { id, client, events } => {
                let checked = self.begin(id, client, &events, &sessions.settings(client)).await;
                Some(encode_refusal(checked.err().as_deref()))
            }
            Question::Set { client, text } => {
                if sessions.note_set(client, &text)
                    && let Err(error) = sessions.forget_ended(&self.sql).await
                {
                    tracing::warn!(error = chain(&error), "cannot list the sessions");
                }
                Some(Vec::new())
            }
            Question::Local { client, text, is_routine } => {
                Some(encode_refusal(self.refuse_local(client, &text, is_routine).await))
            }
            Question::Dropped(table) => self.drop_everywhere(&table).await.then(Vec::new),
            Question::Encloses { text } => Some(if settings::encloses(&text) { vec![1] } else { Vec::new() }),
            Question::History { client, text, table } => {
                Some(encode_refusal(self.refuse_deletion(client, &text, &table).await.as_deref()))
            }
            Question::Follow { position } => match self.place_consumer(&position).await {
                Ok(Some(placed)) => {
                    Some(format!("SET @slave_connect_state = _binary'{placed}'").into_bytes())
                }
                Ok(None) => Some(Vec::new()),
                Err(error) => {
                    tracing::warn!(
                        error = chain(&*error),
                        "cannot find a consumer's place in the binary log"
                    );
                    None
                }
            },
            Question::Apply(id) => Some(self.error_of_origin(id).await.unwrap_or_default()),
            Question::Failed { id, history, events, error } => {
                let is_recorded = self.note_failure(id, history, &events, error).await;
                self.await_stable_group().await;
                is_recorded.then(Vec::new)
            }
            Question::Confirm(id) => {
                self.outcomes.note(id, None);
                self.has_majority(id.seqno).await.then(Vec::new)
            }
        }
    }
}
