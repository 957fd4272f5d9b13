//! Queries for buckets, objects and multipart uploads.

use std::ops::Bound;

use super::message::{Bucket, Listing, Multipart, Object, ObjectRead, Objects, PartListing, Refused};
use super::state::Naming;
use super::table::{Record, Table};

/// Expired uploads in one answer.
const EXPIRED_MAX: usize = 100;

impl Naming {
    pub(super) fn read_objects(&self, read: ObjectRead) -> Result<Objects, Refused> {
        let (buckets, mut found) = (&self.buckets, Objects::default());
        match read {
            ObjectRead::Buckets(()) => {
                let brief = |it: &Bucket| Bucket { name: it.name.clone(), cors: Vec::new(), ..*it };
                found.buckets = buckets.all.values().map(brief).collect();
            }
            ObjectRead::Bucket(name) => found.buckets.push(buckets.bucket(&name)?.clone()),
            ObjectRead::Object(name) => {
                buckets.bucket(&name)?;
                found.objects.extend(buckets.objects.get(name.as_bytes()));
                let first = found.objects.first().and_then(|object| object.extents.first());
                found.blocks.extend(first.and_then(|extent| self.files.records.get(&extent.block)));
            }
            ObjectRead::Objects(listing) => {
                buckets.bucket(&listing.prefix)?;
                let brief = |it: Object| Object { headers: Vec::new(), extents: Vec::new(), ..it };
                found.objects = list(&buckets.objects, &listing, &mut found).into_iter().map(brief).collect();
            }
            ObjectRead::Uploads(listing) => {
                buckets.bucket(&listing.prefix)?;
                let brief = |it: Multipart| Multipart { headers: Vec::new(), ..it };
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
                found.next = Some(last).filter(|_| *limit > 0);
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
