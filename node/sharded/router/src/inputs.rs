//! Files whose changes a running router applies: the operator's settings and the token of the topology.

use std::path::PathBuf;
use std::sync::Arc;

use quartet_client::sharding::Settings;
use quartet_supervise::files::{self, FileError};
use quartet_topology::client::Access;

#[derive(Clone, Debug)]
pub struct Sources {
    pub settings: PathBuf,
    /// File with the token of the topology.
    pub token: PathBuf,
}

impl Sources {
    pub fn read(&self) -> Result<(Arc<Settings>, Access), FileError> {
        let settings: Settings = files::json(&self.settings)?;
        settings.check().map_err(|why| FileError::Wrong(format!("{}: {why}", self.settings.display())))?;
        let token = files::text(&self.token)?.trim().to_owned();
        if token.is_empty() {
            return Err(FileError::Wrong(format!("{} is empty", self.token.display())));
        }
        let access = Access { members: settings.topology.clone(), token };
        Ok((Arc::new(settings), access))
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
