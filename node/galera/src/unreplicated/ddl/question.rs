//! The protocol between the library and its manager. `ask` in `server/provider.c` is the other side.
//!
//! Each question has its own connection to a Unix socket. Numbers are little-endian.
//!
//! | bytes | field |
//! |---|---|
//! | 1 | the kind of question |
//! | 1 | the number of parts |
//! | 16 | the UUID of the cluster's history |
//! | 8 | the statement's seqno |
//! | 16 | the UUID of the origin's server |
//! | 8 + n | each part, after its length |
//!
//! The UUIDs and the seqno are zero unless the question has a [`StatementId`].
//!
//! The [answer](super::Answer) also follows its length, in 8 bytes. There is none if the manager hangs up or cannot be
//! reached:
//!
//! | question | without an answer, the library |
//! |---|---|
//! | `Propose` | does not send the statement, which fails |
//! | `Begin`, `Apply`, `Local`, `History` | lets the statement run |
//! | `Confirm`, `Dropped` | kills its server, which then needs a full copy |
//! | `Failed` | logs an error, and lets Galera vote |
//! | `Set` | continues as after an answer |
//! | `Encloses` | assumes "yes" |
//! | `Follow` | closes the consumer's connection |

use std::io;

use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use uuid::Uuid;

use super::outcome::StatementId;
use super::proposal::Proposal;
use super::rows::Table;

// The kinds of questions, as `server/library.h` numbers them.
const PROPOSE: u8 = 0;
const APPLY: u8 = 1;
const FAILED: u8 = 2;
const CONFIRM: u8 = 3;
const BEGIN: u8 = 4;
const SET: u8 = 5;
const LOCAL: u8 = 6;
const DROPPED: u8 = 7;
const ENCLOSES: u8 = 8;
const HISTORY: u8 = 9;
const FOLLOW: u8 = 10;

/// The [parent module](super) says when each is asked. `text` is a statement as the client wrote it, and `events` is what
/// Galera sends: see [`super::write_set`]. The field `history` is the cluster's UUID. It is unrelated to `History`.
pub(crate) enum Question {
    Propose(Proposal),
    Begin { id: StatementId, client: Client, events: Vec<u8> },
    Apply(StatementId),
    Failed { id: StatementId, history: Uuid, events: Vec<u8>, error: Vec<u8> },
    Confirm(StatementId),
    Set { client: Client, text: Vec<u8> },
    Encloses { text: Vec<u8> },
    Local { client: Client, text: Vec<u8>, is_routine: bool },
    Dropped(Table),
    History { client: Client, text: Vec<u8>, table: Table },
    Follow { position: String },
}

/// The session that a question is about.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    /// The server's connection ID.
    pub(crate) id: u64,
    /// The library has asked [`Question::Set`] for this session since its last reset.
    pub(super) has_settings: bool,
    /// [`Question::Encloses`] has got "yes", or no answer, during the session's current request.
    pub(super) is_enclosed: bool,
    /// The session may name any account as the definer of stored code. So it is as powerful as the superuser.
    pub(super) names_definers: bool,
}

impl Question {
    pub(crate) async fn read(stream: &mut UnixStream) -> io::Result<Self> {
        let kind = stream.read_u8().await?;
        let part_count = stream.read_u8().await?;
        let history = read_uuid(stream).await?;
        let seqno = stream.read_u64_le().await?;
        let origin = read_uuid(stream).await?;

        let mut parts = Vec::new();
        for _ in 0..part_count {
            parts.push(read_part(stream).await?);
        }

        Self::parse(kind, history, StatementId { origin, seqno }, &parts)
    }

    fn parse(kind: u8, history: Uuid, id: StatementId, parts: &[Vec<u8>]) -> io::Result<Self> {
        let question = match (kind, parts) {
            (PROPOSE, [client, events, text, start_us, local_times]) => {
                Self::Propose(Proposal::new(Client::parse(client)?, events, text, start_us, local_times))
            }
            (BEGIN, [client, events]) => {
                Self::Begin { id, client: Client::parse(client)?, events: events.clone() }
            }
            (APPLY, []) => Self::Apply(id),
            (FAILED, [events, error]) => {
                Self::Failed { id, history, events: events.clone(), error: error.clone() }
            }
            (CONFIRM, []) => Self::Confirm(id),
            (SET, [client, text]) => Self::Set { client: Client::parse(client)?, text: text.clone() },
            (ENCLOSES, [text]) => Self::Encloses { text: text.clone() },
            (LOCAL, [client, text, is_routine]) => Self::Local {
                client: Client::parse(client)?,
                text: text.clone(),
                is_routine: is_routine.first() == Some(&u8::from(true)),
            },
            (DROPPED, [database, name]) => Self::Dropped(parse_table(database, name)?),
            (HISTORY, [client, text, database, name]) => Self::History {
                client: Client::parse(client)?,
                text: text.clone(),
                table: parse_table(database, name)?,
            },
            (FOLLOW, [position]) => Self::Follow { position: String::from_utf8_lossy(position).into() },
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };
        Ok(question)
    }
}

impl Client {
    /// Reads the struct `Client` of `server/library.h`.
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

async fn read_uuid(stream: &mut UnixStream) -> io::Result<Uuid> {
    stream.read_u128().await.map(Uuid::from_u128)
}

async fn read_part(stream: &mut UnixStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u64_le().await?;

    let mut part = Vec::new();
    stream.take(length).read_to_end(&mut part).await?;
    if part.len() as u64 != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(part)
}

fn parse_table(database: &[u8], name: &[u8]) -> io::Result<Table> {
    let text = |part: &[u8]| String::from_utf8(part.to_vec()).map_err(io::Error::other);
    Ok(Table { database: text(database)?, name: text(name)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_library_gives_the_questions_the_same_numbers() {
        let header = include_str!("../../server/library.h");
        let (before, _) = header.split_once(" } Question;").unwrap();
        let (_, list) = before.rsplit_once("{ ").unwrap();
        let in_library: Vec<(u8, &str)> = (0..).zip(list.split(", ")).collect();

        let in_manager = [
            (PROPOSE, "PROPOSE"),
            (APPLY, "APPLY"),
            (FAILED, "FAILED"),
            (CONFIRM, "CONFIRM"),
            (BEGIN, "BEGIN"),
            (SET, "SET"),
            (LOCAL, "LOCAL"),
            (DROPPED, "DROPPED"),
            (ENCLOSES, "ENCLOSES"),
            (HISTORY, "HISTORY"),
            (FOLLOW, "FOLLOW"),
        ];
        assert_eq!(in_library, in_manager);
    }
}
