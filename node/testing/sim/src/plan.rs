//! The settings of one run, drawn from its profile and seed.

use std::time::Duration;

use quartet_raft::Settings;
use quartet_replica::engine::EngineSettings;

use crate::network::{Bandwidth, Conditions};
use crate::profile::{Broken, Profile, Quality, Work};
use crate::queue::Micros;
use crate::rng::Rng;

pub(crate) struct Plan {
    pub(crate) members: u16,
    pub(crate) groups: u16,
    pub(crate) engine: EngineSettings,
    pub(crate) segment_bytes: u64,
    pub(crate) conditions: Conditions,
    pub(crate) sync_max_us: u64,
    pub(crate) bandwidth: Option<Bandwidth>,
    /// On the first so many hosts, each sync takes `slow_sync_us` longer.
    pub(crate) slow_disks: u16,
    pub(crate) slow_sync_us: u64,
    /// The cluster must recover within this time after the last fault.
    pub(crate) recovery_us: Micros,
    /// Maximum drift of the hosts' clocks.
    pub(crate) drift_ppm: u64,
    pub(crate) clients: u32,
    pub(crate) think_max_us: u64,
    /// When the faults end.
    pub(crate) faults_until: Micros,
    pub(crate) fault_every_us: u64,
    /// See [`Broken::Cache`].
    pub(crate) write_beside_lines: bool,
}

impl Plan {
    pub(crate) fn draw(profile: &Profile, broken: Option<Broken>, rng: &mut Rng) -> Self {
        let members = match rng.below(10) {
            0 if profile.single_member => 1,
            0..=6 => 3,
            _ => 5,
        };
        let groups = profile.groups.unwrap_or_else(|| match profile.work {
            Work::Naming | Work::Topology => 1,
            Work::Queues if profile.protocol.is_some() => 1,
            Work::Registers | Work::Locks | Work::Queues => u16::try_from(rng.between(1, 3)).unwrap_or(1),
        });
        let tick = Duration::from_millis(rng.between(50, 100));
        let raft = Settings {
            election_ticks: u32::try_from(rng.between(4, 10)).unwrap_or(4),
            heartbeat_ticks: u32::try_from(rng.between(1, 2)).unwrap_or(1),
            seed: rng.next(),
            append_bytes_max: usize::try_from(rng.between(64, 4096)).unwrap_or(64),
            appends_in_flight_max: usize::try_from(rng.between(1, 6)).unwrap_or(1),
            broken: match broken {
                Some(Broken::Raft(rule)) => Some(rule),
                _ => None,
            },
            ..Settings::default()
        };
        let engine = EngineSettings {
            restores: false,
            groups,
            raft,
            tick,
            log_percent: 100,
            snapshot_after_bytes: rng.between(512, 8192),
            keep_entries: rng.below(20),
            requests_max: 256,
            keys_max: 4096,
            key_lifetime: Duration::from_mins(10),
            state_bytes_max: u64::MAX,
            // Shorter than many network partitions and waits, so that sessions expire.
            session_timeout: Duration::from_secs(2),
            time_step_max: Duration::from_millis(rng.between(200, 1500)),
            chunk_bytes: usize::try_from(rng.between(16, 512)).unwrap_or(16),
            disk_patience: 12 * tick,
            broken: match broken {
                Some(Broken::Engine(rule)) => Some(rule),
                _ => None,
            },
        };
        let mut plan = Self {
            members,
            groups,
            engine,
            segment_bytes: rng.between(16, 32) << 10,
            conditions: conditions(profile.network, rng),
            sync_max_us: if rng.chance(300) { 60_000 } else { 4_000 },
            bandwidth: None,
            slow_disks: 0,
            slow_sync_us: 0,
            recovery_us: 60_000_000,
            drift_ppm: *rng.pick(&[0, 400, 50_000]).unwrap_or(&0),
            clients: u32::try_from(rng.between(2, 6)).unwrap_or(2),
            think_max_us: rng.between(20_000, 200_000),
            faults_until: rng.between(8_000_000, 16_000_000),
            fault_every_us: rng.between(300_000, 1_500_000),
            write_beside_lines: broken == Some(Broken::Cache),
        };
        plan.adapt_to(profile, rng);
        plan
    }

    fn adapt_to(&mut self, profile: &Profile, rng: &mut Rng) {
        if profile.work == Work::Topology {
            // A failover takes seconds, and managers report a few times per second.
            (self.faults_until, self.fault_every_us) = (3 * self.faults_until, 2 * self.fault_every_us);
            self.think_max_us += 150_000;
        }
        if profile.churn {
            self.churn(rng);
        }
        if profile.is_slow() {
            self.slow_down(rng);
        }
    }

    /// Makes syncs take longer than an election timeout, and a window of chunks longer than its sender waits for it.
    fn slow_down(&mut self, rng: &mut Rng) {
        let election = self.engine.tick * self.engine.raft.election_ticks;
        let election_us = u64::try_from(election.as_micros()).unwrap_or(0);
        self.slow_disks = *rng.pick(&[0, 1, 2, self.members]).unwrap_or(&0);
        self.slow_sync_us = rng.between(election_us, 3 * election_us);
        self.engine.disk_patience = 10 * election;

        self.engine.chunk_bytes = 1024;
        self.bandwidth =
            Some(Bandwidth { messages: rng.between(50_000, 500_000), bulk: rng.between(700, 4000) });
        self.recovery_us *= 5;
    }

    /// Makes leaders change faster than they can commit, and send their entries one by one.
    fn churn(&mut self, rng: &mut Rng) {
        self.members = 5;
        self.engine.raft.append_bytes_max = 1;
        self.engine.raft.appends_in_flight_max = 1;
        self.engine.raft.election_ticks = 4;
        self.engine.snapshot_after_bytes = 1 << 20;
        self.think_max_us = 50_000;
        self.fault_every_us = rng.between(500_000, 2_000_000);
        self.sync_max_us = rng.between(4_000, 60_000);
    }
}

fn conditions(quality: Quality, rng: &mut Rng) -> Conditions {
    let good = Conditions {
        delay_min_us: 100,
        delay_max_us: rng.between(500, 5_000),
        loss_per_mille: 0,
        duplicate_per_mille: 0,
        late_per_mille: 0,
        ordered: true,
    };
    match quality {
        Quality::Good | Quality::Slow => good,
        Quality::Poor => Conditions {
            delay_max_us: rng.between(2_000, 40_000),
            loss_per_mille: u32::try_from(rng.below(120)).unwrap_or(0),
            duplicate_per_mille: u32::try_from(rng.below(80)).unwrap_or(0),
            late_per_mille: u32::try_from(rng.below(40)).unwrap_or(0),
            ordered: rng.chance(300),
            ..good
        },
    }
}
