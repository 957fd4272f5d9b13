//! Checks AWS Signature Version 4. The access key is the name of a token, and the secret is the token.

use std::net::SocketAddr;

use axum::http::{HeaderMap, Uri};
use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use quartet_client::security::Token;
use quartet_client::signature::{ALGORITHM, signature};
use quartet_security::logins::{self, Protocol};
use quartet_security::{Peer, Port, Security};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::error::{Code, SqsError};

const SKEW_MAX: SignedDuration = SignedDuration::from_mins(15);

/// The header `Authorization`.
pub(super) struct Authorization<'a> {
    key: &'a str,
    pub(super) region: &'a str,
    /// Names of the signed headers, with semicolons between them.
    signed: &'a str,
    signature: &'a str,
}

/// Who claims to have signed a request.
pub(super) struct Signer<'a> {
    pub(super) token: Token,
    authorization: &'a Authorization<'a>,
    time: &'a str,
}

impl<'a> Authorization<'a> {
    pub(super) fn parse(header: &'a str) -> Option<Self> {
        let fields = header.strip_prefix(ALGORITHM)?;
        let field = |name: &str| fields.split(',').find_map(|field| field.trim().strip_prefix(name));
        // KEY/DATE/REGION/SERVICE/aws4_request. The signature is checked for the date of the request and for SQS.
        let mut credential = field("Credential=")?.rsplitn(5, '/');
        let (region, key) = (credential.nth(2)?, credential.nth(1)?);
        Some(Self { key, region, signed: field("SignedHeaders=")?, signature: field("Signature=")? })
    }
}

/// None if the cluster has no `auth`. Checks all that does not need the body.
pub(super) fn signer<'a>(
    security: &Security,
    peer: Peer,
    authorization: Option<&'a Authorization<'a>>,
    headers: &'a HeaderMap,
) -> Result<Option<Signer<'a>>, SqsError> {
    if !security.admits(peer, Port::Clients) {
        return Err(Code::InvalidSecurity.because("this cluster requires TLS; use https://"));
    }
    let state = security.now();
    if !state.needs_token() {
        return Ok(None);
    }
    let authorization = authorization.ok_or_else(|| {
        Code::MissingAuthenticationToken.because(format!("the request must be signed: {}", advice()))
    })?;
    let token = state
        .token_named(authorization.key)
        .ok_or_else(|| Code::InvalidClientTokenId.because(format!("unknown access key: {}", advice())))?;
    // Otherwise the signature would also be valid for another action or cluster.
    if !["host", "x-amz-target"]
        .iter()
        .all(|name| authorization.signed.split(';').any(|signed| signed == *name))
    {
        return Err(Code::IncompleteSignature.because("the headers Host and X-Amz-Target must be signed"));
    }
    let time = headers.get("x-amz-date").and_then(|time| time.to_str().ok()).unwrap_or_default();
    let signed_at = DateTime::strptime("%Y%m%dT%H%M%SZ", time)
        .and_then(|time| Offset::UTC.to_timestamp(time))
        .map_err(|_| Code::IncompleteSignature.because("X-Amz-Date: must be a time like 20260102T150405Z"))?;
    if Timestamp::now().duration_since(signed_at).abs() > SKEW_MAX {
        return Err(Code::RequestExpired
            .because("X-Amz-Date: differs from the member's clock by more than 15 minutes"));
    }
    Ok(Some(Signer { token: token.clone(), authorization, time }))
}

fn advice() -> String {
    let place = logins::token_place();
    format!("use the name of a token as the access key, and the token as the secret; {place}")
}

/// `error` is from [`signer`] or [`Signer::verify`].
pub(super) fn record_refusal(
    security: &Security,
    address: Option<SocketAddr>,
    authorization: Option<&Authorization<'_>>,
    error: &SqsError,
) {
    let cause = match error.code {
        Code::InvalidSecurity => logins::NO_TLS,
        Code::MissingAuthenticationToken => logins::NO_CREDENTIALS,
        Code::InvalidClientTokenId => logins::UNKNOWN_NAME,
        Code::RequestExpired => "the signature has expired, or a clock is wrong",
        _ => logins::WRONG_SECRET,
    };
    let key = authorization.map(|authorization| authorization.key);
    let known = key.filter(|key| security.now().token_named(key).is_some());
    logins::record_refusal(Protocol::Sqs, address, known, cause);
}

impl Signer<'_> {
    pub(super) fn verify(&self, uri: &Uri, headers: &HeaderMap, body: &[u8]) -> Result<(), SqsError> {
        let Authorization { region, signed, signature: given, .. } = self.authorization;
        let mut request = format!("POST\n{}\n{}\n", uri.path(), uri.query().unwrap_or_default()).into_bytes();
        let wrong = || Code::SignatureDoesNotMatch.because(format!("the signature is wrong: {}", advice()));
        let mut previous = "";
        for name in signed.split(';') {
            // Sorted and distinct, which also limits the size of the text.
            if name <= previous || name.bytes().any(|byte| byte.is_ascii_uppercase()) {
                return Err(wrong());
            }
            previous = name;
            let values: Vec<_> =
                headers.get_all(name).iter().map(|value| trimmed(value.as_bytes())).collect();
            request.extend([name.as_bytes(), b":", &values.join(&b','), b"\n"].concat());
        }
        request.extend(format!("\n{signed}\n{}", hex::encode(Sha256::digest(body))).bytes());
        let scope = format!("{}/{region}/sqs/aws4_request", self.time.get(..8).unwrap_or_default());
        let expected = signature(&self.token.token, self.time, &scope, &request);
        if bool::from(expected.as_bytes().ct_eq(given.as_bytes())) { Ok(()) } else { Err(wrong()) }
    }
}

/// With single spaces between the words, and none around them.
fn trimmed(value: &[u8]) -> Vec<u8> {
    value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect::<Vec<_>>().join(&b' ')
}
