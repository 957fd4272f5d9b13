//! Reads a manifest: one ShardedDatabase, and the Secrets that it refers to.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use base64::Engine;
use quartet_client::database::{INTERNAL_USER, VERSIONS};
use quartet_client::parameters;
use quartet_client::rights::{self, Access};
use quartet_console::fleet::ACTIVITY_USER;
use quartet_input::text;
use serde::Deserialize;

use super::{SecretKey, Spec, User, fields};
use crate::stdin;

const SHARDS_MAX: u16 = 16;
const REPLICAS_MAX: u16 = 4;
const RESERVED_USERS: [&str; 5] = ["none", "public", INTERNAL_USER, "quartet-console", ACTIVITY_USER];
const SAMPLE: &str = r#"
kind: ShardedDatabase
metadata: {name: store}
spec:
  databases: [{name: app, initSql: "CREATE TABLE data (id bigint PRIMARY KEY, value text)"}]
  sharding: [{table: data, column: id, range: [{shard: 0, from: 1, to: 6}, {shard: 1, from: 6}]}]
  users: [{name: app, database: app}]
"#;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Document {
    kind: String,
    metadata: Metadata,
    spec: Option<serde_norway::Value>,
    #[serde(default)]
    data: BTreeMap<String, String>,
    #[serde(default)]
    string_data: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize)]
struct Metadata {
    name: String,
}

impl Document {
    pub(super) fn has_key(&self, wanted: &SecretKey) -> bool {
        self.metadata.name == wanted.name
            && (self.data.contains_key(&wanted.key) || self.string_data.contains_key(&wanted.key))
    }
}

impl Spec {
    pub(in crate::dev::database) fn sample() -> anyhow::Result<Self> {
        Self::parse(SAMPLE)
    }

    pub(in crate::dev::database) fn read(file: &Path) -> anyhow::Result<Self> {
        let bytes = if file.as_os_str() == stdin::NAME { stdin::whole()? } else { std::fs::read(file)? };
        let spec = Self::parse(&text::decode(&bytes).map_err(anyhow::Error::msg)?)?;

        for warning in &spec.warnings {
            eprintln!("Warning: Kubernetes would refuse {}: {warning}", file.display());
        }
        Ok(spec)
    }

    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let mut objects = Vec::new();
        let mut refusals = Vec::new();
        for document in serde_norway::Deserializer::from_str(text) {
            // Other objects of the manifest are ignored.
            let mut value = serde_norway::Value::deserialize(document)?;
            value.apply_merge()?;
            objects.extend(fields::accept(&value, &mut refusals)?);
        }

        match Self::from_objects(objects) {
            Ok(spec) => Ok(Self { warnings: refusals, ..spec }),
            Err(error) if refusals.is_empty() => Err(error),
            Err(error) => bail!("{error:#}. Kubernetes would refuse it, too: {}", refusals.join("; ")),
        }
    }

    fn from_objects(objects: Vec<serde_norway::Value>) -> anyhow::Result<Self> {
        let documents: Vec<Document> =
            objects.into_iter().map(serde_norway::from_value).collect::<Result<_, _>>()?;
        let mut resources = documents.iter().filter(|document| document.kind == "ShardedDatabase");
        let (Some(found), None) = (resources.next(), resources.next()) else {
            bail!(
                "the manifest must contain one ShardedDatabase: exactly one object with `kind: ShardedDatabase`"
            );
        };

        let value = found.spec.clone().context("spec is missing")?;
        let mut spec: Self = serde_path_to_error::deserialize(value)
            .map_err(|error| anyhow::anyhow!("spec.{}: {}", error.path(), error.inner()))?;
        spec.name.clone_from(&found.metadata.name);

        for sql in spec.databases.iter_mut().filter_map(|database| database.init_sql.as_mut()) {
            *sql = text::unmarked(sql).to_owned();
        }
        for user in &mut spec.users {
            user.password = match &user.password_secret_ref {
                Some(secret) => secret_value(&documents, secret)
                    .with_context(|| format!("password of user {}", user.name))?,
                None => user.name.clone(),
            };
        }

        spec.check_limits()?;
        spec.settings().check().map_err(|why| anyhow::anyhow!("spec.{why}"))?;
        parameters::read(&spec.parameters)
            .map_err(|(name, why)| anyhow::anyhow!("spec.parameters.{name} {why}"))?;
        spec.requests = spec.read_requests(&documents)?;
        Ok(spec)
    }

    /// The limits of a resource that also hold without Kubernetes.
    fn check_limits(&self) -> anyhow::Result<()> {
        ensure!(self.shards <= SHARDS_MAX, "spec.shards: must be at most {SHARDS_MAX}");
        ensure!(
            self.replicas_per_shard <= REPLICAS_MAX,
            "spec.replicasPerShard: must be at most {REPLICAS_MAX}"
        );

        let is_known = self.version.as_deref().is_none_or(|version| VERSIONS.contains(&version));
        ensure!(is_known, "spec.version: must be one of {}", VERSIONS.join(", "));

        if self.replication.keep_change_streams {
            let has_failover_slots = self.version.as_deref().is_some_and(|version| version != VERSIONS[0]);
            ensure!(has_failover_slots, "spec.replication.keepChangeStreams: needs spec.version 17 or newer");
            ensure!(
                self.replicas_per_shard > 0,
                "spec.replication.keepChangeStreams: needs a replica in each shard"
            );
        }

        for (index, User { name, .. }) in self.users.iter().enumerate() {
            let is_reserved = RESERVED_USERS.contains(&name.as_str()) || name.starts_with("pg_");
            ensure!(!is_reserved, "spec.users[{index}].name: {name:?} is reserved; choose another name");
        }

        let owners = self.users.iter().enumerate().filter(|(_, user)| user.access == Access::Owner);
        let owners: Vec<_> =
            owners.map(|(index, user)| (index, user.name.as_str(), user.databases())).collect();
        rights::check_owners(&owners).map_err(|(field, why)| anyhow::anyhow!("{field}: {why}"))
    }
}

pub(super) fn secret_value(documents: &[Document], wanted: &SecretKey) -> anyhow::Result<String> {
    let is_wanted = |document: &&Document| document.kind == "Secret" && document.metadata.name == wanted.name;
    let secret = documents
        .iter()
        .find(is_wanted)
        .with_context(|| format!("Secret {} not found in the manifest", wanted.name))?;
    if let Some(value) = secret.string_data.get(&wanted.key) {
        return Ok(text::line(value).to_owned());
    }

    let missing = || format!("Secret {} has no key {}", wanted.name, wanted.key);
    let encoded = secret.data.get(&wanted.key).with_context(missing)?;
    let bytes = base64::engine::general_purpose::STANDARD.decode(encoded.trim()).with_context(missing)?;
    Ok(text::line(&String::from_utf8(bytes)?).to_owned())
}

#[cfg(test)]
mod tests {
    use quartet_client::database::Mode;
    use quartet_client::sharding::Source;

    use super::*;

    #[test]
    fn manifests_for_kubectl_are_accepted() {
        let spec = Spec::parse(
            "apiVersion: v1\nkind: Secret\nmetadata: {name: s}\ndata: {pw: c2VjcmV0Cg==}\n---\nkind: ConfigMap\n---\n\
             apiVersion: quartet.dev/v1alpha1\nkind: ShardedDatabase\nmetadata: {name: store}\nspec:\n  shards: 3\n  \
             replication: {mode: sync, applyDelay: 5s}\n  reads: {from: replica, maxLag: 10s}\n  \
             sharding: [{table: t, column: id, hash: {}}]\n  \
             databases: [{name: db}]\n  users: [{name: me, database: db, passwordSecretRef: {name: s, key: pw}}]\n",
        )
        .unwrap();
        assert_eq!((spec.shards, spec.instances(), spec.apply_delay_ms()), (3, 2, 5000));
        assert_eq!(spec.logins("127.0.0.1:5400")[0].uri, "postgresql://me:secret@127.0.0.1:5400/db");
        assert_eq!(
            spec.logins("host")[0].command,
            "psql postgresql://me@host/db  # the password is in the Secret s"
        );
    }

    #[test]
    fn values_are_read_as_in_a_resource() {
        let spec = Spec::parse(
            "kind: ShardedDatabase\nmetadata: {name: a, labels: {Any: key}}\nspec:\n  storage: {size: 1.5Gi}\n  \
             replication: {mode: SYNC, applyDelay: 1m30s}\n  reads: {from: Replica}\n  \
             databases: [{name: db, initSql: \"\\uFEFFSELECT 1\"}]\n  scheduling: {nodeSelector: {Any: key}}",
        )
        .unwrap();
        assert_eq!((spec.replication.mode, spec.apply_delay_ms()), (Mode::Sync, 90_000));
        assert_eq!(
            (spec.reads.from, spec.databases[0].init_sql.as_deref()),
            (Source::Replica, Some("SELECT 1"))
        );
    }

    #[test]
    fn unknown_fields_are_refused_at_every_depth() {
        for (rest, named) in [
            ("spec: {Sharding: []}", "spec.Sharding is unknown; did you mean sharding?"),
            (
                "spec: {replication: {apply_delay: 1s}}",
                "spec.replication.apply_delay is unknown; did you mean applyDelay?",
            ),
            ("spec: {reads: {form: replica}}", "spec.reads.form is unknown; known here: from, maxLag"),
            (
                "spec: {users: [{name: a, passwordSecretRef: {name: s, ky: k}}]}",
                "spec.users[0].passwordSecretRef.ky is",
            ),
            ("spec: {sharding: [{table: t, column: c, hash: {seed: 1}}]}", "spec.sharding[0].hash.seed is"),
            ("spec: {router: {resources: {limit: {}}}}", "spec.router.resources.limit is"),
            ("spec: {}\nsharding: []", "ShardedDatabase: sharding is"),
            ("  sharding: []\nspec: {}", "metadata.sharding is"),
            ("spec: {}\n---\nkind: Secret\nmetadata: {name: s}\nstringdata: {}", "Secret: stringdata is"),
        ] {
            let text = format!("kind: ShardedDatabase\nmetadata:\n  name: a\n{rest}");
            let error = format!("{:#}", Spec::parse(&text).unwrap_err());
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn errors_name_the_field() {
        let refused = |spec: &str| {
            let text = format!("kind: ShardedDatabase\nmetadata: {{name: a}}\nspec: {spec}");
            format!("{:#}", Spec::parse(&text).unwrap_err())
        };
        assert!(refused("{reads: {maxLag: 10}}").contains("maxLag"));
        for name in ["none", "public", "pg_monitor", "quartet", "quartet-console", ACTIVITY_USER] {
            let why =
                refused(&format!("{{databases: [{{name: a}}], users: [{{name: {name}, database: a}}]}}"));
            assert!(why.contains("spec.users[0].name"), "{why}");
        }
        for (user, why) in [
            ("monitor: true", "monitor is not allowed for an owner"),
            ("alsoDatabases: [c]", "alsoDatabases must be one of databases"),
            ("alsoDatabases: [a]", "spec.users[1].alsoDatabases: \"a\" and \"b\" are both owners of \"a\""),
        ] {
            let users = format!("[{{name: a, database: a}}, {{name: b, database: b, {user}}}]");
            let error = refused(&format!("{{databases: [{{name: a}}, {{name: b}}], users: {users}}}"));
            assert!(error.contains(why), "{error}");
        }
        assert!(refused("{sharding: [{table: t, column: id}]}").contains("exactly one of"));
        assert!(
            refused(
                "{databases: [{name: a}], users: [{name: a, database: a, passwordSecretRef: {name: no}}]}"
            )
            .contains("Secret no not found")
        );
        assert!(
            format!("{:#}", Spec::parse("kind: Secret\nmetadata: {name: a}").unwrap_err())
                .contains("one ShardedDatabase")
        );
    }
}
