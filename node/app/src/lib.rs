//! quartet-node: starts the subcommands.

mod args;
mod cache;
mod dev;
mod exposure;
mod files;
mod galera;
mod lock;
mod member;
mod pod;
mod postgres;
mod process;
mod queue;
mod router;
mod security;
mod stdin;
mod storage;
mod sync;
mod values;

use std::process::ExitCode;

/// Runs the program with the arguments of this process.
#[tokio::main]
pub async fn main() -> ExitCode {
    let args::Arguments { command, log_format, member_namespace, mounts } = quartet_input::flags::parse();
    process::log(log_format, matches!(&command, args::Command::Dev(dev) if !dev.verbose));
    if let Some(namespace) = member_namespace.clone()
        && runs_in_pod(&command)
    {
        match pod::enter(namespace, &mounts).await {
            Ok(true) => {}
            Ok(false) => return ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("quartet-node: --mounts: cannot check {}: {error}", mounts.display());
                return ExitCode::FAILURE;
            }
        }
    }
    let ended = match command {
        args::Command::Sync(sync) => sync::run(sync, member_namespace.as_deref()).await,
        args::Command::Storage(storage) => storage::run(storage, member_namespace.as_deref()).await,
        args::Command::Dev(dev) => dev::run(dev).await,
        args::Command::Lock(lock) => match lock::run(lock).await {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        args::Command::Queue(queue) => queue::run(queue).await,
        args::Command::Cache(cache) => cache::run(cache).await,
        args::Command::Files(files) => files::run(files).await,
        args::Command::Router(router) => router::run(*router).await,
        args::Command::Galera(member) => galera::run(*member).await,
        args::Command::GaleraProxy(proxy) => galera::run_proxy(proxy).await,
        args::Command::GaleraNotified(news) => galera::notified(news).await,
        args::Command::Postgres(instance) => postgres::run(*instance).await,
        args::Command::Install { folder, user_name } => galera::install(&folder)
            .and_then(|()| user_name.map_or(Ok(()), |name| galera::name_user(&folder, &name))),
    };
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Why another program's answer is not our JSON helps nobody.
            let causes =
                error.chain().take_while(|cause| !(is_unreadable(&error) && cause.is::<serde_json::Error>()));
            let message = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
            eprintln!("quartet-node: {}", quartet_input::terminal::lines(&message));
            if lacks_token(&error) {
                eprintln!("Pass the token with --token, --token-file or the variable QUARTET_TOKEN.");
            }
            ExitCode::FAILURE
        }
    }
}

/// Whether the command is the main process of a pod. Other commands inherit its environment.
fn runs_in_pod(command: &args::Command) -> bool {
    use args::Command::{Galera, GaleraProxy, Postgres, Router, Storage, Sync};
    matches!(command, Sync(_) | Storage(_) | Router(_) | Postgres(_) | Galera(_) | GaleraProxy(_))
}

fn lacks_token(error: &anyhow::Error) -> bool {
    let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<quartet_client::ClientError>());
    causes.any(|cause| cause.code() == Some("unauthorized"))
}

fn is_unreadable(error: &anyhow::Error) -> bool {
    error
        .chain()
        .any(|cause| matches!(cause.downcast_ref(), Some(quartet_client::ClientError::Unreadable { .. })))
}
