//! `cargo e2e` on a machine without any program.
#![allow(clippy::unwrap_used, reason = "a test ends where its setting does not hold")]

use std::process::Command;

fn message_of(arguments: &[&str]) -> String {
    let mut start = Command::new(env!("CARGO_BIN_EXE_quartet-start"));
    start.env_clear().envs([("PATH", "/nonexistent"), ("QUARTET_CACHE", "/nonexistent")]);
    let output = start.args(arguments).output().unwrap();
    assert!(!output.status.success());
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn missing_programs_are_named_before_cargo_is_called() {
    for (command, named) in [("up", "helm, kind, kubectl"), ("up", "Docker"), ("test", "clang")] {
        let message = message_of(&[command]);
        assert!(message.contains(named) && !message.contains("cannot run cargo"), "{message}");
    }
}

#[test]
fn an_existing_cluster_needs_only_kubectl() {
    let message = message_of(&["up", "--existing"]);
    assert!(message.contains("in PATH: kubectl (") && !message.contains("Docker"), "{message}");
}
