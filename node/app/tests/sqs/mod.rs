//! SQS of a SyncCluster with real clients: boto3, the AWS CLI and Celery.

#[cfg(feature = "long")]
mod write_buffer;

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quartet_security::Mode;
use quartet_test_support::certificates::Certificates;
use quartet_test_support::installed::{python, run, tests_folder};
use quartet_test_support::{Cluster, MEMBERS, sized, until};
use serde_json::json;
use tokio::task::JoinHandle;

use crate::s3::tools::service;

const SECRET: &str = "a/secret+of-the-test";

/// A cluster with tokens. `folder` gets its files.
async fn start(folder: &Path, tls: Option<&Certificates>) -> Cluster {
    python(&tests_folder("sqs"));
    let tokens = json!({"tokens": [{"name": "app", "token": SECRET}, {"name": "reader", "token": "reads", "readOnly": true}]});
    std::fs::write(folder.join("tokens"), tokens.to_string()).unwrap();
    let mut environment = vec![("QUARTET_TOKENS", folder.join("tokens"))];
    environment.extend(tls.map(|tls| ("QUARTET_TLS", tls.folder.clone())));
    Cluster::start_with(&["sync", "--partitions", "4"], environment).await
}

/// Runs a script in `home`. Its clients know only this endpoint.
fn script(name: &str, home: &Path, endpoint: &str, arguments: &[String]) -> JoinHandle<()> {
    let folder = tests_folder("sqs");
    let mut command = Command::new(python(&folder));
    let is_kept = |name: &str| name == "PATH" || name.starts_with("QUARTET_SQS_");
    command.env_clear().env("QUARTET_SQS_REQUESTS", sized("500", "2500"));
    command.envs(std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_kept)));
    command.current_dir(home).env("HOME", home).arg(folder.join(name)).args(arguments).envs([
        ("AWS_ENDPOINT_URL", endpoint),
        ("AWS_ACCESS_KEY_ID", "app"),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_DEFAULT_REGION", "eu-west-1"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("PYTHONDONTWRITEBYTECODE", "1"),
    ]);
    tokio::task::spawn_blocking(move || println!("{}", run(&mut command)))
}

#[tokio::test(flavor = "multi_thread")]
async fn boto3_and_the_aws_cli_get_what_the_manual_promises() {
    let home = tempfile::tempdir().unwrap();
    let tls = Certificates::new(home.path(), Mode::Required);
    let cluster = start(home.path(), Some(&tls)).await;
    script("promises.py", home.path(), &cluster.url(0).replace("http", "https"), &[tls.file("ca.crt")])
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_requests_get_the_answers_of_another_implementation() {
    python(&tests_folder("sqs"));
    // Without tokens, any credentials are accepted.
    let (home, cluster) =
        (tempfile::tempdir().unwrap(), Cluster::start(&["sync", "--partitions", "4"]).await);
    let members: Vec<_> = (0..MEMBERS).map(|member| cluster.url(member)).collect();
    script("generated.py", home.path(), &cluster.url(0), &members).await.unwrap();
}

/// Each script appends to the file with its name while it makes progress, and checks its result when there is a file
/// `enough`.
#[tokio::test(flavor = "multi_thread")]
async fn celery_finishes_every_task_and_every_dead_letter_arrives_while_members_are_killed() {
    const SCRIPTS: [&str; 2] = ["tasks", "redrive"];
    let home = tempfile::tempdir().unwrap();
    let mut cluster = start(home.path(), None).await;
    let away = Arc::new(AtomicUsize::new(MEMBERS));
    let endpoint = format!("http://127.0.0.1:{}", service(cluster.http.clone(), Arc::clone(&away)).await);
    let scripts = SCRIPTS.map(|name| script(&format!("{name}.py"), home.path(), &endpoint, &[]));
    let progress = async || {
        let sizes =
            || SCRIPTS.map(|name| std::fs::metadata(home.path().join(name)).map_or(0, |file| file.len()));
        let before = sizes();
        let has_grown = || sizes().iter().zip(before).all(|(now, before)| *now > before + 40);
        until("the scripts make progress", async || {
            (has_grown() || scripts.iter().any(JoinHandle::is_finished)).then_some(())
        })
        .await;
    };
    let rounds = sized(1, 3);
    for member in (0..MEMBERS).cycle().take(rounds * MEMBERS) {
        progress().await;
        away.store(member, Ordering::SeqCst);
        cluster.kill(member);
        progress().await;
        cluster.start_member(member);
        cluster.all_ready().await;
        away.store(MEMBERS, Ordering::SeqCst);
    }
    std::fs::write(home.path().join("enough"), "").unwrap();
    for script in scripts {
        script.await.unwrap();
    }
}
