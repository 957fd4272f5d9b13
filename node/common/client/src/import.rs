//! Imports from a running server into either database: the source, and the progress that members report.

mod differences;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::admin::{AdminError, MemberClient};
pub use differences::{Accepted, Difference};

/// On the authenticated port: GET returns a [`Progress`], or `null` if this member knows of none.
pub const PATH: &str = "/v1/import";
/// A [`Request`] as JSON, in a mounted Secret.
pub const FILE: &str = "import.json";
/// The default of `import.maxSourceWal`.
pub const SOURCE_WAL_BYTES: u64 = 4 << 30;

/// What `spec.import` and its Secret ask for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Request {
    /// Differs between resources, also between a resource and its copy. Letters and digits.
    pub id: String,
    pub source: Source,
    /// The database to fill.
    pub database: String,
    pub finish: bool,
    pub max_source_wal_bytes: u64,
    /// The size of each instance's volume, if it is known.
    pub volume_bytes: Option<u64>,
}

/// The server to import from.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Source {
    /// A name or an address, without brackets.
    pub host: String,
    pub port: u16,
    pub user: String,
    pub password: String,
    /// Empty if the URI names none.
    pub database: String,
    /// The parameters after `?`.
    pub options: Vec<(String, String)>,
    /// The CA of the server's certificate, as PEM.
    pub ca: Option<String>,
}

/// The phases of an import, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// `spec.import` was removed before the import was done.
    Canceled,
    /// The import does not start again by itself.
    Failed,
    /// The import starts when the obstacles are removed.
    Blocked,
    #[default]
    Checking,
    /// The schema is being copied.
    Preparing,
    Copying,
    /// All tables are copied. The source's writes arrive until `finish` is set.
    Following,
    Comparing,
    /// Both sides were equal. There is no way back.
    Finishing,
    /// Clients can write.
    Done,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    pub phase: Phase,
    /// What the import is waiting for, or what has failed.
    pub message: String,
    pub copied_bytes: u64,
    /// An estimate.
    pub total_bytes: u64,
    /// All older writes of the source have arrived. None until all tables are copied.
    pub lag_ms: Option<u64>,
    /// The WAL that a PostgreSQL source keeps for the import.
    pub source_wal_bytes: Option<u64>,
    /// A result of [`Accepted::listed`]. None until this member has compared both sides: the status then keeps its list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub differences: Option<Vec<Difference>>,
}

impl Request {
    /// Checks that a ShardedDatabase can be filled. Errors have the field and what it must be.
    pub fn check_target(
        shards: u16,
        has_owner: bool,
        has_init_sql: bool,
    ) -> Result<(), (&'static str, &'static str)> {
        if shards != 1 {
            Err(("spec.shards", "must be 1 until the import is done"))
        } else if !has_owner {
            Err(("spec.users", "must have an owner of the database that is imported"))
        } else if has_init_sql {
            Err(("spec.databases", "must have no initSql for the database that is imported"))
        } else {
            Ok(())
        }
    }
}

impl Source {
    /// Reads `SCHEME://USER:PASSWORD@HOST[:PORT][/DATABASE][?OPTIONS]`. Errors contain no part of the URI.
    pub fn parse(uri: &str, ca: Option<&str>, schemes: &[&str], default_port: u16) -> Result<Self, String> {
        let wrong = || {
            format!(
                "must be a URI like {}://USER:PASSWORD@HOST:{default_port}/DATABASE, with special characters \
                 percent-encoded (%2F for /, %23 for #, %3F for ?)",
                schemes.first().unwrap_or(&"")
            )
        };
        let trimmed = |text: &str| quartet_input::text::unmarked(text).trim().to_owned();
        let url = reqwest::Url::parse(&trimmed(uri)).map_err(|_| wrong())?;
        let decoded = |text: &str| {
            let text = percent_encoding::percent_decode_str(text).decode_utf8().map_err(|_| wrong())?;
            if text.contains(char::is_control) { Err(wrong()) } else { Ok(text.into_owned()) }
        };
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_host =
            !host.is_empty() && host.chars().all(|it| it.is_ascii_alphanumeric() || ".-_:".contains(it));
        let is_whole = !url.username().is_empty() && url.fragment().is_none() && url.port() != Some(0);
        if !(schemes.contains(&url.scheme()) && is_host && is_whole) {
            return Err(wrong());
        }
        Ok(Self {
            host: host.to_owned(),
            port: url.port().unwrap_or(default_port),
            user: decoded(url.username())?,
            password: decoded(url.password().unwrap_or_default())?,
            database: decoded(url.path().trim_matches('/'))?,
            options: url.query_pairs().into_owned().collect(),
            ca: ca.map(trimmed).filter(|ca| !ca.is_empty()).map(|ca| ca + "\n"),
        })
    }

    /// Like [`Self::parse`], with the defaults of libpq. Afterwards `options` has `sslmode`, and nothing that names a file.
    pub fn postgres(uri: &str, ca: Option<&str>) -> Result<Self, String> {
        const MODES: [&str; 6] = ["disable", "allow", "prefer", "require", "verify-ca", "verify-full"];
        let mut source = Self::parse(uri, ca, &["postgresql", "postgres"], 5432)?;
        let mut mode = if source.ca.is_some() { "verify-full" } else { "prefer" }.to_owned();
        for (name, value) in std::mem::take(&mut source.options) {
            match name.to_ascii_lowercase().as_str() {
                "sslmode" => mode = value.to_ascii_lowercase(),
                "channel_binding" if MODES.contains(&value.as_str()) => {
                    source.options.push(("channel_binding".into(), value));
                }
                // The import sets these itself.
                "application_name" | "connect_timeout" => {}
                "sslrootcert" if source.ca.is_some() => {}
                _ => return Err(
                    "can have only the parameters sslmode and channel_binding; a CA goes into the key ca.crt"
                        .into(),
                ),
            }
        }
        let (allowed, when) =
            if source.ca.is_some() { (&MODES[3..], "with") } else { (&MODES[..4], "without") };
        if !allowed.contains(&mode.as_str()) {
            return Err(format!(
                "must have one of {} as sslmode, in a Secret {when} ca.crt",
                allowed.join(", ")
            ));
        }
        source.options.push(("sslmode".into(), mode));
        if source.database.is_empty() {
            source.database.clone_from(&source.user);
        }
        Ok(source)
    }

    /// The database to fill: the only one of the spec, or the one with the name of the source's.
    pub fn target<'a>(&self, databases: &[&'a str]) -> Result<&'a str, String> {
        let found = databases.iter().find(|name| databases.len() == 1 || **name == self.database);
        found.copied().ok_or_else(|| {
            "must have one database for an import, or one with the name of the source's".into()
        })
    }
}

/// Leaves out the password.
impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}:{}/{}", self.user, self.host, self.port, self.database)
    }
}

/// `Copying 310/1024 MiB`, without the message.
impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.phase)?;
        if self.phase >= Phase::Copying {
            write!(f, " {}/{} MiB", self.copied_bytes >> 20, self.total_bytes >> 20)?;
        }
        self.lag_ms.map_or(Ok(()), |lag| write!(f, ", lag {}.{} s", lag / 1000, lag % 1000 / 100))
    }
}

impl MemberClient {
    /// Asks a member how far the import is.
    pub async fn import(&self) -> Result<Option<Progress>, AdminError> {
        self.ask(PATH).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pasted_uri_is_read() {
        let source =
            Source::postgres("\u{feff}Postgres://a%40b:p%2F+@x@[::1]/my%20db?sslmode=REQUIRE\r\n", None)
                .unwrap();
        assert_eq!(
            (format!("{source:?}").as_str(), source.password.as_str()),
            ("a@b@::1:5432/my db", "p/+@x")
        );
        assert_eq!(source.options, [("sslmode".to_owned(), "require".to_owned())]);
    }

    #[test]
    fn a_uri_names_no_file_and_errors_do_not_repeat_it() {
        for rest in
            ["@%2Ftmp/d", "@h/d?passfile=/x", "@h/d?host=/tmp", "@h/d?sslmode=verify-full", "#@h/d", "%0A@h"]
        {
            let error = Source::postgres(&format!("postgres://u:hidden{rest}"), None).unwrap_err();
            assert!(!error.contains("hidden"), "{error}");
        }
    }
}
