//! How the spec applies to a standby. Its steps are in [`crate::backup`].

use quartet_crds::{
    common::RestoreStatus,
    conditions::Reason,
    sharded_database::{MovesStatus, ShardedDatabase},
};

use crate::{reconcile::Fault, spec::faults::fault};

/// None unless the resource is a standby whose promotion is not complete.
pub(super) fn status(obj: &ShardedDatabase) -> Option<&RestoreStatus> {
    obj.status.as_ref()?.backup.standby()
}

/// The source distributes a standby's tables, and the members compare the spec with that. So a change needs no move.
pub(super) fn adopt_rules(obj: &ShardedDatabase, record: &mut MovesStatus) {
    if let Some(serving) = record.serving.as_mut().filter(|_| status(obj).is_some()) {
        serving.sharding.clone_from(&obj.spec.sharding);
        serving.reference_tables.clone_from(&obj.spec.reference_tables);
    }
}

pub(super) fn refuse_move(obj: &ShardedDatabase, record: &MovesStatus) -> Option<Fault> {
    let serving = status(obj).and(record.serving.as_ref())?;
    let (field, value) = if serving.shards != obj.spec.shards {
        ("spec.shards", serving.shards.to_string())
    } else if serving.version != obj.spec.version {
        ("spec.version", serving.version.clone())
    } else {
        return None;
    };
    let message = format!(
        "must stay {value} until the standby is promoted; for another value, create a second standby"
    );
    Some(fault(field, Reason::SpecInvalid, message))
}

/// A promotion is urgent, and its request is final. So it does not wait for the correction of another field.
pub(super) fn keep_promotion(present: &ShardedDatabase, mut accepted: ShardedDatabase) -> ShardedDatabase {
    let is_requested =
        present.spec.common.restore.as_ref().is_some_and(|restore| restore.follow == Some(false));
    if let Some(restore) = accepted.spec.common.restore.as_mut().filter(|_| is_requested) {
        restore.follow = Some(false);
    }
    accepted
}
