//! Numbered elements pass through lists in all ways, while members stop, crash and are cut off.

use std::collections::BTreeSet;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use quartet_test_support::{Cluster, MEMBERS, Signal, random, sized, until_true};

use super::{NIL, NIL_ARRAY, leader};
use crate::redis::client::Client;

/// What the clients have seen.
#[derive(Default)]
struct History {
    next_number: AtomicUsize,
    acknowledged: Mutex<BTreeSet<usize>>,
    popped: Mutex<Vec<usize>>,
    /// Pops that have got no reply.
    interrupted: AtomicUsize,
    is_over: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::redis) enum Fault {
    Stop,
    Crash,
    /// The member does nothing until the others have a leader.
    CutOff,
}

impl Fault {
    /// Returns when the member is ready again.
    pub(in crate::redis) async fn inject(self, cluster: &mut Cluster, member: usize) {
        match self {
            Self::Stop => {
                cluster.members[member].signal(Signal::TERM);
                assert!(cluster.members[member].ended().await.success());
                cluster.start_member(member);
            }
            Self::Crash => cluster.start_member(member),
            Self::CutOff => {
                cluster.members[member].signal(Signal::STOP);
                until_true("another leader", async || leader(cluster, member + 1).await != member).await;
                cluster.members[member].signal(Signal::CONT);
            }
        }
        cluster.all_ready().await;
    }
}

impl History {
    /// Repeats the step until the test is over, with a new connection after each error.
    fn repeat(&self, port: u16, mut step: impl FnMut(&mut Client) -> io::Result<()>) {
        let mut connection = Client::connect(port);
        while !self.is_over.load(Relaxed) {
            if !connection.as_mut().is_ok_and(|client| step(client).is_ok()) {
                // Paces the attempts while the member is down.
                thread::sleep(Duration::from_millis(5));
                connection = Client::connect(port);
            }
        }
    }

    fn push(&self, client: &mut Client, random: &mut fastrand::Rng) -> io::Result<()> {
        let number = self.next_number.fetch_add(1, Relaxed);
        let push = format!("LPUSH {} {number}", random.choice(["a", "b"]).unwrap());
        let reply = match random.u8(..3) {
            0 => client.try_multi(&[push, "EXPIRE a 3600".into()])?,
            1 => client.try_command(&[
                "EVAL",
                "return redis.call('lpush', KEYS[2], ARGV[1])",
                "2",
                "a",
                "b",
                &number.to_string(),
            ])?,
            _ => client.try_ask(&push)?,
        };
        if reply[0].starts_with(':') {
            self.acknowledged.lock().unwrap().insert(number);
        }
        Ok(())
    }

    fn pop(&self, client: &mut Client, random: &mut fastrand::Rng) -> io::Result<()> {
        let pop = random
            .choice([
                "RPOP a",
                "RPOP b",
                "BRPOP a b 0.1",
                "BLMPOP 0.1 2 b a RIGHT",
                "BLMOVE a b RIGHT LEFT 0.1",
            ])
            .unwrap();
        // A move loses nothing, even if it is interrupted.
        let removes = !pop.starts_with("BLMOVE");
        let reply =
            client.try_ask(pop).inspect_err(|_| _ = self.interrupted.fetch_add(removes.into(), Relaxed))?;

        let element = reply.last().unwrap();
        if removes && element != NIL && element != NIL_ARRAY && !element.starts_with("-TRYAGAIN") {
            self.popped.lock().unwrap().push(element.parse().unwrap_or_else(|_| panic!("{pop}: {reply:?}")));
        }
        Ok(())
    }

    async fn advances(&self) {
        let before = self.popped.lock().unwrap().len();
        until_true("elements are popped", async || self.popped.lock().unwrap().len() >= before + 100).await;
    }
}

/// Returns how many acknowledged elements were lost, and how many pops were interrupted.
async fn run(faults: impl Iterator<Item = Fault>) -> (usize, usize) {
    let mut cluster = Cluster::start(&["sync"]).await;
    let history: &'static History = Box::leak(Box::default());
    let mut random = random();
    let mut clients = Vec::new();
    for port in cluster.redis.clone() {
        for step in [History::push, History::pop, History::pop, History::pop] {
            let mut random = random.fork();
            clients.push(thread::spawn(move || {
                history.repeat(port, |client| step(history, client, &mut random));
            }));
        }
    }

    for (round, fault) in faults.enumerate() {
        history.advances().await;
        let member = leader(&cluster, 0).await + if round % 2 == 0 { 0 } else { random.usize(..MEMBERS) };
        fault.inject(&mut cluster, member % MEMBERS).await;
    }
    history.advances().await;
    history.is_over.store(true, Relaxed);
    for client in clients {
        client.join().unwrap();
    }

    let left = Client::new(&cluster, 0).send(&["LRANGE a 0 -1".into(), "LRANGE b 0 -1".into()]);
    let mut seen = BTreeSet::new();
    for number in
        left.iter().map(|it| it.parse().unwrap()).chain(history.popped.lock().unwrap().iter().copied())
    {
        assert!(seen.insert(number), "{number} was delivered twice");
    }
    let lost = history.acknowledged.lock().unwrap().difference(&seen).count();
    (lost, history.interrupted.load(Relaxed))
}

#[tokio::test]
async fn planned_restarts_lose_no_element() {
    let (lost, _) = run(std::iter::repeat_n(Fault::Stop, sized(3, 20))).await;
    assert_eq!(lost, 0);
}

#[tokio::test]
async fn failures_lose_an_element_only_for_an_interrupted_pop() {
    let faults = [Fault::Crash, Fault::Crash, Fault::CutOff].into_iter().cycle().take(sized(3, 30));
    let (lost, interrupted) = run(faults).await;
    println!("{lost} elements were lost, and {interrupted} pops interrupted");
    assert!(lost <= interrupted, "{lost} lost, but only {interrupted} pops were interrupted");
}
