//! The options of `spec.backup` and `spec.restore`, beside the bucket and the number of backups.

use std::time::Duration;

use jiff::SignedDuration;
use quartet_client::additions::Additions;
use quartet_client::backup::options::{RequestStyle, TargetOptions};
use quartet_crds::{
    common::{Addressing, Backup, BackupBucket, Compression, ServerSideEncryption},
    conditions::Reason,
};

use super::{View, schedule};
use crate::{reconcile::Fault, spec::faults::fault};

const LONGEST_MONTH: SignedDuration = SignedDuration::from_hours(31 * 24);

pub(super) fn of(spec: &Backup) -> TargetOptions {
    TargetOptions {
        keep_for_seconds: spec.keep_for.as_ref().and_then(|period| Some(period.length()?.as_secs())),
        zstd: spec.compression == Some(Compression::Zstd),
        requests: style(&spec.s3),
    }
}

/// The options that the last release would refuse among the others.
pub(super) fn additions(view: &View<'_>) -> Additions {
    let spec = view.spec.backup.as_ref();
    let mut added = Additions::default();
    added.history_schedule = spec.map(history_schedule);
    added.full_every_seconds = spec.and_then(full_every).map(|period| period.as_secs());
    added
}

/// People who take only manual backups give a schedule that hardly ever occurs. Its history would keep years of a
/// database's archive, so they get that of a monthly one.
fn history_schedule(spec: &Backup) -> String {
    let is_rare = schedule::interval(&spec.schedule).is_some_and(|interval| interval > LONGEST_MONTH);
    if is_rare { "@monthly".to_owned() } else { spec.schedule.clone() }
}

pub(super) fn style(spec: &BackupBucket) -> RequestStyle {
    let header = |encryption| match encryption {
        ServerSideEncryption::Aes256 => "AES256".to_owned(),
        ServerSideEncryption::AwsKms => "aws:kms".to_owned(),
    };
    RequestStyle {
        virtual_host: spec.addressing == Some(Addressing::VirtualHost),
        encryption: spec.server_side_encryption.map(header),
        kms_key_id: spec.kms_key_id.as_ref().map(|key| key.trim().to_owned()),
    }
}

pub(super) fn faults(view: &View<'_>) -> Vec<Fault> {
    let Some(spec) = &view.spec.backup else { return Vec::new() };
    let mut found = Vec::new();
    let mut refuse = |field: &str, message: &str| found.push(fault(field, Reason::SpecInvalid, message));

    if spec.keep_for.as_ref().is_some_and(|period| period.length().is_none()) {
        refuse("spec.backup.keepFor", "must be a duration like 30d or 720h");
    }
    if spec.full_every.is_some() && full_every(spec).is_none() {
        refuse(
            "spec.backup.fullEvery",
            "must be a duration above zero, like 7d or 168h. Remove it to make every backup full",
        );
    }
    if let Some(key) = style(&spec.s3).kms_key_id {
        if spec.s3.server_side_encryption != Some(ServerSideEncryption::AwsKms) {
            refuse("spec.backup.s3.kmsKeyId", "needs serverSideEncryption: aws:kms");
        } else if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
            refuse(
                "spec.backup.s3.kmsKeyId",
                "must be the ID, alias or ARN of a key, in ASCII and without spaces",
            );
        }
    }
    found
}

/// None if it is absent or invalid.
fn full_every(spec: &Backup) -> Option<Duration> {
    spec.full_every.as_ref()?.length().filter(|period| period.as_secs() > 0)
}
