//! Follows the manual: runs PostgreSQL for production, connects an application, restores to a time and switches over.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::steps::BACKUP_DEADLINE;
use super::{Bucket, SOON};
use crate::kubectl::Kubectl;
use crate::machine::packages;
use crate::manual;
use crate::paths::Paths;
use crate::stage::Stage;
use crate::wait::until;

const OVERVIEW: &str = "docs/sharded-database.md";
const BACKUPS: &str = "docs/backups.md";
const ROWS: &str = "SELECT string_agg(id::text, $$,$$ ORDER BY id) FROM orders";
/// A restore point is made about once a minute.
const POINT_DEADLINE: Duration = Duration::from_mins(3);

pub(super) async fn run(stage: Stage) -> Result<()> {
    let paths = Paths::find()?;
    packages::install(&paths, packages::QUICKSTART).await?;
    let (bucket, server) = Bucket::beside(&stage, false).await?;
    bucket.publish(&stage).await?;
    let kubectl = Kubectl::for_stage(&paths, &stage).await?;
    let reader = Reader { paths, kubectl, folder: tempfile::tempdir()? };

    let mut manifest = reader.yaml(OVERVIEW, "Save it as `store.yaml`")?;
    manifest["spec"]["backup"]["s3"] = bucket.s3();
    // The hosts are small.
    manifest["spec"]["storage"]["size"] = json!("1Gi");
    manifest["spec"]["resources"]["requests"] = json!({"memory": "512Mi"});
    manifest["spec"]["router"]["resources"]["requests"] = json!({"memory": "128Mi"});
    reader.save("store.yaml", &manifest)?;
    reader.follow(OVERVIEW, "deletionPolicy: Retain\n```").await?;

    stage.apply(&reader.application().await?.to_string()).await?;
    until("the application to connect", SOON, async || reader.query("SELECT 1").await).await?;
    reader.query("CREATE TABLE orders (id serial PRIMARY KEY); INSERT INTO orders DEFAULT VALUES").await?;
    reader.wait_for_point().await?;
    let time = Timestamp::now();
    reader.query("DROP TABLE orders").await?;
    let folder = reader.wait_for_point().await?;

    let changes = reader.yaml(BACKUPS, "2. Copy the whole manifest")?;
    let mut restore = changes["spec"]["restore"].clone();
    restore["s3"] = bucket.s3();
    restore["backup"] = json!(folder);
    manifest["metadata"] = changes["metadata"].clone();
    manifest["spec"]["restore"] = restore;
    reader.try_too_early(manifest.clone()).await?;

    manifest["spec"]["restore"]["time"] = json!(time.to_string());
    reader.save("restored.yaml", &manifest)?;
    reader.follow(BACKUPS, "3. Create it").await?;

    reader.follow(BACKUPS, "4. Switch the application over").await?;
    let rows = until("the application to find its table", SOON, async || reader.query(ROWS).await).await?;
    ensure!(rows.trim() == "1", "the restored table has the rows {rows}");

    until("a verified backup", BACKUP_DEADLINE, async || {
        Ok(reader.follow(BACKUPS, "5. Wait until").await?.trim().parse::<Timestamp>()?)
    })
    .await?;
    reader.follow(BACKUPS, "6. Delete").await?;
    let claims = reader.kubectl.shell("kubectl get pvc -o name").await?;
    ensure!(!claims.contains("data-store-"), "these claims are left: {claims}");
    reader.query("INSERT INTO orders DEFAULT VALUES").await?;
    server.stage.clear().await
}

/// A person with the manual and a shell.
struct Reader {
    paths: Paths,
    kubectl: Kubectl,
    folder: tempfile::TempDir,
}

impl Reader {
    fn yaml(&self, page: &str, words: &str) -> Result<Value> {
        Ok(serde_norway::from_str(&manual::block_after(&self.paths, page, words)?)?)
    }

    fn save(&self, file: &str, manifest: &Value) -> Result<()> {
        Ok(std::fs::write(self.folder.path().join(file), manifest.to_string())?)
    }

    /// Runs the commands after these words, without the output that the page shows.
    async fn follow(&self, page: &str, words: &str) -> Result<String> {
        let block = manual::block_after(&self.paths, page, words)?;
        let lines = block.lines().map(|line| line.trim_start_matches([' ', '$']));
        let commands: Vec<_> = lines.filter(|line| line.starts_with("kubectl ")).collect();
        ensure!(!commands.is_empty(), "{page} has no commands after {words:?}");

        let editor = "export KUBE_EDITOR='sed -i s/store-app/restored-app/g'";
        let folder = self.folder.path().display();
        self.kubectl.shell(&format!("{editor}\ncd '{folder}'\n{}", commands.join("\n"))).await
    }

    /// The Deployment of the page, with an image that has `psql`.
    async fn application(&self) -> Result<Value> {
        let image = "kubectl get pod store-shard-0-0 -o jsonpath='{.spec.containers[0].image}'";
        let mut spec = self.yaml(OVERVIEW, "In your Deployment")?;
        spec["selector"] = json!({"matchLabels": spec["template"]["metadata"]["labels"]});
        spec["template"]["spec"]["terminationGracePeriodSeconds"] = json!(0);

        let container = &mut spec["template"]["spec"]["containers"][0];
        container["image"] = json!(self.kubectl.shell(image).await?.trim());
        container["command"] = json!(["sleep", "infinity"]);
        container["securityContext"] = json!({
            "runAsNonRoot": true, "runAsUser": 999, "seccompProfile": {"type": "RuntimeDefault"},
            "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]},
        });
        Ok(
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "orders"}, "spec": spec}),
        )
    }

    /// As the application, with its variables.
    async fn query(&self, sql: &str) -> Result<String> {
        let psql = ["sh", "-c", r#"psql "$DATABASE_URL" -Atc "$0""#, sql];
        Ok(self.kubectl.run().args(["exec", "deployment/orders", "--"]).args(psql).text().await?)
    }

    /// `Ready` names the mistake, and nothing that only follows from it.
    async fn try_too_early(&self, mut manifest: Value) -> Result<()> {
        manifest["spec"]["restore"]["time"] = json!("2020-01-01T00:00:00+01:00");
        self.save("early.yaml", &manifest)?;
        self.kubectl.run().args(["apply", "-f", "early.yaml"]).dir(self.folder.path()).text().await?;

        let read = r#"kubectl get shardeddatabase/restored -o jsonpath='{.status.conditions[?(@.type=="Ready")].message}'"#;
        until("the refusal", SOON, async || {
            let message = self.kubectl.shell(read).await?;
            ensure!(message.contains("time must be after") && !message.contains("restored-"), "{message}");
            Ok(())
        })
        .await
    }

    /// Waits until the present can be restored. Returns the database's folder in the bucket.
    async fn wait_for_point(&self) -> Result<String> {
        let now = Timestamp::now();
        until("a restore point", POINT_DEADLINE, async || {
            let printed = self.follow(BACKUPS, "1. Read the period").await?;
            let [_earliest, latest, backup] = printed.split_whitespace().collect::<Vec<_>>()[..] else {
                bail!("the command printed {printed:?}");
            };
            ensure!(latest.parse::<Timestamp>()? > now, "the latest is {latest}");
            let (folder, _) = quartet_client::backup::parse_name(backup).context("no name of a backup")?;
            Ok(folder.to_owned())
        })
        .await
    }
}
