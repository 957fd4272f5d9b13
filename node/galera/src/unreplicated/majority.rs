//! DDL counts only when most members have applied it, because Galera expels the minority.
//!
//! `provider.c` holds back the client's answer and later writes until then. Seqno 0 stands for a statement that is not
//! sent yet: it waits until most members can apply it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quartet_client::galera::MemberState;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{READ_TIMEOUT, TICK, Unreplicated, Warning};
use crate::server::config::SOCKET;
use crate::server::status::Status;

/// The library keeps this file in the data directory while the member has DDL that the others may have refused, or
/// after a transaction that it could not apply.
pub(crate) const UNCONFIRMED: &str = "quartet-unconfirmed";
pub(super) const PATH: &str = "/applied";
/// See `record` in `provider.c`.
const SLOTS: u64 = 4096;
const PAUSE_SLOT: u64 = SLOTS;
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// What has become of a statement on another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Applied {
    Yes,
    /// It has failed, and the vote is over.
    No,
    NotYet,
    /// The member is receiving data, and has no vote.
    Joining,
}

impl Unreplicated {
    /// Answers another member. Waits a moment for the result.
    pub(super) async fn await_applied(&self, seqno: u64) -> io::Result<Applied> {
        let start = Instant::now();
        loop {
            match self.applied(seqno)? {
                Applied::NotYet if start.elapsed() < TICK => sleep(POLL_INTERVAL).await,
                applied => return Ok(applied),
            }
        }
    }

    pub(super) async fn has_majority(&self, seqno: u64) -> bool {
        let mut warning = Warning::default();
        loop {
            let status = self.published.borrow().status.clone();
            let decided = match status {
                Some(group) if group.is_primary() => self.ask_group(&group, seqno, &mut warning).await,
                Some(_) if seqno > 0 => Some(false),
                _ => None,
            };
            if let Some(decided) = decided {
                return decided;
            }
            sleep(RETRY_AFTER).await;
        }
    }

    async fn ask_group(&self, group: &Status, seqno: u64, warning: &mut Warning) -> Option<bool> {
        // As tasks, the slower requests finish too, and their connections can be used again.
        let ask = |address| {
            let client = self.client.clone();
            tokio::spawn(async move { client.post::<Applied>(address, PATH, &seqno, READ_TIMEOUT).await })
        };
        let mut requests: FuturesUnordered<_> =
            group.members().filter(|address| *address != self.options.address).map(ask).collect();
        let (size, mut answers) = (group.group_size()?, vec![Applied::Yes]);
        loop {
            if let Some(decided) = decide(&answers, size) {
                return Some(decided);
            }
            match requests.next().await?.ok()? {
                Ok(answer) => answers.push(answer),
                Err(error) => _ = warning.is_ok("ask a member about DDL", Err(error)),
            }
        }
    }

    fn applied(&self, seqno: u64) -> io::Result<Applied> {
        // The position is read first: the library records a failure before the position passes it.
        let own = self.published.borrow().clone();
        let Some(position) = own.status.as_ref().filter(|it| it.is_primary()).and_then(Status::position)
        else {
            return Ok(if own.member.state == MemberState::Joining {
                Applied::Joining
            } else {
                Applied::NotYet
            });
        };
        let recorded = match self.read_slot(if seqno == 0 { PAUSE_SLOT } else { seqno % SLOTS }) {
            // Plain Galera records nothing.
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            read => read?,
        };
        Ok(match (recorded.unsigned_abs() == seqno, recorded >= 0) {
            (true, true) => Applied::Yes,
            _ if seqno == 0 || position.seqno < seqno => Applied::NotYet,
            (true, false) => Applied::No,
            // The statement came with a full copy.
            (false, _) => Applied::Yes,
        })
    }

    /// Whether a global read lock, a backup or a full copy pauses the server. Fails with plain Galera.
    pub(super) fn is_paused(&self) -> io::Result<bool> {
        Ok(self.read_slot(PAUSE_SLOT)? != 0)
    }

    fn read_slot(&self, slot: u64) -> io::Result<i64> {
        let file = File::open(self.options.run_dir.join(format!("{SOCKET}.applied")))?;
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes, 8 * slot)?;
        Ok(i64::from_le_bytes(bytes))
    }
}

/// Success wins a tie. So a majority is still enough after one of its members has crashed.
fn decide(answers: &[Applied], size: usize) -> Option<bool> {
    let count = |wanted| answers.iter().filter(|answer| **answer == wanted).count();
    if 2 * count(Applied::Yes) > size || count(Applied::Yes) + count(Applied::Joining) == size {
        return Some(true);
    }
    (2 * count(Applied::No) > size).then_some(false)
}
