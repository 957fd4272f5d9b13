//! The shortest manifests are closed to strangers, and easy to use for those who can read their Secrets.

use std::fmt::Write;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::try_join;
use k8s_openapi::api::core::v1::Secret;
use quartet_client::admin;
use reqwest::StatusCode;
use serde_json::json;
use tempfile::NamedTempFile;

use crate::command::Command;
use crate::endpoint::HttpKind;
use crate::kubectl::Kubectl;
use crate::machine::packages;
use crate::paths::Paths;
use crate::stage::{Stage, text_of};
use crate::subject::Subject;
use crate::wait::until;
use crate::{sharded_database, storage_cluster, sync_cluster};

const SOON: Duration = Duration::from_mins(3);
/// A Service reaches new pods a moment after they are ready.
const ROUTE_DEADLINE: Duration = Duration::from_mins(1);
const BLOCKS_PORT: u16 = 8102;
const CREATE_QUEUE: &str = r#"-H 'x-amz-target: AmazonSQS.CreateQueue' -H 'content-type: application/x-amz-json-1.0' -d '{"QueueName": "jobs"}'"#;
/// Debian's Python, which has the packages.
const REDIS_PY: &str =
    "/usr/bin/python3 -c 'import sys, redis; print(redis.from_url(sys.argv[1]).incrby(\"n\", 42))'";

pub(super) async fn run(stage: Stage) -> Result<()> {
    let paths = Paths::find()?;
    packages::install(&paths, packages::SECRET_CLIENTS).await?;
    let database = json!({
        "shards": 1, "router": {"replicas": 1},
        "databases": [{"name": "app"}], "users": [{"name": "app", "database": "app"}],
    });
    let (sync, storage, _) = try_join!(
        sync_cluster::Cluster::create(&stage, "demo", json!({})),
        storage_cluster::Cluster::create(&stage, "files", json!({})),
        sharded_database::Cluster::create(&stage, "store", database),
    )?;

    sync.refuses(None).await?;
    storage.refuses(None).await?;
    let shell = Shell::new(&stage, &["demo", "files", "store"]).await?;
    strangers_learn_where_the_token_is(&shell).await?;
    secrets_work_unchanged(&shell).await?;

    refuses_plain_peers(&sync, admin::PORT).await?;
    refuses_plain_peers(&storage, admin::PORT).await?;
    refuses_plain_peers(&storage, BLOCKS_PORT).await?;

    plugin_finds_the_token(&Kubectl::for_stage(&paths, &stage).await?).await?;
    console_has_a_token(&stage).await?;

    try_join!(Box::pin(opens_and_closes(&sync)), Box::pin(opens_and_closes(&storage))).map(drop)
}

async fn strangers_learn_where_the_token_is(shell: &Shell) -> Result<()> {
    let sqs = format!(r#"curl -sS "$URI" {CREATE_QUEUE}"#);
    let redis = format!(r#"{REDIS_PY} "redis://$HOST:6379" 2>&1 | tail -n 1"#);
    for (secret, script) in [
        ("demo-token-app", r#"curl -sS "$URI/status""#),
        ("demo-token-app", &sqs),
        ("demo-token-app", &redis),
        ("files-token-app", r#"curl -sS "$URI/files""#),
    ] {
        println!("    {}", shell.prints(secret, script, secret).await?);
    }
    Ok(())
}

async fn secrets_work_unchanged(shell: &Shell) -> Result<()> {
    let curl = r#"curl -fsS -H "Authorization: Bearer $TOKEN""#;
    let publish = format!(r#"{curl} "$URI/queue/publish" -d '{{"queue": "orders", "body": "first"}}'"#);
    let sqs =
        format!(r#"curl -fsS --aws-sigv4 aws:amz:us-east-1:sqs --user "app:$TOKEN" "$URI/" {CREATE_QUEUE}"#);
    let https = format!(r#"{curl} --cacert <(echo "$CA_CRT") "https://$HOST:$PORT/status""#);
    let upload = format!(r#"{curl} "$URI/files?filename=report.txt" -d figures"#);
    for (secret, script, wanted) in [
        ("demo-token-app", publish.as_str(), "msg_id"),
        ("demo-token-app", &sqs, "/jobs"),
        ("demo-token-app", &https, "partitions"),
        ("demo-token-app", &format!(r#"{REDIS_PY} "$REDIS_URI""#), "42"),
        ("files-token-app", &upload, "file_key"),
        ("store-app", r#"psql "$URI" -XAtc 'SELECT 6 * 7'"#, "42"),
    ] {
        shell.prints(secret, script, wanted).await?;
    }
    Ok(())
}

/// Even the admin token does not replace a member's certificate.
async fn refuses_plain_peers<K: HttpKind>(cluster: &Subject<K>, port: u16) -> Result<()> {
    let url = cluster.stage.pod_url(&cluster.pod(0), port).await?;
    let request = quartet_client::http().timeout(SOON).build()?.get(&url);
    let answer = request.bearer_auth(cluster.admin_token().await?).send().await?;

    let status = answer.status();
    let text = answer.text().await?;
    ensure!(
        status == StatusCode::FORBIDDEN && text.contains("tls_required"),
        "{url} answers {status}: {text}"
    );
    Ok(())
}

async fn plugin_finds_the_token(kubectl: &Kubectl) -> Result<()> {
    let redis = kubectl.shell("kubectl quartet connect sync/demo -- INCRBY answer 42").await?;
    ensure!(redis.trim() == "42", "redis-cli prints {redis}");

    // The plugin ends its variables with a comment.
    let list = r#"variables=$(mktemp)
kubectl quartet connect storage/files --print >"$variables" &
until grep -q '^#' "$variables"; do kill -0 $!; sleep 0.1; done
source "$variables"
rm "$variables"
curl -fsS --noproxy '*' --cacert "$QUARTET_CA_FILE" -H "Authorization: Bearer $QUARTET_TOKEN" "$QUARTET_SERVER/files""#;
    let files = kubectl.shell(list).await?;
    ensure!(files.contains("report.txt"), "the files are {files}");
    Ok(())
}

async fn console_has_a_token(stage: &Stage) -> Result<()> {
    let (url, login) = stage.console().await?;
    for (kind, name, wanted) in [("sync", "demo", "orders"), ("storage", "files", "report.txt")] {
        let page = format!("{url}/api/{kind}/{}/{name}", stage.namespace);
        until(&format!("the console to show {wanted}"), SOON, async || {
            let shown = stage.get_json_with(&page, Some(&login)).await?;
            ensure!(shown.to_string().contains(wanted), "it shows {shown}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Each change is in effect on all members when the resource is Ready again.
async fn opens_and_closes<K: HttpKind>(cluster: &Subject<K>) -> Result<()> {
    let set_auth = async |auth| {
        cluster.change(json!({"auth": auth})).await?;
        cluster.ready(SOON).await?;
        cluster.condition("Degraded", "False", "Healthy", SOON).await
    };
    let token =
        async |name: &str| cluster.secret_value(&format!("{}-token-{name}", cluster.name), "token").await;
    let app = token("app").await?;

    set_auth(json!({"tokens": [{"name": "app"}, {"name": "reports"}]})).await?;
    let reports = token("reports").await?;
    cluster.admits(Some(&reports)).await?;

    set_auth(json!(null)).await?;
    cluster.admits(Some(&app)).await?;
    cluster.refuses(Some(&reports)).await?;

    set_auth(json!({"open": true})).await?;
    cluster.admits(None).await?;

    // Only a spec that says so locks out the clients of an open resource.
    cluster.change(json!({"auth": null})).await?;
    cluster.condition("Degraded", "True", "Unauthenticated", SOON).await?;
    cluster.ready(SOON).await?;
    cluster.admits(None).await?;

    set_auth(json!({"tokens": [{"name": "app"}]})).await?;
    cluster.refuses(None).await?;
    cluster.admits(Some(&token("app").await?)).await
}

/// Runs commands as in a pod: the names of Services resolve, and the keys of a Secret are variables.
pub(super) struct Shell {
    stage: Stage,
    hosts: NamedTempFile,
}

impl Shell {
    pub(super) async fn new(stage: &Stage, services: &[&str]) -> Result<Self> {
        let mut lines = String::new();
        for service in services {
            writeln!(lines, "{} {service}.{}.svc", stage.service_address(service).await?, stage.namespace)?;
        }

        let hosts = NamedTempFile::new()?;
        std::fs::write(&hosts, lines)?;
        Ok(Self { stage: stage.clone(), hosts })
    }

    /// Returns the output, which contains `wanted`. The key `redis-uri` is the variable `REDIS_URI`.
    pub(super) async fn prints(&self, secret: &str, script: &str, wanted: &str) -> Result<String> {
        let secret = self.stage.api::<Secret>().get(secret).await?;
        until(&format!("{wanted:?} from {script}"), ROUTE_DEADLINE, async || {
            let mut bash = Command::new("unshare")
                .args(["-m", "bash", "-c", &format!("mount --bind \"$0\" /etc/hosts && {script}")])
                .arg(self.hosts.path())
                .env("no_proxy", "*");
            for key in secret.data.iter().flat_map(|data| data.keys()) {
                bash = bash.env(&key.to_uppercase().replace(['-', '.'], "_"), text_of(&secret, key)?);
            }

            let output = bash.text().await?;
            ensure!(output.contains(wanted), "it prints {output}");
            Ok(output.trim().to_owned())
        })
        .await
    }
}
