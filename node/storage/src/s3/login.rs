//! Tells a refused login from a missing permission. Both have the status 403, and `s3s` returns only its finished answer.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use quartet_client::storage::s3::S3Key;
use quartet_security::logins::{self, Protocol};
use s3s::S3Result;

use super::Api;

/// How far the check of one request's signature has come.
#[derive(Default)]
pub(super) struct SignatureCheck {
    /// The ID of the key that the request names, or None if there is no such key.
    key: OnceLock<Option<String>>,
    has_passed: AtomicBool,
}

impl SignatureCheck {
    pub(super) fn pass(&self) {
        self.has_passed.store(true, Ordering::Relaxed);
    }

    /// Records a forbidden request as a refused login, unless its signature was right.
    pub(super) fn record_forbidden(&self, address: Option<SocketAddr>) {
        let (known, cause) = match self.key.get() {
            _ if self.has_passed.load(Ordering::Relaxed) => return,
            None => (None, "the signature is missing, incomplete or expired"),
            Some(None) => (None, logins::UNKNOWN_NAME),
            Some(Some(id)) => (Some(id.as_str()), "the signature is wrong or expired"),
        };
        logins::record_refusal(Protocol::S3, address, known, cause);
    }
}

impl Api {
    /// The key with which the request claims to be signed.
    pub(super) fn claimed_key(&self, id: &str) -> S3Result<S3Key> {
        let key = self.key_with_id(id);
        self.signature.key.get_or_init(|| key.is_ok().then(|| id.to_owned()));
        key
    }
}
