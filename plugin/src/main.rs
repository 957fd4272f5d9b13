//! `kubectl quartet`: a thin client of the resources' fields and annotations. It reaches the cluster only through kubectl, so
//! it has the user's configuration and permissions.

mod args;
mod connect;
mod dialog;
mod forward;
mod kubectl;
mod objects;
mod progress;
mod promote;
mod redact;
mod report;
mod requests;
mod resource;
mod restore;
mod status;
mod volume;

use std::process::ExitCode;

use anyhow::Result;
use quartet_input::terminal;

use args::{Args, Command};
use resource::Resource;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    run(quartet_input::flags::parse()).await.unwrap_or_else(|error| {
        eprintln!("error: {}", terminal::lines(&format!("{error:#}")));
        ExitCode::FAILURE
    })
}

async fn run(Args { kubectl, dialog, command }: Args) -> Result<ExitCode> {
    let kubectl = kubectl.pinned().await?;
    let find = async |name: &args::Name| Resource::find(&kubectl, &name.resource.join("/")).await;
    match command {
        Command::Status(name) => status::print(&find(&name).await?).await?,
        Command::Connect(options) => return connect::run(&find(&options.name).await?, &options).await,
        Command::Backup(name) => requests::backup(&find(&name).await?, &dialog).await?,
        Command::Restore(options) => restore::run(&find(&options.name).await?, &options, &dialog).await?,
        Command::Restart(name) => requests::restart(&find(&name).await?, &dialog).await?,
        Command::Promote { pod, accept_loss } => promote::run(&kubectl, &dialog, &pod, accept_loss).await?,
        Command::ReplaceVolume { pod, accept_loss } => {
            volume::replace(&kubectl, &dialog, &pod, accept_loss).await?;
        }
        Command::Report(options) => report::write(&find(&options.name).await?, &options).await?,
    }
    Ok(ExitCode::SUCCESS)
}
