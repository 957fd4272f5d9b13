//! What the server's log shows. The last lines are kept to explain an exit. Some of Galera's messages are evaluated,
//! because they show a change earlier than the server's status does.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use uuid::Uuid;

use super::damage::DataFault;
use super::lost_vote::LostVote;
use super::votes::Votes;

pub(super) const LINES_MAX: usize = 200;
const DATA_FAULTS_MAX: usize = 8;

// The messages that are evaluated:

/// The member is no longer Synced, for any reason.
const DESYNCED: &str = "Shifting SYNCED -> ";
const SYNCED: &str = "Shifting JOINED -> SYNCED";
/// A session takes a global read lock. The first message comes before [`DESYNCED`], the second one after it.
const PAUSING: &str = "Desyncing and pausing the provider";
const PAUSED: &str = "Provider paused at";
const RESUMED: &str = "Provider resumed";
/// The member's state in the group changes: `OLD -> NEW (…)` follows.
const STATE_CHANGES: [&str; 2] = ["Shifting ", "Restored state "];
/// The states outside of a Primary component.
const OUTSIDE: [&str; 3] = ["OPEN", "CLOSED", "DESTROYED"];
/// The server runs the script of a state transfer, in the words of MariaDB 10.11 and 11.8. With [`BYPASS`] it is the donor
/// of an IST.
const SST_SCRIPT: [&str; 2] = ["Running: 'wsrep_sst_", "Initiating SST/IST transfer on DONOR side"];
const BYPASS: &str = " --bypass";
/// The joiner requests a state transfer.
const TRANSFER_REQUIRED: &str = "State transfer required";
/// The joiner has received an SST, or may continue without one.
const SST_RECEIVED: &str = "SST received: ";
/// The server has joined a group, with the node UUID after [`ID`]. This comes long before it answers queries.
const CONNECTED: &str = " connected to cluster at position ";
const ID: &str = " with ID ";
/// The data contains transactions that the group does not have.
const AHEAD: &str = "Reversing history";
/// The joiner has not received all write sets of its IST. It keeps running, but will not join.
const IST_FAILED: &str = "Receiving IST failed, node restart required";
/// An applier has ended in the middle of a write set, and all others wait for it forever. Galera 26.4 does this if a
/// joiner gets failed DDL twice: from the group, and as an empty entry of its IST.
const APPLIER_FAILED: &str = "Failed to process action ";
/// A joiner has finished its transfer outside of the Primary component. It applies writes, but never becomes Synced.
/// All members log this. The joiner itself is in the state [`UNJOINED`], and has not asked for another transfer.
const JOIN_REJECTED: &str = "Rejecting JOIN message from ";
const UNJOINED: &str = "PRIMARY";
/// The joiner waits for its IST, and then receives the first write set.
const IST_WAITING: &str = "Receiving IST: ";
const IST_STARTED: &str = "IST current seqno initialized";
/// If the IST does not start in this time, it never will: the donor may have reported the transfer as complete although
/// it could not connect. A donor whose first packets are lost connects again after 1, 3, 7 and 15 s.
const IST_START_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default)]
pub(super) struct Tail(Arc<Mutex<Log>>);

#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Log {
    pub(super) lines: VecDeque<String>,
    /// When Galera last wrote a message.
    pub(super) last_message: Option<Instant>,
    /// When the member last stopped being Synced.
    pub(super) desynced: Option<Instant>,
    /// It has become Synced again since then.
    pub(super) synced_again: bool,
    /// It has become a donor since then.
    pub(super) donates: bool,
    /// It has become the donor of an IST since then.
    pub(super) donates_ist: bool,
    /// A global read lock has paused the server, and it has not been Synced since.
    pub(super) was_paused: bool,
    /// The lock is still held.
    pub(super) is_paused: bool,
    /// It is a member of a Primary component, even if it has no data yet.
    pub(super) is_accepted: bool,
    /// Its state in the group is [`UNJOINED`].
    is_unjoined: bool,
    /// It has logged [`APPLIER_FAILED`]. The group may still call it Synced afterwards.
    has_lost_applier: bool,
    pub(super) votes: Votes,
    pub(super) lost_vote: LostVote,
    catch_up: CatchUp,
    /// Its node UUID in the group.
    pub(super) node: Option<Uuid>,
    /// Those that the manager has not taken yet.
    data_faults: BTreeSet<DataFault>,
}

/// Progress of a joiner towards the state of the group, according to Galera's messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CatchUp {
    /// No transfer is pending, or it is progressing.
    #[default]
    Free,
    /// The joiner has requested a transfer and received nothing. Galera has marked the data, but not changed it.
    Asked,
    /// The joiner has been waiting for its IST since then.
    AwaitsIst(Instant),
    /// The IST failed or was incomplete, or the group did not accept it. The server cannot continue, and must be restarted.
    IstFailed,
    /// The group rejected the joiner, because its data contains transactions that the others do not have.
    Ahead,
}

impl CatchUp {
    fn after(self, text: &str) -> Self {
        if text.contains(AHEAD) {
            Self::Ahead
        } else if text.starts_with(IST_FAILED) {
            Self::IstFailed
        } else if text.starts_with(TRANSFER_REQUIRED) {
            Self::Asked
        } else if text.starts_with(IST_WAITING) {
            Self::AwaitsIst(Instant::now())
        } else if text.starts_with(SST_RECEIVED) || text.starts_with(SYNCED) || text.contains(IST_STARTED) {
            Self::Free
        } else {
            self
        }
    }
}

impl Log {
    pub(super) fn catch_up(&self) -> CatchUp {
        match self.catch_up {
            CatchUp::AwaitsIst(since) if since.elapsed() >= IST_START_TIMEOUT => CatchUp::IstFailed,
            CatchUp::Free if self.has_lost_applier => CatchUp::IstFailed,
            known => known,
        }
    }

    fn read_message(&mut self, text: &str) {
        self.last_message = Some(Instant::now());
        self.node = node(text).or(self.node);
        self.votes.read(text);
        self.lost_vote.read(text);
        self.read_desync(text);
        self.read_join(text);
    }

    /// Follows why the member is not Synced: as a donor, or because of a global read lock.
    fn read_desync(&mut self, text: &str) {
        if text.starts_with(DESYNCED) {
            self.desynced = Some(Instant::now());
            self.synced_again = false;
            self.donates = false;
            self.donates_ist = false;
        } else if text.starts_with(SYNCED) {
            self.synced_again = true;
            self.was_paused = false;
            self.is_paused = false;
        } else if text.starts_with(PAUSING) || text.starts_with(PAUSED) {
            self.was_paused = true;
            self.is_paused = true;
        } else if text.starts_with(RESUMED) {
            self.is_paused = false;
        } else if SST_SCRIPT.iter().any(|start| text.starts_with(start)) {
            self.donates = true;
            self.donates_ist |= text.contains(BYPASS);
        }
    }

    fn read_join(&mut self, text: &str) {
        if let Some(state) = new_state(text) {
            self.is_accepted = !OUTSIDE.contains(&state);
            self.is_unjoined = state == UNJOINED;
        }
        self.has_lost_applier |= text.starts_with(APPLIER_FAILED);

        self.catch_up = self.catch_up.after(text);
        if text.starts_with(JOIN_REJECTED) && self.is_unjoined && self.catch_up == CatchUp::Free {
            self.catch_up = CatchUp::IstFailed;
        }
    }
}

impl Tail {
    /// `starts_message`: the line is the first one of a message. Only such lines are evaluated: a name that a client
    /// sends may contain a line break followed by any text.
    pub(super) fn push(&self, line: String, starts_message: bool) {
        let mut log = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(text) = galera_message(&line).filter(|_| starts_message) {
            log.read_message(text);
        }
        if starts_message && log.data_faults.len() < DATA_FAULTS_MAX {
            log.data_faults.extend(DataFault::parse(&line));
        }
        log.votes.read_result(&line);
        log.lost_vote.read_result(&line);
        if log.lines.len() == LINES_MAX {
            log.lines.pop_front();
        }
        log.lines.push_back(line);
    }

    pub(super) fn take_data_faults(&self) -> BTreeSet<DataFault> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner).data_faults)
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Log) -> T) -> T {
        read(&self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The text of a message that Galera wrote. Names that clients send appear only in messages of the server itself.
fn galera_message(line: &str) -> Option<&str> {
    split_level(line).1.strip_prefix("WSREP: ")
}

/// Parses `Server shop-0 connected to cluster at position UUID:SEQNO with ID UUID`.
fn node(text: &str) -> Option<Uuid> {
    text.split_once(CONNECTED)?.1.rsplit_once(ID)?.1.trim().parse().ok()
}

/// The state in the group after a change.
fn new_state(text: &str) -> Option<&str> {
    let change = STATE_CHANGES.iter().find_map(|start| text.strip_prefix(start))?;
    change.split_once(" -> ")?.1.split(' ').next()
}

/// Level and text of a line.
pub(super) fn split_level(line: &str) -> (&str, &str) {
    let known = |level: &str| matches!(level, "Note" | "Warning" | "ERROR");
    let split = line.split_once(" [").and_then(|(_, rest)| rest.split_once("] "));
    split.filter(|(level, _)| known(level)).unwrap_or(("", line))
}

#[cfg(test)]
mod tests {
    use super::super::output::tests::log;
    use super::*;

    #[test]
    fn the_level_is_split_from_the_text() {
        assert_eq!(split_level("2026-11-21 13:51:56 0 [ERROR] Aborting"), ("ERROR", "Aborting"));
        assert_eq!(split_level("2026-11-21  3:51:56 0 [Note] a [x] b"), ("Note", "a [x] b"));
        assert_eq!(split_level("WSREP_SST: [INFO] Streaming"), ("", "WSREP_SST: [INFO] Streaming"));
    }

    #[test]
    fn only_the_joiner_whose_transfer_is_rejected_must_restart() {
        let rejected = "Rejecting JOIN message from 2.0 (shop-0): new State Transfer required.";
        for (before, wanted) in [
            (["SST received: a:246", "Shifting OPEN -> PRIMARY (TO: 247)"], CatchUp::IstFailed),
            (["SST received: a:246", "Shifting JOINED -> SYNCED (TO: 247)"], CatchUp::Free),
            (["Shifting OPEN -> PRIMARY (TO: 247)", "State transfer required: "], CatchUp::Asked),
        ] {
            let tail = Tail::default();
            for text in before.into_iter().chain([rejected]) {
                tail.push(format!("0 [Note] WSREP: {text}"), true);
            }
            assert_eq!(tail.read(Log::catch_up), wanted, "{before:?}");
        }
    }

    #[test]
    fn a_server_that_has_lost_an_applier_must_restart_although_it_becomes_synced() {
        let tail = Tail::default();
        for text in ["Failed to process action WRITESET, g: 42, l: 3", "Shifting JOINED -> SYNCED (TO: 45)"] {
            tail.push(format!("0 [ERROR] WSREP: {text}"), true);
            assert_eq!(tail.read(Log::catch_up), CatchUp::IstFailed, "{text}");
        }
    }

    #[tokio::test]
    async fn the_log_shows_when_the_member_stops_being_synced() {
        let desynced = async |line: &str| {
            log(&[&format!("2026-12-20  2:46:53 0 [Note] WSREP: {line}\n")]).await.desynced.is_some()
        };
        assert!(desynced("Shifting SYNCED -> DONOR/DESYNCED (TO: 3355)").await);
        assert!(desynced("Shifting SYNCED -> OPEN (TO: 3355)").await);
        assert!(!desynced("Shifting JOINED -> SYNCED (TO: 3355)").await);
        assert!(!desynced("Shifting DONOR/DESYNCED -> JOINED (TO: 3355)").await);
        let [desynced, synced] = ["SYNCED -> DONOR/DESYNCED", "JOINED -> SYNCED"]
            .map(|shift| format!("2026-12-20  2:46:53 0 [Note] WSREP: Shifting {shift} (TO: 3355)\n"));
        for (messages, expected) in
            [(vec![&*desynced, &*synced], true), (vec![&desynced, &synced, &desynced], false)]
        {
            assert_eq!(log(&messages).await.synced_again, expected, "{messages:?}");
        }
    }

    #[tokio::test]
    async fn the_donor_of_an_ist_is_distinguished_from_the_donor_of_an_sst() {
        let donates_ist = async |lines: &[&str]| {
            let lines: Vec<_> =
                lines.iter().map(|line| format!("2026-12-20  2:46:53 0 [Note] WSREP: {line}\n")).collect();
            let lines: Vec<_> = lines.iter().map(String::as_str).collect();
            log(&lines).await.donates_ist
        };
        let desynced = "Shifting SYNCED -> DONOR/DESYNCED (TO: 3355)";
        let ist = "Running: 'wsrep_sst_mariabackup --role 'donor' --gtid 'x:1' --gtid-domain-id 0 --bypass'";
        let sst = "Running: 'wsrep_sst_mariabackup --role 'donor' --gtid 'x:1' --gtid-domain-id 0'";
        assert!(donates_ist(&[desynced, ist]).await);
        assert!(!donates_ist(&[desynced, sst]).await);
        assert!(!donates_ist(&[desynced, ist, desynced]).await);
        let newer = "Initiating SST/IST transfer on DONOR side (wsrep_sst_mariabackup --role 'donor'";
        assert!(donates_ist(&[desynced, &format!("{newer} --bypass --mysqld-args)")]).await);
        assert!(!donates_ist(&[desynced, &format!("{newer} --mysqld-args)")]).await);
    }

    #[tokio::test]
    async fn an_incomplete_ist_is_detected() {
        let line = "2026-12-23  1:58:06 2 [ERROR] WSREP: Receiving IST failed, node restart required: IST receiver reported \
                    failure: 'IST didn't contain all write sets, expected last: 11815 last received: 11807' (71)\n";
        assert_eq!(log(&[line]).await.catch_up(), CatchUp::IstFailed);
    }

    /// Messages of Galera 26.4.23.
    #[tokio::test]
    async fn an_ist_that_does_not_start_in_time_has_failed() {
        let waits = "2026-12-24 18:25:37 2 [Note] WSREP: Receiving IST: 991 writesets, seqnos 201-1191\n";
        let starts = "2026-12-24 18:25:37 0 [Note] WSREP: ####### IST current seqno initialized to 201\n";
        let mut waiting = log(&[waits]).await;
        let CatchUp::AwaitsIst(since) = waiting.catch_up() else { panic!("{waiting:?}") };
        waiting.catch_up = CatchUp::AwaitsIst(since.checked_sub(IST_START_TIMEOUT).unwrap());
        assert_eq!(waiting.catch_up(), CatchUp::IstFailed);
        assert_eq!(log(&[waits, starts]).await.catch_up(), CatchUp::Free);
    }

    #[tokio::test]
    async fn the_log_shows_the_node_uuid() {
        let line = "2026-12-23  3:48:43 2 [Note] WSREP: Server shop-0 connected to cluster at position \
                    b00a0c2c-fe83-11f1-9fbb-0f5e1e06b944:2011 with ID bf38a02c-fe83-11f1-913d-93ab2dd7b5dd\n";
        let node = log(&[line]).await.node.unwrap();
        assert_eq!(node.to_string(), "bf38a02c-fe83-11f1-913d-93ab2dd7b5dd");
        assert_eq!(log(&[&line.replace("WSREP: ", "")]).await.node, None);
    }

    /// Messages of Galera 26.4.23.
    #[tokio::test]
    async fn a_transfer_that_was_requested_but_not_received_is_detected() {
        let after = async |messages: &[&str]| log(messages).await.catch_up();
        let required =
            "2026-12-23  3:27:31 2 [Note] WSREP: State transfer required: \n\tGroup state: x:149\n";
        let script = "2026-12-23  3:27:31 3 [Note] WSREP: SST received\n";
        let received = "2026-12-23  3:27:32 3 [Note] WSREP: SST received: x:126\n";
        assert_eq!(after(&[required, script]).await, CatchUp::Asked, "InnoDB has not started yet");
        assert_eq!(after(&[required, script, received]).await, CatchUp::Free);
        assert_eq!(after(&[required, received, required]).await, CatchUp::Asked);
    }

    #[test]
    fn the_name_of_a_client_is_not_a_message_of_galera() {
        let denied =
            "2026-12-20  2:46:53 9 [Warning] Access denied for user 'WSREP: Shifting SYNCED -> '@'10.0.0.1'";
        assert_eq!(galera_message(denied), None);
        assert_eq!(galera_message("2026-12-20  2:46:53 0 [Note] WSREP: Synchronized"), Some("Synchronized"));
    }
}
