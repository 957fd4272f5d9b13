//! Examines the data on the volume before a server is started with it: how far it has come, and whether it is usable.

pub mod saved;

use std::io;
use std::path::Path;

use quartet_client::galera::{Position, Sst};

pub use crate::server::recovered;

use crate::server::installed::VersionError;
use crate::server::{Recovery, RecoveryError};
use crate::volume::{Joining, Restored, TRANSFER_MARKER, Volume, VolumeError, exists};
use recovered::NoHistory;
use saved::Saved;

/// Result of an examination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    Empty,
    /// Usable data. `doubt`: a claim of `grastate.dat` that was ignored. `torn`: a DDL statement was interrupted.
    Data {
        position: Position,
        doubt: Option<String>,
        torn: bool,
    },
    /// The data cannot be used. `position`: it is complete but may be inconsistent, so only a manual recovery
    /// (`bootstrapFrom`) can use it. `gone`: the only copy of some data may be lost.
    Unusable {
        why: String,
        position: Option<Position>,
        gone: bool,
    },
}

#[derive(Debug, thiserror::Error)]
pub enum ExamineError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    #[error(transparent)]
    Version(#[from] VersionError),
    #[error("the examination was interrupted")]
    Ended,
}

/// What is known without starting a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
struct Signs {
    founding: bool,
    joining: Option<Joining>,
    /// The position before a server was started to bootstrap a Primary component.
    bootstrapping: Option<Position>,
    /// The marker directory that every SST removes first still exists.
    witness: bool,
    /// The host has not restarted since the server was started to join.
    same_boot: bool,
    transfer_marker: bool,
    /// mariabackup's script creates this directory before it deletes the old data, and removes it at the end.
    transfer_folder: bool,
    system_tablespace: bool,
    saved: Option<Saved>,
    expelled: bool,
}

/// What to do with the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Assessment {
    /// Read the position from the storage engine.
    Recover,
    /// The same, but a DDL statement was interrupted. The position is valid, the statement's effects are unknown.
    Torn,
    /// The same, but the data is inconsistent and must not be used automatically.
    Inconsistent,
    Unusable(&'static str),
}

const INTERRUPTED: &str = "a data transfer was interrupted, and the incomplete data is not usable";
const INCONSISTENT: &str = "Galera marked this data as inconsistent, or could not bring it up to date";
const NO_TABLESPACE: &str = "the data directory has files, but no InnoDB data";

fn assess(signs: &Signs) -> Assessment {
    let replaced = match signs.joining {
        Some(Joining { from: None, .. }) => true,
        // Copied data is used only after it was synced, and then this record no longer exists. If the host crashes, it
        // can forget the removal of the marker directory and everything after it. mariabackup's files are moved into
        // place after that. But rsync writes into the existing files, which may have reached the disk earlier.
        Some(Joining { sst, .. }) => {
            signs.transfer_folder || !signs.witness || (sst == Sst::Rsync && !signs.same_boot)
        }
        None => signs.transfer_marker || signs.transfer_folder,
    };
    if replaced {
        return Assessment::Unusable(INTERRUPTED);
    }
    // Without this check, reading the position would create a new database.
    if !signs.system_tablespace && !signs.founding {
        return Assessment::Unusable(NO_TABLESPACE);
    }
    // Galera resets the UUID in grastate.dat while a DDL statement runs, and restores it afterwards. So after a kill in
    // the middle of one, the missing UUID means only that. If the server exited by itself, it means inconsistent data.
    let marked = signs.saved.and_then(|saved| saved.cluster).is_some_and(|cluster| cluster.is_nil());
    match (marked && !signs.founding, signs.expelled) {
        (true, true) => Assessment::Inconsistent,
        (true, false) => Assessment::Torn,
        (false, _) => Assessment::Recover,
    }
}

/// Contradictions between `grastate.dat` and the storage engine, which is right.
fn doubt(saved: Option<Saved>, position: Position) -> Option<String> {
    let saved = saved?;
    let foreign = saved.cluster.filter(|cluster| *cluster != position.cluster);
    if let Some(cluster) = foreign {
        return Some(format!("ignoring grastate.dat: it has the UUID of another cluster, {cluster}"));
    }
    let ahead = saved.seqno.filter(|seqno| u64::try_from(*seqno).is_ok_and(|seqno| seqno > position.seqno));
    ahead.map(|seqno| {
        format!("ignoring grastate.dat: it claims seqno {seqno}, but the data ends at {}", position.seqno)
    })
}

/// The position according to the storage engine.
type Recovered = Result<Result<Position, NoHistory>, RecoveryError>;

/// Examines the volume. This includes a crash recovery of the storage engine, which may take long.
pub async fn examine(volume: &Volume, recovery: &Recovery) -> Result<Found, ExamineError> {
    if volume.is_empty()? {
        // Nothing is left of an earlier attempt to create or join a cluster.
        volume.end_founding()?;
        volume.forget_bootstrap()?;
        volume.end_joining()?;
        return Ok(Found::Empty);
    }
    if let Some(restored) = volume.restored()? {
        return interrupted_restore(volume, restored, recovery).await;
    }
    let signs = signs(volume)?;
    match assess(&signs) {
        Assessment::Recover => evaluate(volume, &signs, recovery.run().await),
        Assessment::Torn => Ok(torn(evaluate(volume, &signs, recovery.run().await)?)),
        Assessment::Inconsistent => Ok(inconsistent(recovery.run().await)),
        Assessment::Unusable(why) => {
            let gone = why == NO_TABLESPACE && signs.joining.is_none();
            Ok(Found::Unusable { why: why.into(), position: None, gone })
        }
    }
}

/// Restored data is kept only if it has its new history. Before that, no client and no other member has seen it.
async fn interrupted_restore(
    volume: &Volume,
    restored: Restored,
    recovery: &Recovery,
) -> Result<Found, ExamineError> {
    if let Restored::As(history) = restored
        && let Ok(position) = recovery.run().await?
        && position.cluster == history
    {
        return evaluate(volume, &Signs::default(), Ok(Ok(position)));
    }
    tracing::info!("the restore was interrupted, starting again");
    volume.note_restored(Restored::Partly)?;
    volume.clear()?;
    volume.forget_bootstrap()?;
    volume.end_founding()?;
    Ok(Found::Empty)
}

/// A transaction had another result here than on other members, or an IST was incomplete. The storage engine knows
/// about neither, so only a manual recovery may use its position.
fn inconsistent(recovered: Recovered) -> Found {
    let position = recovered.ok().and_then(Result::ok);
    Found::Unusable { why: INCONSISTENT.into(), position, gone: false }
}

/// Marks the data as torn. Unlike a transaction, an interrupted DDL statement may be partly executed, whatever the
/// position is, and may have had another result on the other members.
fn torn(found: Found) -> Found {
    match found {
        // The reset UUID in grastate.dat does not mean another cluster.
        Found::Data { position, .. } => Found::Data { position, doubt: None, torn: true },
        found => found,
    }
}

fn evaluate(volume: &Volume, signs: &Signs, recovered: Recovered) -> Result<Found, ExamineError> {
    match recovered {
        Ok(Ok(position)) => {
            volume.end_founding()?;
            volume.forget_bootstrap()?;
            Ok(Found::Data { position, doubt: doubt(signs.saved, position), torn: false })
        }
        // No client has used this data: clients are routed to a new cluster only after this marker is removed. Members
        // that have joined it have all of its data. So nothing is lost, whatever the cause of the failure.
        Ok(Err(NoHistory(_))) | Err(RecoveryError::Failed { .. }) if signs.founding => {
            tracing::info!("creating the cluster was interrupted, starting again");
            volume.clear()?;
            volume.end_founding()?;
            Ok(Found::Empty)
        }
        // A server that bootstraps a Primary component first deletes its position, and writes it again together with
        // the component. It ended between the two, and committed nothing.
        Ok(Err(NoHistory(_))) if let Some(position) = signs.bootstrapping => {
            Ok(Found::Data { position, doubt: None, torn: false })
        }
        Ok(Err(none)) => {
            // A joiner's data was also on other members.
            let gone = signs.joining.is_none();
            Ok(Found::Unusable { why: none.to_string(), position: None, gone })
        }
        Err(error) => Err(error.into()),
    }
}

fn signs(volume: &Volume) -> Result<Signs, VolumeError> {
    let (data, joining) = (volume.data(), volume.joining()?);
    Ok(Signs {
        founding: volume.founding()?,
        joining,
        bootstrapping: volume.bootstrap_position()?,
        witness: joining.map_or(Ok(false), |joining| volume.witnessed(&joining))?,
        same_boot: joining.is_some_and(|joining| joining.is_of_this_boot()),
        transfer_marker: exists(data.join(TRANSFER_MARKER))?,
        transfer_folder: exists(data.join(TRANSFER_FOLDER))?,
        system_tablespace: exists(data.join("ibdata1"))?,
        saved: read_saved(&data.join("grastate.dat"))?,
        expelled: volume.expelled()?,
    })
}

/// Where mariabackup's script stores received files.
pub const TRANSFER_FOLDER: &str = ".sst";

fn read_saved(path: &Path) -> Result<Option<Saved>, VolumeError> {
    match std::fs::read(path) {
        Ok(text) => Ok(Some(saved::read(&String::from_utf8_lossy(&text)))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(VolumeError::Read { path: path.to_owned(), source }),
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn position(seqno: u64) -> Position {
        Position { cluster: Uuid::from_u128(7), seqno }
    }

    fn clean() -> Signs {
        Signs { system_tablespace: true, ..Signs::default() }
    }

    /// The server was started to join with existing data, and has not changed it yet.
    fn joining(sst: Sst, from: Option<Position>) -> Signs {
        let joining = Some(Joining { sst, from, witness: None, boot: None });
        Signs { joining, witness: true, same_boot: true, ..clean() }
    }

    #[test]
    fn a_marker_that_cannot_be_read_does_not_count_as_absent() {
        for name in
            ["manager/founding", "manager/expelled", "mysql/sst_in_progress", "mysql/.sst", "mysql/ibdata1"]
        {
            let root = tempfile::tempdir().unwrap();
            let (volume, path) = (Volume::open(root.path()).unwrap(), root.path().join(name));
            std::os::unix::fs::symlink(&path, &path).unwrap();
            assert!(signs(&volume).is_err(), "{name}");
        }
    }

    #[test]
    fn clean_data_is_recovered() {
        assert_eq!(assess(&clean()), Assessment::Recover);
    }

    #[test]
    fn partially_replaced_data_is_unusable() {
        let old = Some(position(3));
        for signs in [
            Signs { transfer_marker: true, ..clean() },
            Signs { transfer_folder: true, ..clean() },
            joining(Sst::Mariabackup, None),
            joining(Sst::Rsync, None),
            Signs { witness: false, ..joining(Sst::Mariabackup, old) },
            Signs { witness: false, ..joining(Sst::Rsync, old) },
            Signs { transfer_folder: true, ..joining(Sst::Mariabackup, old) },
            // After a power loss, changes by rsync may be on the disk although the marker directory is back.
            Signs { same_boot: false, ..joining(Sst::Rsync, old) },
        ] {
            assert_eq!(assess(&signs), Assessment::Unusable(INTERRUPTED), "{signs:?}");
        }
    }

    #[test]
    fn data_is_kept_if_a_join_was_interrupted_before_it_replaced_anything() {
        // The server's marker exists from the start of its script, even if nothing is transferred.
        for sst in [Sst::Mariabackup, Sst::Rsync] {
            let interrupted = Signs { transfer_marker: true, ..joining(sst, Some(position(3))) };
            assert_eq!(assess(&interrupted), Assessment::Recover);
        }
        let rebooted = Signs { same_boot: false, ..joining(Sst::Mariabackup, Some(position(3))) };
        assert_eq!(assess(&rebooted), Assessment::Recover, "copied files would not be in place");
    }

    /// One change of the data directory by a transfer.
    type Step = fn(&Path) -> io::Result<()>;

    fn witness_of(data: &Path) -> std::path::PathBuf {
        let names = std::fs::read_dir(data).unwrap().map(|entry| entry.unwrap().path());
        let is_witness = |path: &std::path::PathBuf| path.to_string_lossy().contains("~joining-");
        names.into_iter().find(is_witness).unwrap()
    }

    /// The steps of the scripts of MariaDB 10.11.19, with rsync 3.5.
    #[test]
    fn a_join_that_is_interrupted_at_any_step_leaves_complete_data_or_is_detected() {
        let mariabackup: &[Step] = &[
            |data| std::fs::write(data.join(TRANSFER_MARKER), ""),
            |data| std::fs::create_dir(data.join(TRANSFER_FOLDER)),
            |data| std::fs::write(data.join(TRANSFER_FOLDER).join("ibdata1"), "new"),
            |data| std::fs::remove_file(data.join("ibdata1")),
            |data| std::fs::remove_dir(witness_of(data)),
            |data| std::fs::rename(data.join(TRANSFER_FOLDER).join("ibdata1"), data.join("ibdata1")),
            |data| std::fs::remove_dir(data.join(TRANSFER_FOLDER)),
            |data| std::fs::remove_file(data.join(TRANSFER_MARKER)),
        ];
        let rsync: &[Step] = &[
            |data| std::fs::write(data.join(TRANSFER_MARKER), ""),
            |data| std::fs::remove_dir(witness_of(data)),
            |data| std::fs::write(data.join("ibdata1"), "neold"),
            |data| std::fs::write(data.join("ibdata1"), "new"),
            |data| std::fs::remove_file(data.join(TRANSFER_MARKER)),
        ];
        // An IST is applied by the storage engine, whose data is consistent at every moment.
        let ist: &[Step] = &[
            |data| std::fs::write(data.join(TRANSFER_MARKER), ""),
            |data| std::fs::remove_file(data.join(TRANSFER_MARKER)),
            |data| std::fs::write(data.join("ibdata1"), "old and more"),
        ];
        for (sst, steps, replaces) in [
            (Sst::Mariabackup, mariabackup, true),
            (Sst::Rsync, rsync, true),
            (Sst::Mariabackup, ist, false),
            (Sst::Rsync, ist, false),
        ] {
            let root = tempfile::tempdir().unwrap();
            let volume = Volume::open(root.path()).unwrap();
            volume.write_data("ibdata1", "old").unwrap();
            volume.begin_joining(sst, Some(position(3))).unwrap();
            let mut unusable = 0;
            for step in steps {
                step(volume.data()).unwrap();
                let usable = assess(&signs(&volume).unwrap()) == Assessment::Recover;
                let content = std::fs::read_to_string(volume.data().join("ibdata1")).unwrap_or_default();
                assert!(!usable || content.starts_with("old"), "{sst:?}: {content}");
                unusable += usize::from(!usable);
            }
            assert_eq!(unusable > 0, replaces, "{sst:?}");
            // The data is complete, but may not be on the disk yet.
            assert_eq!(assess(&signs(&volume).unwrap()) == Assessment::Recover, !replaces, "{sst:?}");
            volume.end_joining().unwrap();
            assert_eq!(assess(&signs(&volume).unwrap()), Assessment::Recover);
        }
    }

    /// A script that is killed together with its server does not remove its marker.
    #[test]
    fn data_is_kept_after_an_interrupted_join_and_a_bootstrap() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        volume.write_data("ibdata1", "old").unwrap();
        volume.begin_joining(Sst::Mariabackup, Some(position(3))).unwrap();
        volume.write_data(TRANSFER_MARKER, "").unwrap();
        assert_eq!(assess(&signs(&volume).unwrap()), Assessment::Recover);
        volume.end_joining().unwrap();
        assert_eq!(assess(&signs(&volume).unwrap()), Assessment::Recover);
    }

    #[test]
    fn inconsistent_data_is_unusable_and_claims_of_grastate_are_ignored() {
        let saved = |cluster: u128, seqno| {
            Some(Saved { cluster: Some(Uuid::from_u128(cluster)), seqno: Some(seqno) })
        };
        let marked = Signs { saved: saved(0, -1), expelled: true, ..clean() };
        assert_eq!(assess(&marked), Assessment::Inconsistent);
        assert_eq!(assess(&Signs { expelled: false, ..marked }), Assessment::Torn);
        assert_eq!(
            assess(&Signs { expelled: true, ..clean() }),
            Assessment::Recover,
            "the data was consistent when the server exited"
        );
        assert_eq!(
            assess(&Signs { system_tablespace: false, ..marked }),
            Assessment::Unusable(NO_TABLESPACE)
        );
        // An incomplete transfer cannot be used for a manual recovery either.
        let torn = Signs { witness: false, saved: saved(0, -1), ..joining(Sst::Rsync, Some(position(3))) };
        assert_eq!(assess(&torn), Assessment::Unusable(INTERRUPTED));
        assert_eq!(assess(&Signs { saved: saved(8, 99), ..clean() }), Assessment::Recover);
        assert!(doubt(saved(8, -1), position(5)).unwrap().contains("another cluster"));
        assert!(doubt(saved(7, 9), position(5)).unwrap().contains("claims seqno 9"));
        for matching in [None, saved(7, 5), saved(7, -1)] {
            assert_eq!(doubt(matching, position(5)), None);
        }
    }

    #[test]
    fn inconsistent_data_is_reported_with_its_position_if_it_can_be_read() {
        let reported = |recovered| match inconsistent(recovered) {
            Found::Unusable { why, position, gone: false } if why == INCONSISTENT => position,
            other => panic!("{other:?}"),
        };
        assert_eq!(reported(Ok(Ok(position(5)))), Some(position(5)));
        assert_eq!(reported(Ok(Err(NoHistory("none".into())))), None);
        let failed = RecoveryError::Failed { how: String::new(), errors: String::new(), corrupt: true };
        assert_eq!(reported(Err(failed)), None);
    }

    #[test]
    fn a_server_that_crashed_while_bootstrapping_keeps_its_position() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        volume.record_bootstrap(position(5)).unwrap();
        let bootstrapping = signs(&volume).unwrap();
        let found = |position| Found::Data { position, doubt: None, torn: false };
        let no_position = || Ok(Err(NoHistory("none".into())));
        assert_eq!(evaluate(&volume, &bootstrapping, no_position()).unwrap(), found(position(5)));
        assert_eq!(
            evaluate(&volume, &signs(&volume).unwrap(), no_position()).unwrap(),
            found(position(5)),
            "the second time, too"
        );
        // From then on the storage engine has the position.
        assert_eq!(evaluate(&volume, &bootstrapping, Ok(Ok(position(9)))).unwrap(), found(position(9)));
        let later = evaluate(&volume, &signs(&volume).unwrap(), no_position()).unwrap();
        assert!(matches!(later, Found::Unusable { position: None, gone: true, .. }), "{later:?}");
    }

    #[test]
    fn only_the_creation_of_a_cluster_starts_again_if_its_data_cannot_be_recovered() {
        let failed =
            || Err(RecoveryError::Failed { how: String::new(), errors: String::new(), corrupt: true });
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        volume.begin_founding().unwrap();
        volume.write_data("ibdata1", "half").unwrap();
        let incarnation = volume.identity().unwrap().incarnation;
        let founding = Signs { founding: true, ..clean() };
        let cannot_run = Err(RecoveryError::Run(io::Error::other("no such program")));
        assert!(evaluate(&volume, &founding, cannot_run).is_err());
        assert!(evaluate(&volume, &clean(), failed()).is_err());
        assert!(!volume.is_empty().unwrap() && volume.is_founding(), "nothing was removed");
        assert_eq!(evaluate(&volume, &founding, failed()).unwrap(), Found::Empty);
        assert!(volume.is_empty().unwrap() && !volume.is_founding());
        assert_eq!(volume.identity().unwrap().incarnation, incarnation);
    }

    #[test]
    fn files_without_innodb_data_are_unusable_except_while_creating_a_cluster() {
        assert_eq!(assess(&Signs::default()), Assessment::Unusable(NO_TABLESPACE));
        assert_eq!(assess(&Signs { founding: true, ..Signs::default() }), Assessment::Recover);
    }
}
