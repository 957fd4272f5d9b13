//! Whether the stream of a slot can continue without a gap. Pure.

#[cfg(test)]
mod tests;

use std::fmt;

use quartet_client::database::Lsn;

use super::Record;

/// The origin of a slot that is refused on every history.
const LOST: &str = "lost 0/0";

/// A consumer's command for a logical slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotCommand {
    Create {
        temporary: bool,
    },
    /// At 0, the stream continues at the slot's own position.
    Start(Lsn),
    Alter,
    Drop,
}

/// What an instance knows about a slot.
#[expect(clippy::struct_excessive_bools, reason = "columns of a query")]
#[derive(Clone, Debug, Default)]
pub struct Slot {
    /// The incarnation of the instance.
    pub incarnation: u64,
    /// Its system identifier and timeline, such as `7-00000002`.
    pub history: String,
    /// The histories that it continues, each with its end. The oldest is the first.
    pub earlier: Vec<(String, Lsn)>,
    /// The end of its WAL.
    pub end: Lsn,
    pub exists: bool,
    pub is_active: bool,
    pub is_temporary: bool,
    /// PostgreSQL copies it to the replicas, and its consumer waits for them.
    pub is_failover: bool,
    /// It was copied from an earlier primary.
    pub is_copy: bool,
    pub confirmed: Lsn,
}

/// A primary that keeps change streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keeper {
    pub term: u64,
    /// A consumer that read before this term may have seen changes that the primary lacks.
    pub since_term: u64,
}

/// Where a consumer has last started on a failover slot.
#[derive(Clone, Copy, Debug)]
struct Protection {
    incarnation: u64,
    term: u64,
    /// Up to here, the consumer may have read without waiting for the replicas.
    from: Lsn,
}

/// Reads [`Slot::earlier`] from a history file, in which each line has a timeline and its end.
pub fn earlier_histories(system: &str, file: &str) -> Vec<(String, Lsn)> {
    let read = |line: &str| {
        let mut words = line.split_whitespace();
        let timeline: u32 = words.next()?.parse().ok()?;
        Some((format!("{system}-{timeline:08X}"), words.next()?.parse().ok()?))
    };
    file.lines().filter_map(read).collect()
}

impl Record {
    pub fn is_lost(&self) -> bool {
        self.origin == LOST
    }

    /// Whether routers admit the slot's consumer on this primary.
    pub fn continues(&self, slot: &Slot, keeper: Keeper) -> bool {
        !self.after(SlotCommand::Start(Lsn(0)), slot, Some(keeper), true).is_lost()
    }

    /// Whether routers would admit the consumer on a new primary that has this instance's WAL, and this slot as its copy.
    pub fn survives_promotion(&self, slot: &Slot, keeper: Keeper) -> bool {
        let mut copy = Slot { history: "next".into(), is_copy: true, ..slot.clone() };
        copy.earlier.push((slot.history.clone(), slot.end));
        self.continues(&copy, keeper)
    }

    /// The record after the command, with the same serial. `slot` is as it was found; `protects`: it is a failover slot
    /// when the command runs.
    #[must_use]
    pub fn after(&self, command: SlotCommand, slot: &Slot, keeper: Option<Keeper>, protects: bool) -> Self {
        let (history, first) = self.origin.split_once(' ').unwrap_or((&slot.history, "0/0"));
        let covers =
            |position| first.parse::<Lsn>().is_ok_and(|first| (first..=slot.end).contains(&position));
        let requested = if let SlotCommand::Start(position) = command { position } else { Lsn(0) };
        let continues = if self.origin.is_empty() {
            !slot.is_copy || self.continues_unseen(requested, slot, keeper)
        } else if history == slot.history {
            self.has_same_primary(slot, keeper)
        } else {
            covers(slot.confirmed) && self.continues_on_copy(history, requested, slot, keeper)
        };

        let empty = Self { serial: self.serial, ..Self::default() };
        let lost = Self { origin: LOST.into(), ..empty.clone() };
        // `protected_from`: see `Protection::from`.
        let on_this_primary = |first: &str, protected_from: Option<Lsn>| {
            let protection = keeper.zip(protected_from).map(|(keeper, from)| {
                Protection { incarnation: slot.incarnation, term: keeper.term, from }.to_string()
            });
            Self {
                serial: self.serial,
                origin: format!("{} {first}", slot.history),
                protection: protection.unwrap_or_default(),
                writer: format!("{} {}", slot.history, slot.incarnation),
            }
        };

        match command {
            SlotCommand::Drop if !slot.is_active => empty,
            _ if !continues => lost,
            SlotCommand::Create { .. } if !slot.exists => {
                on_this_primary(&slot.end.to_string(), Some(slot.end))
            }
            // PostgreSQL refuses these.
            _ if !slot.exists || slot.is_active => self.clone(),
            // The refusal must last, because the WAL will reach a position of another history.
            SlotCommand::Start(position) if position != Lsn(0) && !covers(position) => lost,
            SlotCommand::Start(_) => {
                let earlier = Protection::parse(&self.protection).filter(|_| slot.is_failover);
                let from = earlier.map_or(slot.end, |earlier| earlier.from);
                on_this_primary(first, protects.then_some(from))
            }
            // On a copy, only a start records the timeline, because only a start shows the consumer's position.
            _ if self.origin.is_empty() && !slot.is_copy => on_this_primary(first, None),
            _ => self.clone(),
        }
    }

    fn has_same_primary(&self, slot: &Slot, keeper: Option<Keeper>) -> bool {
        // A stored record of 0.7.0 can have a new history without its writer.
        let writer = self.writer.split_once(' ').filter(|(history, _)| *history == slot.history);
        if writer.is_some_and(|(_, incarnation)| incarnation.parse() != Ok(slot.incarnation)) {
            return false;
        }

        Protection::parse(&self.protection).zip(keeper).is_none_or(|(protection, keeper)| {
            protection.incarnation == slot.incarnation && protection.term >= keeper.since_term
        })
    }

    /// PostgreSQL itself accepts a position that lies on an abandoned timeline.
    fn continues_on_copy(&self, history: &str, requested: Lsn, slot: &Slot, keeper: Option<Keeper>) -> bool {
        let Some((protection, keeper)) = Protection::parse(&self.protection).zip(keeper) else {
            return false;
        };
        let Some((_, end)) = slot.earlier.iter().find(|(earlier, _)| earlier == history) else {
            return false;
        };

        let is_in_history =
            [requested, slot.confirmed, protection.from].iter().all(|position| position <= end);
        slot.is_failover && is_in_history && protection.term >= keeper.since_term
    }

    /// For the copy of a slot that SQL has created. The consumer's position must lie on the timeline of the slot's own.
    fn continues_unseen(&self, requested: Lsn, slot: &Slot, keeper: Option<Keeper>) -> bool {
        let has_never_had_record = self.serial == 0;
        let no_stream_has_ended = keeper.is_some_and(|keeper| keeper.since_term == 0);
        let end = slot.earlier.iter().map(|(_, end)| *end).find(|end| slot.confirmed <= *end);
        has_never_had_record
            && no_stream_has_ended
            && slot.is_failover
            && requested <= end.unwrap_or(slot.end)
    }
}

impl Protection {
    fn parse(text: &str) -> Option<Self> {
        let [incarnation, term, from] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
        Some(Self {
            incarnation: incarnation.parse().ok()?,
            term: term.parse().ok()?,
            from: from.parse().ok()?,
        })
    }
}

impl fmt::Display for Protection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.incarnation, self.term, self.from)
    }
}
