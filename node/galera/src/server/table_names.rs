//! `lower_case_table_names`. It belongs to the data: with another value, a server would not find its tables, or would
//! store the result of DDL under other names than the other members.
//!
//! The user's settings count only when the cluster is created. From then on, a file among the data decides.

use std::io;
use std::path::Path;

use quartet_client::galera::{Privileges, Settings};
use quartet_supervise::state;
use serde::{Deserialize, Serialize};

use super::config;

pub(crate) const OPTION: &str = "lower_case_table_names";
/// It exists only with [`TableNames::LowerCase`]. With this extension, backups and full copies include it.
const FILE: &str = "mysql/quartet_lower_case.opt";

/// How the server treats the names of databases and tables. `Display` is the value of the option.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum TableNames {
    /// Also all data and backups of earlier releases.
    #[default]
    CaseSensitive,
    LowerCase,
}

impl TableNames {
    /// What the user's lines of my.cnf ask for.
    pub(crate) fn configured(lines: &str) -> Self {
        Self::lower_case_if(config::is_on(lines, OPTION))
    }

    /// What this data directory was created with.
    pub(crate) fn recorded(data: &Path) -> io::Result<Self> {
        data.join(FILE).try_exists().map(Self::lower_case_if)
    }

    pub(crate) fn lower_case_if(is_lower_case: bool) -> Self {
        if is_lower_case { Self::LowerCase } else { Self::CaseSensitive }
    }

    /// Call this before the first server gives new data its history.
    pub(crate) fn record(self, data: &Path) -> io::Result<()> {
        match self {
            Self::CaseSensitive => Ok(()),
            Self::LowerCase => state::write(&data.join(FILE), self.line().as_bytes()),
        }
    }

    /// What must follow the user's lines, so that the server uses this value.
    pub(crate) fn overriding(self, lines: &str) -> String {
        if self == Self::configured(lines) { String::new() } else { self.line() }
    }

    /// The error for a user whose lines ask for another value. The operator recognizes its beginning.
    pub(crate) fn conflict(self, lines: &str) -> Option<String> {
        (self != Self::configured(lines)).then(|| {
            format!(
                "the data has {OPTION} = {self}, which cannot change. The members keep that value: set it in spec.config"
            )
        })
    }

    /// The name under which the server stores this database or table. It converts each character by itself.
    pub(crate) fn stored(self, name: &str) -> String {
        match self {
            Self::CaseSensitive => name.to_owned(),
            Self::LowerCase => name.chars().filter_map(|letter| letter.to_lowercase().next()).collect(),
        }
    }

    /// Gives the databases their stored names, so that they can be compared with the server's catalog.
    pub(crate) fn convert_settings(self, settings: &mut Settings) {
        let databases = settings.databases.iter_mut().map(|database| &mut database.name);
        self.convert(databases.chain(settings.users.iter_mut().filter_map(|user| user.database.as_mut())));
    }

    pub(crate) fn convert_privileges(self, mut privileges: Privileges) -> Privileges {
        self.convert(privileges.users.iter_mut().filter_map(|user| user.database.as_mut()));
        privileges
    }

    pub(crate) fn convert<'a>(self, names: impl Iterator<Item = &'a mut String>) {
        for name in names {
            *name = self.stored(name);
        }
    }

    fn line(self) -> String {
        format!("\n{OPTION} = {self}\n")
    }
}

impl std::fmt::Display for TableNames {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", u8::from(*self == Self::LowerCase))
    }
}

#[cfg(test)]
mod tests {
    use super::TableNames::{CaseSensitive, LowerCase};
    use super::*;

    #[test]
    fn the_data_wins_over_the_settings() {
        for (lines, configured) in [
            ("", CaseSensitive),
            ("lower_case_table_names = 0", CaseSensitive),
            ("Lower-Case-Table-Names='1' # Windows", LowerCase),
        ] {
            for data in [CaseSensitive, LowerCase] {
                assert_eq!(TableNames::configured(&format!("{lines}{}", data.overriding(lines))), data);
                assert_eq!(data.conflict(lines).is_none(), data == configured, "{lines}");
            }
        }
    }

    #[test]
    fn data_without_a_record_is_case_sensitive() {
        let data = tempfile::tempdir().unwrap();
        std::fs::create_dir(data.path().join("mysql")).unwrap();
        for names in [CaseSensitive, LowerCase] {
            assert_eq!(TableNames::recorded(data.path()).unwrap(), CaseSensitive);
            names.record(data.path()).unwrap();
            assert_eq!(TableNames::recorded(data.path()).unwrap(), names);
        }
    }

    #[test]
    fn each_character_is_converted_by_itself() {
        assert_eq!(LowerCase.stored("Shop_İΟΣ"), "shop_iοσ");
        assert_eq!(CaseSensitive.stored("Shop"), "Shop");
    }
}
