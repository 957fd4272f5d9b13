//! Options for certificates and tokens, of servers and of clients.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use quartet_client::Credentials;
use quartet_security::{Mode, Security, Sources};
use quartet_supervise::files;

#[derive(Debug, Args)]
pub(crate) struct Tls {
    /// Folder with tls.crt, tls.key and ca.crt of the members, and optionally public.crt and public.key for clients;
    /// changes are applied
    #[arg(long = "tls", id = "tls", env = "QUARTET_TLS")]
    pub(crate) folder: Option<PathBuf>,
    /// off, accept (TLS is possible), connect (members use it), enabled (members must) or required (clients must, too);
    /// a file `mode` in that folder overrides this [default: enabled]
    #[arg(long, env = "QUARTET_TLS_MODE", requires = "tls")]
    tls_mode: Option<Mode>,
}

impl Tls {
    pub(crate) fn follow(self, tokens: Option<Tokens>) -> anyhow::Result<Security> {
        let (mode, tokens) = (self.tls_mode.unwrap_or(Mode::Enabled), tokens.and_then(|it| it.tokens));
        Security::follow(Sources { tls: self.folder, mode, tokens }).context("--tls or --tokens")
    }
}

#[derive(Debug, Args)]
pub(crate) struct Tokens {
    /// JSON file with the tokens that clients need, {"tokens": [{"name", "token", "readOnly"?}]}; changes are
    /// applied [default: no token is needed]
    #[arg(long, env = "QUARTET_TOKENS")]
    tokens: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Login {
    /// File with the CA of a server with https:// [default: the CAs of this system]
    #[arg(long, env = "QUARTET_CA_FILE", global = true)]
    ca_file: Option<PathBuf>,
    /// Token for a cluster with `auth`
    #[arg(long, env = "QUARTET_TOKEN", hide_env_values = true, global = true)]
    token: Option<String>,
    /// File with that token, which overrides --token
    #[arg(long, env = "QUARTET_TOKEN_FILE", global = true)]
    token_file: Option<PathBuf>,
}

impl Login {
    pub(crate) fn credentials(self) -> anyhow::Result<Credentials> {
        let ca = self.ca_file.as_deref().map(files::text).transpose().context("--ca-file")?;
        let token = self.token_file.as_deref().map(files::text).transpose().context("--token-file")?;
        Ok(Credentials { ca, token: token.or(self.token) })
    }
}
