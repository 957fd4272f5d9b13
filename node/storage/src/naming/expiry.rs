//! What the lifecycle rules delete.
//!
//! The search only suggests names. The command decides again, with the rules and the objects at its place in the log.
//!
//! The rules of a bucket are *suspended* after a restore, and if an earlier version has stored an ambiguous one. The search
//! skips such a bucket. Commands do not depend on this, so they have the same effect on members of an earlier version.

use std::collections::BTreeSet;
use std::ops::Bound;

use s3s::dto;
use s3s::xml::{DeResult, Deserialize, Deserializer};

use super::message::{
    Bucket, Expire, Expiry, ExpirySearch, Lifecycle, LifecycleRule, Multipart, Object, Objects,
};
use super::objects::{Buckets, bucket_of, key_of};
use super::state::Naming;
use super::table::{Record, Table};

pub(crate) const DAY_MS: u64 = 24 * 3600 * 1000;
/// Records that one step of the search looks at, so that it does not delay other requests.
const STEP_RECORDS: usize = 500;

/// As in S3, at the next midnight in UTC.
fn after_days(since_ms: u64, days: u32) -> u64 {
    (since_ms / DAY_MS + u64::from(days) + 1).saturating_mul(DAY_MS)
}

/// Whether the rule deletes objects, although it may be meant for delete markers only, or has lost its conditions.
pub(crate) fn is_ambiguous(rule: &dto::LifecycleRule) -> bool {
    let empty_and = dto::LifecycleRuleFilter {
        and: Some(dto::LifecycleRuleAndOperator::default()),
        ..dto::LifecycleRuleFilter::default()
    };
    let lacks_conditions = rule.prefix.is_none() && rule.filter == Some(empty_and);
    rule.expiration.as_ref().is_some_and(|it| {
        (it.days.is_some() || it.date.is_some())
            && (it.expired_object_delete_marker == Some(true) || lacks_conditions)
    })
}

impl Lifecycle {
    pub(crate) fn document(&self) -> DeResult<dto::BucketLifecycleConfiguration> {
        dto::BucketLifecycleConfiguration::deserialize(&mut Deserializer::new(&self.xml))
    }
}

impl Bucket {
    pub(crate) fn has_suspended_rules(&self) -> bool {
        let Some(lifecycle) = self.lifecycle.as_ref().filter(|it| !it.xml.is_empty()) else { return false };
        let Ok(document) = lifecycle.document() else { return true };
        let mut enabled = document.rules.iter().filter(|rule| rule.status.as_str() == "Enabled");
        enabled.any(|rule| lifecycle.rules.is_empty() || is_ambiguous(rule))
    }
}

impl LifecycleRule {
    fn expiry_ms(&self, object: &Object) -> Option<u64> {
        let applies = key_of(&object.name).starts_with(&self.prefix)
            && self.tags.iter().all(|tag| object.tags.contains(tag))
            && self.above_bytes.is_none_or(|limit| object.size_bytes > limit)
            && self.below_bytes.is_none_or(|limit| object.size_bytes < limit);
        self.days.map(|days| after_days(object.modified_ms, days)).or(self.date_ms).filter(|_| applies)
    }
}

impl Buckets {
    pub(super) fn expiry(&self, object: &Object) -> Option<Expiry> {
        let times =
            self.rules(&object.name).iter().filter_map(|rule| Some((rule.expiry_ms(object)?, &rule.id)));
        times.min().map(|(at_ms, rule)| Expiry { at_ms, rule: rule.clone() })
    }

    pub(super) fn due(&self, ExpirySearch { now_ms, after, uploads }: ExpirySearch) -> Objects {
        if uploads {
            self.search(&self.uploads, after, |upload| self.is_abandoned(upload, now_ms))
        } else {
            self.search(&self.objects, after, |object| self.has_expired(object, now_ms))
        }
    }

    fn rules(&self, name: &str) -> &[LifecycleRule] {
        self.all.get(bucket_of(name)).and_then(|it| it.lifecycle.as_ref()).map_or(&[], |it| &it.rules)
    }

    fn has_expired(&self, object: &Object, now_ms: u64) -> bool {
        self.expiry(object).is_some_and(|expiry| expiry.at_ms <= now_ms)
    }

    fn is_abandoned(&self, upload: &Multipart, now_ms: u64) -> bool {
        let name = Multipart::name(&upload.id);
        let rules = self.rules(name).iter().filter(|rule| key_of(name).starts_with(&rule.prefix));
        rules.filter_map(|rule| rule.abort_days).any(|days| after_days(upload.created_ms, days) <= now_ms)
    }

    fn search<R: Record>(&self, table: &Table<R>, mut after: String, is_due: impl Fn(&R) -> bool) -> Objects {
        let mut found = Objects::default();
        for _ in 0..STEP_RECORDS {
            let Some(entry) = table.from(Bound::Excluded(after.as_bytes())).next() else { return found };
            let name = String::from_utf8_lossy(entry.key).into_owned();
            if self.rules(&name).is_empty() || self.suspended.contains(bucket_of(&name)) {
                // `0` follows `/`, so this skips the bucket.
                after = format!("{}0", bucket_of(&name));
            } else {
                found.prefixes.extend(is_due(&entry.decode()).then(|| name.clone()));
                after = name;
            }
        }
        Objects { next: Some(after), ..found }
    }
}

impl Naming {
    /// Called after the rules of this bucket have changed.
    pub(super) fn review_rules(&mut self, name: &str) {
        let Buckets { all, suspended, .. } = &mut self.buckets;
        suspended.remove(name);
        suspended.extend(all.get(name).is_some_and(Bucket::has_suspended_rules).then(|| name.to_owned()));
        self.view.suspended.send_replace(suspended.clone());
    }

    pub(super) fn expire(&mut self, Expire { now_ms, mut names }: Expire) -> Objects {
        names.retain(|name| {
            let (buckets, key) = (&self.buckets, name.as_bytes());
            if buckets.objects.get(key).is_some_and(|object| buckets.has_expired(&object, now_ms)) {
                self.remove_object(name);
            } else if buckets.uploads.get(key).is_some_and(|upload| buckets.is_abandoned(&upload, now_ms)) {
                self.end_upload(name, &BTreeSet::new());
            } else {
                return false;
            }
            true
        });
        Objects { prefixes: names, ..Objects::default() }
    }
}
