//! `spec.moves` and `spec.import`, as the router needs them.

use anyhow::{Context, anyhow};
use quartet_client::import::{Request, SOURCE_WAL_BYTES, Source};
use quartet_client::preview::MoveOptions;
use quartet_router::inputs::Requests;
use serde::Deserialize;

use super::manifest::{Document, secret_value};
use super::{SecretKey, Spec, Time};

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::dev::database) struct MovesSpec {
    pub(in crate::dev::database) enabled: bool,
    pub(in crate::dev::database) preview: bool,
    max_pause: Option<Time>,
    give_up_after: Option<Time>,
    allow_refused_code: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::dev) struct ImportSpec {
    uri_secret_ref: UriRef,
    #[serde(default)]
    finish: bool,
    max_source_wal: Option<String>,
    #[serde(default)]
    pub(in crate::dev::database) accept: Vec<String>,
}

#[derive(Clone, Debug, Deserialize)]
struct UriRef {
    name: String,
    key: Option<String>,
}

impl Spec {
    /// The result has no preview, and its import has no ID. They depend on the data.
    pub(super) fn read_requests(&self, documents: &[Document]) -> anyhow::Result<Requests> {
        let moves = MoveOptions {
            preview: None,
            max_pause_ms: self.moves.max_pause.map(|time| time.ms),
            give_up_after_ms: self.moves.give_up_after.map(|time| time.ms),
            allow_refused_code: self.moves.allow_refused_code,
        };
        moves.check().map_err(|(field, why)| anyhow!("{field} {why}"))?;

        let import = self.import.as_ref().map(|import| self.read_import(import, documents)).transpose()?;
        Ok(Requests { moves, import })
    }

    fn read_import(&self, import: &ImportSpec, documents: &[Document]) -> anyhow::Result<Request> {
        let name = &import.uri_secret_ref.name;
        let key = import.uri_secret_ref.key.as_deref().unwrap_or("uri");
        let value = |key: &SecretKey| secret_value(documents, key).context("spec.import.uriSecretRef");
        let uri = value(&SecretKey { name: name.clone(), key: key.to_owned() })?;

        let ca_key = SecretKey { name: name.clone(), key: "ca.crt".into() };
        let has_ca = documents.iter().any(|document| document.has_key(&ca_key));
        let ca = if has_ca { Some(value(&ca_key)?) } else { None };
        let source = Source::postgres(&uri, ca.as_deref())
            .map_err(|why| anyhow!("spec.import.uriSecretRef: \"{key}\" in Secret \"{name}\" {why}"))?;

        let names: Vec<_> = self.databases.iter().map(|database| database.name.as_str()).collect();
        let database = source.target(&names).map_err(|why| anyhow!("spec.databases {why}"))?.to_owned();

        let limit =
            import.max_source_wal.as_deref().map_or(Ok(SOURCE_WAL_BYTES), quartet_input::amount::size);
        let max_source_wal_bytes = limit.map_err(|why| anyhow!("spec.import.maxSourceWal: {why}"))?;
        Ok(Request { source, database, finish: import.finish, max_source_wal_bytes, ..Request::default() })
    }

    /// Checks that an import which is not done yet can fill this database.
    pub(in crate::dev::database) fn check_import(&self, database: &str) -> anyhow::Result<()> {
        let has_owner = self.owners().any(|user| user.databases().iter().any(|own| own == database));
        let has_init_sql =
            self.databases.iter().any(|known| known.name == database && known.init_sql.is_some());
        Request::check_target(self.shards, has_owner, has_init_sql)
            .map_err(|(field, why)| anyhow!("{field} {why}"))
    }
}
