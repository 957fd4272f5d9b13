//! Reads and checks the files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use jiff::Timestamp;
use quartet_client::security::{
    CA, CERTIFICATE, KEY, MODE, Mode, PUBLIC_CERTIFICATE, PUBLIC_KEY, REVISION, TOKEN_RULE, Token, Tokens,
    is_token,
};
use quartet_supervise::files::{self, FileError, LastValid};
use subtle::ConstantTimeEq;
use tokio::sync::watch;

use crate::certificate;
use crate::configs::Configs;

#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// A folder with the files of [`quartet_client::security`].
    pub tls: Option<PathBuf>,
    /// Applies if that folder has no file `mode`.
    pub mode: Mode,
    /// A file with [`Tokens`].
    pub tokens: Option<PathBuf>,
}

/// The checked content of the files at one moment.
#[derive(Clone, Default)]
pub struct State {
    pub mode: Mode,
    /// Empty if there is no such file.
    pub revision: String,
    /// None if the mode is `Off`.
    pub pem: Option<Pem>,
    pub(crate) configs: Option<Configs>,
    /// None if no token is needed.
    tokens: Option<Vec<Token>>,
}

/// The contents of files for other programs.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    pub ca: String,
    /// The members' certificate, followed by its key.
    pub member: String,
    /// The same for clients.
    pub public: String,
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        (self.mode, &self.revision, &self.pem, &self.tokens)
            == (other.mode, &other.revision, &other.pem, &other.tokens)
    }
}

impl State {
    /// `file` returns the text of a file in the folder, if it exists. `mode` applies without the file `mode`.
    pub fn read(mode: Mode, file: impl Fn(&str) -> Result<Option<String>, String>) -> Result<Self, String> {
        Self::unchecked(mode, file)?.checked()
    }

    fn unchecked(mode: Mode, file: impl Fn(&str) -> Result<Option<String>, String>) -> Result<Self, String> {
        // First: if the files change meanwhile, the revision is not newer than they are.
        let revision = file(REVISION)?.unwrap_or_default();
        let mode =
            file(MODE)?.map_or(Ok(mode), |mode| mode.parse()).map_err(|why| format!("{MODE}: {why}"))?;
        if mode == Mode::Off {
            return Ok(Self { revision, ..Self::default() });
        }
        let needed = |name: &str| file(name)?.ok_or_else(|| format!("{name} not found"));
        let member = format!("{}\n{}\n", needed(CERTIFICATE)?, needed(KEY)?);
        let public = match file(PUBLIC_CERTIFICATE)? {
            Some(certificate) => format!("{certificate}\n{}\n", needed(PUBLIC_KEY)?),
            None => member.clone(),
        };
        let pem = Some(Pem { ca: needed(CA)? + "\n", member, public });
        Ok(Self { mode, revision, pem, ..Self::default() })
    }

    fn checked(self) -> Result<Self, String> {
        Ok(Self { configs: self.pem.as_ref().map(Configs::new).transpose()?, ..self })
    }

    pub fn needs_token(&self) -> bool {
        self.tokens.is_some()
    }

    pub fn token(&self, given: &[u8]) -> Option<&Token> {
        self.tokens.iter().flatten().find(|known| bool::from(known.token.as_bytes().ct_eq(given)))
    }

    pub fn token_named(&self, name: &str) -> Option<&Token> {
        self.tokens.iter().flatten().find(|known| known.name == name)
    }

    /// When the first of the member's own certificates expires.
    pub fn expires(&self) -> Option<Timestamp> {
        let pem = self.pem.as_ref()?;
        [&pem.member, &pem.public].into_iter().filter_map(|pem| Some(certificate::read(pem)?.expires)).min()
    }
}

/// A mistake in the certificates does not keep a token from being revoked, and the reverse.
pub(crate) fn follow(sources: Sources) -> Result<watch::Receiver<Arc<State>>, FileError> {
    let Sources { tls, mode, tokens: file } = sources;
    let last = Arc::new(Mutex::new(Arc::<State>::default()));
    let certificates = move || {
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(folder) = &tls else { return Ok(Arc::clone(&last)) };
        let in_folder = |why| FileError::Wrong(format!("{}: {why}", folder.display()));
        // Losing the file `mode` does not lower it.
        let state =
            State::unchecked(mode.max(last.mode), |name| optional(&folder.join(name))).map_err(in_folder)?;
        if **last != state {
            *last = Arc::new(state.checked().map_err(in_folder)?);
            tracing::info!(mode = last.mode.as_str(), "read the certificates");
        }
        Ok(Arc::clone(&last))
    };
    let certificates = LastValid::new(certificates)?;
    let tokens = LastValid::new(move || Ok(file.as_deref().map(tokens).transpose()?.flatten()))?;
    files::follow(move || {
        // In this order, so that the revision is not newer than the tokens.
        let state = State::clone(&certificates.read());
        Ok(Arc::new(State { tokens: tokens.read(), ..state }))
    })
}

fn optional(path: &Path) -> Result<Option<String>, String> {
    match files::text(path) {
        Ok(text) => Ok(Some(text)),
        Err(FileError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(FileError::Read { path, source }) => Err(format!("cannot read {}: {source}", path.display())),
        Err(other) => Err(other.to_string()),
    }
}

fn tokens(path: &Path) -> Result<Option<Vec<Token>>, FileError> {
    let Tokens { open, tokens } = files::json(path)?;
    let wrong = |why: String| Err(FileError::Wrong(format!("{}: {why}", path.display())));
    if open && !tokens.is_empty() {
        return wrong("\"open\": true allows everybody; remove it or the tokens".to_owned());
    }
    if let Some(Token { name, .. }) = tokens.iter().find(|it| !is_token(&it.token)) {
        return wrong(format!("token {name:?}: {TOKEN_RULE}"));
    }
    Ok((!open).then_some(tokens))
}
