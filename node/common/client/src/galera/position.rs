//! How far a member's data has advanced.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Position of a member's data: the UUID of the data, and the sequence number of the last transaction. Written as `UUID:SEQNO`, as
/// in MariaDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Position {
    pub cluster: Uuid,
    pub seqno: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a position: expected UUID:SEQNO with a UUID that is not zero and a SEQNO of at least 0"
)]
pub struct NotAPosition(String);

impl FromStr for Position {
    type Err = NotAPosition;

    fn from_str(text: &str) -> Result<Self, NotAPosition> {
        let parse = || {
            let (cluster, seqno) = text.split_once(':')?;
            Some(Self { cluster: cluster.parse().ok()?, seqno: seqno.parse().ok()? })
        };
        parse().filter(|position| !position.cluster.is_nil()).ok_or_else(|| NotAPosition(text.to_owned()))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.cluster, self.seqno)
    }
}

impl Serialize for Position {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Position {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_have_mariadbs_format() {
        let text = "6b1d3e2a-7c55-11f0-8de9-0242ac120002:1984";
        let position: Position = text.parse().unwrap();
        assert_eq!(position.seqno, 1984);
        assert_eq!(position.to_string(), text);
        let json = serde_json::to_string(&position).unwrap();
        assert_eq!(serde_json::from_str::<Position>(&json).unwrap(), position);
    }

    #[test]
    fn invalid_positions_are_refused() {
        for text in [
            "00000000-0000-0000-0000-000000000000:-1",
            "00000000-0000-0000-0000-000000000000:5",
            "6b1d3e2a-7c55-11f0-8de9-0242ac120002:-1",
            "6b1d3e2a-7c55-11f0-8de9-0242ac120002",
            "",
        ] {
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
    }
}
