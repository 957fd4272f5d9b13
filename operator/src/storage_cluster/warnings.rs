//! What needs attention although all members serve. It makes a StorageCluster Degraded, and leaves it Ready.

use std::collections::{BTreeMap, BTreeSet};

use quartet_client::storage::admin::Warnings;
use quartet_crds::conditions::{Observation, Reason, Type};

use crate::names;

/// The reason is that of the most urgent warning, and the message has all.
pub(super) fn degraded(set: &str, members: &BTreeMap<u16, Warnings>) -> Option<Observation> {
    let mut full = BTreeMap::<&str, Vec<u16>>::new();
    for (ordinal, warnings) in members {
        for what in &warnings.nearly_full {
            full.entry(what).or_default().push(*ordinal);
        }
    }
    let mut sentences: Vec<String> = full
        .iter()
        .map(|(what, ordinals)| format!("Over 90 % of the {what} in use on {}.", names::pods(set, ordinals)))
        .collect();
    if !full.is_empty() {
        let advice = "Uploads are refused at 100 %. Delete files, or increase spec.storage.size (for names, the \
                      memory in spec.resources).";
        sentences.push(advice.to_owned());
    }
    let buckets: BTreeSet<&str> =
        members.values().flat_map(|it| &it.disabled_rules).map(String::as_str).collect();
    if !buckets.is_empty() {
        sentences.push(format!(
            "Lifecycle rules are Disabled, because they were restored from a backup or are ambiguous. Check them, and \
             put them again or delete them. Buckets: {}.",
            Vec::from_iter(buckets).join(", ")
        ));
    }
    let reason = if full.is_empty() { Reason::LifecycleRulesDisabled } else { Reason::VolumeNearlyFull };
    (!sentences.is_empty()).then(|| Observation::new(Type::Degraded, true, reason, sentences.join(" ")))
}
