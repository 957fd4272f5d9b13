//! Finds in the server's log that Galera has lost this member's vote on a failed statement.
//!
//! The members of a new group exchange their states, and a state includes the member's last vote. If a vote overtakes its
//! member's state, Galera 26.4 replaces it by the older one, and it is never sent again. If the majority needs that vote,
//! all writes wait until the member leaves the group.

use std::time::{Duration, Instant};

/// The other members have so long to decide without the lost vote.
const RESULT_TIMEOUT: Duration = Duration::from_secs(20);

const NEW_GROUP: &str = "New COMPONENT: ";
const STATE_SENT: &str = "STATE EXCHANGE: sent state msg";
const STATE_RECEIVED: &str = "STATE EXCHANGE: got state msg";
// A count of the votes ends with one of these lines.
const UNDECIDED: &str = "Waiting for more votes.";
const DECIDED: &str = "Winner: ";

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LostVote {
    /// This member's number in the group.
    index: Option<u16>,
    exchange: Exchange,
    /// When the vote was lost. None after a result.
    since: Option<Instant>,
}

/// Where this member's state is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Exchange {
    #[default]
    Received,
    Sent,
    OvertakenByVote,
}

impl LostVote {
    pub(super) fn blocks_group(&self, now: Instant) -> bool {
        self.since.is_some_and(|since| now - since >= RESULT_TIMEOUT)
    }

    /// Reads the first line of one of Galera's messages.
    pub(super) fn read(&mut self, text: &str) {
        let is_own = |label| self.index.is_some() && number_after(text, label) == self.index;
        let is_vote = text.starts_with("Member ") && text.contains(" vote on ");

        if text.starts_with(NEW_GROUP) {
            self.index = number_after(text, "my_idx = ");
            self.exchange = Exchange::Received;
        } else if text.starts_with(STATE_SENT) {
            self.exchange = Exchange::Sent;
        } else if text.starts_with(STATE_RECEIVED) && is_own(" from ") {
            self.exchange = Exchange::Received;
        } else if is_vote && is_own("Member ") && self.exchange == Exchange::Sent {
            self.exchange = Exchange::OvertakenByVote;
        }
    }

    /// Reads any line.
    pub(super) fn read_result(&mut self, line: &str) {
        if line.starts_with(DECIDED) {
            self.since = None;
        } else if line == UNDECIDED && self.exchange == Exchange::OvertakenByVote {
            self.since = Some(Instant::now());
        }
    }
}

fn number_after(text: &str, label: &str) -> Option<u16> {
    text.split_once(label)?.1.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: &str = "New COMPONENT: primary = yes, bootstrap = no, my_idx = 1, memb_num = 2";
    const OWN_STATE: &str = "STATE EXCHANGE: got state msg: f96989e3 from 1 (shop-0)";
    const OTHER_STATE: &str = "STATE EXCHANGE: got state msg: f96989e3 from 0 (shop-1)";
    const OWN_VOTE: &str = "Member 1(shop-0) initiates vote on d96dc560:69,9c4c:  Error_code: 1050;";
    const OTHER_VOTE: &str = "Member 0(shop-1) initiates vote on d96dc560:69,9c4c:  Error_code: 1050;";

    #[test]
    fn only_an_own_vote_before_the_own_state_blocks_an_undecided_group() {
        for (lines, blocks) in [
            (&[OTHER_STATE, OWN_VOTE, UNDECIDED, OWN_STATE, OTHER_VOTE, UNDECIDED][..], true),
            (&[OWN_VOTE, UNDECIDED, OWN_STATE, OTHER_VOTE, "Winner: 9c4c"], false),
            (&[OWN_STATE, OWN_VOTE, UNDECIDED, OTHER_STATE], false),
            (&[OTHER_VOTE, UNDECIDED, OWN_STATE], false),
            (&[OWN_VOTE, OWN_STATE, OTHER_VOTE, UNDECIDED], false),
        ] {
            let began = Instant::now();
            let mut vote = LostVote::default();
            for line in [GROUP, STATE_SENT].iter().chain(lines) {
                vote.read(line);
                vote.read_result(line);
            }

            assert!(!vote.blocks_group(began));
            assert_eq!(vote.blocks_group(Instant::now() + RESULT_TIMEOUT), blocks, "{lines:?}");
        }
    }
}
