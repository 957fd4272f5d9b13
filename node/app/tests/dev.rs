//! `dev --database` ends with a message when a spec cannot take effect.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::processes::{Process, free_ports, signal, until};

/// Runs `dev` until it is ready or ends, and returns its output.
async fn dev(folder: &Path, spec: &str) -> String {
    let (file, log, ports) = (folder.join("spec.yaml"), folder.join("log"), free_ports(2));
    let spec = format!("{{replicasPerShard: 0, users: [{{name: app}}], {spec}}}");
    std::fs::write(&file, format!("kind: ShardedDatabase\nmetadata: {{name: a}}\nspec: {spec}")).unwrap();
    let output = std::fs::File::create(&log).unwrap();
    let mut dev = Command::new(env!("CARGO_BIN_EXE_quartet-node"));
    dev.args(["dev", "--members", "1", "--storage-base", "0", "--console", "off", "--data"]).arg(folder);
    dev.args(["--http-base", &ports[0].to_string(), "--database", &format!("127.0.0.1:{}", ports[1])]);
    dev.env_remove("RUST_LOG");
    dev.arg("--database-spec").arg(file).stdin(Stdio::null()).stdout(output.try_clone().unwrap());
    let (mut dev, mut is_stopping) = (Process(dev.stderr(output).spawn().unwrap()), false);
    until("dev ends", async || {
        if !is_stopping && std::fs::read_to_string(&log).unwrap().contains("Ready.") {
            signal(dev.0.id(), "TERM");
            is_stopping = true;
        }
        dev.0.try_wait().unwrap()
    })
    .await;
    std::fs::read_to_string(log).unwrap()
}

#[tokio::test]
async fn a_wrong_spec_is_named_and_can_be_corrected_but_fixed_fields_stay() {
    let folder = tempfile::tempdir().unwrap();
    for (spec, last_line) in [
        (
            "shards: 1, parameters: {shared_preload_libraries: absent}",
            "cannot start: could not access file \"absent\"",
        ),
        ("shards: 1, databases: [{name: app, locale: deutsch}]", "locale \"deutsch\" is unknown"),
        ("shards: 1, databases: [{name: app, locale: de}]", "Ready."),
        (
            "shards: 1, databases: [{name: app, locale: fr}]",
            "spec.databases[app].locale cannot be changed from de to fr",
        ),
        ("shards: 2", "spec.shards cannot be changed from 1 to 2"),
    ] {
        let output = dev(folder.path(), spec).await;
        assert!(!output.contains(" INFO ") && !output.contains(" WARN "), "logs need --verbose:\n{output}");
        let said =
            output.lines().find(|line| line.starts_with("quartet-node: ") || line.starts_with("Ready."));
        assert!(said.is_some_and(|line| line.contains(last_line)), "{spec}:\n{output}");
    }
}
