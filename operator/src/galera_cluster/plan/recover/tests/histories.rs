//! Checks the decision for all short histories of three members: they join, leave, write, lag behind and crash. After
//! that, they may not respond or may have lost their data. A member that gets permission must have all acknowledged
//! data.

use std::collections::HashSet;

use quartet_client::galera::MemberState;

use super::{OURS, at, data_lost, evidence, report, reported};
use crate::galera_cluster::plan::recover::{
    decision::{Decision, MemberEvidence, Reported, decide},
    last_component::LastComponent,
};

/// A bit set of members.
type Members = u8;
const ALL: Members = 0b111;
/// All histories with up to 8 entries were tested once.
const LENGTH_MAX: usize = 5;

fn ordinals(members: Members) -> impl Iterator<Item = usize> {
    (0..3).filter(move |member| members & (1 << member) != 0)
}

/// Galera counts a change of the component like a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Entry {
    Write,
    Change(Members),
}

/// How much of the history is on a disk. A server stores the last component before its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Disk {
    position: usize,
    last_component: (usize, Members),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct History {
    entries: Vec<Entry>,
    disks: [Disk; 3],
    /// The Primary component.
    primary: Members,
    acknowledged: usize,
}

impl History {
    /// A new cluster in which all members have the first write.
    fn created() -> Self {
        let disk = Disk { position: 2, last_component: (1, ALL) };
        let entries = vec![Entry::Change(ALL), Entry::Write];
        Self { entries, disks: [disk; 3], primary: ALL, acknowledged: 2 }
    }

    fn with(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut next = self.clone();
        change(&mut next);
        next
    }

    /// The member applies the next entry.
    fn apply(&mut self, member: usize) {
        let disk = &mut self.disks[member];
        let entry = self.entries[disk.position];
        disk.position += 1;
        if let Entry::Change(members) = entry {
            disk.last_component = (disk.position, members);
        }
    }

    fn catch_up(&mut self, member: usize) {
        while self.disks[member].position < self.entries.len() {
            self.apply(member);
        }
    }

    fn change(&mut self, members: Members) {
        self.primary = members;
        if members != 0 {
            self.entries.push(Entry::Change(members));
        }
    }

    /// All possible next states while there is a Primary component.
    fn steps(&self) -> Vec<Self> {
        let mut all = Vec::new();
        for member in ordinals(self.primary) {
            let (disk, rest) = (self.disks[member], self.primary & !(1 << member));
            if disk.position < self.entries.len() {
                all.push(self.with(|next| next.apply(member)));
            } else {
                all.push(self.with(|next| {
                    next.entries.push(Entry::Write);
                    next.apply(member);
                    next.acknowledged = next.entries.len();
                }));
            }
            // The member is killed. If this happens right after it stored a component, its position lags behind.
            let lags = disk.last_component.0 == disk.position;
            for lost in 0..=usize::from(lags) {
                let killed = self.with(|next| next.disks[member].position -= lost);
                // A minority may continue once its manager knows that the others are dead.
                all.push(killed.with(|next| next.change(rest)));
                if rest.count_ones() * 2 <= self.primary.count_ones() {
                    all.push(killed.with(|next| next.change(0)));
                }
            }
            // The member shuts down cleanly.
            all.push(self.with(|next| {
                next.catch_up(member);
                next.change(rest);
            }));
            // The member is a donor. It stores the component with the joiner before it sends the data.
            for joiner in ordinals(ALL & !self.primary) {
                all.push(self.with(|next| {
                    next.change(self.primary | (1 << joiner));
                    next.catch_up(member);
                    next.disks[joiner] = next.disks[member];
                }));
            }
        }
        all
    }

    fn report(&self, member: usize, state: MemberState) -> Reported {
        let Disk { position, last_component: (since, members) } = self.disks[member];
        let at = |length: usize| at(OURS, u64::try_from(length).unwrap());
        let members = ordinals(members).map(|member| u16::try_from(member).unwrap()).collect();
        Reported {
            component_size: (state == MemberState::NonPrimary).then_some(1),
            last_component: Some(LastComponent { since: at(since), members }),
            ..report(state, Some(at(position)))
        }
    }

    /// There is no Primary component. Returns the next state if a member gets permission.
    fn recover(&self, members: &[MemberEvidence]) -> Option<Self> {
        let decision = decide(&evidence(members, Some(OURS), None));
        let (ordinal, position) = match decision {
            Decision::Grant { ordinal, position } => (ordinal, position.unwrap()),
            Decision::NewHistory { ordinal, position, .. } => (ordinal, position),
            _ => return None,
        };
        let from = usize::try_from(position.seqno).unwrap();
        assert!(
            from >= self.acknowledged,
            "member {ordinal} bootstraps from {from} and lacks data: {self:?} {members:?}"
        );
        let ahead = self.disks.iter().any(|disk| disk.position > from);
        assert!(
            !ahead,
            "member {ordinal} bootstraps from {from}, but another is ahead: {self:?} {members:?}"
        );
        Some(self.with(|next| {
            next.entries.truncate(from);
            next.change(1 << ordinal);
            next.apply(usize::from(ordinal));
        }))
    }
}

#[test]
fn a_member_that_gets_permission_has_all_acknowledged_data() {
    let (mut seen, mut due) = (HashSet::new(), vec![History::created()]);
    let (mut all, mut without) = (0_u32, 0_u32);
    while let Some(history) = due.pop() {
        if history.entries.len() > LENGTH_MAX || !seen.insert(history.clone()) {
            continue;
        }
        if history.primary != 0 {
            due.extend(history.steps());
            continue;
        }
        for number in 0..125 {
            let members: Vec<MemberEvidence> = [number % 5, number / 5 % 5, number / 25]
                .into_iter()
                .enumerate()
                .map(|(member, state)| match state {
                    0 => MemberEvidence::Reported(history.report(member, MemberState::Waiting)),
                    1 => MemberEvidence::Unreachable,
                    2 => data_lost(),
                    3 => {
                        let report = history.report(member, MemberState::Waiting);
                        MemberEvidence::Reported(Reported { torn: true, ..report })
                    }
                    _ => reported(MemberState::Failed, None),
                })
                .collect();
            let Some(next) = history.recover(&members) else { continue };
            all += 1;
            without += u32::from(number != 0);
            due.push(next);
        }
    }
    // Many clusters recover without all members.
    assert!(without > 100 && all > without, "{without} of {all} in {}", seen.len());
}

/// A host is lost, and the other two members continue. Then one or both of them crash.
#[test]
fn a_member_outside_the_last_primary_component_is_not_waited_for() {
    let mut history = History::created();
    history.change(0b011);
    (0..2).for_each(|member| history.catch_up(member));
    let waiting = |member| MemberEvidence::Reported(history.report(member, MemberState::Waiting));
    let decided = |members: &[MemberEvidence]| decide(&evidence(members, Some(OURS), None));
    let grant = |ordinal| Decision::Grant { ordinal, position: Some(at(OURS, 3)) };
    let unreachable = || MemberEvidence::Unreachable;
    for lost in [unreachable(), reported(MemberState::Failed, None)] {
        assert_eq!(decided(&[waiting(0), waiting(1), lost.clone()]), grant(0));
        let survivor = MemberEvidence::Reported(history.report(1, MemberState::NonPrimary));
        assert_eq!(decided(&[waiting(0), survivor, lost.clone()]), grant(1));
        // The other member of the last component does not report its data or its last component.
        let partial = Reported { last_component: None, ..history.report(1, MemberState::Waiting) };
        let empty = reported(MemberState::Empty, None);
        for other in [unreachable(), MemberEvidence::Reported(partial), empty] {
            let decision = decided(&[waiting(0), other, lost.clone()]);
            assert!(matches!(decision, Decision::Wait { .. } | Decision::Blocked { .. }), "{decision:?}");
        }
    }
}
