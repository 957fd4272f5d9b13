//! The files with the certificates and tokens of a member. The operator writes them to the Secret `NAME-admin`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The certificate of all members, for both ends of a connection, and its key.
pub const CERTIFICATE: &str = "tls.crt";
pub const KEY: &str = "tls.key";
/// Every certificate of these CAs belongs to a member.
pub const CA: &str = "ca.crt";
/// Optional: another certificate that is shown to clients, and its key.
pub const PUBLIC_CERTIFICATE: &str = "public.crt";
pub const PUBLIC_KEY: &str = "public.key";
/// Optional: a [`Mode`].
pub const MODE: &str = "mode";
/// Optional: changes with the other files. A member reports it in [`Applied`].
pub const REVISION: &str = "revision";
/// [`Tokens`].
pub const TOKENS: &str = "tokens.json";

/// How far TLS is turned on. Members whose modes are neighbors work together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    #[default]
    Off,
    /// All ports accept TLS.
    Accept,
    /// Members also connect with TLS.
    Connect,
    /// The ports for members also refuse everybody without a member's certificate.
    Enabled,
    /// The ports for clients also refuse plain connections.
    Required,
}

impl Mode {
    pub const ALL: [Self; 5] = [Self::Off, Self::Accept, Self::Connect, Self::Enabled, Self::Required];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Accept => "accept",
            Self::Connect => "connect",
            Self::Enabled => "enabled",
            Self::Required => "required",
        }
    }
}

impl std::str::FromStr for Mode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mode = Self::ALL.into_iter().find(|mode| mode.as_str().eq_ignore_ascii_case(text.trim()));
        mode.ok_or_else(|| format!("{text:?} is not one of {}", Self::ALL.map(Self::as_str).join(", ")))
    }
}

/// Who may use the HTTP interface for clients. An empty object allows nobody.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tokens {
    /// No token is needed.
    #[serde(default)]
    pub open: bool,
    #[serde(default)]
    pub tokens: Vec<Token>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Token {
    pub name: String,
    pub token: String,
    #[serde(default)]
    pub read_only: bool,
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

pub const TOKEN_RULE: &str = "a token has 1 to 256 ASCII letters, digits or signs, without spaces";

pub fn is_token(text: &str) -> bool {
    (1..=256).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Answer to `GET /v1/security` on the operator's port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The [`REVISION`] of the files that are in effect.
    pub revision: String,
}
