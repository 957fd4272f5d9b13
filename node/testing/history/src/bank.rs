//! Transfers between accounts, and the audit of what a database has kept of them.
//!
//! All tests of SQL databases use this bank. They differ in their clients, which send the statements and read the [`Books`].

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

pub const OPENING_BALANCE: i64 = 1000;
const AMOUNT_MAX: u32 = 50;
const EXAMPLES: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    pub id: u64,
    pub source: u32,
    pub target: u32,
    pub amount: u32,
}

/// What a transfer adds to one account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leg {
    pub transfer: u64,
    pub account: u32,
    pub amount: i64,
}

/// What the client of a transfer was told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Confirmed,
    /// With the error, which says that nothing has changed.
    Failed(String),
    Unknown(String),
}

/// What a database has at one moment.
#[derive(Clone, Debug, Default)]
pub struct Books {
    /// Each account with its balance.
    pub balances: Vec<(u32, i64)>,
    pub legs: Vec<Leg>,
}

#[derive(Debug, thiserror::Error)]
#[error("the audit has {count} findings, such as {examples:#?}")]
pub struct AuditFailure {
    count: usize,
    examples: Vec<String>,
}

impl Transfer {
    /// The same for each attempt with this ID. It needs at least two accounts.
    pub fn new(id: u64, accounts: u32) -> Self {
        let choose = |what: &str, below: u32| {
            let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((id, what));
            u32::try_from(hash % u64::from(below)).unwrap_or_default()
        };
        let source = choose("source", accounts);
        let target = (source + 1 + choose("target", accounts - 1)) % accounts;
        Self { id, source, target, amount: 1 + choose("amount", AMOUNT_MAX) }
    }

    /// In the order of the accounts, so that two opposite transfers do not deadlock.
    pub fn legs(self) -> [Leg; 2] {
        let amount = i64::from(self.amount);
        let leg = |account, amount| Leg { transfer: self.id, account, amount };
        let mut legs = [leg(self.source, -amount), leg(self.target, amount)];
        legs.sort_by_key(|leg| leg.account);
        legs
    }
}

impl Books {
    /// Checks that each transfer is whole or missing, as its client was told, and that the balances follow from them.
    pub fn audit(
        &self,
        accounts: u32,
        answers: impl IntoIterator<Item = (u64, Answer)>,
    ) -> Result<(), AuditFailure> {
        let mut expected: BTreeMap<_, _> = (0..accounts).map(|account| (account, OPENING_BALANCE)).collect();
        let mut stored: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for leg in &self.legs {
            *expected.entry(leg.account).or_default() += leg.amount;
            stored.entry(leg.transfer).or_default().push(leg);
        }

        let mut findings = Vec::new();
        for (id, answer) in answers {
            match (answer, stored.contains_key(&id)) {
                (Answer::Confirmed, false) => {
                    findings.push(format!("transfer {id} was confirmed, but is lost"));
                }
                (Answer::Failed(why), true) => {
                    findings.push(format!("transfer {id} has failed, but is stored: {why}"));
                }
                _ => {}
            }
        }

        for (id, legs) in stored {
            if !matches!(legs[..], [one, other] if one.amount == -other.amount) {
                findings.push(format!("transfer {id} is not whole: {legs:?}"));
            }
        }

        for (account, balance) in &self.balances {
            let wanted = expected.remove(account);
            if wanted != Some(*balance) {
                findings.push(format!("account {account} has {balance}, and its transfers give {wanted:?}"));
            }
        }
        findings.extend(expected.keys().map(|account| format!("account {account} is lost")));

        let count = findings.len();
        findings.truncate(EXAMPLES);
        if count == 0 { Ok(()) } else { Err(AuditFailure { count, examples: findings }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACCOUNTS: u32 = 5;

    fn books_after(transfers: u64) -> Books {
        let legs: Vec<_> = (0..transfers).flat_map(|id| Transfer::new(id, ACCOUNTS).legs()).collect();
        let moved =
            |account| legs.iter().filter(|leg| leg.account == account).map(|leg| leg.amount).sum::<i64>();
        let balances = (0..ACCOUNTS).map(|account| (account, OPENING_BALANCE + moved(account))).collect();
        Books { balances, legs }
    }

    #[test]
    fn a_transfer_has_two_accounts_and_never_changes() {
        for id in 0..1000 {
            let [low, high] = Transfer::new(id, ACCOUNTS).legs();
            assert!(low.account < high.account && high.account < ACCOUNTS && low.amount != 0);
            assert_eq!([low, high], Transfer::new(id, ACCOUNTS).legs());
        }
    }

    #[test]
    fn the_audit_finds_each_damage() {
        let answers = [
            (8, Answer::Confirmed),
            (9, Answer::Unknown(String::new())),
            (10, Answer::Failed(String::new())),
        ];
        let is_sound = |books: &Books| books.audit(ACCOUNTS, answers.clone()).is_ok();
        assert_eq!([8, 9, 10, 11].map(|count| is_sound(&books_after(count))), [false, true, true, false]);

        let damages: [fn(&mut Books); 4] = [
            |books| books.balances[0].1 += 1,
            |books| books.balances.truncate(4),
            |books| books.balances.extend_from_within(..1),
            |books| books.legs.push(Leg { transfer: 9, account: 0, amount: 0 }),
        ];
        for damage in damages {
            let mut books = books_after(9);
            damage(&mut books);
            assert!(!is_sound(&books));
        }
    }
}
