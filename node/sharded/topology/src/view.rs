//! A router's view of the shards.

use std::time::{Duration, Instant};

use quartet_client::moves::SHARD_IDS;

use crate::message::{InstanceOverview, Overview, Role, ShardOverview};
use crate::slots::Keeper;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// Ordered by shard number.
    pub shards: Vec<Shard>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shard {
    /// Increases with every new primary.
    pub term: u64,
    /// `mode: sync`: a write is confirmed only when a replica has it.
    pub sync: bool,
    pub primary: Option<Primary>,
    pub replicas: Vec<Replica>,
    /// The incarnation of the primary; 0 without one.
    pub writer: u64,
    /// Set while the shard keeps change streams.
    pub streams: Option<Keeper>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Primary {
    /// `HOST:PORT` of PostgreSQL.
    pub address: String,
    /// Routers send statements, confirm writes and pass on rows only before this time. After it, another instance may be
    /// the primary, and a manager that hangs cannot pause its PostgreSQL. Renewed several times per second.
    pub lease_until: Instant,
    /// The primary, or a replica that its writes wait for, is short of space. Routers refuse statements that add data.
    pub full: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// `HOST:PORT` of PostgreSQL.
    pub address: String,
    /// It has received everything that was written longer ago than this.
    pub lag: Duration,
    /// The same for replayed WAL, which queries see. At least as long as a configured apply delay.
    pub staleness: Duration,
    /// Position of the replayed WAL. Compare it with `pg_current_wal_lsn() - '0/0'` on the primary after a write.
    pub replayed: u64,
}

impl View {
    /// `asked`: when the request was sent. Leases and lags are counted from then, to be on the safe side.
    pub fn new(overview: &Overview, asked: Instant) -> Self {
        Self::of(overview, overview.serving, asked)
    }

    /// Like [`Self::new`], for any generation of shards.
    pub fn of(overview: &Overview, generation: u32, asked: Instant) -> Self {
        let count = overview.of(generation).last().map_or(0, |(last, _)| last + 1);
        let shard = |number| {
            overview.shards.get(&(generation * SHARD_IDS + number)).map(|shard| Shard::new(shard, asked))
        };
        Self { shards: (0..count).map(|number| shard(number).unwrap_or_default()).collect() }
    }

    /// Whether every shard has a primary.
    pub fn is_complete(&self) -> bool {
        !self.shards.is_empty() && self.shards.iter().all(|shard| shard.primary.is_some())
    }
}

impl Shard {
    fn new(shard: &ShardOverview, asked: Instant) -> Self {
        let leads = |instance: &&InstanceOverview| Some(instance.report.id.ordinal) == shard.primary;
        let primary = shard.instances.iter().find(leads).map(|instance| Primary {
            address: instance.report.address.clone(),
            lease_until: asked + Duration::from_millis(shard.lease_ms),
            full: shard.full,
        });
        // Without a primary no standby streams, but all can be read from.
        let reads = |instance: &&InstanceOverview| {
            instance.report.role() == Role::Standby && (instance.streaming || primary.is_none())
        };
        let replicas = shard.instances.iter().filter(reads).filter_map(|instance| {
            Some(Replica {
                address: instance.report.address.clone(),
                lag: Duration::from_millis(instance.received_lag_ms?),
                staleness: Duration::from_millis(instance.replayed_lag_ms?),
                replayed: instance.report.replayed,
            })
        });
        // Each instance reports its own settings. They differ only while a change of the mode spreads.
        let sync = shard.instances.iter().find(leads).map_or_else(
            || shard.instances.iter().any(|instance| instance.report.sync),
            |primary| primary.report.sync,
        );
        let writer = shard.instances.iter().find(leads).map_or(0, |primary| primary.report.id.incarnation);
        let streams =
            shard.streams.as_ref().map(|streams| Keeper { term: shard.term, since_term: streams.ended_in });
        Self { term: shard.term, sync, replicas: replicas.collect(), primary, writer, streams }
    }
}
