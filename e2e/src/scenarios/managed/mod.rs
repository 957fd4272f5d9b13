//! What clusters of other people need: their user IDs, Services and zones, their outages, their routine, and upgrades.

mod alerts;
mod all_kinds;
mod clients;
mod health;
mod outages;
mod plugin;
mod recreated;
mod routine;
mod settings;
mod tables;
mod tls;
mod upgrade;
mod user;
mod writes;
pub(super) mod zones;

use std::time::Duration;

use super::Scenario;

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    "managed-user" = user::unknown, exclusive, within_mins(20), no_faults:
        "all kinds run, copy their data and restart with a user ID that no image knows";
    "managed-settings" = settings::changed_and_removed, no_faults:
        "Service types and annotations, priority and network policies of all kinds can be set, changed and removed";
    "managed-adopted" = recreated::adopted, exclusive, within_mins(20):
        "all kinds adopt their objects after a deletion with --cascade=orphan, and keep data and passwords";
    "managed-volumes" = recreated::elsewhere, on_kind, exclusive, within_mins(25):
        "all kinds serve their data from bare claims in another namespace; too few shards are refused";
    "managed-plugin" = plugin::all_commands, exclusive, within_mins(25), no_faults:
        "every command of kubectl quartet, with TLS and under writes; nothing acknowledged is lost";
    "managed-zones" = zones::spread, on_kind, exclusive:
        "members are spread over hosts without zones, and over zones of different sizes";
    "managed-tls" = tls::turned_on, on_kind, exclusive, within_mins(40), no_faults:
        "all kinds get TLS and a new CA under load; then a capture of transfers has no data, and plain clients are refused";
    "managed-alerts" = alerts::run, exclusive, within_mins(30), never_in_turn:
        "Prometheus with the chart's rules: no alert in routine operations, a critical one for each kind's total outage, and none after its deletion";
    "health-volumes" = health::read_only_volumes, on_kind:
        "two of a StorageCluster's three volumes become read-only: the status names both pods and the error, and clears";
    "health-damaged-page" = health::damaged_page, on_kind:
        "a page of a primary is overwritten: the status names it, and its advice leads to the whole table on a new volume";
    "health-galera-sessions" = health::galera_sessions:
        "a forgotten lock stops all writes, and a leak uses up the connections: the status names each, and clears";
    "health-delayed-replicas" = health::delayed_replicas, no_faults:
        "replicas that apply nothing because of an applyDelay of 10m are healthy";
    "health-long-alter" = health::long_alter, exclusive, no_faults:
        "an ALTER TABLE that keeps Galera's writes waiting for a minute is no fault";
    "outages-sync" = outages::run::<clients::Messages>, series(outages::SERIES), on_kind, exclusive, within_mins(25), never_in_turn:
        "a SyncCluster serves without the operator, DNS and the API server, also when a member restarts";
    "outages-storage" = outages::run::<clients::Files>, series(outages::SERIES), on_kind, exclusive, within_mins(25), never_in_turn:
        "a StorageCluster serves without the operator, DNS and the API server, also when a member restarts";
    "outages-sharded" = outages::run::<clients::ShardedRows>, series(outages::SERIES), on_kind, exclusive, within_mins(25), never_in_turn:
        "a ShardedDatabase serves without the operator, DNS and the API server, also when a primary restarts";
    "outages-galera" = outages::run::<clients::GaleraRows>, series(outages::SERIES), on_kind, exclusive, within_mins(25), never_in_turn:
        "a GaleraCluster serves without the operator, DNS and the API server, also when a member restarts";
    "routine-sync" = routine::run::<clients::Messages>, on_kind, exclusive, within_mins(40), no_faults:
        "a SyncCluster loses no write to evictions, new volumes, restarts, scaling and hibernation in a seeded order";
    "routine-storage" = routine::run::<clients::Files>, on_kind, exclusive, within_mins(40), no_faults:
        "a StorageCluster loses no write to evictions, new volumes, restarts, scaling and hibernation in a seeded order";
    "routine-sharded" = routine::run::<clients::ShardedRows>, on_kind, exclusive, within_mins(40), no_faults:
        "a ShardedDatabase loses no write to evictions, new volumes, restarts, scaling and hibernation in a seeded order";
    "routine-galera" = routine::run::<clients::GaleraRows>, on_kind, exclusive, within_mins(40), never_in_turn, no_faults:
        "a GaleraCluster loses no write to evictions, new volumes, restarts, scaling and hibernation in a seeded order";
    "upgrade-release" = upgrade::running::run, on_kind, exclusive, within_mins(120), never_in_turn, no_faults:
        "helm upgrade from an earlier commit (QUARTET_UPGRADE_FROM) under load: no write is lost, no client is locked out, no stored field changes";
    "upgrade-volumes" = upgrade::recreated::on_volumes, on_kind, exclusive, within_mins(120), never_in_turn, no_faults:
        "that commit's manifests are applied to its retained volumes: all data is there, with TLS and closed to strangers";
    "upgrade-backups" = upgrade::recreated::from_backups, on_kind, exclusive, within_mins(120), never_in_turn, no_faults:
        "that commit's backups of all kinds are restored: all data is there, and closed to strangers";
};
