//! A restored cluster starts with all names and no copies. Rebalancing queues the copies as for new members, and the
//! repair fetches the first of each block from the bucket. The cluster serves clients when the queue is empty.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use quartet_backup::{Backups, Error, Restore, RunningTask};
use quartet_client::backup::{RESTORE_FILE, parse_name};
use quartet_client::journal::LongTask;
use quartet_serve::Refusal;
use uuid::Uuid;

use super::pool::Pool;
use crate::naming::File;
use crate::storage::Storage;

#[derive(Default)]
pub(crate) struct Fetcher {
    /// The pool of the backup, with the settings that it was opened with.
    pool: Mutex<Option<(Restore, Pool)>>,
    /// The file whose error the operator shows.
    failed: Mutex<Option<Uuid>>,
    /// Set while the cluster is being restored.
    task: Mutex<Option<RunningTask>>,
}

impl Fetcher {
    pub(crate) async fn fetch(&self, storage: &Storage, file: &File) -> Result<(), String> {
        let backups = storage.settings.member.backups.clone().unwrap_or_default();
        let fetched = async { self.counted(self.pool(&backups)?).fetch(storage, file).await }.await;
        let fetched = fetched.map_err(|error| error.to_string());
        let mut failed = self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(why) = &fetched {
            *failed = Some(file.key);
            backups.set_restore_error(Some(format!(
                "cannot restore {:?} ({}): {why}",
                file.title(),
                file.key
            )));
        } else if failed.take_if(|key| *key == file.key).is_some() {
            backups.set_restore_error(None);
        }
        fetched
    }

    fn counted(&self, pool: Pool) -> Pool {
        match &*self.task() {
            Some(task) => pool.counting(task),
            None => pool,
        }
    }

    fn task(&self) -> MutexGuard<'_, Option<RunningTask>> {
        self.task.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn pool(&self, backups: &Backups) -> Result<Pool, Error> {
        let missing = || Error::new(format!("this member has no {RESTORE_FILE} with the chosen backup"));
        let restore = backups.restore().ok_or_else(missing)?;
        let mut known = self.pool.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, pool)) = known.as_ref().filter(|(opened, _)| *opened == restore) {
            return Ok(pool.clone());
        }
        let (cluster, _) =
            restore.chosen.as_ref().and_then(|it| parse_name(&it.backup)).ok_or_else(missing)?;
        let pool = Pool::new(&backups.open_restore(&restore.s3)?.child(cluster));
        *known = Some((restore, pool.clone()));
        Ok(pool)
    }
}

/// Tells the operator that a restore runs, and that it has ended.
pub(crate) async fn report_restore(storage: &Storage) {
    let Some(backups) = &storage.settings.member.backups else { return };
    storage.view.restoring(true).await;
    *storage.backup.restore.task() = Some(backups.journal().begin(LongTask::Restore, None));

    storage.view.restoring(false).await;
    *storage.backup.restore.task() = None;
    tracing::info!("the restore is complete");
    // The file that failed may have been deleted, or copied from another member.
    backups.set_restore_error(None);
}

/// Whether this member waits for another one to download the block, and then copies it from there.
pub(crate) fn is_left_to_another(storage: &Storage, file: &File) -> bool {
    let (layout, own) = (storage.view.layout(), storage.view.node);
    let can_download = |node: &u16| *node == own || !storage.peers.health.is_down(*node);
    layout.restoring
        && file.held.count() == 0
        && layout.rank(file.key, file.owners).into_iter().find(can_download).is_some_and(|node| node != own)
}

/// Copies are placed only then. Otherwise the first member would get them all.
pub(crate) fn has_all_members(storage: &Storage) -> bool {
    let listed = storage.settings.member.peers.as_ref().map(std::collections::BTreeMap::len);
    let wanted = storage.view.layout().members.map(|members| members as usize).or(listed);
    wanted.is_some_and(|wanted| storage.view.nodes().len() >= wanted)
}

/// Deletions are allowed: they let a restore finish without the files that the bucket has lost.
pub(crate) fn refusal(storage: &Storage, method: &Method) -> Result<(), Refusal> {
    // The state that says so may not have arrived yet.
    let awaits_state = storage.view.nodes().is_empty()
        && storage.settings.member.backups.as_ref().is_some_and(|it| it.restore().is_some());
    if (awaits_state || storage.view.layout().restoring) && method != Method::DELETE {
        return Err(Refusal::unavailable("restoring", "the cluster is being restored from a backup"));
    }
    Ok(())
}

/// Refuses requests to the routes of files during a restore. The others show how far the restore is.
pub(crate) async fn refuse_while_restoring(
    State(storage): State<Arc<Storage>>,
    request: Request,
    next: Next,
) -> Result<Response, Refusal> {
    if ["/files", "/blocks", "/lost-files"].iter().any(|route| request.uri().path().starts_with(route)) {
        refusal(&storage, request.method())?;
    }
    Ok(next.run(request).await)
}
