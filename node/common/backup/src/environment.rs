//! What the variables of the process say about a bucket: its defaults, the proxy, and the cloud role.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use object_store::aws::AwsCredentialProvider;
use quartet_client::backup::DEFAULT_REGION;
use reqwest::{ClientBuilder, NoProxy, Proxy};

use crate::{Bucket, Error, role};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A proxy cannot resolve the names of Services.
const NEVER_PROXIED: &str = ".svc,.cluster.local";

/// The region and the CA of a bucket.
type RoleKey = (String, Option<String>);

pub(crate) struct Environment {
    variables: BTreeMap<String, String>,
    /// Connections share the credentials, which last for an hour or more.
    roles: Mutex<BTreeMap<RoleKey, AwsCredentialProvider>>,
}

impl Environment {
    pub(crate) fn new(variables: impl IntoIterator<Item = (String, String)>) -> Arc<Self> {
        Arc::new(Self { variables: variables.into_iter().collect(), roles: Mutex::default() })
    }

    pub(crate) fn of_process() -> Arc<Self> {
        static OWN: LazyLock<Arc<Environment>> = LazyLock::new(|| {
            let all = std::env::vars_os();
            Environment::new(
                all.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())),
            )
        });
        Arc::clone(&OWN)
    }

    /// The first of these variables that is not empty.
    pub(crate) fn get(&self, names: &[&str]) -> Option<&str> {
        names
            .iter()
            .filter_map(|name| self.variables.get(*name))
            .map(|it| it.trim())
            .find(|it| !it.is_empty())
    }

    /// Fills in an empty region or endpoint.
    pub(crate) fn complete(&self, s3: &mut Bucket) {
        if s3.region.is_empty() {
            s3.region = self.get(&["AWS_REGION", "AWS_DEFAULT_REGION"]).unwrap_or(DEFAULT_REGION).into();
        }
        if s3.endpoint.is_empty() {
            s3.endpoint = self.endpoint("s3", &s3.region);
        }
    }

    pub(crate) fn endpoint(&self, service: &str, region: &str) -> String {
        let named = self.get(&[&format!("AWS_ENDPOINT_URL_{}", service.to_uppercase()), "AWS_ENDPOINT_URL"]);
        named.map_or_else(
            || format!("https://{service}.{region}.amazonaws.com"),
            |url| url.trim_end_matches('/').to_owned(),
        )
    }

    /// A client for this URL. It follows no redirects.
    pub(crate) fn http(&self, url: &str) -> Result<ClientBuilder, Error> {
        let http = quartet_client::http()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT);
        let proxy = self.get(&["HTTPS_PROXY", "https_proxy"]).filter(|_| !url.starts_with("http:"));
        let direct = self.get(&["NO_PROXY", "no_proxy"]).unwrap_or_default();
        let Some(proxy) = proxy.filter(|_| direct != "*") else { return Ok(http) };
        // The value is not shown, because it may contain a password.
        let proxy =
            Proxy::https(proxy).map_err(|_| Error::new("HTTPS_PROXY must be like http://HOST:PORT"))?;
        let direct = format!("{NEVER_PROXIED},{}", direct.replace("*.", "."));
        Ok(http.proxy(proxy.no_proxy(NoProxy::from_string(&direct))))
    }

    pub(crate) fn role(&self, s3: &Bucket) -> Result<AwsCredentialProvider, Error> {
        let mut roles = self.roles.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (s3.region.clone(), s3.ca.clone());
        let role = roles.get(&key).cloned().map_or_else(|| role::provider(self, s3), Ok)?;
        roles.insert(key, Arc::clone(&role));
        Ok(role)
    }
}
