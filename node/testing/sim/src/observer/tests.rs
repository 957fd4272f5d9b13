//! Tests which changes of a committed entry the observer allows.

use quartet_raft::HardState;

use super::*;

const GROUP: GroupId = GroupId(0);

fn member(ordinal: u16) -> MemberId {
    MemberId { ordinal, incarnation: 1 }
}

/// A member in `term` writes entries with these terms, starting at index `first`.
fn write(observer: &mut Observer, ordinal: u16, term: u64, first: u64, terms: &[u64]) -> Verdict {
    let state = HardState { term: Term(term), vote: None };
    let entry = |(index, term): (u64, &u64)| Entry {
        term: Term(*term),
        index: Index(index),
        time: LogTime(0),
        payload: Payload::Empty,
    };
    let entries = (first..).zip(terms).map(entry).collect();
    let records = vec![Record::HardState { group: GROUP, state }, Record::Entries { group: GROUP, entries }];
    let output = Output { batch: Some(Batch { records, ..Batch::default() }), ..Output::default() };
    observer.output(member(ordinal), &output, ClockState { now: 0, paused_time: PausedTime::default() })
}

/// Members 0 and 1 have entries of terms 1 and 2. Then member 0 commits them in term 4, with a new entry.
fn committed_in_term_4() -> Observer {
    let mut observer = Observer::default();
    for ordinal in [0, 1] {
        write(&mut observer, ordinal, 2, 1, &[1, 2]).unwrap();
    }
    write(&mut observer, 0, 4, 3, &[4]).unwrap();
    let previous = Position { term: Term(4), index: Index(3) };
    let body = Body::Append { previous, entries: Vec::new(), commit: Index(3), read_round: 0 };
    observer.sent(member(0), member(2), GROUP, &Message { term: Term(4), body }).unwrap();
    observer
}

fn violated(verdict: &Verdict) -> Option<Invariant> {
    verdict.as_ref().err().map(|violation| violation.invariant)
}

#[test]
fn a_late_message_of_an_earlier_leader_may_replace_an_entry_on_a_member_outside_the_quorum() {
    let mut observer = committed_in_term_4();
    write(&mut observer, 1, 3, 2, &[3]).unwrap();
    write(&mut observer, 1, 4, 2, &[2, 4]).unwrap();
}

#[test]
fn a_later_leader_never_replaces_a_committed_entry() {
    for term in [4, 5] {
        let replaced = write(&mut committed_in_term_4(), 1, term, 2, &[3]);
        assert_eq!(violated(&replaced), Some(Invariant::LeaderCompleteness), "in term {term}");
        let never_held = write(&mut committed_in_term_4(), 1, term, 3, &[3]);
        assert_eq!(violated(&never_held), Some(Invariant::LeaderCompleteness), "in term {term}");
    }
}

#[test]
fn rewriting_an_earlier_entry_never_truncates_a_committed_one() {
    let mut observer = committed_in_term_4();
    write(&mut observer, 1, 4, 3, &[4]).unwrap();
    let cut = write(&mut observer, 1, 4, 2, &[2]);
    assert_eq!(violated(&cut), Some(Invariant::LeaderCompleteness));
}
