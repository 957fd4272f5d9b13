//! Runs a member until it has stopped.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use quartet_client::galera::Privileges;
use quartet_security::Port;
use quartet_serve::access::OperatorPort;
use quartet_serve::server::{Bounded, ListenError, Server};
use quartet_supervise::files::FileError;
use tokio::sync::{mpsc, watch};

use crate::backup::Databases;
use crate::backup::archive::{Archiver, logs};
use crate::compare::{self, Comparison};
use crate::health::Health;
use crate::import::{self, Importer};
use crate::inputs;
use crate::manager::{Command, Manager, Parts};
use crate::options::Options;
use crate::peers::Peers;
use crate::peers::requests::PeerClient;
use crate::proxies::Proxies;
use crate::server::config::SOCKET;
use crate::server::installed::{Installed, Version, refusal};
use crate::server::sql::Sql;
use crate::server::table_names::TableNames;
use crate::server::{Children, provider, slow_log};
use crate::unreplicated::{Unreplicated, ddl};
use crate::volume::{Volume, VolumeError};
use crate::{admin, service, statistics, streams, tls, trial};

#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error("cannot read the operator's settings")]
    Inputs(#[from] FileError),
    #[error("cannot use the volume")]
    Volume(#[from] VolumeError),
    #[error("cannot check the server's settings")]
    Config(#[source] std::io::Error),
    #[error("cannot make an HTTP client")]
    Client(#[source] reqwest::Error),
}

const COMMANDS_MAX: usize = 16;
/// Port 8200: more than probes, proxies, other members and metrics need.
const CONNECTIONS_MAX: usize = 1024;
pub(crate) const LAST_ANSWERS: Duration = Duration::from_millis(500);

/// `stops` counts the stop requests. The first one stops the member gracefully, the second one immediately.
pub async fn run(mut options: Options, stops: watch::Receiver<u32>) -> Result<(), RunError> {
    let security = options.security.clone();
    // Bind the ports first, so that a port that is in use fails before anything has changed.
    let http = Bounded::bind(options.http, CONNECTIONS_MAX).await?.with_tls(&security, Port::Members);
    let operators = OperatorPort::bind(options.admin, options.admin_token_file.clone(), &security).await?;
    let inputs = inputs::follow(options.settings.clone(), options.passwords.clone())?;
    let consistency = inputs::follow_consistency(&options.settings)?;
    let volume = Arc::new(Volume::open(&options.data)?);
    let (identity, history) = (volume.identity()?, volume.history()?);
    let children = Children::default();
    children.adopt();
    let installed = fit_to_server(&children, &mut options).await?;
    let library = ddl::listen(&options.run_dir).map_err(RunError::Config)?;
    slow_log::forward(&options.run_dir).map_err(RunError::Config)?;
    let peers = Peers::new(options.ordinal, security.clone()).map_err(RunError::Client)?;
    peers.watch(&inputs.borrow().settings);
    let (commands, commanded) = mpsc::channel(COMMANDS_MAX);
    let (options, proxies) = (Arc::new(options), Proxies::default());
    tracing::info!(ordinal = options.ordinal, incarnation = %identity.incarnation, "managing a member");
    let version = installed.version.clone();
    let findings = watch::Sender::default();
    let (manager, published) = Manager::new(Parts {
        options: Arc::clone(&options),
        volume: Arc::clone(&volume),
        children: children.clone(),
        installed,
        inputs,
        peers: peers.clone(),
        proxies: proxies.clone(),
        findings: findings.subscribe(),
        identity,
        history,
        commands: commanded,
        stops,
    });
    let searching =
        tokio::spawn(peers.clone().search(options.address, Arc::clone(&volume), published.clone()));
    let client = PeerClient::new(&options, peers.clone()).map_err(RunError::Client)?;
    let sql = Sql::new(&options.run_dir.join(SOCKET));
    let (health, checking) = Health::start(sql.clone(), proxies.clone(), volume.manager_folder());
    let manager = manager.with_repairs(consistency.clone(), client.clone()).with_health(health.clone());
    let members = Unreplicated {
        options: Arc::clone(&options),
        sql,
        volume: Arc::clone(&volume),
        client,
        published: published.clone(),
        outcomes: ddl::outcome::Outcomes::default(),
    };
    let Unreplicated { sql, client, .. } = members.clone();
    let comparison = Comparison {
        sql,
        client,
        volume: Arc::clone(&volume),
        settings: consistency,
        published: published.clone(),
    };
    let (found_sequences, sequences) = watch::channel(None::<Vec<String>>);
    let comparing = tokio::spawn(comparison.run(findings));
    let repairing = tokio::spawn(members.clone().run(library, found_sequences));
    let for_members = members
        .router()
        .merge(compare::router(&options, Arc::clone(&volume)))
        .merge(import::rows::router(&members));
    let (measured, samples) = watch::channel(statistics::Samples::default());
    let measuring = tokio::spawn(statistics::collect(members.sql.clone(), measured));
    let (applied, revision) = watch::channel(String::new());
    let importer = Importer::new(members.clone())?;
    let archiver = Archiver::new(members.clone());
    let archiving = archiver.clone().map(|archiver| tokio::spawn(archiver.run()));
    let to_manager = commands.clone();
    let backups = options.backups.routes(Databases {
        archiver,
        members,
        options: Arc::clone(&options),
        children: children.clone(),
        version,
        published: published.clone(),
        // If the queue is full, the next call is soon enough.
        announce: Box::new(move || drop(to_manager.try_send(Command::BackupRuns))),
    });
    let backups = backups.merge(importer.router()).merge(health.findings.routes());
    let importing = tokio::spawn(importer.run());
    let admin = admin::router(options.admin_token_file.clone(), published.clone(), commands, peers, backups)
        .layer(Extension(sequences));
    let service = service::router(published, proxies, security.clone());
    let service = service.layer(Extension(samples)).layer(Extension(health.findings)).merge(for_members);
    let serving =
        [operators.serve_with(admin, move || revision.borrow().clone()), Server::start(http, service)];
    let certificates = tokio::spawn(tls::keep(options.run_dir.clone(), security, applied));
    let reaping = tokio::spawn(children.reap());
    manager.run().await;
    let tasks = [reaping, certificates, comparing, repairing, measuring, importing, searching, checking];
    for task in tasks.into_iter().chain(archiving) {
        task.abort();
    }
    futures::future::join_all(serving.map(|server| server.stop(LAST_ANSWERS))).await;
    tracing::info!("stopped");
    Ok(())
}

/// Removes the options that the installed server cannot follow.
async fn fit_to_server(children: &Children, options: &mut Options) -> Result<Installed, RunError> {
    let refused = refusal(children, &options.run_dir, &options.server_config).await;
    let installed = Installed {
        version: Version::installed(children).await,
        refusal: refused.map_err(RunError::Config)?,
    };
    if let Some(why) = &installed.refusal {
        tracing::error!(why, "the server rejects spec.config and starts without it");
        options.server_config = indispensable_settings(options);
    }

    let folder = options.run_dir.join("trial");
    let library = provider::path(&options.run_dir);
    let trial = Box::pin(trial::run(children, &folder, &library));
    provider::install(children, options, installed.version.as_ref().ok().copied(), trial).await;

    // Without a binary log, a replica does not pass `CREATE TABLE … SELECT` on to the other members.
    if streams::are_on(options) || import::is_requested(options) {
        options.restore_point_interval.get_or_insert(streams::POINT_INTERVAL);
    }
    if let Some(setting) = logs::conflict(&options.server_config)
        && options.restore_point_interval.take().is_some()
    {
        tracing::warn!(setting, "with this setting in spec.config, backups cannot be restored to a time");
    }
    if !installed.version.as_ref().is_ok_and(|version| version.quotes_names()) {
        tracing::warn!(
            "update MariaDB: this version does not close connections when the member leaves the cluster"
        );
        options.program = None;
    }
    Ok(installed)
}

/// What is kept of rejected settings. A cluster that is created without its table names could not get them later.
fn indispensable_settings(options: &Options) -> String {
    let replication = if streams::are_on(options) { Privileges::REPLICATION_CONFIG } else { "" };
    TableNames::configured(&options.server_config).overriding("") + replication
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::Published;

    #[test]
    fn rejected_settings_keep_their_table_names() {
        let server_config = "lower_case_table_names = 1\nmax_conections = 50".into();
        let options = Options { server_config, ..Published::example_options() };
        assert_eq!(indispensable_settings(&options).trim(), "lower_case_table_names = 1");
    }
}
