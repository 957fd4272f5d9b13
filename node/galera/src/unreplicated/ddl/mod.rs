//! Makes sure that a DDL statement has the same result on all members, or on none.
//!
//! Galera sends a DDL statement as text, with a few settings, and each member runs it. The member with the client's session
//! is the *origin*. The others lack that session, so they could compute other values, or succeed where the origin fails.
//!
//! The *library* (the C files in `server/`) runs inside of each member's MariaDB. At fixed points, it asks that member's
//! *manager*, this program, a [`Question`], and waits for the answer without a time limit. This folder has the answers.
//!
//! # The path of a statement
//!
//! 1. `Propose`, on the origin, before it sends the statement. The manager waits until most members can apply DDL. Then it
//!    refuses the statement, or adds the session's clock and settings: [`proposal`].
//! 2. `Begin`, on the origin, when Galera has ordered the statement and all earlier writes are applied. The manager repeats
//!    the checks that other clients can outdate. The statement is already sent, so a refusal leads to `Failed`.
//! 3. `Apply`, on each other member, before it runs the statement. This can come before or during step 2. The manager waits
//!    for the origin. If the statement has failed there without an effect, this member skips it: [`outcome`].
//! 4. `Confirm`, on the origin, after a success. The client's answer waits until a majority has applied the statement:
//!    [`super::majority`]. Without a majority, the library kills its server, which then needs a full copy.
//! 5. `Failed`, instead of `Confirm`, and on each other member that has failed or skipped the statement. The manager records
//!    whether it can have had an effect: [`outcome`]. Galera's vote on the result waits for this answer.
//!
//! # Other questions
//!
//! These are about statements that Galera does not send as DDL. Each is asked on the member that has the session.
//!
//! | question | asked | the manager |
//! |---|---|---|
//! | `Set` | after `SET` | remembers the values for the session's later DDL: [`settings`] |
//! | `Encloses` | before `SET STATEMENT` | says whether other DDL can run inside of it: [`settings`] |
//! | `Local` | before an `ALTER` that MariaDB does not replicate | refuses it for a routine or a tablespace: [`local`] |
//! | `Dropped` | after a failed `CREATE OR REPLACE TABLE … SELECT` | drops the old table on the others too: [`local`] |
//! | `History` | before `DELETE HISTORY` | refuses it if the others cannot apply it: [`history`] |
//! | `Follow` | before a consumer reads the binary log | skips earlier DDL that only this log has: [`super::consumers`] |
//!
//! A member that is alone in its group allows most statements that it would otherwise refuse. It records that the other
//! members need a full copy of its data when they join.
//!
//! # The other modules
//!
//! [`question`] and [`answer`] have the protocol. [`checks`] and [`imported`] have the reasons for a refusal. They read the
//! statement's binary log events with [`write_set`], its text with [`statement`], and its table with [`definition`] and [`rows`].
//! [`time_zone`] finds the session's time zone, and [`dropped`] logs the tables that a statement drops.
//!
//! The managers also ask each other over HTTP: see `PATH` in [`outcome`], [`rows`] and [`history`].

mod answer;
mod checks;
mod definition;
mod dropped;
pub(super) mod history;
mod imported;
mod local;
pub(crate) mod outcome;
mod proposal;
mod question;
pub(super) mod rows;
pub(crate) mod settings;
mod statement;
mod time_zone;
mod write_set;

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use tokio::io::AsyncReadExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Unreplicated;
use crate::error::chain;
use crate::server::config::SOCKET;
pub(crate) use answer::Answer;
pub(crate) use question::{Client, Question};
use settings::Sessions;

const RETRY_AFTER: Duration = Duration::from_millis(50);
/// In the place of a seqno, for a statement that Galera has not ordered yet.
const NOT_SENT: u64 = 0;

/// Opens the socket on which the library asks its questions. `run` is the folder of the server's own socket.
pub(crate) fn listen(run: &Path) -> io::Result<UnixListener> {
    let path = run.join(format!("{SOCKET}.ask"));
    fs::create_dir_all(run)?;
    if path.try_exists()? {
        fs::remove_file(&path)?;
    }

    UnixListener::bind(path)
}

impl Unreplicated {
    /// Answers each question in a task of its own. Never ends.
    pub(super) async fn answer_library(&self, listener: UnixListener) {
        let mut tasks = JoinSet::new();
        let sessions = Sessions::default();

        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    tasks.spawn(self.clone().answer_connection(stream, sessions.clone()));
                }
                Err(_) => sleep(RETRY_AFTER).await,
            }

            // Frees the tasks that have ended.
            while tasks.try_join_next().is_some() {}
        }
    }

    async fn answer_connection(self, mut stream: UnixStream, sessions: Sessions) -> io::Result<()> {
        let question = Question::read(&mut stream).await?;

        // The library closes the connection if the statement is interrupted. That is possible only during `Propose`.
        let answer = tokio::select! {
            answer = self.answer_question(question, &sessions) => answer,
            _closed = stream.read_u8() => Answer::HangUp,
        };

        answer.write(stream).await
    }

    async fn answer_question(&self, question: Question, sessions: &Sessions) -> Answer {
        match question {
            Question::Propose(proposal) => {
                if !self.has_majority(NOT_SENT).await {
                    return Answer::HangUp;
                }
                let settings = sessions.settings(proposal.client);
                self.review(&proposal, &settings).await.map_or_else(Answer::Refuse, Answer::Send)
            }
            Question::Begin { id, client, events } => {
                let checked = self.begin(id, client, &events, &sessions.settings(client)).await;
                Answer::unless_refused(checked.err())
            }
            Question::Apply(id) => self.error_of_origin(id).await.map_or(Answer::Proceed, Answer::Skip),
            Question::Confirm(id) => {
                self.outcomes.record_end(id, None);
                Answer::proceed_if(self.has_majority(id.seqno).await)
            }
            Question::Failed { id, history, events, error } => {
                let is_recorded = self.record_failure(id, history, &events, error).await;
                self.await_stable_group().await;
                Answer::proceed_if(is_recorded)
            }

            Question::Set { client, text } => {
                self.record_set(sessions, client, &text).await;
                Answer::Proceed
            }
            Question::Encloses { text } if settings::encloses(&text) => Answer::Encloses,
            Question::Encloses { .. } => Answer::Proceed,
            Question::Local { client, text, is_routine } => {
                Answer::unless_refused(self.refuse_local(client, &text, is_routine).await)
            }
            Question::Dropped(table) => Answer::proceed_if(self.drop_everywhere(&table).await),
            Question::History { client, text, table } => {
                Answer::unless_refused(self.refuse_deletion(client, &text, &table).await)
            }
            Question::Follow { position } => self.answer_follow(&position).await,
        }
    }

    async fn record_set(&self, sessions: &Sessions, client: Client, text: &[u8]) {
        let is_cleanup_due = sessions.note_set(client, text);
        if is_cleanup_due && let Err(error) = sessions.forget_ended(&self.sql).await {
            tracing::warn!(error = chain(&error), "cannot list the sessions");
        }
    }

    /// Moves the consumer to its place in this member's binary log.
    async fn answer_follow(&self, position: &str) -> Answer {
        match self.place_consumer(position).await {
            Ok(Some(placed)) => Answer::MoveConsumer(placed.to_string()),
            Ok(None) => Answer::Proceed,
            Err(error) => {
                tracing::warn!(error = chain(&*error), "cannot find a consumer's place in the binary log");
                Answer::HangUp
            }
        }
    }
}
