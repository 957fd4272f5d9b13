//! Steps that run in the background, such as an examination or a start.

use std::sync::Arc;

use quartet_client::galera::{Position, ROTATED_PORTS};
use quartet_findings::Findings;
use quartet_security::Mode;
use tokio::sync::oneshot;
use uuid::Uuid;

use super::Mark;
use super::running_server::RunningServer;
use super::status_poller::StatusPoller;
use crate::backup::archive::logs::{self, Stem};
use crate::decide::{Join, Start};
use crate::examine::{self, ExamineError, Found, TRANSFER_FOLDER, saved};
use crate::inputs::Inputs;
use crate::options::Options;
use crate::peers::requests::{Failure, PeerClient};
use crate::server::config::{Config, cluster_address};
use crate::server::sizes::{GCACHE, Sizes};
use crate::server::sql::Sql;
use crate::server::table_names::TableNames;
use crate::server::{
    self, CONFIG, Children, Ended, InstallError, Recovery, Server, SpawnError, scripts, slow_log,
    transfer_port,
};
use crate::unreplicated::{events, gap, majority, table_names};
use crate::volume::{Identity, Volume, VolumeError};
use crate::{backup, import, streams, tls};

#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Install(#[from] InstallError),
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    #[error("cannot ask the other members for lower_case_table_names")]
    TableNames(#[source] Failure),
    #[error("the start was interrupted")]
    Interrupted,
}

/// What a start needs from the other members.
pub(super) struct Group {
    pub(super) history: Option<Uuid>,
    pub(super) client: Option<PeerClient>,
}

fn config<'a>(
    volume: &'a Volume,
    options: &'a Options,
    inputs: &'a Inputs,
    node_name: &'a str,
    group_name: &'a str,
    tls: Mode,
    transfer_port: u16,
) -> Config<'a> {
    Config {
        data: volume.data(),
        run: &options.run_dir,
        program: options.program.as_deref(),
        address: options.address,
        cluster_name: group_name,
        node_name,
        sst: inputs.settings.sst,
        transfer_port,
        gcache_bytes: options.gcache_bytes,
        buffer_pool_bytes: options.buffer_pool_bytes,
        snapshot_isolation: options.snapshot_isolation,
        tls,
        more: &options.server_config,
    }
}

/// Servers keep the group name that they were started with. The settings contain another one if the resource was
/// deleted without its children and created again. A member that joins running servers must use their name.
fn group_name<'a>(start: &'a Start, inputs: &'a Inputs) -> &'a str {
    match start {
        Start::Join(Join { group: Some(group), .. }) => group,
        _ => &inputs.settings.cluster_name,
    }
}

fn write_config(
    volume: &Volume,
    options: &Options,
    inputs: &Inputs,
    group_name: &str,
    logs: Option<Stem>,
    transfer_port: u16,
    names: TableNames,
) -> Result<(), VolumeError> {
    let name = server::server_name(&inputs.settings.name, options.ordinal);
    let run = &options.run_dir;
    let security = std::fs::create_dir_all(run).and_then(|()| tls::write(run, &options.security));
    let security = security.map_err(|source| VolumeError::Write { path: run.join(tls::MEMBER), source })?;

    volume.clear_temporary()?;
    let sizes = Sizes::of(options, volume)
        .map_err(|source| VolumeError::Read { path: volume.data().to_owned(), source })?;
    let defaults = format!("tmpdir = {}\n{}", volume.temporary().display(), sizes.config());
    let overrides = names.overriding(&options.server_config) + &logs.map_or_default(Stem::config);
    let more = defaults + &slow_log::config(run) + &options.server_config + &overrides;
    let config = Config {
        more: &more,
        gcache_bytes: sizes.gcache_bytes,
        ..config(volume, options, inputs, &name, group_name, security.mode, transfer_port)
    };
    let (path, files) = (options.run_dir.join(CONFIG), config.files());
    std::fs::create_dir_all(&files).map_err(|source| VolumeError::Write { path: files, source })?;
    std::fs::write(&path, config.render()).map_err(|source| VolumeError::Write { path, source })?;
    scripts::write(run).map_err(|source| VolumeError::Write { path: scripts::path(run), source })
}

/// Uses the configuration that was written last.
pub(super) fn recovery(children: Children, options: &Options) -> Recovery {
    Recovery { children, config: options.run_dir.join(CONFIG), run: options.run_dir.clone() }
}

pub(super) async fn examine(
    volume: &Arc<Volume>,
    children: Children,
    options: &Options,
    inputs: &Inputs,
    mark: Mark,
) -> Result<(Identity, Found), ExamineError> {
    end_orphans(&children).await?;
    save_mark(volume, mark)?;
    let stem = logs::existing(volume.data()).map_err(unwritten(volume))?;
    // A recovery opens no port.
    let port = *ROTATED_PORTS.start();
    write_config(volume, options, inputs, &inputs.settings.cluster_name, stem, port, volume.table_names()?)?;
    let found = examine::examine(volume, &recovery(children, options)).await?;
    save_history(volume, &found)?;
    Ok((volume.identity()?, found))
}

/// A transfer script that is left over could still change the data.
async fn end_orphans(children: &Children) -> Result<(), VolumeError> {
    children.try_end_orphans().await.map_err(|source| VolumeError::Read { path: "/proc".into(), source })
}

/// Writes the meaning of Galera's mark to the volume, because only this manager knows it.
fn save_mark(volume: &Volume, mark: Mark) -> Result<(), VolumeError> {
    match (mark, volume.history()?) {
        (Mark::Inconsistent, _) => volume.note_expelled(),
        (Mark::Ignored, Some(history)) => volume.write_data(SAVED, &saved::write(history, false)),
        // Data without a history is unusable, with or without a mark.
        (Mark::Ignored, None) | (Mark::InterruptedDdl, _) => Ok(()),
    }
}

fn save_history(volume: &Volume, found: &Found) -> Result<(), VolumeError> {
    match found {
        Found::Empty => volume.forget_history(),
        Found::Data { position, .. } | Found::Unusable { position: Some(position), .. } => {
            volume.note_history(position.cluster)
        }
        Found::Unusable { position: None, .. } => Ok(()),
    }
}

pub(super) async fn start(
    volume: &Arc<Volume>,
    children: &Children,
    options: &Options,
    inputs: &Inputs,
    start: Start,
    group: Group,
    more_arguments: Vec<String>,
) -> Result<(Box<RunningServer>, oneshot::Receiver<Ended>), StepError> {
    end_orphans(children).await?;
    let group_name = group_name(&start, inputs);
    let stem = streams::stem(options);
    let port = transfer_port::take(&options.run_dir)
        .map_err(|source| VolumeError::Write { path: options.run_dir.join(transfer_port::FILE), source })?;
    let names = choose_table_names(volume, options, &start, group.client.as_ref()).await?;
    write_config(volume, options, inputs, group_name, stem, port, names)?;
    let effective = match &start {
        Start::Found => found(volume, children, options, inputs, names).await?,
        other => other.clone(),
    };
    let (prepared, wanted, sst) = (Arc::clone(volume), effective.clone(), inputs.settings.sst);
    // This syncs several files, so it must not block the async runtime.
    let preparing = move || {
        let has_logs =
            stem.is_some() && logs::existing(prepared.data()).map_err(unwritten(&prepared))? == stem;
        let continued = match &wanted {
            Start::Bootstrap(from) | Start::Join(Join { from: Some(from), .. }) if has_logs => {
                Some(from.seqno)
            }
            _ => None,
        };
        let span = logs::before_start(prepared.data(), continued).map_err(unwritten(&prepared))?;
        prepare(&prepared, &wanted, sst)?;
        prepared.remove_data(majority::UNCONFIRMED)?;
        logs::keep(prepared.data(), span).map_err(unwritten(&prepared))?;
        // It describes the records that have just been replaced.
        prepared.forget_expelled()
    };
    tokio::task::spawn_blocking(preparing).await.map_err(|_| StepError::Interrupted)??;
    let mut arguments = [arguments(&effective), more_arguments].concat();
    arguments.extend(import::arguments(options));
    if server::id::is_needed(&options.server_config) {
        let history = match effective {
            Start::Bootstrap(position) => Some(position.cluster),
            Start::NewHistory { history, .. } => Some(history),
            Start::Join(_) | Start::Found => group.history,
        };
        arguments.extend(history.map(server::id::argument));
    }
    arguments.extend(server::provider::arguments(options));
    if events::is_scheduler_configured(&options.server_config) {
        // It is turned on when no other member runs this member's events.
        arguments.push("--event-scheduler=OFF".into());
    }
    let (server, ended) = Server::spawn(children, &options.run_dir, &arguments)?;
    let sql = Sql::new(&options.run_dir.join(server::config::SOCKET));
    let poller = StatusPoller::start(&sql, &server);
    Ok((Box::new(RunningServer::new(server, sql, &start, Some(group_name.to_owned()), poller)), ended))
}

/// The value of the data with which the server will run.
async fn choose_table_names(
    volume: &Volume,
    options: &Options,
    start: &Start,
    client: Option<&PeerClient>,
) -> Result<TableNames, StepError> {
    match (start, client) {
        (Start::Join(Join { from: None, .. }), Some(client)) => {
            table_names::of_cluster(client).await.map_err(StepError::TableNames)
        }
        (Start::Found | Start::Join(Join { from: None, .. }), _) => {
            Ok(TableNames::configured(&options.server_config))
        }
        _ => Ok(volume.table_names()?),
    }
}

/// Fills the empty volume on which the cluster is created. Returns how to start its server.
async fn found(
    volume: &Arc<Volume>,
    children: &Children,
    options: &Options,
    inputs: &Inputs,
    names: TableNames,
) -> Result<Start, StepError> {
    if options.backups.restore().is_some() {
        let mut settings = inputs.settings.clone();
        names.convert_settings(&mut settings);
        return Ok(Start::Bootstrap(backup::restore(volume, children, options, &settings).await));
    }
    volume.begin_founding()?;
    server::install(children, volume.data(), &options.run_dir).await?;
    names.record(volume.data()).map_err(unwritten(volume))?;

    // Galera would choose the history only after the start.
    if server::id::is_needed(&options.server_config) {
        return Ok(Start::Bootstrap(Position { cluster: Uuid::new_v4(), seqno: 1 }));
    }
    Ok(Start::Found)
}

/// The comma at the end allows any other member as donor if none of these is available.
pub(super) fn donor_names(inputs: &Inputs, donors: &[u16]) -> String {
    let name = |ordinal: &u16| server::server_name(&inputs.settings.name, *ordinal);
    let names: Vec<String> = donors.iter().map(name).collect();
    format!("{},", names.join(","))
}

/// Replaces Galera's records in the data directory: Galera may only use what the manager knows to be true.
fn prepare(volume: &Volume, start: &Start, sst: quartet_client::galera::Sst) -> Result<(), VolumeError> {
    // A saved view must never form a Primary component, and an evicted server needs a new node ID.
    volume.remove_data("gvwstate.dat")?;
    match start {
        Start::Found => volume.end_joining(),
        Start::Bootstrap(position) => {
            volume.end_joining()?;
            volume.record_bootstrap(*position)?;
            volume.write_data(SAVED, &saved::write(position.cluster, true))
        }
        Start::NewHistory { history, from } => {
            volume.end_joining()?;
            volume.record_bootstrap(*from)?;
            // The cached transactions belong to the old history, and must not be sent under the new one's UUID.
            volume.remove_data(GCACHE)?;
            volume.write_data(SAVED, &saved::write(*history, true))
        }
        Start::Join(Join { from, .. }) => {
            // This must be first: from now on, the data can be replaced at any moment.
            volume.begin_joining(sst, *from)?;
            volume.forget_bootstrap()?;
            let Some(position) = from else {
                volume.forget_history()?;
                return volume.remove_data(SAVED);
            };
            volume.write_data(SAVED, &saved::write(position.cluster, false))
        }
    }
}

const SAVED: &str = "grastate.dat";

fn arguments(start: &Start) -> Vec<String> {
    let from = |position: &Option<Position>| {
        let position =
            position.map_or_else(|| format!("{}:-1", Uuid::nil()), |position| position.to_string());
        format!("--wsrep-start-position={position}")
    };
    let new_cluster = |position: Position| {
        vec!["--wsrep-cluster-address=gcomm://".into(), "--wsrep-new-cluster".into(), from(&Some(position))]
    };
    match start {
        Start::Found => vec!["--wsrep-cluster-address=gcomm://".into(), "--wsrep-new-cluster".into()],
        Start::Bootstrap(position) => new_cluster(*position),
        // The storage engine saves the new history's UUID with its first view.
        Start::NewHistory { history, from } => new_cluster(Position { cluster: *history, ..*from }),
        Start::Join(join) => {
            vec![format!("--wsrep-cluster-address={}", cluster_address(&join.addresses)), from(&join.from)]
        }
    }
}

/// Removes the markers after the server has its data, and records the data's history.
pub(super) fn remove_markers(
    volume: &Volume,
    history: Option<Uuid>,
    findings: &Findings,
) -> Result<Identity, VolumeError> {
    if let Some(history) = history {
        volume.note_history(history)?;
    }
    let is_kept = volume.joining()?.map_or(Ok(true), |joining| volume.witnessed(&joining))?;
    if !is_kept {
        volume.note_copy()?;
        gap::forget(volume)?;
        findings.data_replaced();
    }
    logs::after_start(volume.data(), !is_kept).map_err(unwritten(volume))?;
    volume.end_joining()?;
    volume.end_founding()?;
    volume.identity()
}

fn unwritten(volume: &Volume) -> impl Fn(std::io::Error) -> VolumeError {
    |source| VolumeError::Write { path: volume.data().to_owned(), source }
}

/// Received bytes of a transfer. mariabackup uses its own folder, rsync writes files to their final place.
pub(super) fn transferred(volume: &Volume) -> u64 {
    let folder = volume.data().join(TRANSFER_FOLDER);
    let folder = if folder.exists() { folder } else { volume.data().to_owned() };
    quartet_supervise::state::folder_bytes(&folder)
}

#[cfg(test)]
mod tests {
    use quartet_client::galera::Sst;

    use super::*;

    fn position() -> Position {
        "6b1d3e2a-7c55-11f0-8de9-0242ac120002:7".parse().unwrap()
    }

    fn join(from: Option<Position>) -> Start {
        let addresses = vec!["10.0.0.7".parse().unwrap()];
        Start::Join(Join { addresses, donors: vec![2, 0], from, group: None })
    }

    #[test]
    fn the_mark_of_a_server_that_received_no_data_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        let marked = saved::write(Uuid::nil(), false);
        volume.write_data(SAVED, &marked).unwrap();
        let after = |mark| {
            save_mark(&volume, mark).unwrap();
            std::fs::read_to_string(volume.data().join(SAVED)).unwrap()
        };
        assert_eq!(after(Mark::Ignored), marked, "the data had no history");
        volume.note_history(position().cluster).unwrap();
        assert_eq!(after(Mark::InterruptedDdl), marked);
        assert_eq!(after(Mark::Inconsistent), marked);
        assert_eq!(after(Mark::Ignored), saved::write(position().cluster, false));
    }

    #[test]
    fn a_joining_member_uses_the_name_of_the_group_and_others_that_of_the_settings() {
        let inputs = crate::manager::Published::example_inputs();
        let Start::Join(joined) = join(Some(position())) else { panic!() };
        let theirs = Start::Join(Join { group: Some("shop-0".into()), ..joined });
        assert_eq!(group_name(&theirs, &inputs), "shop-0");
        for start in [join(None), Start::Found, Start::Bootstrap(position())] {
            assert_eq!(group_name(&start, &inputs), "shop-1");
        }
    }

    #[test]
    fn joining_servers_get_a_position_and_only_bootstrapping_ones_the_option_new_cluster() {
        let joined = arguments(&join(Some(position()))).join(" ");
        assert!(joined.contains("--wsrep-start-position=6b1d3e2a-7c55-11f0-8de9-0242ac120002:7"));
        assert!(joined.contains("gcomm://10.0.0.7:4567") && !joined.contains("new-cluster"));
        let everything = arguments(&join(None)).join(" ");
        assert!(everything.contains("--wsrep-start-position=00000000-0000-0000-0000-000000000000:-1"));
        let bootstrapped = arguments(&Start::Bootstrap(position())).join(" ");
        assert!(bootstrapped.contains("--wsrep-new-cluster") && bootstrapped.contains(":7"));
        let new_history =
            arguments(&Start::NewHistory { history: Uuid::from_u128(5), from: position() }).join(" ");
        assert!(new_history.contains("--wsrep-new-cluster"));
        assert!(new_history.contains("--wsrep-start-position=00000000-0000-0000-0000-000000000005:7"));
    }

    #[test]
    fn a_new_history_keeps_only_the_data_of_the_old_one() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        let history = Uuid::from_u128(5);
        for file in ["ibdata1", "galera.cache", "gvwstate.dat"] {
            volume.write_data(file, "of the old one").unwrap();
        }
        prepare(&volume, &Start::Bootstrap(position()), Sst::Mariabackup).unwrap();
        assert!(
            volume.data().join("galera.cache").exists(),
            "the cache is kept for members that need missing transactions"
        );
        prepare(&volume, &Start::NewHistory { history, from: position() }, Sst::Mariabackup).unwrap();
        let saved = std::fs::read_to_string(volume.data().join(SAVED)).unwrap();
        assert_eq!(saved, saved::write(history, true));
        assert!(!volume.data().join("galera.cache").exists() && !volume.data().join("gvwstate.dat").exists());
        assert!(volume.data().join("ibdata1").exists() && volume.joining().unwrap().is_none());
    }

    #[test]
    fn galeras_records_are_replaced_before_the_start() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        let read = |name: &str| std::fs::read_to_string(volume.data().join(name));
        volume.write_data(SAVED, "uuid: x\nseqno: 999").unwrap();
        volume.write_data("gvwstate.dat", "view").unwrap();
        prepare(&volume, &join(Some(position())), Sst::Mariabackup).unwrap();
        assert_eq!(read(SAVED).unwrap(), saved::write(position().cluster, false));
        assert!(read("gvwstate.dat").is_err());
        assert_eq!(volume.joining().unwrap().unwrap().from, Some(position()));
        prepare(&volume, &join(None), Sst::Mariabackup).unwrap();
        assert!(read(SAVED).is_err(), "a full copy is needed");
        prepare(&volume, &Start::Bootstrap(position()), Sst::Mariabackup).unwrap();
        assert_eq!(read(SAVED).unwrap(), saved::write(position().cluster, true));
        assert_eq!(volume.joining().unwrap(), None);
        remove_markers(&volume, None, &Findings::default()).unwrap();
        assert!(!volume.is_founding());
    }

    #[test]
    fn the_history_is_recorded_until_the_data_is_replaced() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        let known = || volume.history().unwrap();
        let (ours, other) = (position().cluster, Uuid::from_u128(5));
        save_history(&volume, &Found::Data { position: position(), doubt: None, torn: false }).unwrap();
        prepare(&volume, &join(Some(position())), Sst::Mariabackup).unwrap();
        save_history(&volume, &Found::Unusable { why: "torn".into(), position: None, gone: false }).unwrap();
        assert_eq!(known(), Some(ours));
        prepare(&volume, &join(None), Sst::Mariabackup).unwrap();
        assert_eq!(known(), None, "the data will be replaced");
        remove_markers(&volume, Some(other), &Findings::default()).unwrap();
        remove_markers(&volume, None, &Findings::default()).unwrap();
        assert_eq!(known(), Some(other));
        save_history(
            &volume,
            &Found::Unusable { why: "given up".into(), position: Some(position()), gone: false },
        )
        .unwrap();
        assert_eq!(known(), Some(ours));
        save_history(&volume, &Found::Empty).unwrap();
        assert_eq!(known(), None);
    }

    #[test]
    fn received_bytes_are_measured_in_the_folder_of_the_transfer() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        volume.write_data("ibdata1", "12345").unwrap();
        assert_eq!(transferred(&volume), 5);
        let folder = volume.data().join(TRANSFER_FOLDER);
        std::fs::create_dir_all(folder.join("shop")).unwrap();
        std::fs::write(folder.join("shop/a.ibd"), "123").unwrap();
        assert_eq!(transferred(&volume), 3);
    }
}
