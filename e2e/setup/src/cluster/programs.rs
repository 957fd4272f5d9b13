//! Uses the two halves of the programs' Dockerfile apart: the stage that compiles, and the stages that make the images.

use std::path::PathBuf;

use anyhow::{Context, Result};

use super::images::docker_build;
use crate::command::Command;
use crate::machine::rust::{BUILD_DEADLINE, PROGRAMS};
use crate::paths::Paths;

pub(super) const DOCKERFILE: &str = "images/programs.Dockerfile";
/// The stage that compiles.
const STAGE: &str = "programs";
const IMAGE: &str = "quartet-programs";

/// Compiles the programs for the Docker engine's processor. Returns their folder.
pub(super) async fn compile_in_docker(paths: &Paths, profile: &str) -> Result<PathBuf> {
    docker_build()
        .args(["-f", DOCKERFILE, "--target", STAGE, "-t", IMAGE])
        .args(["--build-arg", &format!("PROFILE={profile}"), "."])
        .dir(paths.checkout())
        .deadline(BUILD_DEADLINE)
        .with_progress(&paths.logs().join("binaries.log"))
        .await?;
    let folder = paths.output().join(STAGE);
    std::fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    let container = Command::new("docker").args(["create", IMAGE, "true"]).text().await?;
    let container = container.trim();
    let copied = async {
        for program in PROGRAMS {
            Command::new("docker")
                .args(["cp", &format!("{container}:/{program}")])
                .arg(&folder)
                .text()
                .await?;
        }
        Ok(folder)
    };
    let copied = copied.await;
    Command::new("docker").args(["rm", container]).text().await.ok();
    copied
}

/// The stages that `target` needs, with the program taken from the build context. Without BuildKit, `--target` would
/// run all earlier stages.
pub(super) fn without_compiling(dockerfile: &str, target: &str) -> Result<String> {
    let parts: Vec<_> = dockerfile.split("\nFROM ").collect();
    let (arguments, stages) = parts.split_first().context("the Dockerfile is empty")?;
    let last = stages.iter().find(|stage| name(stage) == target);
    let last = last.with_context(|| format!("{DOCKERFILE} has no stage {target}"))?;
    let last = last.replace(&format!("--from={STAGE} "), "");
    let used = stages.iter().filter(|stage| last.contains(&format!("--from={} ", name(stage))));
    let kept: Vec<&str> = [arguments].into_iter().chain(used).copied().chain([last.as_str()]).collect();
    Ok(kept.join("\nFROM "))
}

/// `stage` begins with `IMAGE AS NAME`.
fn name(stage: &str) -> &str {
    stage.split_whitespace().nth(2).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = include_str!("../../../../images/programs.Dockerfile");

    #[test]
    fn a_compiled_program_is_put_into_the_last_stage() {
        for (program, stages) in [("quartet-operator", 1), ("quartet-node", 2)] {
            let short = without_compiling(TEXT, program).unwrap();
            assert_eq!(short.matches("\nFROM ").count(), stages, "{short}");
            assert!(
                short.contains(&format!("\nCOPY /{program} ")) && !short.contains("cargo build"),
                "{short}"
            );
        }
        assert!(without_compiling(TEXT, "quartet-other").is_err());
    }

    #[test]
    fn the_images_are_compiled_with_the_projects_toolchain() {
        let toolchain = include_str!("../../../../rust-toolchain.toml");
        let version = toolchain.lines().find_map(|line| line.strip_prefix("channel = ")).unwrap();
        assert!(TEXT.contains(&format!("ARG RUST=rust:{}-", version.trim_matches('"'))));
    }
}
