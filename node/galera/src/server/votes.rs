//! Reads Galera's votes on failed statements from the server's log. `unreplicated/votes.rs` acts on them.

use quartet_client::galera::Position;

/// Errors that only a client's session gets, never a replay: `LOCK TABLES`, `KILL` and `max_statement_time`.
const OF_SESSION: [u16; 4] = [1099, 1100, 1317, 1969];
const CODE: &str = "Error_code:";
/// The last line of the message with the result of a vote, if success has won.
const SUCCESS_WINS: &str = "Winner: 0000000000000000";

/// What the votes in a server's log mean.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Votes {
    /// The last statement that failed.
    pub(crate) skipped: Option<Position>,
    /// The last failure, if a replay could repeat it.
    failed: Option<Position>,
    /// The last such failure of a change that the cluster has kept.
    pub(crate) split: Option<Position>,
}

impl Votes {
    /// Reads `Member 1(NAME) initiates vote on UUID:SEQNO,HASH: MESSAGE, Error_code: 1032;`. DDL has no message.
    pub(crate) fn read(&mut self, text: &str) -> Option<()> {
        if let Some(late) =
            text.strip_prefix("Outdated vote ").filter(|vote| !vote.starts_with("0000000000000000"))
        {
            // A member that had fallen behind has failed where the others had succeeded.
            self.split = Some(late.split_once(" for ")?.1.parse().ok()?);
        }
        let (position, rest) =
            text.strip_prefix("Member ")?.split_once(" initiates vote on ")?.1.split_once(',')?;
        let (position, error) = (position.parse().ok()?, rest.split_once(':')?.1);
        let has_message = !error.split(CODE).next()?.trim().is_empty();
        let codes = error_codes(error);
        let is_of_session = codes.iter().any(|code| OF_SESSION.contains(code));
        if !is_of_session {
            self.failed = Some(position);
        } else if self.failed != Some(position) {
            self.failed = None;
        }
        if has_message && !codes.is_empty() {
            // Rows have always succeeded on their own member.
            self.split = Some(position);
        } else {
            self.skipped = Some(position);
        }
        Some(())
    }

    /// Reads any line. A client can forge a success, which causes only an unneeded backup.
    pub(crate) fn read_result(&mut self, line: &str) {
        if line == SUCCESS_WINS {
            self.split = self.failed.or(self.split);
        }
    }
}

/// The codes of a statement's error and warnings, from the text of a vote.
pub(crate) fn error_codes(vote: &str) -> Vec<u16> {
    vote.split(CODE).skip(1).filter_map(|part| part.split(';').next()?.trim().parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn votes_on_statements_differ_from_those_on_rows() {
        for (error, is_skipped, has_other_rows) in [
            ("Error_code: 1091; Error_code: 1396;", true, false),
            ("(null)", true, false),
            ("Can't find record in 't', Error_code: 1032;", false, true),
        ] {
            let mut votes = Votes::default();
            votes.read(&format!(
                "Member 0(a) initiates vote on {}:233,ed215d2e22bce6bc:  {error}",
                uuid::Uuid::max()
            ));
            assert_eq!(
                (votes.skipped.is_some(), votes.split.is_some()),
                (is_skipped, has_other_rows),
                "{error}"
            );
        }
    }
}
