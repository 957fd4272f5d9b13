//! Keeps the HTTP client of each resource with TLS, and with it the connections to its members. Also keeps the members'
//! last findings, for the times when they cannot be read.

use std::{
    num::NonZeroUsize,
    sync::{Mutex, PoisonError},
};

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use lru::LruCache;
use quartet_client::admin::AdminClient;

use super::observe::TIMEOUT;
use crate::{health::LastFindings, security::Files};

const RESOURCES_MAX: NonZeroUsize = NonZeroUsize::new(4096).unwrap();

/// The connections to members, by the UID of their Secret.
pub struct Connections(Mutex<LruCache<String, Kept>>, LastFindings);

struct Kept {
    secret_version: Option<String>,
    client: Option<AdminClient>,
}

impl Default for Connections {
    fn default() -> Self {
        Self(Mutex::new(LruCache::new(RESOURCES_MAX)), LastFindings::default())
    }
}

impl Connections {
    pub(crate) fn last_findings(&self) -> &LastFindings {
        &self.1
    }

    /// A client that shows the members' own certificate. None if they need no TLS.
    pub(super) fn client(&self, secret: &Secret) -> Result<Option<AdminClient>, &'static str> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (uid, secret_version) = (secret.uid().unwrap_or_default(), secret.resource_version());
        if let Some(kept) = all.get(&uid).filter(|kept| kept.secret_version == secret_version) {
            return Ok(kept.client.clone());
        }
        let client = Files::of(secret).tls().map(|tls| {
            let (builder, scheme) = tls.map_err(|_| "the members' certificates are invalid")?.http();
            AdminClient::with(builder, scheme, TIMEOUT).map_err(|_| "cannot create the HTTP client")
        });
        let client = client.transpose()?;
        all.put(uid, Kept { secret_version, client: client.clone() });
        Ok(client)
    }
}
