//! What the routers record of a slot, and whether its stream can continue without a gap. Pure.

use std::fmt;
use std::str::FromStr;

use quartet_client::database::Lsn;

use super::command::SlotCommand;

/// The record of a slot that is refused on every history.
const LOST: &str = "lost 0/0";

/// What the primary knows about a slot.
#[expect(clippy::struct_excessive_bools, reason = "columns of a query")]
#[derive(Clone, Debug, Default)]
pub(super) struct Slot {
    /// The primary's system identifier and timeline.
    pub(super) history: String,
    /// The histories that it continues, each with its end.
    pub(super) earlier: Vec<(String, Lsn)>,
    /// The end of the WAL.
    pub(super) end: Lsn,
    pub(super) exists: bool,
    pub(super) is_active: bool,
    pub(super) is_temporary: bool,
    /// PostgreSQL copies it to the replicas, and its consumer waits for them.
    pub(super) is_failover: bool,
    /// It was copied from an earlier primary.
    pub(super) is_copy: bool,
    pub(super) confirmed: Lsn,
}

/// A primary that keeps change streams.
#[derive(Clone, Copy, Debug)]
pub(super) struct Keeper {
    pub(super) incarnation: u64,
    pub(super) term: u64,
    /// A consumer that read before this term may have seen changes that the primary lacks.
    pub(super) since_term: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Record {
    /// `HISTORY FIRST_POSITION`, or empty. Released routers read this too.
    pub(super) origin: String,
    /// Stored under a key of its own. Without it, the stream ends with its timeline.
    pub(super) protection: Option<Protection>,
}

/// Where a consumer has last started on a failover slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Protection {
    /// Two primaries can get the same timeline.
    incarnation: u64,
    term: u64,
    /// Up to here, the consumer may have read without waiting for the replicas.
    from: Lsn,
}

impl Record {
    pub(super) fn is_lost(&self) -> bool {
        self.origin == LOST
    }

    /// The record after the command. `slot` is as it was found; `protects`: it is a failover slot when the command runs.
    pub(super) fn after(
        &self,
        command: SlotCommand,
        slot: &Slot,
        keeper: Option<Keeper>,
        protects: bool,
    ) -> Self {
        let (history, first) = self.origin.split_once(' ').unwrap_or((&slot.history, "0/0"));
        let covers =
            |position| first.parse::<Lsn>().is_ok_and(|first| (first..=slot.end).contains(&position));
        let requested = if let SlotCommand::Start(position) = command { position } else { Lsn(0) };
        let continues = if history == slot.history {
            self.has_same_primary(slot, keeper)
        } else {
            covers(slot.confirmed) && self.continues_on_copy(history, requested, slot, keeper)
        };

        let protection =
            |from| keeper.map(|Keeper { incarnation, term, .. }| Protection { incarnation, term, from });
        let lost = || Self { origin: LOST.into(), protection: None };
        match command {
            SlotCommand::Drop if !slot.is_active => Self::default(),
            _ if !continues => lost(),
            SlotCommand::Create { .. } if !slot.exists => {
                Self { origin: format!("{history} {}", slot.end), protection: protection(slot.end) }
            }
            // PostgreSQL refuses these.
            _ if !slot.exists || slot.is_active => self.clone(),
            // The refusal must last, because the WAL will reach a position of another history.
            SlotCommand::Start(position) if position != Lsn(0) && !covers(position) => lost(),
            SlotCommand::Start(_) => {
                let earlier = self.protection.filter(|_| slot.is_failover);
                let from = earlier.map_or(slot.end, |earlier| earlier.from);
                Self {
                    origin: format!("{} {first}", slot.history),
                    protection: protection(from).filter(|_| protects),
                }
            }
            _ => Self { origin: format!("{history} {first}"), protection: self.protection },
        }
    }

    fn has_same_primary(&self, slot: &Slot, keeper: Option<Keeper>) -> bool {
        if self.origin.is_empty() {
            return !slot.is_copy;
        }
        self.protection.zip(keeper).is_none_or(|(protection, keeper)| {
            protection.incarnation == keeper.incarnation && protection.term >= keeper.since_term
        })
    }

    /// PostgreSQL itself accepts a position that lies on an abandoned timeline.
    fn continues_on_copy(&self, history: &str, requested: Lsn, slot: &Slot, keeper: Option<Keeper>) -> bool {
        let Some((protection, keeper)) = self.protection.zip(keeper) else { return false };
        let Some((_, end)) = slot.earlier.iter().find(|(earlier, _)| earlier == history) else {
            return false;
        };

        let is_in_history =
            [requested, slot.confirmed, protection.from].iter().all(|position| position <= end);
        slot.is_failover && is_in_history && protection.term >= keeper.since_term
    }
}

impl fmt::Display for Protection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.incarnation, self.term, self.from)
    }
}

impl FromStr for Protection {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let [incarnation, term, from] = text.split(' ').collect::<Vec<_>>()[..] else { return Err(()) };
        Ok(Self {
            incarnation: incarnation.parse().map_err(drop)?,
            term: term.parse().map_err(drop)?,
            from: from.parse().map_err(drop)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: SlotCommand = SlotCommand::Start(Lsn(0));
    const CREATE: SlotCommand = SlotCommand::Create { temporary: false };
    const FIRST: Keeper = Keeper { incarnation: 1, term: 1, since_term: 0 };
    const SECOND: Keeper = Keeper { incarnation: 2, term: 2, since_term: 0 };

    fn original() -> Slot {
        Slot { history: "7-1".into(), end: Lsn(100), exists: true, confirmed: Lsn(100), ..Slot::default() }
    }

    fn started() -> Record {
        let created =
            Record::default().after(CREATE, &Slot { exists: false, ..original() }, Some(FIRST), false);
        created.after(START, &Slot { end: Lsn(200), ..original() }, Some(FIRST), true)
    }

    /// The first timeline has ended at 500.
    fn copy() -> Slot {
        let earlier = vec![("7-1".into(), Lsn(500))];
        Slot { history: "7-2".into(), earlier, end: Lsn(900), is_failover: true, is_copy: true, ..original() }
    }

    #[test]
    fn a_stream_continues_on_a_copy_and_only_its_start_records_the_new_timeline() {
        for command in [CREATE, SlotCommand::Alter] {
            assert_eq!(started().after(command, &copy(), Some(SECOND), true), started());
        }
        let continued = started().after(SlotCommand::Start(Lsn(500)), &copy(), Some(SECOND), true);
        assert_eq!(continued.origin, "7-2 0/64");
        assert_eq!(continued.protection, "2 2 0/C8".parse().ok());
        assert_eq!(continued.protection.unwrap().to_string(), "2 2 0/C8");
    }

    #[test]
    fn a_copy_is_refused_without_each_part_of_the_proof() {
        let is_lost = |record: &Record, command, slot: &Slot, keeper| {
            record.after(command, slot, keeper, true).is_lost()
        };

        assert!(is_lost(&started(), SlotCommand::Start(Lsn(501)), &copy(), Some(SECOND)));
        assert!(is_lost(&started(), START, &copy(), None));
        assert!(is_lost(&started(), START, &copy(), Some(Keeper { since_term: 2, ..SECOND })));
        assert!(is_lost(&Record { protection: None, ..started() }, START, &copy(), Some(SECOND)));
        assert!(is_lost(&Record::default(), START, &copy(), Some(SECOND)));
        for (why, slot) in [
            ("created again with SQL", Slot { confirmed: Lsn(600), ..copy() }),
            ("a copy of an earlier slot of that name", Slot { confirmed: Lsn(99), ..copy() }),
            (
                "it was read before it was protected",
                Slot { earlier: vec![("7-1".into(), Lsn(199))], ..copy() },
            ),
            ("another history", Slot { earlier: vec![("8-1".into(), Lsn(500))], ..copy() }),
            ("missing", Slot { history: "7-2".into(), earlier: copy().earlier, ..Slot::default() }),
        ] {
            assert!(is_lost(&started(), START, &slot, Some(SECOND)), "{why}");
        }
    }

    #[test]
    fn the_same_timeline_is_refused_on_another_primary_and_after_a_forced_return() {
        for keeper in [SECOND, Keeper { term: 3, since_term: 3, ..FIRST }] {
            assert!(started().after(START, &original(), Some(keeper), true).is_lost());
        }
        let paused = Keeper { term: 3, ..FIRST };
        assert!(!started().after(START, &original(), Some(paused), true).is_lost());
    }

    #[test]
    fn a_start_without_protection_removes_it() {
        let unprotected = Record { protection: None, ..started() };
        assert_eq!(started().after(START, &original(), None, false), unprotected);
        assert_eq!(started().after(START, &original(), Some(FIRST), false), unprotected);
    }
}
