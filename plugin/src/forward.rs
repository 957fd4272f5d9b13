//! A `kubectl port-forward` that ends when it is dropped.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::io::{AsyncBufReadExt, BufReader, copy, sink};
use tokio::process::Child;

use crate::kubectl::Kubectl;

pub(crate) struct Forward {
    /// The port on 127.0.0.1.
    pub(crate) port: u16,
    kubectl: Kubectl,
    target: String,
    remote: u16,
    process: Child,
}

impl Forward {
    pub(crate) async fn start(
        kubectl: &Kubectl,
        target: String,
        remote: u16,
        local: Option<u16>,
    ) -> Result<Self> {
        let mut command = kubectl.command();
        command.args([
            "port-forward",
            "--address=127.0.0.1",
            &target,
            &format!("{}:{remote}", local.unwrap_or(0)),
        ]);
        // In a group of its own, because Ctrl-C in a client cancels only a statement.
        let mut process = command.process_group(0).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let (mut output, mut line) =
            (BufReader::new(process.stdout.take().context("kubectl has no output")?), String::new());
        tokio::time::timeout(Duration::from_mins(2), output.read_line(&mut line))
            .await
            .context("port-forward timed out")??;
        if line.is_empty() {
            let error = process.wait_with_output().await?.stderr;
            bail!("cannot forward to {target}: {}", String::from_utf8_lossy(&error).trim());
        }
        let port = line.split_once("127.0.0.1:").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
        let port = port.with_context(|| format!("kubectl names no port: {line}"))?;
        process.stdout = Some(output.into_inner());
        Ok(Self { port, kubectl: kubectl.clone(), target, remote, process })
    }

    /// Forwards until that is no longer possible. kubectl ends with its pod, and after a reset connection.
    pub(crate) async fn keep(mut self) -> Result<()> {
        loop {
            let (mut output, mut errors) = self
                .process
                .stdout
                .take()
                .zip(self.process.stderr.take())
                .context("kubectl has no output")?;
            let (mut first, mut second) = (sink(), sink());
            tokio::try_join!(
                copy(&mut output, &mut first),
                copy(&mut errors, &mut second),
                self.process.wait()
            )?;
            self = Self::start(&self.kubectl, self.target.clone(), self.remote, Some(self.port)).await?;
        }
    }
}
