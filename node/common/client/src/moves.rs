//! Moves of a ShardedDatabase to new shards: what the operator asks of the routers, and what they report.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use crate::{
    admin::{AdminError, MemberClient},
    sharding::{self, Table, bare},
};

/// On the authenticated port of a router: GET returns a [`Report`].
pub const PATH: &str = "/v1/move";

/// On the authenticated port of an instance: GET returns [`Contents`].
pub const CONTENTS_PATH: &str = "/v1/contents";
/// Beside the settings of an instance: the operator's record of all shards. The instance copies it to its volume.
pub const RECORD_FILE: &str = "shards.json";

/// Instances and the topology know a shard by its number plus this times its generation.
pub const SHARD_IDS: u32 = 256;

pub fn shard_id(generation: u32, shard: u16) -> u32 {
    generation * SHARD_IDS + u32::from(shard)
}

/// `shard-1` or `g2-1`: the part of the names of a shard's objects and folders.
pub fn shard_name(id: u32) -> String {
    match (id / SHARD_IDS, id % SHARD_IDS) {
        (0, shard) => format!("shard-{shard}"),
        (generation, shard) => format!("g{generation}-{shard}"),
    }
}

/// One generation of shards, with the fields of the spec that only a move can change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Layout {
    /// 0 for the first shards. Each move takes a new number, also one that is canceled.
    pub generation: u32,
    pub shards: u16,
    /// The major version of PostgreSQL.
    pub version: String,
    pub sharding: Vec<Table>,
    pub reference_tables: Vec<String>,
}

/// More keys in the file of [`sharding::Settings`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Generations {
    /// The generation that the other settings describe. No earlier one serves.
    pub generation: u32,
    pub version: Option<String>,
    /// The move that the operator asks for. It stays until the routers report [`Phase::Done`] or [`Phase::Canceled`].
    pub next: Option<Layout>,
    /// Cancels the move. This has no effect after the switch.
    pub canceled: bool,
    /// The volume size of each new instance, if it is known.
    pub volume_bytes: Option<u64>,
}

/// The phases of a move, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// The old shards are as they were before.
    Canceled,
    /// The move does not start again by itself.
    Failed,
    /// The move starts when the obstacles are removed.
    Blocked,
    #[default]
    Checking,
    /// Waits for the new instances.
    Creating,
    /// Stops changes of the schema, and copies it.
    Preparing,
    Copying,
    Comparing,
    /// The old shards may be closed to clients.
    Switching,
    /// There is no way back from here.
    Switched,
    /// The new shards serve.
    Finishing,
    Done,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    pub phase: Phase,
    /// What it is waiting for, or what has failed.
    pub message: String,
    pub copied_bytes: u64,
    /// The estimated size of all data to copy.
    pub total_bytes: u64,
    /// The new shards have all writes that are older. None until all tables are copied.
    pub lag_ms: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    pub serving: u32,
    /// The generation of the last move. 0 if there was none.
    pub generation: u32,
    pub progress: Progress,
    /// None while a database cannot be read.
    pub tables: Option<Tables>,
}

/// Names of tables on the serving shards, without their schemas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Tables {
    pub distributed: BTreeSet<String>,
    /// Tables that are listed, but cannot be distributed where they are.
    pub unplaced: BTreeSet<String>,
}

/// What the volume of an instance contains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Contents {
    /// The major version of PostgreSQL's data. None if there is no data.
    pub version: Option<String>,
    /// The last [`RECORD_FILE`]. None if no manager has saved one.
    pub record: Option<serde_json::Value>,
}

impl Layout {
    /// The field for which the data must move to new shards. Other differences take effect on these shards.
    pub fn needs_move(&self, wanted: &Self, tables: &Tables) -> Option<&'static str> {
        let changed = tables.distributed.iter().filter(|name| self.rule(name) != wanted.rule(name));
        let mut names =
            changed.chain(tables.unplaced.iter().filter(|name| wanted.rule(name) != (None, false)));
        if self.shards != wanted.shards {
            Some("shards")
        } else if self.version != wanted.version {
            Some("version")
        } else {
            let name = names.next()?;
            Some(if self.rule(name).0.or(wanted.rule(name).0).is_some() {
                "sharding"
            } else {
                "referenceTables"
            })
        }
    }

    /// Whether it has all that the other has, in any order and generation.
    pub fn includes(&self, other: &Self) -> bool {
        (self.shards, &self.version) == (other.shards, &other.version)
            && other.sharding.iter().all(|rule| self.sharding.contains(rule))
            && other.reference_tables.iter().all(|name| self.reference_tables.contains(name))
    }

    /// The routers' settings for these shards.
    pub fn settings(&self, others: &sharding::Settings) -> sharding::Settings {
        let Self { shards, sharding, reference_tables, .. } = self.clone();
        sharding::Settings { shards, tables: sharding, reference_tables, ..others.clone() }
    }

    /// The rule of a table, and whether it is a reference table.
    fn rule(&self, name: &str) -> (Option<&Table>, bool) {
        let rule = self.sharding.iter().find(|rule| bare(&rule.table) == name);
        (rule, self.reference_tables.iter().any(|table| bare(table) == name))
    }
}

/// `Copying 310/1024 MiB`, without the message.
impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.phase)?;
        if self.phase >= Phase::Copying {
            write!(f, " {}/{} MiB", self.copied_bytes >> 20, self.total_bytes >> 20)?;
        }
        self.lag_ms.map_or(Ok(()), |lag| write!(f, ", lag {}.{} s", lag / 1000, lag % 1000 / 100))
    }
}

impl MemberClient {
    /// Asks an instance what its volume contains.
    pub async fn contents(&self) -> Result<Contents, AdminError> {
        self.ask(CONTENTS_PATH).await
    }

    /// Asks a router for the state of the move. The router must be a member of the topology.
    pub async fn moves(&self) -> Result<Report, AdminError> {
        self.ask(PATH).await
    }
}
