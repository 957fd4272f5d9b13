//! LISTEN and UNLISTEN. They take effect when their transaction commits, and need no connection of the session.

use std::collections::HashMap;
use std::sync::Arc;

use pg_query::NodeEnum;
use quartet_pgwire::{Frame, SqlError, SqlState};
use quartet_plan::Statement;

use super::{Kind, Transaction};
use crate::background::notifications::{Inbox, Subscription};
use crate::shards::connection::Result;

const CHANNELS_MAX: usize = 10_000;

#[derive(Default)]
pub(crate) struct Listening {
    channels: HashMap<String, Arc<Subscription>>,
    /// The changes of the open transaction, each with the session's counter.
    changes: Vec<(u64, Change)>,
    inbox: Option<Arc<Inbox>>,
}

enum Change {
    /// It is subscribed already, so that it gets the notifications of its own transaction.
    Listen(String, Arc<Subscription>),
    /// All channels, if the name is empty.
    Unlisten(String),
}

impl Listening {
    /// Waits for notifications. Only outside of a transaction.
    pub(crate) async fn next(&self) -> Result<Vec<Frame>, SqlError> {
        let Some(inbox) = &self.inbox else { return std::future::pending().await };
        let waiting = inbox.take().await?.into_iter();
        Ok(waiting
            .filter(|(channel, _)| self.channels.contains_key(channel))
            .map(|(_, frame)| frame)
            .collect())
    }

    pub(super) fn end_transaction(&mut self, committed: bool) {
        for (_, change) in std::mem::take(&mut self.changes).into_iter().filter(|_| committed) {
            match change {
                Change::Listen(channel, subscription) => drop(self.channels.insert(channel, subscription)),
                Change::Unlisten(name) => {
                    self.channels.retain(|channel, _| !name.is_empty() && *channel != name);
                }
            }
        }
        self.inbox.take_if(|_| self.channels.is_empty());
    }

    pub(super) fn roll_back_to(&mut self, savepoint: u64) {
        self.changes.retain(|(number, _)| *number < savepoint);
    }

    fn subscription(&self, name: &str) -> Option<Arc<Subscription>> {
        let uncommitted = self.changes.iter().find_map(|(_, change)| match change {
            Change::Listen(channel, subscription) if channel == name => Some(subscription),
            _ => None,
        });
        self.channels.get(name).or(uncommitted).cloned()
    }
}

impl Transaction {
    pub(crate) async fn listen(&mut self, statement: &Statement) -> Result<String> {
        self.begin(Kind::Statement);
        if self.listening.channels.len() + self.listening.changes.len() >= CHANNELS_MAX
            && matches!(statement.node, NodeEnum::ListenStmt(_))
        {
            let why = format!("a session can listen on at most {CHANNELS_MAX} channels");
            return Err(SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, why).into());
        }

        let (change, tag) = match &statement.node {
            NodeEnum::ListenStmt(listen) => {
                let channel = &listen.conditionname;
                let source = (self.context.database.clone(), self.context.direct);
                let subscription = match self.listening.subscription(channel) {
                    Some(known) => known,
                    None => {
                        self.context
                            .router
                            .notifications
                            .subscribe(source, channel, self.listening.inbox.get_or_insert_default())
                            .await?
                    }
                };
                (Change::Listen(channel.clone(), subscription), "LISTEN")
            }
            NodeEnum::UnlistenStmt(unlisten) => {
                (Change::Unlisten(unlisten.conditionname.clone()), "UNLISTEN")
            }
            _ => return Ok(String::new()),
        };

        self.listening.changes.push((self.counter, change));
        Ok(tag.into())
    }
}
