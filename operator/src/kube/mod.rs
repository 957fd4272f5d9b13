//! The control loop's requests to Kubernetes.

use std::{sync::Arc, time::Duration};

use kube::Client;
use quartet_client::admin::AdminClient;

use crate::{
    failure::{Class, Failure},
    members::connections::Connections,
    metrics::Metrics,
    reconcile::{Settings, updates::Turns},
};

pub mod accepted;
pub mod apply;
pub mod backoff;
pub mod cache;
pub(crate) mod claims;
pub mod events;
mod fields;
pub mod leader;
pub mod platform;
pub mod status;
pub mod store;
pub(crate) mod unchanged;
pub mod watch;

/// Field manager of the children and the status.
pub const FIELD_MANAGER: &str = "quartet-operator";

/// Timeout of every request to the API server.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Clients and settings for functions with IO.
#[derive(Clone)]
pub struct Context {
    pub client: Client,
    pub settings: Settings,
    pub metrics: Arc<Metrics>,
    pub events: Arc<events::Events>,
    /// Sends requests and commands to members.
    pub members: AdminClient,
    pub written: Arc<apply::Written>,
    pub turns: Arc<Turns>,
    pub cache: cache::Cache,
    pub connections: Arc<Connections>,
    /// Replaces the clock in plans.
    #[cfg(test)]
    pub(crate) fixed_time: Option<jiff::Timestamp>,
}

impl Context {
    /// A context for one reconciliation that reads from the cache. None if there is no cache.
    pub(crate) fn cached(&self) -> Option<Self> {
        Some(Self { cache: self.cache.reader()?, ..self.clone() })
    }
}

/// Sends a request with a timeout, and classifies its errors.
pub(crate) async fn request<T>(
    what: impl Into<String>,
    call: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, Failure> {
    match tokio::time::timeout(REQUEST_TIMEOUT, call).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => {
            let class = class(&error);
            match error {
                // The text of this error contains the whole response, twice.
                kube::Error::Api(status) => Err(Failure::caused(class, what, Refusal::from(*status))),
                error => Err(Failure::caused(class, what, error)),
            }
        }
        Err(elapsed) => Err(Failure::caused(Class::Transient, what, elapsed)),
    }
}

/// The API server's reason for rejecting a request.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Refusal {
    message: String,
    /// The invalid fields, and what is wrong with each.
    pub(crate) fields: Vec<(String, String)>,
}

impl Refusal {
    /// None if the failure is not a response of the API server.
    pub(crate) fn of(failure: &Failure) -> Option<&Self> {
        std::error::Error::source(failure)?.downcast_ref()
    }
}

impl From<kube::core::Status> for Refusal {
    fn from(status: kube::core::Status) -> Self {
        let causes = status.details.map_or_default(|details| details.causes);
        let fields = causes.into_iter().map(|cause| (cause.field, cause.message)).collect();
        Self { message: status.message, fields }
    }
}

/// A request for an object that may not exist. None if it does not.
pub(crate) async fn request_optional<T>(
    what: impl Into<String>,
    call: impl Future<Output = Result<T, kube::Error>>,
) -> Result<Option<T>, Failure> {
    request(what, async {
        match call.await {
            Ok(answer) => Ok(Some(answer)),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            Err(error) => Err(error),
        }
    })
    .await
}

fn class(error: &kube::Error) -> Class {
    let kube::Error::Api(status) = error else { return Class::Transient };
    match status.code {
        409 => Class::Conflict,
        400 | 413 | 422 => Class::Invalid,
        // A quota or a missing permission: waiting does not help.
        401 | 403 => Class::Blocked,
        _ => Class::Transient,
    }
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    fn answered(code: u16) -> Class {
        class(&kube::Error::Api(Box::new(Status { code, ..Status::default() })))
    }

    #[test]
    fn the_status_code_determines_the_class() {
        assert_eq!(answered(409), Class::Conflict);
        assert_eq!(answered(422), Class::Invalid);
        assert_eq!(answered(403), Class::Blocked);
        assert_eq!(answered(429), Class::Transient);
        assert_eq!(answered(500), Class::Transient);
        assert_eq!(answered(404), Class::Transient);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_hangs_times_out() {
        let failure =
            request("get nothing", std::future::pending::<Result<(), kube::Error>>()).await.unwrap_err();
        assert_eq!(failure.class, Class::Transient);
    }
}
