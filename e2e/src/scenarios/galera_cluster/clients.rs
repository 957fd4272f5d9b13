//! MariaDB's client 11.8 verifies certificates. It connects with the manual's command to both versions of the server.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use super::stand::SOON;
use crate::galera_cluster::{Cluster, DATABASE, USER};
use crate::stage::Stage;

const MANUAL: &str = include_str!("../../../../docs/galera-cluster.md");
const QUERY: &str = "SELECT VERSION(), DATABASE(), VARIABLE_VALUE <> '' FROM information_schema.SESSION_STATUS \
                     WHERE VARIABLE_NAME = 'Ssl_cipher'";

pub(super) async fn connect(stage: Stage) -> Result<()> {
    let create = async |name: &str, version: &str| {
        let mut spec = Cluster::spec(1);
        spec["version"] = json!(version);
        spec["proxy"] = json!({"replicas": 1});
        Cluster::create(&stage, name, spec).await
    };
    let (old, new) = tokio::try_join!(Box::pin(create("old", "10.11")), Box::pin(create("new", "11.8")))?;
    let member = new.member_pods().await?.pop().context("there is no member")?;
    let command =
        MANUAL.lines().find(|line| line.starts_with("mariadb ")).context("the manual has no command")?;

    for (cluster, version) in [(old, "10.11"), (new, "11.8")] {
        let client = start_client(&cluster, &member).await?;
        let script = format!("cd /login && {command} --batch --skip-column-names --execute=\"$0\"");
        let row = stage.exec(&client, &["sh", "-c", &script, QUERY]).await?;
        let is_expected = row.starts_with(version) && row.ends_with(&format!("\t{DATABASE}\t1\n"));
        ensure!(is_expected, "the client of MariaDB {version} has read {row:?}");
    }
    Ok(())
}

/// Returns the name of a pod that has the member's image, and the user's Secret in `/login`.
async fn start_client(cluster: &Cluster, member: &Pod) -> Result<String> {
    let name = format!("client-of-{}", cluster.name);
    let like = member.spec.as_ref().context("the member has no spec")?;
    let server = like.containers.first().context("the member has no container")?;
    let container = json!({
        "name": "client", "image": server.image, "imagePullPolicy": server.image_pull_policy,
        "command": ["sleep", "infinity"], "securityContext": server.security_context,
        "volumeMounts": [{"name": "login", "mountPath": "/login"}],
    });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {
            "terminationGracePeriodSeconds": 0, "securityContext": like.security_context, "containers": [container],
            "volumes": [{"name": "login", "secret": {"secretName": format!("{}-user-{USER}", cluster.name)}}],
        },
    });

    cluster.stage.apply(&pod.to_string()).await?;
    cluster.stage.wait_pod(&name, None, SOON).await?;
    Ok(name)
}
