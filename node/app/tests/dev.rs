//! `dev --database` ends with a message when a spec cannot take effect.

use std::path::Path;

use quartet_test_support::{Process, Signal, free_port, server_folder};

/// Runs `dev` until it is ready or ends, and returns its output.
async fn dev(folder: &Path, spec: &str) -> String {
    let spec = format!("{{replicasPerShard: 0, users: [{{name: app, database: app}}], {spec}}}");
    let manifest = format!("kind: ShardedDatabase\nmetadata: {{name: a}}\nspec: {spec}");
    let (mut dev, shard_port) = (Process::dev_database(folder, free_port(), &manifest), free_port());
    dev.command.env_remove("RUST_LOG").arg(format!("--shard-base={shard_port}"));
    if dev.start_until("Ready.") {
        let shard = format!("postgresql://app:app@127.0.0.1:{shard_port}/app");
        drop(tokio_postgres::connect(&shard, tokio_postgres::NoTls).await.unwrap());
        dev.signal(Signal::TERM);
    }
    dev.ended().await;
    dev.output()
}

#[tokio::test]
async fn a_wrong_spec_is_named_and_can_be_corrected_but_fixed_fields_stay() {
    let folder = server_folder();
    for (spec, last_line) in [
        (
            "shards: 1, databases: [{name: app}], parameters: {shared_preload_libraries: absent}",
            "cannot start: could not access file \"absent\"",
        ),
        ("shards: 1, databases: [{name: app, locale: deutsch}]", "locale \"deutsch\" is unknown"),
        ("shards: 1, databases: [{name: app, locale: de, extensions: [pg_trgm]}]", "Ready."),
        (
            "shards: 1, databases: [{name: app, locale: de, extensions: [pg_trgm, absent]}]",
            "extension absent of database app: this PostgreSQL does not have it",
        ),
        (
            "shards: 1, databases: [{name: app, locale: fr}]",
            "spec.databases[app].locale cannot be changed from de to fr",
        ),
        ("shards: 2, databases: [{name: app, locale: de}]", "spec.shards cannot be changed from 1 to 2"),
    ] {
        let output = dev(folder.path(), spec).await;
        assert!(!output.contains(" INFO ") && !output.contains(" WARN "), "logs need --verbose:\n{output}");
        let said =
            output.lines().find(|line| line.starts_with("quartet-node: ") || line.starts_with("Ready."));
        assert!(said.is_some_and(|line| line.contains(last_line)), "{spec}:\n{output}");
    }
}

#[tokio::test]
async fn control_characters_in_names_are_escaped() {
    let folder = server_folder();
    let databases =
        r#"databases: [{name: app, initSql: 'CREATE TABLE U&"a\001b[2J\000aReady" (body json)'}]"#;
    dev(folder.path(), &format!("shards: 1, {databases}")).await;

    let output = dev(folder.path(), &format!("shards: 2, moves: {{enabled: true}}, {databases}")).await;
    assert!(output.contains(r"a\u{1b}[2J") && !output.contains('\u{1b}'), "{output:?}");
}
