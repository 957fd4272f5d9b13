//! The routers lose their state. The old topologies keep running, and instances still reach them now and then.

use super::{Fixture, Simulation, seeds};
use crate::message::{AcceptLoss, Assignment, Kind, Outcome, Report};

impl Simulation {
    pub(super) fn deliver(&mut self, mut report: Report, faults: bool) -> Outcome {
        report.nonce = self.random.u32(1..);
        let astray = faults && self.astray & (1 << report.id.ordinal) != 0;
        let now = self.fixture.now;
        let fixture = self.former.as_mut().filter(|_| astray).unwrap_or(&mut self.fixture);
        fixture.now = now;
        fixture.command(Kind::Report(report))
    }

    fn lose_topology(&mut self) {
        let empty = Fixture { now: self.fixture.now, ..Fixture::default() };
        self.former = Some(std::mem::replace(&mut self.fixture, empty));
    }

    /// A person who knows the last primary answers if the topology asks for a choice.
    fn choose(&mut self) -> bool {
        let asks = self.fixture.overview().shards.get(&0).is_some_and(|it| it.reason.contains("accept-loss"));
        let last = self.instances.iter().max_by_key(|instance| instance.report.led).unwrap();
        let accept = AcceptLoss { shard: 0, ordinal: last.report.id.ordinal };
        asks && self.fixture.command(Kind::AcceptLoss(accept)) == Outcome::Done(true)
    }

    /// The volume of the last primary is away while all others report. Its writes must not be given up.
    fn detach_primary(&mut self, outdated: Option<&Assignment>) {
        let last = self.instances.iter().max_by_key(|instance| instance.report.led).unwrap().report.clone();
        let (n, promotions) = (last.id.ordinal as usize, self.promotions);
        let empty = self.empty(last.id.ordinal, last.instances);
        let detached = std::mem::replace(&mut self.instances[n], empty);
        // The empty volume reaches the routers before the last but one loss, whose clock has stood still.
        if let Some(outdated) = outdated {
            self.apply_assignment(n, self.now, outdated);
        }
        self.heal(120);
        assert_eq!(self.promotions, promotions, "a primary was chosen without the last one");
        self.instances[n] = detached;
    }
}

#[test]
fn a_lost_topology_is_rebuilt_without_two_primaries_or_the_loss_of_synced_writes() {
    let (mut losses, mut choices) = (0, 0);
    for seed in 0..seeds().min(200) {
        println!("seed {seed}");
        let mut simulation = Simulation::new(seed, 2 + u32::try_from(seed % 2).unwrap(), seed % 5 != 0);
        let mut outdated = None;
        for _ in 0..3 {
            let volumes = simulation.incarnations;
            simulation.astray = 0;
            simulation.heal(60);
            let memory = simulation.instances[0].report.memory;
            let outdated = outdated.replace(Assignment { memory, ..Assignment::default() });
            (0..simulation.random.u16(..400)).for_each(|_| simulation.step(true));
            simulation.lose_topology();
            if simulation.random.u8(..3) == 0 && simulation.incarnations == volumes {
                simulation.detach_primary(outdated.as_ref());
            }
            for _ in 0..simulation.random.u8(..4) {
                simulation.astray = simulation.random.u8(..) & simulation.random.u8(..);
                (0..150).for_each(|_| simulation.step(true));
            }
            simulation.heal(300);
            if simulation.choose() {
                assert!(simulation.incarnations > volumes, "no volume of an instance was lost");
                choices += 1;
            }
            simulation.heal(450);
            simulation.accepts_writes(seed);
            losses += 1;
        }
    }
    assert!(choices > 0 && choices < losses / 2, "{choices} choices after {losses} losses");
}
