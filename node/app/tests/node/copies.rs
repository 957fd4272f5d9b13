//! A member in a pod, with settings or a volume that were restored from elsewhere.

use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quartet_client::about::{ACCOUNTS_FILE, EXPECTED_RESTORE_FILE, RESTORED_FILE};
use quartet_client::admin::AdminClient;
use quartet_test_support::{Process, free_port, node, until, until_true};

#[tokio::test]
async fn a_member_starts_only_with_settings_for_its_pod_and_its_volume() {
    let folder = tempfile::tempdir().unwrap();
    let [admin, account, data] = ["admin", "account", "data"].map(|name| folder.path().join(name));
    for path in [&admin, &account, &data] {
        std::fs::create_dir(path).unwrap();
    }
    let set = |name: &str, text: &str| {
        std::fs::write(admin.join("next"), text).unwrap();
        std::fs::rename(admin.join("next"), admin.join(name)).unwrap();
    };
    let claims = URL_SAFE_NO_PAD.encode(r#"{"kubernetes.io": {"serviceaccount": {"uid": "copy"}}}"#);
    std::fs::write(account.join("token"), format!("head.{claims}.signature")).unwrap();
    set("token", "secret");
    set(ACCOUNTS_FILE, "original\n");
    set(EXPECTED_RESTORE_FILE, "first");
    let address = || SocketAddr::from(([127, 0, 0, 1], free_port()));
    let (mut command, port) = (node(), address());
    command.args(["--member-namespace", "shop", "--mounts"]).arg(folder.path()).env("QUARTET_DATA", &data);
    command
        .args(["sync", "--id", "0", "--admin", &port.to_string(), "--admin-token-file"])
        .arg(admin.join("token"));
    for flag in ["--http", "--listen", "--redis"] {
        command.args([flag, &address().to_string()]);
    }
    let mut process = Process::logged(command, folder.path().join("log"));
    process.start();
    let member = AdminClient::new(Duration::from_mins(1)).unwrap().member(port, "secret");
    let waits_for = async |words: &str| {
        until_true(words, async || process.output().contains(words)).await;
        assert!(member.about().await.is_err());
    };
    waits_for("which namespace").await;
    set("quartet.namespace", "shop");
    waits_for("another ServiceAccount").await;
    set(ACCOUNTS_FILE, "other\ncopy\n");
    waits_for("spec.restore").await;

    let record = r#"["first", {}]"#;
    set(RESTORED_FILE, record);
    std::fs::remove_file(admin.join(EXPECTED_RESTORE_FILE)).unwrap();
    until_true("the record is saved", async || data.join(RESTORED_FILE).exists()).await;
    process.kill();
    set(EXPECTED_RESTORE_FILE, "first");
    process.start();
    let about = until("the member answers", async || member.about().await.ok()).await;
    assert_eq!((about.restored.as_deref(), about.level), (Some(record), quartet_replica::wire::VERSION));
}
