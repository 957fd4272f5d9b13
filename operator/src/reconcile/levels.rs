//! Members of an older version ignore settings that they do not know. A resource that needs one of them is not Ready.

use kube::ResourceExt;
use quartet_crds::conditions::Reason;
use serde_json::Value;

use crate::{
    kube::Context,
    members::{Members, observe::ask_all},
    plan::{Plan, list},
};

/// The fields that members apply, each with the first [level](quartet_client::about::About::level) that does. With `=`,
/// only that value is meant. From level 2 on, members also report what they do not know of the additions.
const FIELDS: &[(&str, u32)] = &[
    ("backup.compression=zstd", 3),
    ("backup.fullEvery", 4),
    ("backup.keepFor", 3),
    ("backup.s3.addressing=virtualHost", 3),
    ("backup.s3.serverSideEncryption", 3),
    ("cache.durableKeys", 1),
    ("cache.evictableKeys", 1),
    ("failover", 1),
    ("import", 1),
    ("import.accept", 2),
    ("moves.allowRefusedCode", 1),
    ("moves.giveUpAfter", 1),
    ("moves.maxPause", 1),
    ("moves.preview", 1),
    ("recovery.replaceAfter", 3),
    ("replication.keepChangeStreams", 5),
    ("restore.s3.addressing=virtualHost", 3),
    ("users.access", 1),
    ("users.access=granted", 2),
    ("users.alsoDatabases", 3),
    ("users.monitor", 3),
    ("users.replication", 1),
];

/// `spec`: as its type serializes it, which leaves these fields out while they have their defaults.
pub(super) async fn check<Call>(ctx: &Context, plan: &mut Plan<Call>, spec: &Value, all: &[&Members]) {
    let used: Vec<_> = FIELDS.iter().filter(|(path, _)| is_set(spec, path)).collect();
    if used.is_empty() {
        return;
    }
    for members in all {
        for (ordinal, own) in ask_all(ctx, members, |member| async move { member.description().await }).await
        {
            let too_new = used.iter().filter(|(_, level)| *level > own.about.level);
            let unknown = own.unknown_settings.iter().map(|path| format!("the setting {path}"));
            let ignored = list(too_new.map(|(path, _)| format!("spec.{path}")).chain(unknown));
            if let Some(pod) = members.pods.get(&ordinal).filter(|_| !ignored.is_empty()) {
                plan.reason = Reason::ImageTooOld;
                plan.set_message(format!(
                    "{} runs an older version of Quartet, which ignores {ignored}. Update its image.",
                    pod.name_any()
                ));
                return;
            }
        }
    }
}

fn is_set(value: &Value, path: &str) -> bool {
    match value {
        Value::Null => false,
        Value::Array(items) => items.iter().any(|item| is_set(item, path)),
        _ if path.is_empty() => true,
        _ => {
            let (field, rest) = path.split_once('.').unwrap_or((path, ""));
            match field.split_once('=') {
                Some((field, wanted)) => value[field] == wanted,
                None => is_set(&value[field], rest),
            }
        }
    }
}
