//! What code inside the server does besides computing a value: functions, triggers, views, policies and defaults.

use std::ops::{BitOr, BitOrAssign};

const XML_SOURCES: [&str; 5] = ["query", "cursor", "table", "schema", "database"];

/// A set of the constants below.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Effects(u16);

impl Effects {
    /// Uses a sharded table, of which it sees only one shard.
    pub const SHARDED: Self = Self(1);
    /// Uses a sequence or a large object. Only those of shard 0 count.
    pub const SEQUENCE: Self = Self(2);
    /// Uses an advisory lock. Only those of shard 0 count.
    pub const LOCK: Self = Self(4);
    /// Takes or releases an advisory lock that outlives the transaction.
    pub const SESSION_LOCK: Self = Self(8);
    /// Changes a setting.
    pub const SETTING: Self = Self(16);
    /// May do anything: it builds a statement at run time, or its code cannot be read.
    pub const DYNAMIC: Self = Self(32);
    /// Changes a setting whose name it computes. If the value can outlast the transaction, it has [`Self::HIDDEN_STATE`] too.
    pub const UNNAMED_SETTING: Self = Self(64);
    /// Leaves state on the connection that PostgreSQL does not show.
    pub const HIDDEN_STATE: Self = Self(128);
    /// Uses a sequence or a large object in a way for which shard 0 cannot lend values to another shard.
    pub const UNLENDABLE: Self = Self(256);
    /// Runs DDL.
    pub const DEFINES: Self = Self(512);
    /// Ends transactions.
    pub const COMMITS: Self = Self(1024);

    /// The effects of one of PostgreSQL's own functions.
    pub fn of_builtin(name: &str) -> Self {
        match name {
            "nextval" | "currval" => Self::SEQUENCE,
            "lastval"
            | "setval"
            | "pg_sequence_last_value"
            | "lo_create"
            | "lo_creat"
            | "lo_from_bytea"
            | "lo_get"
            | "lo_put"
            | "lo_open"
            | "lo_unlink" => Self::SEQUENCE | Self::UNLENDABLE,
            "set_config" => Self::SETTING,
            "setseed" | "dblink_connect" | "dblink_connect_u" => Self::HIDDEN_STATE,
            "ts_stat" => Self::DYNAMIC,
            _ if name.split_once("_to_xml").is_some_and(|(source, _)| XML_SOURCES.contains(&source)) => {
                Self::DYNAMIC
            }
            _ if !name.starts_with("pg_advisory_") && !name.starts_with("pg_try_advisory_") => {
                Self::default()
            }
            _ if name.contains("_xact_") => Self::LOCK,
            _ => Self::LOCK | Self::SESSION_LOCK,
        }
    }

    pub fn has_any(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Those that concern the session, not the choice of a shard.
    pub(crate) fn on_session(self) -> Self {
        Self(self.0 & !(Self::SHARDED | Self::SEQUENCE | Self::UNLENDABLE | Self::LOCK).0)
    }

    /// Whether the code must run on shard 0.
    pub fn needs_first_shard(self) -> bool {
        self.has_any(Self::SEQUENCE | Self::LOCK | Self::DYNAMIC)
    }

    /// Whether the state of the session must be read back afterwards.
    pub fn changes_session(self) -> bool {
        self.has_any(Self::SETTING | Self::SESSION_LOCK | Self::DYNAMIC)
    }
}

impl BitOr for Effects {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOrAssign for Effects {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

impl FromIterator<Self> for Effects {
    fn from_iter<T: IntoIterator<Item = Self>>(all: T) -> Self {
        all.into_iter().fold(Self::default(), BitOr::bitor)
    }
}
