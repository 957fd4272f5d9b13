//! The fields of `spec.backup` and `spec.restore` that members of version 0.4.0 do not know.
//!
//! Their safety does not depend on what the members answer, because an older one can start at any time: see
//! [`ExtendedTarget::for_released`].

use futures::future;
use kube::ResourceExt;
use quartet_client::backup::options::{ExtendedTarget, RequestStyle, TargetOptions};
use quartet_crds::{
    common::{Addressing, Backup, BackupBucket, Compression, ServerSideEncryption},
    conditions::Reason,
};

use super::{Seen, View};
use crate::{
    kube::Context,
    members::{Members, observe::ask_all},
    reconcile::Fault,
    spec::faults::fault,
};

/// The first [level](quartet_client::about::About::level) that knows the options.
const LEVEL: u32 = 3;

/// Whether the members know the options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Support {
    /// They were not asked, or some have not answered.
    #[default]
    Unknown,
    All,
    /// The pod of a member that does not.
    Lacking(String),
}

impl Seen {
    /// Follows [`Self::ask`]. `all`: every StatefulSet of the resource.
    pub(crate) async fn ask_support(&mut self, ctx: &Context, view: &View<'_>, all: &[&Members]) {
        let waits = |spec: &Backup| wants_zstd(spec) || style(&spec.s3) != RequestStyle::default();
        if self.reports.is_none() || !view.spec.backup.as_ref().is_some_and(waits) {
            return;
        }

        let mut asked = Vec::new();
        for members in all {
            asked.push(ask_all(ctx, members, |member| async move { member.about().await }));
        }
        let answers = future::join_all(asked).await;
        let mut is_complete = answers.iter().any(|answers| !answers.is_empty());
        for (members, answers) in all.iter().zip(&answers) {
            let is_old = |ordinal: &u16| answers.get(ordinal).is_some_and(|about| about.level < LEVEL);
            if let Some((_, pod)) = members.pods.iter().find(|(ordinal, _)| is_old(ordinal)) {
                self.support = Support::Lacking(pod.name_any());
                return;
            }
            let mut expected = (0..members.live_replicas().unwrap_or(0)).chain(members.pods.keys().copied());
            is_complete &= expected.all(|ordinal| answers.contains_key(&ordinal));
        }
        self.support = if is_complete { Support::All } else { Support::Unknown };
    }
}

pub(super) fn of(spec: &Backup, view: &View<'_>, seen: &Seen) -> TargetOptions {
    let may_compress = match seen.support {
        Support::All => true,
        Support::Unknown => view.last_target().is_some_and(|last| last.options.zstd),
        Support::Lacking(_) => false,
    };
    TargetOptions {
        keep_for_seconds: spec.keep_for.as_ref().and_then(|period| Some(period.length()?.as_secs())),
        zstd: wants_zstd(spec) && may_compress,
        requests: style(&spec.s3),
    }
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
