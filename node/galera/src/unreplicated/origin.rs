//! Members can have different rows. So only the member that a backup came from proves that later transactions can be
//! replayed on that backup: by applying them itself, without a full copy in between.

use jiff::Timestamp;
use mysql_async::prelude::Queryable;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{READ_TIMEOUT, Unreplicated};
use crate::peers::requests::Failure;
use crate::server::sql::{disconnect, within};
use crate::volume::VolumeError;

pub(super) const PATH: &str = "/point";
pub(crate) const READ_POINT: &str = "SELECT microseconds FROM quartet.points WHERE id = 1";

/// Identifies one member's data between two full copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    incarnation: Uuid,
    copy: Uuid,
}

impl Unreplicated {
    pub(crate) fn origin(&self) -> Result<Origin, VolumeError> {
        let incarnation = self.published.borrow().member.incarnation;
        Ok(Origin { incarnation, copy: self.volume.last_copy()? })
    }

    /// The time up to which this origin has applied all restore points. None if it does not answer.
    pub(crate) async fn applied_by(&self, origin: Origin) -> Option<Timestamp> {
        let answers = if self.origin().ok()? == origin {
            vec![self.own_point().await]
        } else {
            self.client.get_from_all(PATH, READ_TIMEOUT).await
        };
        answers.into_iter().flatten().find_map(|(found, time)| (found == origin).then_some(time))
    }

    pub(super) async fn own_point(&self) -> Result<(Origin, Timestamp), Failure> {
        let mut connection = self.sql.connect().await?;
        let value: Option<i64> = within(READ_TIMEOUT, connection.query_first(READ_POINT)).await?;
        disconnect(connection).await;
        // A full copy is recorded at the end of the join.
        if self.volume.joining()?.is_some() {
            return Err("the member is joining the cluster".into());
        }
        Ok((self.origin()?, Timestamp::from_microsecond(value.unwrap_or(0).saturating_abs())?))
    }
}
