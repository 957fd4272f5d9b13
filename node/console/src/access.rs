//! Authentication.
//!
//! Not needed if the console listens on loopback. Otherwise, requests need a token, in a header or in a cookie from the login page.
//! Requests that change something must come from the console's own pages.

use std::path::PathBuf;

use axum::http::header::{AUTHORIZATION, COOKIE, HOST, ORIGIN};
use axum::http::{HeaderMap, Method};
use subtle::ConstantTimeEq;

use crate::sessions::Sessions;

pub(crate) const COOKIE_NAME: &str = "quartet_console";

/// Required authentication.
#[derive(Clone, Debug)]
pub enum Login {
    /// None: only this machine can connect.
    Loopback,
    /// The token in this file. Read for every request, so that a new token takes effect at once.
    Token(PathBuf),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denied {
    /// The request has no token, and no open session.
    LogIn,
    Refused(&'static str),
}

const CROSS_SITE: Denied =
    Denied::Refused("The request comes from another site. Allow it with --cors-origin.");
const OTHER_HOST: Denied = Denied::Refused("This console is only available at localhost.");

impl Login {
    pub(crate) async fn check(
        &self,
        method: &Method,
        headers: &HeaderMap,
        origins: &[String],
        sessions: &Sessions,
    ) -> Result<(), Denied> {
        // An unreadable header is not a missing one.
        let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
        if !is_own_site(method, text(ORIGIN), text(HOST), headers, origins) {
            return Err(CROSS_SITE);
        }
        match self {
            // Prevents DNS rebinding: another site's name could resolve to 127.0.0.1.
            Self::Loopback if !text(HOST).is_none_or(is_loopback) => Err(OTHER_HOST),
            Self::Loopback => Ok(()),
            Self::Token(_) => {
                let token = self.token().await?;
                if let Some(given) = text(AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer ")) {
                    return same(given.trim(), &token)
                        .then_some(())
                        .ok_or(Denied::Refused("the token is wrong"));
                }
                if session_id(headers).is_some_and(|id| sessions.is_open(id, &token)) {
                    Ok(())
                } else {
                    Err(Denied::LogIn)
                }
            }
        }
    }

    /// Begins a session if the token is right, and returns its ID.
    pub(crate) async fn log_in(&self, given: &str, sessions: &Sessions) -> Result<String, Denied> {
        let token = self.token().await?;
        if !same(given.trim(), &token) {
            return Err(Denied::Refused("The token is wrong."));
        }
        Ok(sessions.begin(&token))
    }

    async fn token(&self) -> Result<String, Denied> {
        let Self::Token(file) = self else { return Err(Denied::Refused("There is no token.")) };
        let token = tokio::fs::read_to_string(file).await.map_err(|error| {
            tracing::warn!(file = %file.display(), %error, "cannot read the token");
            Denied::Refused("The console cannot read its token.")
        })?;
        let token = quartet_input::text::unmarked(&token).trim();
        if token.is_empty() {
            Err(Denied::Refused("The console's token is empty."))
        } else {
            Ok(token.to_owned())
        }
    }
}

pub(crate) fn session_id(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get(COOKIE)?.to_str().ok()?.split(';');
    cookies
        .filter_map(|cookie| cookie.trim().split_once('='))
        .find(|(name, _)| *name == COOKIE_NAME)
        .map(|(_, id)| id)
}

fn same(one: &str, other: &str) -> bool {
    one.as_bytes().ct_eq(other.as_bytes()).into()
}

/// Browsers send the origin of a request. Other clients have no cookies that could be abused.
fn is_own_site(
    method: &Method,
    origin: Option<&str>,
    host: Option<&str>,
    headers: &HeaderMap,
    origins: &[String],
) -> bool {
    if matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS) {
        return true;
    }
    if origin.is_some_and(|origin| origins.iter().any(|allowed| allowed == origin)) {
        return true;
    }
    match headers.get("sec-fetch-site").map(|site| site.to_str().unwrap_or("?")) {
        Some(site) => matches!(site, "same-origin" | "none"),
        None => origin.is_none_or(|origin| origin.split_once("://").map(|(_, rest)| rest) == host),
    }
}

fn is_loopback(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => host.split(':').next(),
    };
    let name = name.unwrap_or_default();
    let address = name.parse::<std::net::IpAddr>();
    name.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_bytes(value.as_bytes()).unwrap()))
            .collect()
    }

    #[tokio::test]
    async fn a_request_needs_the_token_or_a_session() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("token");
        std::fs::write(&file, "\u{feff}s3cret\r\n").unwrap();
        let login = Login::Token(file.clone());
        let sessions = Sessions::default();
        let check = async |pairs: &[_]| login.check(&Method::GET, &headers(pairs), &[], &sessions).await;
        assert_eq!(check(&[]).await, Err(Denied::LogIn));
        assert_eq!(check(&[("authorization", "Bearer s3cret")]).await, Ok(()));
        assert!(matches!(check(&[("authorization", "Bearer s3cre")]).await, Err(Denied::Refused(_))));
        assert!(login.log_in("wrong", &sessions).await.is_err());
        let session = login.log_in(" s3cret ", &sessions).await.unwrap();
        let cookie = format!("other=1; {COOKIE_NAME}={session}");
        assert_eq!(check(&[("cookie", &cookie)]).await, Ok(()));
        std::fs::write(&file, "another").unwrap();
        assert_eq!(check(&[("cookie", &cookie)]).await, Err(Denied::LogIn), "a new token ends all sessions");
    }

    #[tokio::test]
    async fn other_sites_cannot_use_a_browsers_session() {
        let own = ("host", "127.0.0.1:8080");
        for (pairs, expected) in [
            (vec![own], Ok(())),
            (vec![own, ("sec-fetch-site", "same-origin")], Ok(())),
            (vec![own, ("sec-fetch-site", "cross-site")], Err(CROSS_SITE)),
            (vec![own, ("sec-fetch-site", "same-site")], Err(CROSS_SITE)),
            (vec![own, ("origin", "http://127.0.0.1:8080")], Ok(())),
            (vec![own, ("origin", "http://evil.example")], Err(CROSS_SITE)),
            (vec![own, ("origin", "https://app.example"), ("sec-fetch-site", "cross-site")], Ok(())),
            (vec![("host", "evil.example:8080")], Err(OTHER_HOST)),
            (vec![("host", "bücher.example")], Err(OTHER_HOST)),
            (vec![own, ("origin", "http://bücher.example")], Err(CROSS_SITE)),
            (vec![("host", "LOCALHOST")], Ok(())),
            (vec![("host", "[::1]:8080")], Ok(())),
        ] {
            let origins = ["https://app.example".to_owned()];
            let found =
                Login::Loopback.check(&Method::POST, &headers(&pairs), &origins, &Sessions::default()).await;
            assert_eq!(found, expected, "{pairs:?}");
        }
    }
}
