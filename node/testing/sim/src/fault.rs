//! Injects faults.

use std::collections::BTreeSet;

use quartet_replica::engine::MemberCommand;

use crate::host::{DiskFault, Health};
use crate::invariant::Violation;
use crate::operator::CLUSTER;
use crate::world::{SimEvent, World};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    Crash,
    CrashAll,
    Cut,
    Heal,
    Pause,
    Wipe,
    Resize,
    Handover,
    /// Cuts connections between clients and members.
    CutClients,
    /// The power fails during a write.
    TornWrite,
    FailSync,
    /// A sync takes so long that the disk counts as hanging.
    HangSync,
    FillDisk,
    /// A bit on the disk flips.
    FlipBit,
}

impl World {
    /// Injects a random fault by the profile's weights, and schedules the next one.
    pub(crate) fn fault(&mut self) -> Result<(), Violation> {
        if self.faults_ended {
            return Ok(());
        }
        let wait = self.rng.between(1_000, 2 * self.plan.fault_every_us);
        self.after(wait, SimEvent::Fault);
        match self.rng.weighted(self.profile.faults) {
            Some(Fault::Crash) => self.crash_one(),
            Some(Fault::CrashAll) => self.crash_all(),
            Some(Fault::Cut) => self.cut_some(),
            Some(Fault::Heal) => self.after(0, SimEvent::Heal),
            Some(Fault::Pause) => self.pause_one(),
            Some(Fault::Wipe) => return self.wipe_one(),
            Some(Fault::Resize) => return self.resize(),
            Some(Fault::Handover) => self.transfer_leaderships(),
            Some(Fault::CutClients) => self.cut_clients(),
            Some(Fault::TornWrite) => self.tear_write(),
            Some(Fault::FailSync) => self.fail_sync(),
            Some(Fault::HangSync) => self.hang_sync(),
            Some(Fault::FillDisk) => self.fill_disk(),
            Some(Fault::FlipBit) => self.flip_bit(),
            None => {}
        }
        Ok(())
    }

    pub(crate) fn any_host(&mut self) -> Option<u16> {
        let up: Vec<u16> =
            self.hosts.iter().filter(|(_, host)| host.is_serving()).map(|(ordinal, _)| *ordinal).collect();
        self.rng.pick(&up).copied()
    }

    fn crash_one(&mut self) {
        if let Some(host) = self.any_host() {
            self.crash(host);
            let wait = self.rng.between(10_000, 3_000_000);
            self.after(wait, SimEvent::Start { host });
        }
    }

    fn crash_all(&mut self) {
        let all: Vec<u16> = self.hosts.keys().copied().collect();
        for host in all {
            if self.hosts.get(&host).is_some_and(|host| host.running.is_some()) {
                self.crash(host);
                let wait = self.rng.between(10_000, 1_000_000);
                self.after(wait, SimEvent::Start { host });
            }
        }
    }

    /// Partitions the hosts into two sides, in one direction or both.
    fn cut_some(&mut self) {
        let all: Vec<u16> = self.hosts.keys().copied().collect();
        let side: Vec<bool> = all.iter().map(|_| self.rng.chance(400)).collect();
        let (there, back) = if self.rng.chance(600) {
            (true, true)
        } else {
            let there = self.rng.chance(500);
            (there, !there)
        };
        for (from, from_side) in all.iter().zip(&side) {
            for (to, to_side) in all.iter().zip(&side) {
                if (*from_side && !to_side && there) || (!from_side && *to_side && back) {
                    self.network.cut(*from, *to);
                    // A firewall that rejects connections looks like a stopped process.
                    if let Some(id) = self.hosts.get(to).map(|host| host.id) {
                        self.maybe_report_stopped(*from, id, 0);
                    }
                }
            }
        }
        self.coverage.cuts += 1;
        self.note(|| format!("connections are cut between {all:?}, sides {side:?}, {there} {back}"));
        let wait = self.rng.between(100_000, 4_000_000);
        self.after(wait, SimEvent::Heal);
    }

    fn cut_clients(&mut self) {
        let all: Vec<u16> = self.hosts.keys().copied().collect();
        for client in 0..self.plan.clients {
            for host in &all {
                if self.rng.chance(400) {
                    self.clients_cut.insert((client, *host));
                }
            }
        }
        self.coverage.client_cuts += 1;
        let wait = self.rng.between(100_000, 4_000_000);
        self.after(wait, SimEvent::Heal);
    }

    /// A host without a disk fault.
    fn any_host_without_disk_fault(&mut self) -> Option<u16> {
        let ordinal = self.any_host()?;
        self.hosts.get(&ordinal).is_some_and(|host| host.disk_fault.is_none()).then_some(ordinal)
    }

    fn tear_write(&mut self) {
        let Some(ordinal) = self.any_host_without_disk_fault() else { return };
        let changes = self.rng.below(12);
        if let Some(host) = self.hosts.get_mut(&ordinal) {
            host.volume.disk.stop_after(changes);
            host.disk_fault = Some(DiskFault::PowerLoss);
            self.note(|| format!("the power of m{ordinal} will fail after {changes} more disk writes"));
        }
    }

    fn fail_sync(&mut self) {
        let Some(ordinal) = self.any_host_without_disk_fault() else { return };
        if let Some(host) = self.hosts.get_mut(&ordinal) {
            host.volume.disk.fail_sync();
            host.disk_fault = Some(DiskFault::Sync);
            self.note(|| format!("the next sync of m{ordinal} will fail"));
        }
    }

    fn hang_sync(&mut self) {
        let Some(ordinal) = self.any_host() else { return };
        let for_us = self.rng.between(500_000, 8_000_000);
        if let Some(running) = self.hosts.get_mut(&ordinal).and_then(|host| host.running.as_mut()) {
            running.hang_us = Some(for_us);
            self.coverage.hangs += 1;
            self.note(|| format!("the next sync of m{ordinal} will take {for_us} us"));
        }
    }

    /// Leaves a disk less free space than its reserve, for some time.
    fn fill_disk(&mut self) {
        let Some(ordinal) = self.any_host_without_disk_fault() else { return };
        let free = self.rng.below(3 * self.plan.segment_bytes);
        let wait = self.rng.between(500_000, 5_000_000);
        if let Some(host) = self.hosts.get_mut(&ordinal) {
            host.volume.set_free_bytes(Some(free));
            host.disk_fault = Some(DiskFault::Full);
            self.coverage.full += 1;
            self.note(|| format!("the disk of m{ordinal} has {free} free bytes for {wait} us"));
            self.after(wait, SimEvent::FreeDisk { host: ordinal });
        }
    }

    /// Flips a bit on a member's disk while the member is down. At most one volume is damaged at a time, because a
    /// cluster survives only as many damaged volumes as lost ones.
    fn flip_bit(&mut self) {
        if self.operator.wanted.len() < 3 || !self.is_whole() {
            return;
        }
        let Some(ordinal) = self.any_host_without_disk_fault() else { return };
        if !self.hosts.get(&ordinal).is_some_and(|host| self.operator.wanted.contains(&host.id)) {
            return;
        }
        self.crash(ordinal);
        let Some(host) = self.hosts.get_mut(&ordinal) else { return };
        let flipped = host.volume.flip_bit(&mut self.rng);
        if flipped.is_some() {
            host.health = Health::Corrupt;
        }
        self.note(|| format!("a bit on the disk of m{ordinal} was flipped: {flipped:?}"));
        let wait = self.rng.between(10_000, 2_000_000);
        self.after(wait, SimEvent::Start { host: ordinal });
    }

    fn pause_one(&mut self) {
        let Some(ordinal) = self.any_host() else { return };
        let for_us = self.rng.between(10_000, 4_000_000);
        // Leases rely on clocks that continue during a suspension, so caches never run with stopped clocks.
        let stalled = (!self.profile.caches && self.rng.chance(500)).then_some(for_us);
        if let Some(host) = self.hosts.get_mut(&ordinal) {
            let boot = host.boot;
            if let Some(running) = &mut host.running {
                running.paused = Some(Vec::new());
                running.paused_at = self.now;
            }
            self.coverage.pauses += 1;
            self.note(|| format!("m{ordinal} pauses for {for_us} us; clock stopped: {}", stalled.is_some()));
            self.after(for_us, SimEvent::Resume { host: ordinal, boot, stalled });
        }
    }

    /// Whether the cluster can lose a volume now: all members run, and no change is in progress.
    fn is_whole(&self) -> bool {
        let serving = self.hosts.values().filter(|host| !host.retired).all(|host| host.running.is_some());
        serving && self.operator.is_settled(self.plan.groups, &self.reports())
    }

    fn wipe_one(&mut self) -> Result<(), Violation> {
        if self.operator.wanted.len() < 3 || !self.is_whole() {
            return Ok(());
        }
        let Some(ordinal) = self.any_host() else { return Ok(()) };
        let Some(old) = self.hosts.get(&ordinal).map(|host| host.id) else { return Ok(()) };
        if !self.operator.wanted.remove(&old) {
            return Ok(());
        }
        self.crash(ordinal);
        self.coverage.wipes += 1;
        self.note(|| format!("{old} lost its volume"));
        self.add_host(ordinal)?;
        if let Some(host) = self.hosts.get(&ordinal) {
            self.operator.wanted.insert(host.id);
        }
        Ok(())
    }

    /// Grows the cluster to 3 or 5 members, or shrinks it.
    fn resize(&mut self) -> Result<(), Violation> {
        if !self.is_whole() {
            return Ok(());
        }
        let size = self.operator.wanted.len();
        if size <= 3 {
            let first = u16::try_from(size).unwrap_or(0);
            let target = if size == 1 { 3 } else { 5 };
            for ordinal in first..target {
                self.add_host(ordinal)?;
                if let Some(host) = self.hosts.get(&ordinal) {
                    self.operator.wanted.insert(host.id);
                }
            }
        } else {
            let target = if self.rng.chance(300) { 1 } else { 3 };
            self.operator.wanted.retain(|id| id.ordinal < target);
        }
        let wanted = self.operator.wanted.clone();
        self.note(|| format!("wanted members: {wanted:?}"));
        Ok(())
    }

    fn transfer_leaderships(&mut self) {
        if let Some(host) = self.any_host() {
            self.note(|| format!("m{host} is asked to transfer its leaderships"));
            self.command(host, 0, MemberCommand::Handover { cluster: CLUSTER, except: BTreeSet::new() });
        }
    }
}
