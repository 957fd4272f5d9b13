//! Queries for buckets, objects and multipart uploads.

use std::ops::Bound;

use super::key_of;
use super::message::{
    Bucket, File, Listing, Multipart, Object, ObjectRead, Objects, PartListing, Pattern, Policy, Refused,
};
use super::state::Naming;
use super::table::{Record, Table};

/// Expired uploads in one answer.
const EXPIRED_MAX: usize = 100;

impl Naming {
    pub(super) fn read_objects(&self, read: ObjectRead) -> Result<Objects, Refused> {
        let (buckets, mut found) = (&self.buckets, Objects::default());
        match read {
            ObjectRead::Buckets(()) => found.buckets = buckets.all.values().map(without_settings).collect(),
            ObjectRead::Bucket(name) => {
                let bucket = buckets.bucket(&name)?;
                let policy = bucket.policy.clone().map(|it| Policy { json: String::new(), ..it });
                found.buckets.push(Bucket { cors: bucket.cors.clone(), policy, ..without_settings(bucket) });
            }
            ObjectRead::Settings(name) => found.buckets.push(buckets.bucket(&name)?.clone()),
            ObjectRead::Due(search) => found = buckets.due(search),
            ObjectRead::Blocks(blocks) => {
                let records = blocks.keys.iter().filter_map(|key| self.files.records.get(key));
                found.blocks = records.map(|it| File { name: String::new(), ..it }).collect();
            }
            ObjectRead::Object(name) => {
                let policy = buckets.bucket(&name)?.policy.as_ref();
                found.is_public = policy.is_some_and(|it| Pattern::any_matches(&it.objects, key_of(&name)));
                found.objects.extend(buckets.objects.get(name.as_bytes()));
                let may_expire = !buckets.suspended.contains(super::bucket_of(&name));
                found.expiry =
                    found.objects.first().filter(|_| may_expire).and_then(|object| buckets.expiry(object));
                let first = found.objects.first().and_then(|object| object.extents.first());
                found.blocks.extend(first.and_then(|extent| self.files.records.get(&extent.block)));
            }
            ObjectRead::Objects(listing) => {
                let policy = buckets.bucket(&listing.prefix)?.policy.as_ref();
                found.is_public =
                    policy.is_some_and(|it| Pattern::any_matches(&it.listings, key_of(&listing.prefix)));
                let brief =
                    |it: Object| Object { headers: Vec::new(), extents: Vec::new(), tags: Vec::new(), ..it };
                found.objects = list(&buckets.objects, &listing, &mut found).into_iter().map(brief).collect();
            }
            ObjectRead::Uploads(listing) => {
                buckets.bucket(&listing.prefix)?;
                let brief = |it: Multipart| Multipart { headers: Vec::new(), tags: Vec::new(), ..it };
                found.uploads = list(&buckets.uploads, &listing, &mut found).into_iter().map(brief).collect();
            }
            ObjectRead::Parts(PartListing { upload, after, limit }) => {
                found.uploads.push(buckets.upload(&upload)?);
                found.parts = buckets.parts_of(&upload, after.try_into().unwrap_or(u16::MAX), limit as usize);
            }
            ObjectRead::Expired(before_ms) => {
                let all = buckets.uploads.from(Bound::Unbounded).map(|entry| entry.decode());
                found.uploads =
                    all.filter(|upload| upload.created_ms < before_ms).take(EXPIRED_MAX).collect();
            }
        }
        Ok(found)
    }
}

fn without_settings(it: &Bucket) -> Bucket {
    Bucket { name: it.name.clone(), cors: Vec::new(), policy: None, lifecycle: None, tags: Vec::new(), ..*it }
}

/// One page as S3 lists it. Sets the common prefixes and `next` of `found`.
fn list<R: Record>(table: &Table<R>, listing: &Listing, found: &mut Objects) -> Vec<R> {
    let Listing { prefix, delimiter, after, limit } = listing;
    let (mut records, mut last) = (Vec::new(), after.clone());
    let mut from = if after < prefix {
        Bound::Included(prefix.clone().into_bytes())
    } else {
        Bound::Excluded(after.clone().into_bytes())
    };
    loop {
        let mut common = None;
        for entry in table.from(from.as_ref().map(Vec::as_slice)) {
            let key = str::from_utf8(entry.key).unwrap_or_default();
            // The key of an upload continues after the name.
            let Some(rest) = Multipart::name(key).strip_prefix(prefix) else { return records };
            let end = rest.find(delimiter).filter(|_| !delimiter.is_empty());
            common = end.map(|end| key[..prefix.len() + end + delimiter.len()].to_owned());
            if common.as_ref().is_some_and(|common| common <= after) {
                break;
            }
            if records.len() + found.prefixes.len() == *limit as usize {
                if *limit > 0 {
                    found.next = Some(last);
                }
                return records;
            }
            common.as_deref().unwrap_or(key).clone_into(&mut last);
            if let Some(common) = &common {
                found.prefixes.push(common.clone());
                break;
            }
            records.push(entry.decode());
        }
        let Some(common) = common else { return records };
        // No text contains this byte.
        from = Bound::Excluded([common.as_bytes(), &[0xff]].concat());
    }
}
