//! What code inside the server does besides computing a value: functions, triggers, views, policies and defaults.

use std::ops::{BitOr, BitOrAssign};

/// A set of the constants below.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Effects(u8);

impl Effects {
    /// Uses a sharded table, of which it sees only one shard.
    pub(crate) const SHARDED: Self = Self(1);
    /// Uses a sequence or a large object. Only those of shard 0 count.
    pub(crate) const SEQUENCE: Self = Self(2);
    /// Uses an advisory lock. Only those of shard 0 count.
    pub(crate) const LOCK: Self = Self(4);
    /// Takes or releases an advisory lock that outlives the transaction.
    pub(crate) const SESSION_LOCK: Self = Self(8);
    /// Changes a setting.
    pub(crate) const SETTING: Self = Self(16);
    /// Runs a statement that it builds at run time.
    pub(crate) const DYNAMIC: Self = Self(32);
    /// Changes a setting whose name it computes.
    pub(crate) const UNNAMED_SETTING: Self = Self(64);

    /// The effects of one of PostgreSQL's own functions.
    pub(crate) fn of_builtin(name: &str) -> Self {
        match name {
            "nextval" | "currval" | "lastval" | "setval" => Self::SEQUENCE,
            "lo_create" | "lo_creat" | "lo_from_bytea" | "lo_get" | "lo_put" | "lo_open" | "lo_unlink" => {
                Self::SEQUENCE
            }
            "set_config" => Self::SETTING,
            "query_to_xml" | "table_to_xml" | "schema_to_xml" | "database_to_xml" | "ts_stat" => {
                Self::DYNAMIC
            }
            _ if !name.starts_with("pg_advisory_") && !name.starts_with("pg_try_advisory_") => {
                Self::default()
            }
            _ if name.contains("_xact_") => Self::LOCK,
            _ => Self::LOCK | Self::SESSION_LOCK,
        }
    }

    pub(crate) fn has_any(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Whether the state of the session must be read back afterwards.
    pub(crate) fn changes_session(self) -> bool {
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
