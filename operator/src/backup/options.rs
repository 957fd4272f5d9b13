//! The fields of `spec.backup` and `spec.restore` that members of earlier versions do not know.
//!
//! Their safety does not depend on what the members answer, because an older one can start at any time: see
//! [`ExtendedTarget::for_released`].

use std::time::Duration;

use jiff::SignedDuration;
use quartet_client::additions::{self, Additions};
use quartet_client::backup::options::{ExtendedTarget, RequestStyle, TargetOptions};
use quartet_crds::{
    common::{Addressing, Backup, BackupBucket, Compression, ServerSideEncryption},
    conditions::Reason,
};

use super::{Seen, View, schedule};
use crate::{
    kube::Context,
    members::{
        Members,
        support::{self, Support},
    },
    reconcile::Fault,
    spec::faults::fault,
};

/// The first [level](quartet_client::about::About::level) that knows the options.
const LEVEL: u32 = 3;
/// The first level that knows differential backups.
const DIFFERENTIAL_LEVEL: u32 = 4;
const LONGEST_MONTH: SignedDuration = SignedDuration::from_hours(31 * 24);

impl Seen {
    /// Follows [`Self::ask`]. `all`: every StatefulSet of the resource.
    pub(crate) async fn ask_support(&mut self, ctx: &Context, view: &View<'_>, all: &[&Members]) {
        let waits = |spec: &Backup| {
            wants_zstd(spec) || spec.full_every.is_some() || style(&spec.s3) != RequestStyle::default()
        };
        if self.reports.is_none() || !view.spec.backup.as_ref().is_some_and(waits) {
            return;
        }

        let answers = support::ask(ctx, all).await;
        self.support = Support::of(LEVEL, all, &answers);
        self.differential_support = Support::of(DIFFERENTIAL_LEVEL, all, &answers);
    }
}

pub(super) fn of(spec: &Backup, view: &View<'_>, seen: &Seen) -> TargetOptions {
    let may_compress = seen.support.allows(view.last_target().is_some_and(|last| last.options.zstd));
    TargetOptions {
        keep_for_seconds: spec.keep_for.as_ref().and_then(|period| Some(period.length()?.as_secs())),
        zstd: wants_zstd(spec) && may_compress,
        requests: style(&spec.s3),
    }
}

/// The options that version 0.5.0 would refuse among the others.
pub(super) fn additions(view: &View<'_>, seen: &Seen) -> Additions {
    let was_on = view.live::<Additions>(additions::FILE).is_some_and(|last| last.full_every().is_some());
    let mut added = Additions::default();
    added.set_history_schedule(view.spec.backup.as_ref().map(history_schedule));
    if seen.differential_support.allows(was_on) {
        added.set_full_every(view.spec.backup.as_ref().and_then(full_every));
    }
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

/// Why no backup may start.
pub(super) fn obstacle(target: &ExtendedTarget, seen: &Seen) -> Option<String> {
    let Support::Lacking(pod) = &seen.support else { return None };
    let field = if target.options.requests.virtual_host { "addressing" } else { "serverSideEncryption" };
    target.for_released().is_none().then(|| {
        format!(
            "{pod} runs an older version of Quartet, which does not know spec.backup.s3.{field}. It does not use the \
             bucket, and no backup starts until it is updated."
        )
    })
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

fn wants_zstd(spec: &Backup) -> bool {
    spec.compression == Some(Compression::Zstd)
}

/// None if it is absent or invalid.
fn full_every(spec: &Backup) -> Option<Duration> {
    spec.full_every.as_ref()?.length().filter(|period| period.as_secs() > 0)
}
