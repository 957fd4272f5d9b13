//! The end of a run: checks that the cluster has recovered, and that the clients' histories are correct.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use quartet_history::linear::{self, Register, Verdict as Linear};
use quartet_history::{Limits, queue};
use quartet_raft::LogTime;
use quartet_replica::{GroupId, StateMachine};

use super::{SimEvent, Verdict, World};
use crate::invariant::{Invariant, Violation, check_locks, of_queues, with_history};
use crate::queues;
use crate::system::{Ask, System};

impl World {
    pub(super) fn end_faults(&mut self) -> Verdict {
        self.faults_ended = true;
        self.note(|| "all faults end".to_owned());
        self.network.heal();
        self.network.conditions.loss_per_mille = 0;
        // Leadership is stable only if messages take much less than an election timeout (Raft §5.6).
        self.network.conditions.late_per_mille = 0;
        self.clients_cut.clear();
        let hosts: Vec<(u16, u64)> = self.hosts.iter().map(|(ordinal, host)| (*ordinal, host.boot)).collect();
        for (ordinal, boot) in hosts {
            self.resume(ordinal, boot, None);
            self.free_disk(ordinal);
            if self.hosts.get(&ordinal).is_some_and(|host| !host.retired) {
                self.start(ordinal)?;
            }
        }
        if self.profile.is_slow() {
            self.crash_last_leader();
        }
        self.after(1_000_000, SimEvent::Check);
        Ok(())
    }

    pub(super) fn serves(&self, group: GroupId) -> bool {
        self.record.served_us.get(&group).is_some_and(|sent| *sent > self.plan.faults_until)
    }

    /// Whether, since the last fault, every group has answered a request and has only the wanted members, all with the
    /// same state.
    pub(super) fn is_recovered(&mut self) -> Result<bool, Violation> {
        let groups: Vec<GroupId> = (0..self.plan.groups).map(GroupId).collect();
        let reports = self.reports();
        if !groups.iter().all(|group| self.serves(*group))
            || self.slow_state.away.is_some()
            || !self.operator.is_settled(self.plan.groups, &reports)
            || (!self.clients_stopped && self.check_system().is_err())
        {
            return Ok(false);
        }
        self.clients_stopped = true;
        for group in groups {
            let mut states = BTreeMap::new();
            for host in self.hosts.values().filter(|host| self.operator.wanted.contains(&host.id)) {
                let Some(running) = &host.running else { return Ok(false) };
                let applied = running.member.report().groups.into_iter().find(|report| report.group == group);
                let Some(applied) = applied.map(|report| report.applied) else { return Ok(false) };
                states.insert(host.id, (applied, running.member.encode_state(group)));
            }
            let mut found = states.into_iter();
            let Some((first_id, first)) = found.next() else { return Ok(false) };
            for (id, state) in found {
                if state.0 != first.0 {
                    return Ok(false);
                }
                if state.1 != first.1 {
                    let detail = format!(
                        "{first_id} and {id} have different states of group {} at {:?}",
                        group.0, first.0
                    );
                    return Err(Violation::new(Invariant::StateMachineSafety, detail));
                }
            }
        }
        Ok(true)
    }

    fn check_system(&self) -> Verdict {
        self.with_newest_state(|system, ask| system.check_recovered(ask))
    }

    /// Checks the system against the state of the member that has applied the most.
    fn with_newest_state(&self, check: impl FnOnce(&dyn System, Ask) -> Verdict) -> Verdict {
        let Some(system) = &self.system else { return Ok(()) };
        let members = self.hosts.values().filter_map(|host| Some(&host.running.as_ref()?.member));
        let newest = members.max_by_key(|member| member.report().groups.first().map(|group| group.applied));
        let machine = newest.and_then(|member| member.machine(GroupId(0)));
        check(system.as_ref(), &|query| machine.map_or_default(|it| it.query(LogTime::default(), query)))
    }

    pub(super) fn not_recovered(&self) -> Violation {
        if let (true, Err(violation)) =
            (self.serves(GroupId(0)) && !self.clients_stopped, self.check_system())
        {
            return violation;
        }
        let mut detail =
            format!("not recovered {} s after the last fault:", self.plan.recovery_us / 1_000_000);
        for report in self.reports() {
            for group in report.groups {
                let served = self.serves(group.group);
                let _ = write!(
                    detail,
                    "\n  {} group {} {:?} {:?} leader {:?} last {:?} applied {:?} voters {:?} learners {:?} served {served}",
                    report.id,
                    group.group.0,
                    group.role,
                    group.term,
                    group.leader,
                    group.last,
                    group.applied,
                    group.configuration.voters,
                    group.configuration.learners,
                );
            }
        }
        Violation::new(Invariant::Liveness, detail)
    }

    pub(super) fn check_histories(&mut self) -> Verdict {
        self.check_caches()?;
        for client in self.clients.values_mut() {
            if let Some(pending) = client.current.take() {
                pending.abandon(client.number, self.now, &mut self.record);
            }
        }
        for ((group, register), history) in &self.record.registers {
            match linear::check::<Register>(history, 0, 50_000) {
                Linear::Linearizable => {}
                Linear::Undecided => self.coverage.undecided += 1,
                Linear::NotLinearizable => {
                    let register = format!("register {register} of group {}", group.0);
                    return Err(with_history(Invariant::Linearizability, &register, history));
                }
            }
        }
        // Clocks may also be slow: the difference to the fastest one counts.
        let limits = Limits { drift_ppm: self.plan.drift_ppm + 1000 };
        let queues = &self.record.queues;
        of_queues(&queue::check(queues, self.remaining_messages().as_ref(), limits), queues)?;
        check_locks(&self.record.locks, limits)?;
        self.with_newest_state(|system, ask| system.check_history(ask, self.now, limits))
    }

    /// IDs of the messages that the queues still contain, or None if no member runs.
    fn remaining_messages(&self) -> Option<BTreeMap<String, BTreeSet<String>>> {
        let mut wanted = self.hosts.values().filter(|host| self.operator.wanted.contains(&host.id));
        let running = wanted.find_map(|host| host.running.as_ref())?;
        let ask = |group, query: &[u8]| Some(running.member.machine(group)?.query(LogTime::default(), query));
        let groups = (0..self.plan.groups).map(GroupId);
        Some(groups.flat_map(|group| queues::remaining(group, |query| ask(group, query))).collect())
    }
}
