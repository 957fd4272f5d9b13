//! If a change has failed on one member, its replay can fail too. So the archive needs a gap before its next restore
//! point. Each member that has seen the vote keeps a file until it has made the gap.

use quartet_client::galera::Position;

use super::{READ_TIMEOUT, Unreplicated, WRITE_TIMEOUT};
use crate::peers::requests::Failure;
use crate::server::sql::{Sql, SqlError};
use crate::volume::{Volume, VolumeError};

pub(super) const PATH: &str = "/gap";
const FILE: &str = "gap.json";
/// DDL that no release archives, because `IGNORE` can give other rows in a replay.
const GAP: &str = "ALTER IGNORE TABLE IF EXISTS quartet.points COMMENT ''";

/// Makes a gap in the archive, so that later times are restored only from a new backup.
pub(crate) async fn make_gap(sql: &Sql) -> Result<(), SqlError> {
    sql.execute(WRITE_TIMEOUT, GAP).await
}

pub(crate) fn require(volume: &Volume, vote: Position) -> Result<(), VolumeError> {
    volume.write(FILE, &vote)
}

pub(crate) fn forget(volume: &Volume) -> Result<(), VolumeError> {
    volume.remove(FILE)
}

pub(super) fn required(volume: &Volume) -> Result<Option<Position>, VolumeError> {
    volume.read(FILE)
}

impl Unreplicated {
    pub(super) async fn make_required_gap(&self) -> Result<(), Failure> {
        let Some(vote) = required(&self.volume)? else { return Ok(()) };
        make_gap(&self.sql).await?;
        if required(&self.volume)? == Some(vote) {
            forget(&self.volume)?;
        }
        Ok(())
    }

    /// Whether any member has yet to make a gap.
    pub(crate) async fn is_gap_required(&self) -> Result<bool, Failure> {
        let mut is_required = required(&self.volume)?.is_some();
        for answer in self.client.get_from_all::<Option<Position>>(PATH, READ_TIMEOUT).await {
            is_required |= answer?.is_some();
        }
        Ok(is_required)
    }
}
