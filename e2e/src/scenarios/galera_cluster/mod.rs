//! Scenarios of GaleraCluster.

mod bad_volumes;
mod basics;
mod catch_up;
mod changes;
mod clients;
mod contention;
mod flow_control;
mod hung_server;
mod import;
mod interrupted_ddl;
mod invalid_input;
mod kills;
mod life;
mod lost_hosts;
mod open_transaction;
mod partitions;
mod primary_component;
mod proxy;
mod resync;
mod writer;

use std::time::Duration;

use super::Scenario;
use super::operator::volume_growth;
use crate::cluster::servers::MARIADB_11_8;
use crate::galera_cluster::stand;

/// Scenarios that have tight time limits, or break hosts, are exclusive. Those that change the spec or leave
/// much data come last in their series.
pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    "galera-writer-killed" = kills::writer, on_kind, by_default, no_copies:
        "the writer killed under load: the others serve, it joins again, and no acknowledged write is lost";
    "galera-life" = life::whole, on_kind, core:
        "scaled from one to three members, killed, deleted: no acknowledged write is lost, the volumes are kept";
    "galera-life-11-8" = life::whole, server(MARIADB_11_8), on_kind:
        "the same with MariaDB 11.8: TLS, state transfers, and a crash of all members";
    "galera-upgrade-11-8" = changes::upgraded, server(MARIADB_11_8), on_kind, exclusive, within_mins(20), no_faults:
        "from MariaDB 10.11 to 11.8 with TLS and under load: no acknowledged write is lost";
    "galera-clients" = clients::connect, server(MARIADB_11_8), on_kind, no_faults:
        "MariaDB's client 11.8 connects to both versions of the server, with the manual's command and a user's Secret";

    // One series has all network faults that run beside others: the rules of a host share a chain and its counters.
    "galera-partitions" = partitions::partitioned, series("galera-network"), on_kind, within_mins(20):
        "each member isolated, each pair disconnected: one Primary component, clients are served, it recovers";
    "galera-majority-cut-off" = partitions::majority_isolated, series("galera-network"), on_kind, within_mins(20):
        "two of three members isolated together: they stay the Primary component, and the third never bootstraps";
    "galera-no-majority" = partitions::no_majority, series("galera-network"), on_kind:
        "all members disconnected from each other: none accepts writes until the network recovers";
    "galera-lost-while-filled" = catch_up::joiner_or_donor_lost, series("galera-network"), on_kind, within_mins(30), never_in_turn:
        "the host of the joiner or the donor is lost during an SST: the other members do not wait";

    "galera-all-killed" = kills::all, series("galera-crashes"), on_kind, exclusive, within_mins(40), no_copies:
        "all members killed 20 times under load: no acknowledged write is lost, writable within 30 s";
    "galera-statement-cut-off" = interrupted_ddl::interrupted, series("galera-crashes"), on_kind, exclusive, within_mins(20):
        "all killed during ALTER TABLE: the cluster recovers without help, with the same complete data on all members";

    "galera-basics" = basics::written_once_read_everywhere, series("galera-members"), no_faults:
        "all members return what was written through the proxies, and invalid passwords are rejected";
    "galera-updates" = contention::read_and_written, series("galera-members"), no_faults:
        "clients of one member read and then update the same row: no update is lost";
    "galera-rest" = life::hibernated_and_recreated, series("galera-members"), within_mins(20), no_copies, no_faults:
        "hibernated and resumed, deleted and recreated on its volumes: the same UUID, and no data is lost";
    "galera-paused" = partitions::paused, series("galera-members"), on_kind, no_copies:
        "a member paused for 20 s: the others serve clients, and it recovers without help";
    "galera-slow-and-alone" = flow_control::blocked_and_alone, series("galera-members"), on_kind:
        "a member blocked by a lock loses both others: the cluster is writable again within a minute";
    "galera-slow" = flow_control::blocks_writes, series("galera-members"), on_kind:
        "a slow member blocks all writes: the status names it until it has caught up";
    "galera-transfer-interrupted" = bad_volumes::transfer_interrupted, series("galera-members"), on_kind, within_mins(20):
        "all killed during an SST: the cluster never bootstraps from the incomplete member";

    "galera-emptied-volume" = bad_volumes::emptied, series("galera-rsync"), on_kind, exclusive:
        "all killed and a volume emptied: no member bootstraps until the user follows the status message";
    "galera-forged-volume" = bad_volumes::forged, series("galera-rsync"), on_kind, exclusive, within_mins(20):
        "all killed with a forged grastate.dat: the cluster never bootstraps from that member";

    "galera-resync" = resync::from_one_member:
        "members with different rows get those of the annotated one, under load: no acknowledged write is lost";
    "galera-import" = import::from_a_running_server, within_mins(20), no_faults:
        "a running server is imported under load, with TLS: users only read until the end, and no write is lost";
    "galera-input" = invalid_input::reported:
        "mistakes of users are reported in a condition, and the cluster keeps working";
    "galera-storage-growth" = volume_growth::of_galera_cluster, no_faults:
        "volumes grow if their StorageClass allows it; otherwise a condition gives the reason";

    // Hosts are lost before they are drained, which can move both proxies to one host.
    "galera-contention" = contention::same_few_rows, series("galera-timed"), exclusive, no_faults:
        "clients of all members change the same few rows: no change is lost or partly applied";
    "galera-killed" = kills::one_and_two, series("galera-timed"), on_kind, exclusive, within_mins(20), no_copies:
        "one member killed: clients wait at most 2 s; any two of three servers or pods killed: writable within 30 s";
    "galera-killed-while-hung" = kills::while_one_hangs, series("galera-timed"), on_kind, exclusive:
        "two of three members killed while one of them hangs: writable within 30 s";
    "galera-hung" = hung_server::clients_do_not_wait, series("galera-timed"), on_kind, exclusive, never_in_turn, within_mins(20):
        "a server hangs: it gets no clients after 1 s, the others serve, and it recovers without help";
    "galera-catch-up-cut-off" = catch_up::incremental_transfer_fails, series("galera-timed"), on_kind, exclusive, within_mins(20):
        "an IST is refused or interrupted, or its donor is killed: another donor sends an IST, not an SST";
    "galera-killed-while-filled" = catch_up::joiner_killed, series("galera-timed"), on_kind, exclusive, within_mins(20):
        "a member killed during its SST: the others serve clients, and its next start gets a complete SST";
    "galera-killed-in-turn" = kills::one_after_the_other, series("galera-timed"), on_kind, exclusive, within_mins(20), no_copies:
        "two of three members killed 0.1 to 4 s apart: writable within 30 s";
    "galera-host-and-crash" = lost_hosts::lost_and_a_crash, series("galera-timed"), on_kind, exclusive, within_mins(25):
        "a host lost, then another server killed: the last member is writable within 15 s, and the cluster recovers";
    "galera-host-and-all-crash" = lost_hosts::lost_and_all_others_crash, series("galera-timed"), on_kind, exclusive, within_mins(25):
        "a host lost, then all other servers killed: writable within 60 s without help, no acknowledged write is lost";
    "galera-drained" = changes::drained, series("galera-timed"), on_kind, exclusive, within_mins(20), no_copies, no_faults:
        "hosts drained one by one under load: one member at a time, no operation loses more than one connection";
    "galera-writer" = writer::one_at_a_time, series("galera-timed"), on_kind, exclusive:
        "the writer restarted and killed: never two writers, the next one serves within 10 s and stays the writer";
    "galera-proxy" = proxy::no_query_reaches_an_unusable_member, series("galera-timed"), on_kind, exclusive, never_in_turn:
        "no query reaches a member more than 1 s after it stopped being Primary and Synced";
    "galera-data-lost" = bad_volumes::acknowledged_data_lost, series("galera-timed"), on_kind, exclusive, within_mins(20):
        "only an outdated member is left: it bootstraps only with the user's consent, and the status explains how";

    "galera-password" = changes::password, exclusive, no_faults:
        "a changed password takes effect without a restart or a broken connection";
    "galera-queued" = changes::queued, exclusive, no_faults:
        "settings changed under load, new connections may wait: each client is disconnected at most once";
    "galera-changes" = changes::rolled_and_scaled, on_kind, exclusive, within_mins(30), no_faults:
        "settings, image, 3→5→3 members: each change disconnects a client at most once, the first restart twice";
};
