//! Replaces the engine of a running member, for a reset or a recovery.

use std::collections::BTreeMap;

use tokio::sync::mpsc;

use super::{Input, Loop, Member, STOPPED};
use crate::StateMachine;
use crate::runtime::{INPUTS_MAX, new_identity};
use crate::store::Identity;
use crate::wire::Failure;

impl<S: StateMachine> Loop<S> {
    pub(super) async fn reset(&mut self, incarnation: u128) -> Result<(), String> {
        let current = self.driver.identity.borrow().id;
        if current.incarnation != incarnation {
            return Err(format!("this member is {current}, not the incarnation to reset"));
        }
        tracing::warn!("resetting member {current}: its data is deleted and it becomes an empty member");
        self.restart(Some(new_identity(self.driver.settings.ordinal))).await
    }

    /// Starts a new engine from the disk. With an `identity`, as that empty member.
    pub(super) async fn restart(&mut self, identity: Option<Identity>) -> Result<(), String> {
        self.member = Member::Blocked { damage: "the member is restarting".to_owned() };
        self.driver.peers.clear();
        for (_, answer) in std::mem::take(&mut self.requests) {
            let _ = answer.send(Err(Failure::Unknown));
        }
        self.commands.clear();
        self.identities.clear();
        self.unsent.clear();
        self.reads = mpsc::unbounded_channel();
        let opened = self.driver.queue.reset(identity.clone()).await.map_err(|_| STOPPED)?;
        // The new engine numbers its batches from 1, so earlier sync results must be ignored.
        self.driver.synced.mark_unchanged();
        if let Some(identity) = identity {
            self.driver.identity.send_replace(identity);
        }
        self.driver.standings.send_replace(BTreeMap::new());
        // Connections opened in the meantime were meant for the old engine.
        self.driver.peers.clear();
        self.start(opened);
        self.drop_old_events();
        Ok(())
    }

    /// Drops events from connections to the old engine.
    fn drop_old_events(&mut self) {
        for _ in 0..INPUTS_MAX {
            match self.driver.inputs.try_recv() {
                Ok(Input::Event(_)) => {}
                Ok(input) => self.process_or_refuse(input),
                Err(_) => return,
            }
        }
    }
}
