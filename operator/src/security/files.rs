//! The contents of a Secret, as text.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use quartet_client::security::{CA, CERTIFICATE, MODE, Mode, TOKENS, Tokens};
use quartet_input::text::unmarked;
use quartet_security::State;

/// In the members' Secret: `ca.crt` of the Secret `tls.secretName`.
pub(super) const PUBLIC_CA: &str = "public-ca.crt";

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Files(BTreeMap<String, String>);

impl Files {
    /// Leaves out values that are empty or not text.
    pub fn of(secret: &Secret) -> Self {
        let all = secret.data.iter().flatten().filter_map(|(name, value)| {
            let text = unmarked(std::str::from_utf8(&value.0).ok()?);
            (!text.trim().is_empty()).then(|| (name.clone(), text.to_owned()))
        });
        Self(all.collect())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(super) fn set(&mut self, name: &str, text: impl Into<String>) {
        self.0.insert(name.to_owned(), text.into());
    }

    pub(super) fn copy(&mut self, from: &Self, names: &[&str]) {
        self.0.extend(names.iter().filter_map(|name| Some(((*name).to_owned(), from.get(name)?.to_owned()))));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, text)| (name.as_str(), text.as_str()))
    }

    pub(super) fn mode(&self) -> Mode {
        self.known_mode().unwrap_or(Mode::Enabled)
    }

    /// None if there is a certificate, and the mode is missing or invalid.
    pub(super) fn known_mode(&self) -> Option<Mode> {
        let stated = self.get(MODE).and_then(|mode| mode.parse().ok());
        stated.or(self.get(CERTIFICATE).is_none().then_some(Mode::Off))
    }

    /// None if the file is missing or invalid.
    pub(super) fn tokens(&self) -> Option<Tokens> {
        serde_json::from_str(self.get(TOKENS)?).ok()
    }

    /// None until all members accept TLS.
    pub(super) fn ca_for_clients(&self) -> Option<String> {
        let own = self.get(CA).filter(|_| self.mode() >= Mode::Connect)?;
        Some(format!("{own}{}", self.get(PUBLIC_CA).unwrap_or_default()))
    }

    /// What a member with these files would use to connect to the others. None if that needs no TLS.
    pub fn tls(&self) -> Option<Result<State, String>> {
        let read = |name: &str| if name == MODE { Some(self.mode().as_str()) } else { self.get(name) };
        (self.mode() >= Mode::Connect)
            .then(|| State::read(Mode::Off, |name| Ok(read(name).map(str::to_owned))))
    }
}
