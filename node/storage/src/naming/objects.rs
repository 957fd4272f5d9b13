//! Buckets, objects and multipart uploads, and the commands that change them.
//!
//! Each block belongs to exactly one object or part. It is registered and deleted by the command that creates or
//! removes its owner, so an overwrite is atomic and leaves nothing behind.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use prost::Message;
use uuid::Uuid;

use super::message::{
    Bucket, Condition, Deletions, Multipart, Object, ObjectChange, ObjectCommand, Objects, Part, Reason,
    Refused, Register, answer,
};
use super::state::{DONE, Naming, Outcome, refused};
use super::table::{Record, Table};

const BUCKETS_MAX: usize = 1000;

impl Record for Object {
    const TAG: u32 = 9;

    fn key(&self) -> &[u8] {
        self.name.as_bytes()
    }
}

impl Record for Multipart {
    const TAG: u32 = 10;

    fn key(&self) -> &[u8] {
        self.id.as_bytes()
    }
}

impl Record for Part {
    const TAG: u32 = 11;

    fn key(&self) -> &[u8] {
        &self.id
    }
}

#[derive(Debug, Default)]
pub(super) struct Buckets {
    pub(super) all: BTreeMap<String, Bucket>,
    pub(super) objects: Table<Object>,
    pub(super) uploads: Table<Multipart>,
    pub(super) parts: Table<Part>,
    pub(super) settings_bytes: usize,
    /// The buckets whose lifecycle rules are suspended. Derived from `all`.
    pub(super) suspended: BTreeSet<String>,
}

impl Bucket {
    /// About the memory of its settings.
    pub(super) fn settings_bytes(&self) -> usize {
        let policy = self.policy.as_ref().map_or(0, Message::encoded_len);
        let lifecycle = self.lifecycle.as_ref().map_or(0, Message::encoded_len);
        self.cors.len() + 2 * (policy + lifecycle + self.tags.iter().map(Message::encoded_len).sum::<usize>())
    }
}

impl Buckets {
    /// The memory that it uses.
    pub(super) fn bytes(&self) -> usize {
        self.objects.bytes() + self.uploads.bytes() + self.parts.bytes() + self.settings_bytes
    }

    /// `name`: that of a bucket, an object or an upload.
    pub(super) fn bucket(&self, name: &str) -> Result<&Bucket, Refused> {
        self.all
            .get(bucket_of(name))
            .ok_or_else(|| refused(Reason::NoSuchBucket, "the bucket does not exist"))
    }

    pub(super) fn upload(&self, id: &str) -> Result<Multipart, Refused> {
        self.bucket(id)?;
        let message = "the upload does not exist; it may be completed, aborted or expired";
        self.uploads.get(id.as_bytes()).ok_or_else(|| refused(Reason::NoSuchUpload, message))
    }

    /// At most `limit` parts with a higher number than `after`.
    pub(super) fn parts_of(&self, id: &str, after: u16, limit: usize) -> Vec<Part> {
        let upload = Multipart::upload(id);
        let after = Part::id(upload, after);
        let parts = self.parts.from(Bound::Excluded(&after));
        let parts = parts.take_while(|entry| entry.key.starts_with(upload.as_bytes()));
        parts.take(limit).map(|entry| entry.decode()).collect()
    }

    fn configure(&mut self, name: &str, change: impl FnOnce(&mut Bucket)) -> Result<(), Refused> {
        let mut bucket = self.bucket(name)?.clone();
        self.settings_bytes -= bucket.settings_bytes();
        change(&mut bucket);
        self.settings_bytes += bucket.settings_bytes();
        self.all.insert(bucket.name.clone(), bucket);
        Ok(())
    }

    fn check(&self, name: &str, condition: Option<&Condition>) -> Result<(), Refused> {
        self.bucket(name)?;
        condition.map_or(Ok(()), |condition| condition.check(self.objects.get(name.as_bytes()).as_ref()))
    }
}

impl Condition {
    pub(crate) fn check(&self, object: Option<&Object>) -> Result<(), Refused> {
        let etag = object.map(Object::etag);
        let has = |tags: &[String]| {
            etag.as_ref().is_some_and(|etag| tags.iter().any(|tag| tag == "*" || tag == etag))
        };
        if object.is_none() && !self.one_of.is_empty() {
            Err(refused(Reason::NoSuchObject, "the object does not exist"))
        } else if has(&self.none_of) || !(self.one_of.is_empty() || has(&self.one_of)) {
            Err(refused(Reason::ConditionFailed, "the object does not meet the condition"))
        } else {
            Ok(())
        }
    }
}

impl ObjectCommand {
    pub(crate) fn may_grow(&self) -> bool {
        use ObjectChange::{Abort, Delete, DeleteBucket, Expire, SetLifecycle, SetPolicy, SetTags};
        match &self.change {
            Some(DeleteBucket(_) | Delete(_) | Abort(()) | Expire(_)) => false,
            // A full cluster can still be made private, and kept from deleting.
            Some(SetPolicy(it) | SetLifecycle(it)) => it.settings_bytes() > 0,
            Some(SetTags(it)) => !it.tags.is_empty(),
            _ => true,
        }
    }
}

impl Naming {
    pub(super) fn change_objects(&mut self, command: ObjectCommand) -> Outcome {
        let ObjectCommand { change, block, condition, upload } = command;
        match change
            .ok_or_else(|| refused(Reason::Unsupported, "this version does not support the command"))?
        {
            ObjectChange::CreateBucket(bucket) => {
                if self.buckets.all.len() >= BUCKETS_MAX && !self.buckets.all.contains_key(&bucket.name) {
                    let message = format!("the cluster has {BUCKETS_MAX} buckets, which is the limit");
                    return Err(refused(Reason::TooManyBuckets, &message));
                }
                self.buckets.all.entry(bucket.name.clone()).or_insert_with(|| {
                    self.buckets.settings_bytes += bucket.settings_bytes();
                    bucket
                });
            }
            ObjectChange::DeleteBucket(name) => {
                self.delete_bucket(&name)?;
                self.review_rules(&name);
            }
            ObjectChange::SetCors(new) => self.buckets.configure(&new.name, |it| it.cors = new.cors)?,
            ObjectChange::Put(object) => {
                self.buckets.check(&object.name, condition.as_ref())?;
                self.register_block(block)?;
                self.put_object(&object);
                if let expiry @ Some(_) = self.buckets.expiry(&object) {
                    return Ok(answer::Kind::Objects(Objects { expiry, ..Objects::default() }));
                }
            }
            ObjectChange::Delete(deletions) => return self.delete_objects(deletions),
            ObjectChange::Begin(upload) => {
                self.buckets.bucket(&upload.id)?;
                self.buckets.uploads.insert(&upload);
            }
            ObjectChange::PutPart(part) => {
                self.buckets.upload(&upload)?;
                self.register_block(block)?;
                if let Some(before) = self.buckets.parts.get(&part.id) {
                    self.remove_block(&before.extent.block);
                }
                self.buckets.parts.insert(&part);
            }
            ObjectChange::Complete(object) => self.complete(&upload, &object, condition.as_ref())?,
            ObjectChange::Abort(()) => {
                self.buckets.upload(&upload)?;
                self.end_upload(&upload, &BTreeSet::new());
            }
            _ if !self.layout.has_rules() => {
                return Err(refused(Reason::Unsupported, "this version does not support the command"));
            }
            ObjectChange::SetPolicy(new) => self.buckets.configure(&new.name, |it| it.policy = new.policy)?,
            ObjectChange::SetLifecycle(new) => {
                self.buckets.configure(&new.name, |it| it.lifecycle = new.lifecycle)?;
                self.review_rules(&new.name);
            }
            ObjectChange::SetBucketTags(new) => self.buckets.configure(&new.name, |it| it.tags = new.tags)?,
            ObjectChange::SetTags(Object { name, tags, .. }) => {
                self.buckets.bucket(&name)?;
                let object = self.buckets.objects.get(name.as_bytes());
                let object =
                    object.ok_or_else(|| refused(Reason::NoSuchObject, "the object does not exist"))?;
                self.buckets.objects.insert(&Object { tags, ..object });
            }
            ObjectChange::Expire(expire) => return Ok(answer::Kind::Objects(self.expire(expire))),
        }
        DONE
    }

    /// Aborts the uploads of the bucket, as S3 does.
    fn delete_bucket(&mut self, name: &str) -> Result<(), Refused> {
        if self.buckets.bucket(name)?.objects > 0 {
            return Err(refused(Reason::BucketNotEmpty, "the bucket is not empty"));
        }
        let prefix = format!("{name}/");
        let uploads = self.buckets.uploads.from(Bound::Included(prefix.as_bytes()));
        let uploads = uploads.take_while(|entry| entry.key.starts_with(prefix.as_bytes()));
        for id in uploads.map(|entry| entry.decode().id).collect::<Vec<_>>() {
            self.end_upload(&id, &BTreeSet::new());
        }
        self.buckets.settings_bytes -= self.buckets.all.remove(name).map_or(0, |it| it.settings_bytes());
        Ok(())
    }

    fn delete_objects(&mut self, Deletions { bucket, objects }: Deletions) -> Outcome {
        self.buckets.bucket(&bucket)?;
        let mut kept = Vec::new();
        for deletion in objects {
            match self.buckets.check(&deletion.name, deletion.condition.as_ref()) {
                Err(why) if why.reason() == Reason::ConditionFailed => kept.push(deletion.name),
                _ => self.remove_object(&deletion.name),
            }
        }
        Ok(answer::Kind::Objects(Objects { prefixes: kept, ..Objects::default() }))
    }

    fn complete(&mut self, id: &str, object: &Object, condition: Option<&Condition>) -> Result<(), Refused> {
        self.buckets.upload(id)?;
        self.buckets.check(&object.name, condition)?;
        let blocks = object.extents.iter().map(|extent| extent.block.as_slice());
        let blocks: BTreeSet<&[u8]> = blocks.filter(|block| !block.is_empty()).collect();
        let parts = self.buckets.parts_of(id, 0, usize::MAX);
        if parts.iter().filter(|part| blocks.contains(part.extent.block.as_slice())).count() < blocks.len() {
            return Err(refused(Reason::PartChanged, "a part was uploaded again meanwhile"));
        }
        self.end_upload(id, &blocks);
        self.put_object(object);
        Ok(())
    }

    pub(super) fn end_upload(&mut self, id: &str, kept_blocks: &BTreeSet<&[u8]>) {
        for part in self.buckets.parts_of(id, 0, usize::MAX) {
            self.buckets.parts.remove(&part.id);
            if !kept_blocks.contains(part.extent.block.as_slice()) {
                self.remove_block(&part.extent.block);
            }
        }
        self.buckets.uploads.remove(id.as_bytes());
    }

    fn put_object(&mut self, object: &Object) {
        self.remove_object(&object.name);
        if let Some(bucket) = self.buckets.all.get_mut(bucket_of(&object.name)) {
            bucket.objects += 1;
            bucket.size_bytes += object.size_bytes;
        }
        self.buckets.objects.insert(object);
    }

    pub(super) fn remove_object(&mut self, name: &str) {
        let Some(object) = self.buckets.objects.remove(name.as_bytes()) else { return };
        if let Some(bucket) = self.buckets.all.get_mut(bucket_of(name)) {
            bucket.objects -= 1;
            bucket.size_bytes -= object.size_bytes;
        }
        object.extents.iter().for_each(|extent| self.remove_block(&extent.block));
    }

    fn register_block(&mut self, block: Option<Register>) -> Result<(), Refused> {
        block.map_or(Ok(()), |block| self.register(block).map(drop))
    }

    fn remove_block(&mut self, key: &[u8]) {
        if let Ok(key) = Uuid::from_slice(key) {
            self.remove(key);
        }
    }
}

pub(crate) fn key_of(name: &str) -> &str {
    name.split_once('/').map_or("", |(_, key)| key)
}

pub(crate) fn bucket_of(name: &str) -> &str {
    name.split_once('/').map_or(name, |(bucket, _)| bucket)
}
