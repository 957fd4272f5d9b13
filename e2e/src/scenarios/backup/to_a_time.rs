//! Follows the manual: runs PostgreSQL for production, connects an application, restores to a time, gets one table back,
//! makes a copy for staging, and switches over.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use quartet_test_support::installed;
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
/// The time in the examples of the page.
const EXAMPLE_TIME: &str = "2027-01-31T14:05:00Z";
/// A restore point is made about once a minute.
const POINT_DEADLINE: Duration = Duration::from_mins(3);

pub(super) async fn run(stage: Stage) -> Result<()> {
    let paths = Paths::find()?;
    packages::install(&paths, packages::QUICKSTART).await?;
    let (bucket, server) = Bucket::beside(&stage, false).await?;
    bucket.publish(&stage).await?;
    let kubectl = Kubectl::for_stage(&paths, &stage).await?;
    let mut reader = Reader { paths, kubectl, folder: tempfile::tempdir()?, own_values: Vec::new() };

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
    reader.query("CREATE TABLE orders (id serial PRIMARY KEY)").await?;
    reader.wait_for_point().await?;
    reader.query("INSERT INTO orders DEFAULT VALUES").await?;
    let time = Timestamp::now();
    reader.query("INSERT INTO orders DEFAULT VALUES").await?;
    reader.query("DROP TABLE orders").await?;
    let folder = reader.wait_for_point().await?;
    reader.try_too_early(manifest, &bucket, &folder).await?;

    let drops = reader.follow(BACKUPS, "1. Find out when").await?;
    ensure!(drops.matches("dropped table").count() == 1 && drops.contains("orders"), "the log has {drops:?}");
    reader.own_values.push((EXAMPLE_TIME, time.to_string()));
    let printed = reader.follow(BACKUPS, "2. Restore the database").await?;
    println!("{printed}");

    reader.get_table_back().await?;
    let rows = reader.query(ROWS).await?;
    ensure!(rows.trim() == "1", "the table that was loaded into the source has the rows {rows}");
    reader.query("INSERT INTO orders DEFAULT VALUES").await?;

    let staging = bucket.other_namespace(&stage).await?;
    reader.own_values.push(("staging/", format!("{}/", staging.namespace)));
    reader.follow(BACKUPS, "### Make a copy for staging").await?;
    staging.clear().await?;

    reader.follow(BACKUPS, "3. Switch the application over").await?;
    let rows = until("the application to find its table", SOON, async || reader.query(ROWS).await).await?;
    ensure!(rows.trim() == "1", "the restored table has the rows {rows}");

    let patch = printed.lines().find(|line| line.trim().starts_with("kubectl patch"));
    reader.kubectl.shell(patch.context("the plugin has not said how to turn on backups")?).await?;
    until("a verified backup", BACKUP_DEADLINE, async || {
        Ok(reader.follow(BACKUPS, "4. Turn on the backups").await?.trim().parse::<Timestamp>()?)
    })
    .await?;
    reader.follow(BACKUPS, "5. Delete").await?;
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
    /// The words of the examples that this person replaces.
    own_values: Vec<(&'static str, String)>,
}

impl Reader {
    fn yaml(&self, page: &str, words: &str) -> Result<Value> {
        Ok(serde_norway::from_str(&manual::block_after(&self.paths, page, words)?)?)
    }

    fn save(&self, file: &str, manifest: &Value) -> Result<()> {
        Ok(std::fs::write(self.folder.path().join(file), manifest.to_string())?)
    }

    /// The commands after these words, without the output that the page shows.
    fn commands(&self, page: &str, words: &str) -> Result<String> {
        let block = manual::block_after(&self.paths, page, words)?;
        let lines = block.lines().map(|line| line.trim_start_matches([' ', '$']));
        let commands: Vec<_> =
            lines.filter(|line| line.starts_with("kubectl ") || line.starts_with("pg_dump ")).collect();
        ensure!(!commands.is_empty(), "{page} has no commands after {words:?}");
        Ok(self
            .own_values
            .iter()
            .fold(commands.join("\n"), |text, (example, own)| text.replace(example, own)))
    }

    /// Returns all that the commands print.
    async fn shell(&self, commands: &str) -> Result<String> {
        let editor = "export KUBE_EDITOR='sed -i s/store-app/restored-app/g'";
        let folder = self.folder.path().display();
        self.kubectl.shell(&format!("{editor}\ncd '{folder}'\nexec 2>&1\n{commands}")).await
    }

    async fn follow(&self, page: &str, words: &str) -> Result<String> {
        self.shell(&self.commands(page, words)?).await
    }

    /// The first terminal of the page is a background job.
    async fn get_table_back(&self) -> Result<()> {
        let programs = tokio::task::spawn_blocking(|| installed::postgres("17.10")).await?;
        let forward = self.commands(BACKUPS, "2. Forward a port")?;
        let dump = self.commands(BACKUPS, "3. In a second terminal")?;
        self.shell(&format!(
            "{forward} > settings &\nuntil grep -qs '^# psql' settings; do kill -0 $!; sleep 0.1; done\n\
             . ./settings\nPATH='{}':$PATH\n{dump}",
            programs.display()
        ))
        .await
        .map(drop)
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

    /// The plugin creates nothing. With a manifest, `Ready` names the mistake, and nothing that only follows from it.
    async fn try_too_early(&self, mut manifest: Value, bucket: &Bucket, folder: &str) -> Result<()> {
        let early = "2020-01-01T00:00:00+01:00";
        let refusal =
            self.shell(&format!("! kubectl quartet restore sharded/store --to early --time {early}")).await?;
        ensure!(refusal.contains("only to times from"), "{refusal}");
        self.shell("! kubectl get shardeddatabase/early").await?;

        let mut restore = self.yaml(BACKUPS, "### Restore with a manifest")?["spec"]["restore"].take();
        restore["s3"] = bucket.s3();
        restore["backup"] = json!(folder);
        restore["time"] = json!(early);
        manifest["metadata"]["name"] = json!("early");
        manifest["spec"]["restore"] = restore;
        self.save("early.yaml", &manifest)?;
        self.kubectl.run().args(["apply", "-f", "early.yaml"]).dir(self.folder.path()).text().await?;

        let read = r#"kubectl get shardeddatabase/early -o jsonpath='{.status.conditions[?(@.type=="Ready")].message}'"#;
        until("the refusal", SOON, async || {
            let message = self.kubectl.shell(read).await?;
            ensure!(message.contains("time must be after") && !message.contains("early-"), "{message}");
            Ok(())
        })
        .await?;
        self.shell("kubectl delete shardeddatabase/early").await.map(drop)
    }

    /// Waits until the present can be restored. Returns the database's folder in the bucket.
    async fn wait_for_point(&self) -> Result<String> {
        let now = Timestamp::now();
        until("a restore point", POINT_DEADLINE, async || {
            let printed = self.follow(BACKUPS, "To read the period").await?;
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
