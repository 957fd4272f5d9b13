//! The only Synced member dies in each phase of a full copy, while a second joiner waits.

use mysql_async::prelude::Queryable;
use quartet_client::galera::MemberState;
use quartet_test_support::{Signal, Speed, signal, until, until_true};

use super::Galera;
use crate::transfers::{self, Subject, Writer};

/// To apply this, a member scans the table once for each row.
const SLOW_TO_APPLY: [&str; 3] = [
    "CREATE TABLE shop.keyless (n INT)",
    "INSERT INTO shop.keyless SELECT seq FROM shop.seq_1_to_7000",
    "UPDATE shop.keyless SET n = -n",
];

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn the_donor_dies_while_it_sends() {
    let (galera, writer) = two_joiners().await;
    lose_donor(galera, writer).await;
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn the_donor_dies_while_the_joiner_prepares_its_copy() {
    let (mut galera, writer) = two_joiners().await;
    let preparing = hold_preparation(&galera).await;

    galera.kill(0);
    signal(preparing, Signal::CONT);
    lose_donor(galera, writer).await;
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn the_donor_dies_while_the_joiner_starts_with_its_copy() {
    let (galera, writer) = two_joiners().await;
    signal(hold_preparation(&galera).await, Signal::CONT);

    until_true("the joiner has its copy", async || galera.cluster.log(1).contains("joiner -> initializing"))
        .await;
    lose_donor(galera, writer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_donor_dies_while_the_joiner_catches_up() {
    let (mut galera, writer) = two_joiners().await;
    let preparing = hold_preparation(&galera).await;
    let mut connection = galera.cluster.connect_as_manager(0).await;
    for statement in SLOW_TO_APPLY {
        connection.query_drop(statement).await.unwrap();
    }

    signal(preparing, Signal::CONT);
    let joiner = until("the joiner reports a Primary component", async || {
        let report = galera.cluster.report(1).await?;
        (report.server.as_ref()?.cluster_status == "Primary").then_some(report)
    })
    .await;
    assert_eq!(joiner.state, MemberState::Joining, "it has caught up already");

    // Otherwise the two joiners keep the majority. The second one may also give up by itself when its donor dies.
    galera.kill(2);
    galera.kill(0);
    galera.start(2);
    lose_donor(galera, writer).await;
}

/// Member 0 sends a slow copy to member 1, and member 2 waits for its turn.
async fn two_joiners() -> (Galera, Writer) {
    let (mut galera, writer) = Galera::found().await;
    galera.begin_copy().await;

    galera.start(2);
    until_true("both joiners are in the group", async || {
        galera.cluster.log(2).contains("State transfer required")
    })
    .await;
    (galera, writer)
}

/// Lets member 1 receive its copy, and pauses the program that prepares it. Member 2 gets a slow copy next.
async fn hold_preparation(galera: &Galera) -> u32 {
    galera.link.set(Speed::Full);
    let preparing = until("the joiner prepares its copy", async || galera.cluster.find(1, "--prepare")).await;
    signal(preparing, Signal::STOP);
    galera.link.set(transfers::SLOW);
    preparing
}

/// Restarts member 0, as a kubelet does. The cluster must recover with only the operator's permissions.
async fn lose_donor(mut galera: Galera, writer: Writer) {
    galera.kill(0);
    galera.start(0);

    galera.link.set(Speed::Full);
    galera.recover().await;
    transfers::audit(&galera, writer).await;
}
