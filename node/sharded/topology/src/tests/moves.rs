//! Random schedules of a move. Drivers crash and pause at every step, their commands are lost, late and repeated, primaries
//! change, and the topology is lost.

use quartet_client::moves::{Phase, SHARD_IDS};
use quartet_replica::StateMachine;
use quartet_test_support::sized;

use super::{Fixture, Kind, LEASE_MS, Manager, Outcome, Role, SYSTEM};
use crate::moves::{Claim, MoveCommand, Moves, Step};

#[derive(Debug, Default)]
struct Databases {
    /// Confirmed by the old shard.
    writes: u64,
    /// Those that the new shard has. None before a copy, and after a failover has left a gap that nobody sees.
    copied: Option<u64>,
    fenced: bool,
    opened: bool,
    /// The connections of earlier epochs have been ended.
    epoch: u64,
}

#[derive(Default)]
struct Driver {
    /// The command whose answer it waits for.
    sent: Option<MoveCommand>,
    /// The last answer.
    known: Option<Moves>,
    step: Step,
}

impl Driver {
    /// Does the work of its phase, and returns its next step. None if a later driver has ended its connections.
    fn work(&mut self, data: &mut Databases, cancels: bool) -> Option<Step> {
        let known = self.known.as_ref().filter(|it| it.epoch >= data.epoch && it.is_under_way())?;
        let (phase, step) = (known.progress.phase, &mut self.step);
        data.epoch = known.epoch;
        step.sequence += 1;
        step.progress.phase = match phase {
            Phase::Switched => {
                data.opened = true;
                Phase::Finishing
            }
            Phase::Finishing => Phase::Done,
            _ if step.sequence == 1 => {
                step.was_switched = data.fenced && phase != Phase::Switching && data.opened;
                data.fenced = step.was_switched;
                match () {
                    () if step.was_switched => Phase::Switched,
                    () if cancels => Phase::Canceled,
                    () if known.broken || phase < Phase::Copying => Phase::Checking,
                    () => phase,
                }
            }
            Phase::Checking => Phase::Creating,
            Phase::Creating => Phase::Preparing,
            Phase::Preparing => {
                data.copied = Some(0);
                Phase::Copying
            }
            Phase::Copying => Phase::Comparing,
            Phase::Switching if step.held => {
                (data.fenced, data.copied) = (true, data.copied.and(Some(data.writes)));
                Phase::Switched
            }
            _ => {
                step.held = true;
                Phase::Switching
            }
        };
        Some(step.clone())
    }
}

struct World {
    fixture: Fixture,
    primaries: [Manager; 2],
    data: Databases,
    drivers: [Driver; 3],
    network: Vec<MoveCommand>,
    cancels: bool,
    rng: fastrand::Rng,
}

impl World {
    fn new(seed: u64) -> Self {
        let primaries = [0, SHARD_IDS].map(|shard| {
            let mut primary = Manager::empty(0).of(1);
            (primary.0.shard, primary.0.system, primary.0.role) = (shard, SYSTEM, Role::Primary.into());
            primary
        });
        let (fixture, data, drivers) = Default::default();
        Self {
            fixture,
            primaries,
            data,
            drivers,
            network: Vec::new(),
            cancels: false,
            rng: fastrand::Rng::with_seed(seed),
        }
    }

    fn moves(&self) -> Moves {
        Moves::parse(&self.fixture.overview().moves).unwrap()
    }

    fn tick(&mut self, silent: Option<usize>) {
        self.fixture.now += 200;
        for at in [0, 1, 0, 1].into_iter().filter(|at| Some(*at) != silent) {
            self.primaries[at].send_report(&mut self.fixture);
        }
    }

    fn fault(&mut self) {
        let at = self.rng.usize(..3);
        match self.rng.u8(..120) {
            0..10 => self.drivers[at] = Driver::default(),
            10..14 => (0..25).for_each(|_| self.tick(None)),
            14..17 => {
                (0..=LEASE_MS / 200).for_each(|_| self.tick(Some(at % 2)));
                // After the decision, the replicas have all.
                if !self.data.opened && self.moves().progress.phase < Phase::Switched {
                    self.data.copied = None;
                }
            }
            // All servers stop without their leases, which ends the drivers' connections.
            17 => (self.fixture, self.drivers, self.data.epoch) = Default::default(),
            18 if at == 0 => self.cancels = true,
            19..25 => self.fixture.topology.restore(self.fixture.topology.snapshot()).unwrap(),
            25..40 if !self.network.is_empty() => {
                self.network.push(self.rng.choice(&self.network).unwrap().clone());
            }
            _ => {}
        }
    }

    fn drive(&mut self) {
        let (router, after, id) = (self.rng.u8(..3), self.moves().epoch, self.rng.u64(1..));
        let driver = &mut self.drivers[usize::from(router)];
        if driver.sent.is_none() {
            driver.sent = Some(driver.work(&mut self.data, self.cancels).map_or_else(
                || {
                    driver.step = Step { claim: id, ..Step::default() };
                    MoveCommand::Claim(Claim { generation: 1, after, router: router.into(), id })
                },
                MoveCommand::Step,
            ));
            self.network.extend(driver.sent.clone());
        }
    }

    fn deliver(&mut self) {
        let Some(at) = self.rng.choice(0..self.network.len()) else { return };
        let command = self.network.swap_remove(at);
        let outcome = self.fixture.command(Kind::Move(serde_json::to_string(&command).unwrap()));
        if let Some(driver) = self.drivers.iter_mut().find(|it| it.sent.as_ref() == Some(&command)) {
            driver.known = if let Outcome::Moves(text) = outcome { Moves::parse(&text).ok() } else { None };
            driver.sent = None;
        }
    }
}

#[test]
fn a_move_ends_on_one_side_with_every_write() {
    let mut ends = std::collections::BTreeSet::new();
    for seed in 0..sized(100, 2000) {
        let (mut world, mut has_served) = (World::new(seed), false);
        let end = (0..5000).find_map(|turn| {
            if turn < 150 {
                world.fault();
            }
            world.tick(None);
            world.drive();
            while world.rng.u8(..5) < 3 {
                world.deliver();
            }
            // A router that knows nothing of the move.
            world.data.writes += u64::from(!world.data.fenced);
            let (moves, data) = (world.moves(), &world.data);
            has_served |= moves.serving == 1;
            assert!(
                !has_served || data.fenced && data.copied == Some(data.writes),
                "seed {seed}: {data:?} {moves:?}"
            );
            (moves.generation > 0 && !moves.is_under_way()).then_some(moves.progress.phase)
        });
        let wanted = if has_served { Phase::Done } else { Phase::Canceled };
        assert_eq!((end, world.data.fenced), (Some(wanted), has_served), "seed {seed}");
        ends.insert(wanted);
    }
    assert_eq!(ends.len(), 2);
}
