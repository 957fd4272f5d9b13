//! The sessions on PostgreSQL, or those on the routers. Each has a thread, so that it can wait.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use super::SESSIONS;
use crate::client::{Client, Login, Reply};
use crate::request::Request;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) struct Side {
    sessions: Vec<Session>,
    /// The superuser on each server.
    servers: Vec<Client>,
    canceler: Client,
}

struct Session {
    requests: Sender<Request>,
    answers: Receiver<Answer>,
    process: u32,
    status: char,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    /// Rows, command tags and SQLSTATEs.
    lines: Vec<String>,
    status: char,
}

impl Answer {
    pub(super) fn has_error(&self, code: &str) -> bool {
        self.lines.iter().any(|line| line == code)
    }
}

impl Side {
    /// The sessions use the logins in turn.
    pub(super) fn start(logins: &[&Login], servers: &[Login]) -> Self {
        Self {
            sessions: (0..SESSIONS)
                .map(|number| Session::start(logins[number % logins.len()], number))
                .collect(),
            servers: servers.iter().map(Login::connect).collect(),
            canceler: logins[0].connect(),
        }
    }

    pub(super) fn send(&self, session: usize, request: &Request) {
        self.sessions[session].requests.send(request.clone()).unwrap();
    }

    /// A session that waits too long reports a broken connection.
    pub(super) fn answer(&mut self, session: usize) -> Answer {
        let answer = self.sessions[session].answers.recv().unwrap();
        self.sessions[session].status = answer.status;
        answer
    }

    /// Returns when the session has its answer, or waits for another session.
    pub(super) fn settle(&mut self, session: usize) -> Option<Answer> {
        // A router tries locks with a short timeout first.
        let waits = format!(
            "SELECT FROM pg_locks JOIN pg_stat_activity AS own USING (pid), pg_stat_activity AS holder \
             WHERE own.application_name = 'session{session}' AND NOT granted AND waitstart < now() - interval '20 ms' \
             AND holder.pid = ANY (pg_blocking_pids(own.pid)) AND holder.application_name ^@ 'session'"
        );
        loop {
            if let Ok(answer) = self.sessions[session].answers.recv_timeout(POLL_INTERVAL) {
                self.sessions[session].status = answer.status;
                return Some(answer);
            }
            if self.servers.iter_mut().any(|server| !server.rows(&waits).is_empty()) {
                return None;
            }
        }
    }

    pub(super) fn cancel(&mut self, session: usize) {
        let sql = format!("SELECT pg_cancel_backend({})", self.sessions[session].process);
        assert_eq!(self.canceler.rows(&sql)[0][0].text(), "t");
    }

    pub(super) fn has_failed(&self, session: usize) -> bool {
        self.sessions[session].status == 'E'
    }
}

impl Session {
    fn start(login: &Login, number: usize) -> Self {
        let mut client = login.connect();
        client.rows(&format!("SET application_name = session{number}"));
        let ((requests, received), (sent, answers)) = (channel::<Request>(), channel());
        let session = Self { requests, answers, process: client.process, status: client.status };

        std::thread::spawn(move || {
            for request in received {
                let lines = client.send(&request).into_iter().filter_map(line).collect();
                sent.send(Answer { lines, status: client.status }).ok();
            }
        });
        session
    }
}

fn line(reply: Reply) -> Option<String> {
    match reply {
        Reply::Row(row) => Some(format!("{row:?}")),
        Reply::Complete(text) | Reply::Broken(text) => Some(text),
        Reply::Error(report) => Some(report.code),
        _ => None,
    }
}
