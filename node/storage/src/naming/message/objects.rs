//! Buckets, objects and multipart uploads (level 1). The name of an object is `BUCKET/KEY`.

use prost::{Enumeration, Message, Oneof};
use uuid::Uuid;

use super::{Expire, Expiry, ExpirySearch, File, Keys, Lifecycle, Policy, Register, Tag};

#[derive(Clone, PartialEq, Message)]
pub struct Bucket {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub created_ms: u64,
    #[prost(uint64, tag = "3")]
    pub objects: u64,
    #[prost(uint64, tag = "4")]
    pub size_bytes: u64,
    /// The CORS configuration as the XML of S3. Empty if there is none.
    #[prost(bytes = "vec", tag = "5")]
    pub cors: Vec<u8>,
    /// Level 2, like the following fields.
    #[prost(message, optional, tag = "6")]
    pub policy: Option<Policy>,
    #[prost(message, optional, tag = "7")]
    pub lifecycle: Option<Lifecycle>,
    #[prost(message, repeated, tag = "8")]
    pub tags: Vec<Tag>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Object {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub size_bytes: u64,
    #[prost(uint64, tag = "3")]
    pub modified_ms: u64,
    /// The MD5 of the content, or of the MD5s of the parts.
    #[prost(bytes = "vec", tag = "4")]
    pub md5: Vec<u8>,
    /// 0 unless it was a multipart upload.
    #[prost(uint32, tag = "5")]
    pub parts: u32,
    /// Lines of `name:value`.
    #[prost(bytes = "vec", tag = "6")]
    pub headers: Vec<u8>,
    #[prost(message, optional, tag = "7")]
    pub checksum: Option<Checksum>,
    /// The content: one for each part.
    #[prost(message, repeated, tag = "8")]
    pub extents: Vec<Extent>,
    /// ID of the multipart upload, to recognize a repeated completion.
    #[prost(bytes = "vec", tag = "9")]
    pub upload: Vec<u8>,
    /// Level 2.
    #[prost(message, repeated, tag = "10")]
    pub tags: Vec<Tag>,
}

impl Object {
    /// The ETag, without quotes.
    pub fn etag(&self) -> String {
        let md5 = hex::encode(&self.md5);
        if self.parts == 0 { md5 } else { format!("{md5}-{}", self.parts) }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Extent {
    /// Key of the block. Empty content has none.
    #[prost(bytes = "vec", tag = "1")]
    pub block: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub size_bytes: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Checksum {
    #[prost(enumeration = "Algorithm", tag = "1")]
    pub algorithm: i32,
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
    /// It is the checksum of the checksums of the parts.
    #[prost(bool, tag = "3")]
    pub composite: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Enumeration)]
#[repr(i32)]
pub enum Algorithm {
    Crc32 = 0,
    Crc32c = 1,
    Crc64Nvme = 2,
    Sha1 = 3,
    Sha256 = 4,
}

/// A multipart upload that is neither completed nor aborted.
#[derive(Clone, PartialEq, Message)]
pub struct Multipart {
    /// See [`Multipart::id`].
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(uint64, tag = "2")]
    pub created_ms: u64,
    #[prost(bytes = "vec", tag = "3")]
    pub headers: Vec<u8>,
    /// The kind of checksum, without a value.
    #[prost(message, optional, tag = "4")]
    pub checksum: Option<Checksum>,
    /// Level 2.
    #[prost(message, repeated, tag = "5")]
    pub tags: Vec<Tag>,
}

impl Multipart {
    /// Sorts by the name of the object, which contains no NUL, and then by the upload.
    pub fn id(name: &str, upload: Uuid) -> String {
        format!("{name}\0{}", upload.simple())
    }

    /// The name of the object in an ID.
    pub fn name(id: &str) -> &str {
        id.split_once('\0').map_or(id, |(name, _)| name)
    }

    /// The upload in an ID.
    pub fn upload(id: &str) -> Uuid {
        id.split_once('\0').and_then(|(_, upload)| Uuid::try_parse(upload).ok()).unwrap_or_default()
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Part {
    /// See [`Part::id`].
    #[prost(bytes = "vec", tag = "1")]
    pub id: Vec<u8>,
    #[prost(message, required, tag = "2")]
    pub extent: Extent,
    #[prost(uint64, tag = "3")]
    pub modified_ms: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub md5: Vec<u8>,
    #[prost(message, optional, tag = "5")]
    pub checksum: Option<Checksum>,
}

impl Part {
    pub fn id(upload: Uuid, number: u16) -> Vec<u8> {
        [upload.as_bytes().as_slice(), &number.to_be_bytes()].concat()
    }

    pub fn number(&self) -> u16 {
        self.id.last_chunk().copied().map_or(0, u16::from_be_bytes)
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct ObjectCommand {
    #[prost(oneof = "ObjectChange", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 16, 17, 18, 19, 20")]
    pub change: Option<ObjectChange>,
    /// The block of `Put` or `PutPart`. It is registered only if the change succeeds.
    #[prost(message, optional, tag = "14")]
    pub block: Option<Register>,
    /// The precondition of a `Put` or `Complete`.
    #[prost(message, optional, tag = "15")]
    pub condition: Option<Condition>,
    /// [`Multipart::id`] for `PutPart`, `Complete` and `Abort`.
    #[prost(string, tag = "13")]
    pub upload: String,
}

#[derive(Clone, PartialEq, Oneof)]
pub enum ObjectChange {
    /// Succeeds if it exists.
    #[prost(message, tag = "1")]
    CreateBucket(Bucket),
    #[prost(string, tag = "2")]
    DeleteBucket(String),
    #[prost(message, tag = "3")]
    SetCors(Bucket),
    #[prost(message, tag = "4")]
    Put(Object),
    /// Answers with the names whose condition failed, in `Objects::prefixes`.
    #[prost(message, tag = "5")]
    Delete(Deletions),
    #[prost(message, tag = "6")]
    Begin(Multipart),
    #[prost(message, tag = "7")]
    PutPart(Part),
    /// The extents are those of parts. All other parts are deleted.
    #[prost(message, tag = "8")]
    Complete(Object),
    #[prost(message, tag = "9")]
    Abort(()),
    /// Level 2, like the following changes.
    #[prost(message, tag = "16")]
    SetPolicy(Bucket),
    #[prost(message, tag = "17")]
    SetLifecycle(Bucket),
    #[prost(message, tag = "18")]
    SetBucketTags(Bucket),
    #[prost(message, tag = "19")]
    SetTags(Object),
    /// Answers with the names that it has deleted, in `Objects::prefixes`.
    #[prost(message, tag = "20")]
    Expire(Expire),
}

#[derive(Clone, PartialEq, Message)]
pub struct Deletions {
    #[prost(string, tag = "1")]
    pub bucket: String,
    #[prost(message, repeated, tag = "2")]
    pub objects: Vec<Deletion>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Deletion {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, optional, tag = "2")]
    pub condition: Option<Condition>,
}

/// What must hold for the current object. ETags have no quotes; `*` matches all.
#[derive(Clone, PartialEq, Message)]
pub struct Condition {
    /// If not empty, the object exists and has one of these ETags.
    #[prost(string, repeated, tag = "1")]
    pub one_of: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub none_of: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ObjectQuery {
    #[prost(oneof = "ObjectRead", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10")]
    pub read: Option<ObjectRead>,
}

#[derive(Clone, PartialEq, Oneof)]
pub enum ObjectRead {
    /// Lists the buckets, without their settings.
    #[prost(message, tag = "1")]
    Buckets(()),
    /// Reads a bucket. The answer has only two of its settings: the CORS configuration and what the policy allows.
    #[prost(string, tag = "2")]
    Bucket(String),
    /// The object with this name if it exists, and the record of its first block.
    #[prost(string, tag = "3")]
    Object(String),
    /// Objects without their headers, tags and extents.
    #[prost(message, tag = "4")]
    Objects(Listing),
    #[prost(message, tag = "5")]
    Uploads(Listing),
    #[prost(message, tag = "6")]
    Parts(PartListing),
    /// Some uploads that began before this time in ms.
    #[prost(uint64, tag = "7")]
    Expired(u64),
    /// A bucket with all its settings. Level 2, like the following reads.
    #[prost(string, tag = "8")]
    Settings(String),
    /// Answers with names for [`Expire`], in `Objects::prefixes`.
    #[prost(message, tag = "9")]
    Due(ExpirySearch),
    /// The records of those blocks that exist, without their names.
    #[prost(message, tag = "10")]
    Blocks(Keys),
}

/// Both `prefix` and `after` begin with `BUCKET/`.
#[derive(Clone, PartialEq, Message)]
pub struct Listing {
    #[prost(string, tag = "1")]
    pub prefix: String,
    #[prost(string, tag = "2")]
    pub delimiter: String,
    #[prost(string, tag = "3")]
    pub after: String,
    #[prost(uint32, tag = "4")]
    pub limit: u32,
}

/// The answer also contains the upload.
#[derive(Clone, PartialEq, Message)]
pub struct PartListing {
    #[prost(string, tag = "1")]
    pub upload: String,
    #[prost(uint32, tag = "2")]
    pub after: u32,
    #[prost(uint32, tag = "3")]
    pub limit: u32,
}

/// The answer to every [`ObjectQuery`].
#[derive(Clone, PartialEq, Message)]
pub struct Objects {
    #[prost(message, repeated, tag = "1")]
    pub buckets: Vec<Bucket>,
    #[prost(message, repeated, tag = "2")]
    pub objects: Vec<Object>,
    #[prost(message, repeated, tag = "3")]
    pub uploads: Vec<Multipart>,
    #[prost(message, repeated, tag = "4")]
    pub parts: Vec<Part>,
    /// Common prefixes.
    #[prost(string, repeated, tag = "5")]
    pub prefixes: Vec<String>,
    #[prost(message, repeated, tag = "6")]
    pub blocks: Vec<File>,
    /// `after` of the next page, if there is one.
    #[prost(string, optional, tag = "7")]
    pub next: Option<String>,
    /// The policy of the bucket allows this read of an object or a listing.
    #[prost(bool, tag = "8")]
    pub is_public: bool,
    /// The expiry of the object that was read or written.
    #[prost(message, optional, tag = "9")]
    pub expiry: Option<Expiry>,
}
