//! Files whose changes a running router applies: the operator's settings and the token of the topology.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quartet_client::import;
use quartet_client::moves::Generations;
use quartet_client::preview::MoveOptions;
use quartet_client::sharding::Settings;
use quartet_supervise::files::{self, FileError};
use quartet_topology::client::Access;

#[derive(Clone, Debug)]
pub struct Sources {
    pub settings: PathBuf,
    /// File with the token of the topology.
    pub token: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inputs {
    pub settings: Arc<Settings>,
    pub generations: Generations,
    pub access: Access,
}

/// What `spec.moves` and `spec.import` ask for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    pub moves: MoveOptions,
    pub import: Option<import::Request>,
}

impl Requests {
    /// The import is in the folder of passwords, because it has one.
    pub fn read(settings: &Path, passwords: &Path) -> Result<Self, FileError> {
        let import = match files::json(&passwords.join(import::FILE)) {
            Err(FileError::Read { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => None,
            read => Some(read?),
        };
        Ok(Self { moves: files::json(settings)?, import })
    }
}

impl Inputs {
    pub(crate) fn settings_of(&self, generation: u32) -> Option<Arc<Settings>> {
        if generation == self.generations.generation {
            return Some(self.settings.clone());
        }
        let next = self.generations.next.as_ref().filter(|next| next.generation == generation)?;
        Some(Arc::new(next.settings(&self.settings)))
    }
}

#[derive(serde::Deserialize)]
struct File {
    #[serde(flatten)]
    settings: Settings,
    #[serde(flatten)]
    generations: Generations,
}

impl Sources {
    pub fn read(&self) -> Result<(Arc<Settings>, Access), FileError> {
        self.inputs().map(|inputs| (inputs.settings, inputs.access))
    }

    pub fn inputs(&self) -> Result<Inputs, FileError> {
        let File { settings, generations } = files::json(&self.settings)?;
        let next = generations.next.as_ref().map_or(Ok(()), |next| next.settings(&settings).check());
        settings
            .check()
            .and(next)
            .map_err(|why| FileError::Wrong(format!("{}: {why}", self.settings.display())))?;
        let token = files::text(&self.token)?.trim().to_owned();
        if token.is_empty() {
            return Err(FileError::Wrong(format!("{} is empty", self.token.display())));
        }
        let access = Access { members: settings.topology.clone(), token };
        Ok(Inputs { settings: Arc::new(settings), generations, access })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_in_settings_name_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let sources = Sources { settings: path("settings"), token: path("token") };
        std::fs::write(path("token"), "abc\r\n").unwrap();
        let refused = |text: &str| {
            std::fs::write(path("settings"), text).unwrap();
            sources.read().unwrap_err().to_string()
        };
        assert!(refused("{").contains("has an unexpected format"));
        assert!(refused(r#"{"shards": 0, "users": []}"#).contains("at least 1"));
        std::fs::write(
            path("settings"),
            "\u{feff}{\"shards\": 2, \"users\": [\"app\"],\r\n \"topology\": [\"a:1\"]}",
        )
        .unwrap();
        let (settings, access) = sources.read().unwrap();
        assert_eq!(settings.users, ["app"]);
        assert_eq!(access, Access { members: vec!["a:1".into()], token: "abc".into() });
    }
}
