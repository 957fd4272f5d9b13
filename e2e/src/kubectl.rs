//! Runs kubectl with a separate kubeconfig, whose default namespace is the scenario's.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::cluster::CONTEXT;
use crate::command::Command;
use crate::machine::tools;
use crate::paths::Paths;
use crate::stage::Stage;

#[derive(Clone, Debug)]
pub struct Kubectl {
    program: PathBuf,
    config: PathBuf,
    tools: PathBuf,
}

impl Kubectl {
    pub async fn for_stage(paths: &Paths, stage: &Stage) -> Result<Self> {
        let program = tools::path(paths, "kubectl");
        let mut view = Command::new(&program).args(["config", "view", "--minify", "--flatten", "--raw"]);
        if stage.images.is_some() {
            view = view.args(["--context", CONTEXT]);
        }
        let text = view.text().await.context("read the kubeconfig")?;
        let config = paths.output().join("kubeconfigs").join(&stage.namespace);
        std::fs::create_dir_all(config.parent().context("the file is in a folder")?)?;
        write_private(&config, &text).with_context(|| format!("write {}", config.display()))?;
        let kubectl = Self { program, config, tools: paths.bin() };
        let namespace = ["config", "set-context", "--current", "--namespace", &stage.namespace];
        kubectl.run().args(namespace).text().await?;
        Ok(kubectl)
    }

    pub fn run(&self) -> Command {
        Command::new(&self.program).env("KUBECONFIG", &self.config)
    }

    /// Runs commands as a person with kubectl and the plugin would, and returns their output.
    pub async fn shell(&self, commands: &str) -> Result<String> {
        let script = format!("trap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n{commands}");
        let path = format!("{}:{}", self.tools.display(), std::env::var("PATH")?);
        let bash = Command::new("bash").args(["-euo", "pipefail", "-c", &script]).env("PATH", path);
        let ended = bash.env("KUBECONFIG", &self.config).deadline(Duration::from_mins(10)).text().await;
        ended.with_context(|| commands.to_owned())
    }

    pub fn config(&self) -> &Path {
        &self.config
    }
}

/// Writes a file that only this user can read, because it contains a key.
fn write_private(path: &Path, text: &str) -> std::io::Result<()> {
    use std::io::Write;
    use std::os::unix::fs::OpenOptionsExt;
    let mut options = std::fs::OpenOptions::new();
    options.create(true).truncate(true).write(true).mode(0o600).open(path)?.write_all(text.as_bytes())
}
