//! Shared by the clients: URLs and answers.

use std::fmt;
use std::time::Duration;

use quartet_input::text::{in_url, unmarked};
use reqwest::header::{AUTHORIZATION, HeaderValue};
use reqwest::{Client, ClientBuilder, Response, Url};
use serde::de::DeserializeOwned;

use crate::error::{ClientError, ErrorBody};
use crate::security::{TOKEN_RULE, is_token};

/// The start of every HTTP client. It ignores proxies in the environment, and trusts no CA yet.
pub fn http() -> ClientBuilder {
    cfg_select! {
        feature = "tls" => builder().tls_certs_only([]),
        _ => builder(),
    }
}

#[expect(clippy::disallowed_methods, reason = "this is what all others must call")]
fn builder() -> ClientBuilder {
    // Without a provider, reqwest panics. This fails only if there is one already.
    #[cfg(feature = "tls")]
    #[expect(deprecated, reason = "the other provider would add a second library of cryptography")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    Client::builder().no_proxy().dns_resolver(crate::dns::ClusterNames)
}

/// What a client needs for a cluster with `tls` or `auth`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    /// The CAs to trust, as in `ca.crt`. Default: those of the system. HTTPS needs the feature `tls`.
    pub ca: Option<String>,
    pub token: Option<String>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl Credentials {
    /// A client that sends the token with every request to `base`, a URL.
    pub fn client(&self, base: &str) -> Result<Client, ClientError> {
        let mut builder = match (&self.ca, self::base(base)?.scheme()) {
            #[cfg(feature = "tls")]
            (Some(ca), "https") => {
                let all = reqwest::Certificate::from_pem_bundle(unmarked(ca).as_bytes()).unwrap_or_default();
                if all.is_empty() {
                    return Err(ClientError::Credentials("the CA is not a certificate in PEM format"));
                }
                builder().tls_certs_only(all)
            }
            (Some(_), _) => return Err(ClientError::Credentials("a CA needs a URL with https://")),
            (None, "https") => builder(),
            (None, _) => http(),
        };
        if let Some(token) = &self.token {
            let token = Some(unmarked(token).trim()).filter(|token| is_token(token));
            let value = token.and_then(|token| HeaderValue::from_str(&format!("Bearer {token}")).ok());
            let mut value = value.ok_or(ClientError::Credentials(TOKEN_RULE))?;
            value.set_sensitive(true);
            builder = builder.default_headers([(AUTHORIZATION, value)].into_iter().collect());
        }
        builder.connect_timeout(Duration::from_secs(2)).build().map_err(ClientError::Client)
    }
}

/// Parses a URL such as `http://demo:8100`, or an address such as `demo:8100`.
pub(crate) fn base(url: &str) -> Result<Url, ClientError> {
    let given = url.trim();
    let base = if given.contains("://") { Url::parse(given) } else { Url::parse(&format!("http://{given}")) };
    let base = base.ok().filter(|base| matches!(base.scheme(), "http" | "https"));
    base.ok_or_else(|| ClientError::Address { url: url.into() })
}

/// Each part of `path` stays one segment. `Url` itself would drop tabs and line breaks from it.
pub(crate) fn join(base: &Url, path: &[&str]) -> Url {
    let segments: Vec<String> = path.iter().map(|segment| in_url(segment)).collect();
    let mut url = base.clone();
    url.set_path(&format!("{}/{}", base.path().trim_end_matches('/'), segments.join("/")));
    url
}

/// Returns the answer, or the error that it contains.
pub(crate) async fn accepted(answer: reqwest::Result<Response>) -> Result<Response, ClientError> {
    let answer = answer.map_err(unanswered)?;
    if answer.status().is_success() {
        return Ok(answer);
    }
    let status = answer.status().as_u16();
    let body: ErrorBody = json(answer).await?;
    Err(ClientError::Refused { status, body: Box::new(body) })
}

pub(crate) async fn json<A: DeserializeOwned>(answer: Response) -> Result<A, ClientError> {
    let (url, status) = (answer.url().clone(), answer.status().as_u16());
    let bytes = answer.bytes().await.map_err(|source| unanswered(source.with_url(url.clone())))?;
    serde_json::from_slice(&bytes).map_err(|source| ClientError::Unreadable {
        url: url.to_string(),
        status,
        source,
    })
}

pub(crate) fn unanswered(source: reqwest::Error) -> ClientError {
    let url = source.url().map_or_default(ToString::to_string);
    if source.is_connect() || source.is_builder() {
        ClientError::Unreachable { url, source }
    } else {
        ClientError::NoAnswer { url, source }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_needs_no_scheme() {
        for (given, url) in [
            ("127.0.0.1:8101", "http://127.0.0.1:8101/status"),
            ("localhost:8101/", "http://localhost:8101/status"),
            (" [::1]:8101\r\n", "http://[::1]:8101/status"),
            ("HTTP://demo/sync/", "http://demo/sync/status"),
        ] {
            assert_eq!(join(&base(given).unwrap(), &["status"]).as_str(), url);
        }
        for wrong in ["", ":8101", "demo:port", "tcp://demo:8101"] {
            assert!(base(wrong).unwrap_err().to_string().contains("like 127.0.0.1:8101"), "{wrong}");
        }
    }

    #[test]
    fn a_name_stays_one_segment() {
        let url = join(&base("demo").unwrap(), &["owner", "a\t/b\\#?%41\n"]);
        assert_eq!(url.as_str(), "http://demo/owner/a%09%2Fb%5C%23%3F%2541%0A");
    }
}
