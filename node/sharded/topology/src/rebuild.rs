//! Rebuilds the state of a shard from its instances, after the routers have lost it or have returned with an old one.
//!
//! This is the first phase of Paxos. The topology opens an *epoch* above all that it hears of, and every instance saves
//! it in its [`Memory`]. From then on, each report shows any other topology that its state is outdated.
//!
//! An instance with data saves who the primary is before it leads or follows. So if no volume is new, the latest primary
//! that any instance remembers is the last one, and has all confirmed writes. Otherwise a person must choose.

use std::collections::BTreeSet;

use crate::LEASE_MS;
use crate::elect::{has_current_report, instance_list, rank};
use crate::lease::GROWN_MAX_MS;
use crate::message::{Assignment, Leadership, Memory, Report};
use crate::state::{Instance, Shard};

impl Memory {
    /// What an instance must have saved before it acts on the assignment. None if the assignment is outdated.
    /// `system`: that of its data, or 0.
    pub fn after(self, assignment: &Assignment, system: u64) -> Option<Self> {
        let Some(told) = assignment.memory else {
            // Routers of version 0.1 know no epochs.
            return self.last.is_none_or(|last| last.term <= assignment.term).then_some(self);
        };
        if differ(told.system, if system == 0 { self.system } else { system }) {
            // The volume is in the wrong place. It gets no role, and must still fit its own shard.
            return Some(self);
        }
        // A new volume may replace that of the last primary, and cannot tell an old topology from the current one.
        // Its first data is the proof that another instance has led since.
        let last = self.last.max(told.last.filter(|_| system != 0 || self.last.is_some()));
        let system = if told.system == 0 { self.system } else { told.system };
        let longest_lease_ms = self.longest_lease_ms.max(told.longest_lease_ms);
        (told.epoch >= self.epoch).then_some(Self { epoch: told.epoch, system, last, longest_lease_ms })
    }
}

/// Whether both system identifiers are known, and not the same.
fn differ(one: u64, other: u64) -> bool {
    one != 0 && other != 0 && one != other
}

impl Report {
    /// The system identifier of its data, or of the data that it had or was about to copy.
    fn database(&self) -> u64 {
        if self.system == 0 { self.memory.map_or(0, |memory| memory.system) } else { self.system }
    }

    /// The last primary that it knows of. Managers of version 0.1 have saved only their own terms.
    fn last(&self) -> Option<Leadership> {
        let own = (self.led > 0).then_some(Leadership { epoch: 0, term: self.led, id: self.id });
        self.memory.and_then(|memory| memory.last).max(own)
    }
}

impl Shard {
    pub(crate) fn is_foreign(&self, report: &Report) -> bool {
        differ(self.system, report.database())
    }

    /// Starts a rebuild if the instance knows more than the topology, and keeps its term above all earlier ones.
    pub(crate) fn compare_with(&mut self, now: u64, report: &Report) {
        if report.nonce == 0 || self.is_foreign(report) {
            return;
        }
        if self.is_outdated(report) {
            let highest = self.epoch.max(report.memory.map_or(0, |memory| memory.epoch));
            *self = Self {
                epoch: ((highest >> 32) + 1) << 32 | u64::from(report.nonce),
                term: self.term + 1,
                system: self.system,
                opened: now,
                rebuilding: true,
                ..Self::default()
            };
        }
        let known = report.last().map_or(0, |last| last.term);
        let is_new = match report.memory {
            Some(memory) => memory.epoch < self.epoch,
            None => report.term > self.term || known >= self.term,
        };
        if self.rebuilding && is_new {
            (self.term, self.opened) = (self.term.max(known.max(report.term) + 1), now);
        }
    }

    fn is_outdated(&self, report: &Report) -> bool {
        let memory = report.memory.unwrap_or_default();
        let is_unknown = |last: Leadership| {
            last.epoch == self.epoch
                && (last.term > self.term || last.term == self.term && self.holder != Some(last.id))
        };
        let had_data = report.last().is_some() || report.database() != 0 && !self.founding;
        // The first primary can be assigned before its system identifier is recorded.
        let is_new = self.system == 0 && self.last.is_none() && !self.rebuilding;
        memory.epoch > self.epoch || memory.last.is_some_and(is_unknown) || is_new && had_data
    }

    /// Ends the rebuild if the last primary is certain. It is then elected as after any end of its lease.
    pub(crate) fn finish_rebuild(&mut self, now: u64) {
        let Ok(&Report { id, system, sync, .. }) = self.last_primary(now) else { return };
        (self.rebuilding, self.last, self.system, self.sync) = (false, Some(id), system, sync);
        for instance in self.instances.values_mut().filter(|instance| sync && instance.report.promotable) {
            // The first writes wait for it, as after a failover.
            instance.streamed = now;
        }
    }

    /// The instance to continue from, or what the rebuild waits for.
    pub(crate) fn last_primary(&self, now: u64) -> Result<&Report, String> {
        let is_current = |instance: &&Instance| {
            has_current_report(self, instance, now)
                && instance.report.memory.is_none_or(|memory| memory.epoch == self.epoch)
                && !self.is_foreign(&instance.report)
        };
        let with_data = |id| self.instance(id).filter(is_current).filter(|it| it.report.system != 0);
        // Until then, another instance may still have a lease of the old topology.
        let longest = self.longest_lease_ms();
        let expired = |at_least: u64| {
            (now > self.opened + longest.max(at_least)).then_some(()).ok_or("waiting for old leases to end")
        };
        if let Some(forced) = self.forced.and_then(with_data) {
            // The lease of a missing instance may have grown since the others last heard of it.
            expired(if longest == 0 { LEASE_MS } else { GROWN_MAX_MS })?;
            return Ok(&forced.report);
        }
        let is_silent = |ordinal: &u32| self.instances.get(ordinal).is_none_or(|it| !is_current(&it));
        let silent: Vec<u32> = (0..self.expected).filter(is_silent).collect();
        if !silent.is_empty() {
            return Err(format!(
                "waiting for {}, which may have been the last primary",
                instance_list(&silent)
            ));
        }
        let reports = || self.instances.values().map(|instance| &instance.report);
        if reports().map(Report::database).filter(|system| *system != 0).collect::<BTreeSet<_>>().len() > 1 {
            return Err("the volumes of the instances belong to different databases".into());
        }
        let last = reports().filter_map(Report::last).max();
        let is_blank = |report: &&Report| report.system == 0 && report.last().is_none();
        let blank: Vec<u32> = reports().filter(is_blank).map(|report| report.id.ordinal).collect();
        let found = last.and_then(|last| with_data(last.id));
        let problem = match (found, last) {
            (Some(found), _) if blank.is_empty() => {
                expired(LEASE_MS)?;
                return Ok(&found.report);
            }
            (None, Some(last)) => {
                format!("the data of the last primary, instance {}, is missing", last.id.ordinal)
            }
            _ if blank.is_empty() => "no instance knows the last primary".into(),
            _ => format!("the volume of {} is empty, and may have had newer writes", instance_list(&blank)),
        };
        let replicas = self.instances.values().filter(|instance| instance.report.promotable);
        let hint = match (found, replicas.max_by_key(|instance| rank(instance))) {
            (Some(best), _) => format!(". Instance {} is the last known primary", best.report.id.ordinal),
            (_, Some(best)) => format!(". Instance {} is the most advanced replica", best.report.id.ordinal),
            (None, None) if blank.len() == self.instances.len() => {
                return Err(format!(
                    "{problem}. Bring the volume back, or see \"The routers' volumes are lost\" in the operations guide"
                ));
            }
            (None, None) => String::new(),
        };
        Err(format!(
            "{problem}. Bring the volume back, or choose a primary with POST /topology/accept-loss{hint}"
        ))
    }
}
