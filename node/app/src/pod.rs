//! What a member in a pod checks before it starts: its settings must be for this pod, and for this volume. Both may
//! have been restored from a backup of another cluster.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quartet_client::about::{ACCOUNTS_FILE, About, EXPECTED_RESTORE_FILE, OLDEST_LEVEL, RESTORED_FILE};
use quartet_input::flags::listen_address;
use quartet_replica::wire;
use quartet_security::{namespace, resolver};
use quartet_serve::server::Server;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

// The operator must refuse the same members as their peers do, and does not link `quartet-replica`.
const _: () = assert!(OLDEST_LEVEL == wire::OLDEST);

const INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the member may start. Returns false if the pod is stopped first.
pub(crate) async fn enter(namespace: String, mounts: &Path) -> io::Result<bool> {
    // The first process of a container ignores signals that it does not handle.
    let mut stop = signal(SignalKind::terminate())?;
    tokio::select! {
        waited = wait(namespace, mounts) => waited.map(|()| true),
        _ = stop.recv() => Ok(false),
    }
}

async fn wait(own: String, mounts: &Path) -> io::Result<()> {
    namespace::enter(own.clone(), mounts).await?;
    if let Err(error) = serve_identity(&own).await {
        tracing::warn!("other members cannot find this one while DNS fails: {error:#}");
    }

    let Some(volume) = std::env::var_os("QUARTET_DATA").map(PathBuf::from) else { return Ok(()) };
    let (restored, mut reported) = (read(&volume.join(RESTORED_FILE))?, None);
    while let Some(why) = obstacle(mounts, restored.as_deref())? {
        if reported.replace(why) != Some(why) {
            tracing::warn!("{why}; waiting for the operator");
        }
        tokio::time::sleep(INTERVAL).await;
    }
    if restored.is_none() {
        let source = mounts.join("admin").join(RESTORED_FILE);
        // Also after an error, such as a full volume, it is tried again.
        std::thread::spawn(move || {
            while save_record(&source, &volume).is_err() {
                std::thread::sleep(INTERVAL);
            }
        });
    }
    quartet_serve::access::ABOUT.get_or_init(|| About { level: wire::VERSION, restored, ..About::default() });
    Ok(())
}

/// Tells other members which pod this is, on the same interface as the probes, until the process ends.
async fn serve_identity(namespace: &str) -> anyhow::Result<()> {
    static SERVER: OnceLock<Server> = OnceLock::new();

    let Ok(http) = std::env::var("QUARTET_HTTP") else { return Ok(()) };
    let interface = listen_address(&http).map_err(anyhow::Error::msg)?.ip();
    let host_name = std::fs::read_to_string("/proc/sys/kernel/hostname")?;
    let pod = host_name.trim().split('.').next().unwrap_or_default();

    let server = quartet_serve::identity::serve(interface, resolver::identity(namespace, pod)).await?;
    SERVER.get_or_init(|| server);
    Ok(())
}

/// `restored`: the volume's record.
fn obstacle(mounts: &Path, restored: Option<&str>) -> io::Result<Option<&'static str>> {
    let setting = |name| read(&mounts.join("admin").join(name));
    if let Some(token) = read(&mounts.join("account/token"))? {
        if setting(namespace::FILE)?.is_none() {
            return Ok(Some("the settings do not say which namespace they are for"));
        }
        let own = account(&token);
        if setting(ACCOUNTS_FILE)?.is_some_and(|all| all.lines().all(|uid| Some(uid) != own.as_deref())) {
            return Ok(Some("the settings are for another ServiceAccount or Kubernetes cluster"));
        }
    }
    let record: Value = restored.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let differs = setting(EXPECTED_RESTORE_FILE)?.is_some_and(|expected| record[0] != expected.trim());
    Ok(differs.then_some("the volume does not record that spec.restore has filled it"))
}

/// The UID of the ServiceAccount in a token that the kubelet has mounted.
fn account(token: &str) -> Option<String> {
    let claims: Value =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()?;
    claims["kubernetes.io"]["serviceaccount"]["uid"].as_str().map(str::to_owned)
}

fn save_record(source: &Path, volume: &Path) -> io::Result<()> {
    quartet_supervise::state::write(&volume.join(RESTORED_FILE), &std::fs::read(source)?)
}

fn read(path: &Path) -> io::Result<Option<String>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
    }
}
