//! Faults in a random order, while a client writes and consumers read. Some faults meet a new slot, or the first copy of a
//! newly published table. `QUARTET_SEED` repeats the order.

use std::time::Instant;

use quartet_client::database::Mode;
use quartet_test_support::{Signal, random, sized, until, within};

use super::consumer::{Consumer, Creation, Outcome, Program};
use super::{SLOW, Source};
use crate::shard::instance::OVERLAPPING_FAULTS;
use crate::shard::writer::Writer;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Switchover,
    /// As in a rolling update.
    RestartPrimary,
    /// It is rewound afterwards.
    KillPrimary,
    PausePrimary,
    /// With `async`, the primary then has rows that no replica gets.
    CutOffPrimary,
    KillReplica,
    LoseReplica,
    SwitchoverWithStoppedConsumers,
}

const FAULTS: [Fault; 8] = [
    Fault::Switchover,
    Fault::RestartPrimary,
    Fault::KillPrimary,
    Fault::PausePrimary,
    Fault::CutOffPrimary,
    Fault::KillReplica,
    Fault::LoseReplica,
    Fault::SwitchoverWithStoppedConsumers,
];

#[tokio::test(flavor = "multi_thread")]
async fn consumers_of_one_synchronous_shard_have_its_rows_or_an_error() {
    run(Mode::Sync, vec![3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_of_two_asynchronous_shards_have_their_rows_or_an_error() {
    run(Mode::Async, vec![2, 2]).await;
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn consumers_of_one_asynchronous_shard_have_its_rows_or_an_error() {
    run(Mode::Async, vec![3]).await;
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn consumers_of_two_synchronous_shards_have_their_rows_or_an_error() {
    run(Mode::Sync, vec![2, 2]).await;
}

async fn run(mode: Mode, shards: Vec<usize>) {
    let mut random = random();
    let mut faults = FAULTS.repeat(sized(1, 3));
    random.shuffle(&mut faults);

    let mut source = Source::start(mode, shards).await;
    source
        .cluster
        .shards
        .iter_mut()
        .flatten()
        .for_each(|instance| instance.expected_copies = OVERLAPPING_FAULTS);
    source.keep_streams(true);
    let mut consumers = source.consumers().await;
    let writer = source.cluster.writer().await;

    for fault in faults {
        let shard = random.usize(..source.cluster.shards.len());
        // The others may come before the slots are copied. A stopped consumer would then delay a switchover by a minute.
        if matches!(fault, Fault::CutOffPrimary | Fault::SwitchoverWithStoppedConsumers) || random.bool() {
            source.until_protected(&consumers).await;
        }
        let mut were_protected = Vec::new();
        for consumer in &consumers {
            were_protected.push(consumer.shard != shard || source.is_protected(shard, &consumer.slot).await);
        }

        let position = |program| {
            consumers
                .iter()
                .position(|consumer| consumer.shard == shard && consumer.program == program)
                .unwrap()
        };
        let subscription = position(Program::Subscription);
        let receiver = position(Program::RecvLogical);
        let (creates_slot, publishes_table) = match fault {
            Fault::CutOffPrimary => (true, true),
            Fault::SwitchoverWithStoppedConsumers => (false, false),
            _ => (random.u8(..3) == 0, random.bool()),
        };
        let creation = if random.bool() { Creation::ByConsumer } else { Creation::BySql };
        let creation = creates_slot.then_some(creation);
        println!("{} {fault:?} in shard {shard}; protected: {were_protected:?}", jiff::Timestamp::now());
        println!("    new slot: {creation:?}; new table: {publishes_table}");

        if publishes_table {
            consumers[subscription].publish_again(&source).await;
        }
        // With `sync`, the record of a new slot would wait until the replicas can no longer be elected.
        if fault == Fault::CutOffPrimary && mode == Mode::Async {
            source.cut_off_primary(shard).await;
        }
        if let Some(creation) = creation {
            consumers[receiver].create_again(&source, creation).await;
            were_protected[receiver] = false;
        }
        let refresh = publishes_table.then(|| consumers[subscription].refresh());

        inject(&mut source, mode, fault, shard, &consumers, &writer).await;
        source.cluster.streaming().await;
        writer.goes_on().await;

        if creates_slot {
            consumers[receiver].restart().await;
        }
        if refresh.is_some_and(|refresh| refresh.join().unwrap().is_err()) {
            until("the subscription is refreshed", async || {
                consumers[subscription].refresh().join().unwrap().ok()
            })
            .await;
        }

        for (consumer, was_protected) in consumers.iter_mut().zip(were_protected) {
            let mut outcome = consumer.outcome(&source).await;
            if outcome == Outcome::CopyEnded {
                println!("    the copy of {} has ended", consumer.slot);
                consumer.publish_again(&source).await;
                consumer.refresh().join().unwrap().unwrap();
                outcome = consumer.outcome(&source).await;
            }
            if outcome == Outcome::Ended {
                assert!(!was_protected, "the protected slot {} has ended", consumer.slot);
                println!("    {} has ended", consumer.slot);
                consumer.remove(&source).await;
                *consumer = Consumer::start(&source, consumer.program, consumer.shard).await;
            }
        }
    }

    writer.stop().await;
    source.expect(&consumers, Outcome::Continues).await;
}

async fn inject(
    source: &mut Source,
    mode: Mode,
    fault: Fault,
    shard: usize,
    consumers: &[Consumer],
    writer: &Writer,
) {
    let cluster = &mut source.cluster;
    let primary = cluster.primary(shard).await;
    let replica = (primary + 1) % cluster.shards[shard].len();
    let instance = &mut cluster.shards[shard][primary];
    let began = Instant::now();

    match fault {
        Fault::KillReplica => return cluster.shards[shard][replica].start(),
        Fault::LoseReplica => {
            cluster.wipe(shard, replica).await;
            return cluster.shards[shard][replica].start();
        }
        Fault::Switchover => {}
        Fault::SwitchoverWithStoppedConsumers => set_running(consumers, false),
        Fault::RestartPrimary => instance.process.signal(Signal::TERM),
        Fault::KillPrimary => instance.kill(),
        Fault::PausePrimary => {
            instance.process.signal(Signal::STOP);
            instance.signal_server(Signal::STOP, "");
        }
        Fault::CutOffPrimary => {
            assert!(instance.signal_server(Signal::STOP, "walsender quartet"));
            if mode == Mode::Async {
                writer.goes_on().await;
            }
            instance.kill();
        }
    }

    let is_switchover = matches!(fault, Fault::Switchover | Fault::SwitchoverWithStoppedConsumers);
    let is_replaced = async || {
        let serving = cluster.overview(shard).await?.primary? as usize;
        // The operator repeats its request too.
        if is_switchover && serving == primary {
            cluster.shards[shard][primary].drain().await;
        }
        (serving != primary).then_some(())
    };
    assert!(within(SLOW, is_replaced).await.is_some(), "there is no new primary");
    println!("    there is a new primary after {:.1?}", began.elapsed());

    let instance = &mut cluster.shards[shard][primary];
    match fault {
        Fault::PausePrimary => {
            instance.signal_server(Signal::CONT, "");
            instance.process.signal(Signal::CONT);
        }
        Fault::RestartPrimary => {
            instance.has_ended().await;
            instance.start();
        }
        Fault::KillPrimary | Fault::CutOffPrimary => instance.start(),
        _ => {}
    }
    if fault == Fault::SwitchoverWithStoppedConsumers {
        set_running(consumers, true);
    }
}

fn set_running(consumers: &[Consumer], is_running: bool) {
    for consumer in consumers {
        consumer.set_running(is_running);
    }
}
