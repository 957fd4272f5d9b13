//! Instances are stopped on purpose under writes, and start again in any order.

use super::{Simulation, seeds};
use crate::fence::FenceState;
use crate::message::Role;

impl Simulation {
    /// Reports that the manager is shutting down.
    pub(super) fn announce_stop(&mut self, n: usize) {
        (self.instances[n].report.stopping, self.instances[n].sent) = (true, None);
        self.send_report(n, false);
    }

    /// Stops the server of the lease holder, which sends all its WAL and a checkpoint to the standbys that stream.
    pub(super) fn shut_down(&mut self, n: usize) {
        if self.instances[n].report.role() == Role::Primary {
            let standbys: Vec<usize> = (0..self.instances.len()).filter(|to| self.streams(n, *to)).collect();
            self.next_write += 1;
            self.instances[n].wal.push(self.next_write);
            for standby in standbys {
                self.instances[standby].wal = self.instances[n].wal.clone();
            }
        }

        let instance = &mut self.instances[n];
        instance.report.set_role(Role::Stopped);
        (instance.report.released, instance.lease_until) = (true, 0);
        instance.fence = FenceState::default();
        self.trusted.1 = 0;
    }

    /// As a manager does after SIGTERM. A primary waits a moment for a successor.
    fn stop(&mut self, n: usize) {
        self.instances[n].report.leaving = true;
        self.announce_stop(n);
        for _ in 0..30 {
            if self.instances[n].report.role() == Role::Primary {
                self.step(false);
            }
        }

        if self.instances[n].report.role() == Role::Primary {
            self.shut_down(n);
        }
        self.send_report(n, false);
        self.switch(n);
    }

    /// A standby starts with its data, also while there is no primary.
    fn start(&mut self, n: usize) {
        self.switch(n);
        let report = &mut self.instances[n].report;
        if report.led == 0 {
            report.set_role(Role::Standby);
            report.promotable = true;
        }
    }

    /// Runs long enough for the standbys to connect to a new primary.
    fn run_up_to(&mut self, steps: u16) {
        (0..self.random.u16(6..steps)).for_each(|_| self.step(false));
    }
}

#[test]
fn stops_and_late_starts_lose_no_write_in_either_mode() {
    let mut waits = 0;
    for seed in 0..seeds().min(200) {
        let mut simulation = Simulation::new(seed, 2 + u32::try_from(seed % 2).unwrap(), seed % 5 == 0);
        let mut order: Vec<usize> = (0..simulation.instances.len()).collect();
        for _ in 0..3 {
            simulation.heal(150);
            simulation.random.shuffle(&mut order);
            for n in &order {
                simulation.stop(*n);
                simulation.run_up_to(20);
            }

            simulation.random.shuffle(&mut order);
            for n in &order {
                simulation.start(*n);
                simulation.run_up_to(300);
                waits += u64::from(simulation.fixture.overview().shards[&0].reason.contains("stopped last"));
            }
            simulation.heal(150);
            simulation.accepts_writes(seed);

            let wal = &simulation.instances[simulation.promoted.1].wal;
            let lost = simulation.acknowledged.iter().find(|write| wal.binary_search(write).is_err());
            assert_eq!(lost, None, "seed {seed}");
        }
    }
    assert!(waits > 10, "{waits} waits: too few for a useful test");
}
