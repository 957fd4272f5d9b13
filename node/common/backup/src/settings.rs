//! A member's files of settings for backups, and its restore.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use quartet_client::additions::Additions;
use quartet_client::backup::options::{self, ExtendedTarget, OptionsFile, RequestStyle};
use quartet_client::backup::standby::{self, Promotion, Standby};
use quartet_client::backup::{BACKUP_FILE, RESTORE_FILE};
use quartet_supervise::files::{self, FileError};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::connection::{Followed, Waits, is_same_place};
use crate::environment::Environment;
use crate::retention::Retention;
use crate::{
    Bucket, Budget, Chosen, Error, Folder, Journal, Reader, Restore, Source, Target, agent, catalog,
};

const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_mins(1);

/// Cheap to clone. The default has no settings.
#[derive(Clone)]
pub struct Backups {
    files: watch::Receiver<Files>,
    restore_error: Arc<Mutex<Option<String>>>,
    /// Why a request is being repeated.
    retry: Arc<Mutex<Weak<String>>>,
    pub(crate) waits: Waits,
    journal: Journal,
    budget: Budget,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Files {
    backup: Option<ExtendedTarget>,
    restore: Option<Restore>,
    restore_style: RequestStyle,
    additions: Additions,
    standby: Option<Standby>,
    promotion: Promotion,
}

impl Backups {
    /// Reads the files in this folder now, and then every second. All may be missing.
    pub fn follow(folder: &Path) -> Result<Self, FileError> {
        let folder = folder.to_owned();
        let files = files::follow(move || Files::read(&folder))?;
        Ok(Self { files, ..Self::default() })
    }

    /// All folders that the result and its clones open share this budget, instead of the default one.
    #[must_use]
    pub fn with_budget(self, budget: Budget) -> Self {
        Self { budget, ..self }
    }

    pub fn target(&self) -> Option<Target> {
        self.files.borrow().backup.as_ref().map(|backup| backup.target.clone())
    }

    /// Whether a backup that starts now is to be compressed.
    pub fn compresses(&self) -> bool {
        self.files.borrow().backup.as_ref().is_some_and(|backup| backup.options.zstd)
    }

    /// The time between full backups. None if all are full.
    pub fn full_every(&self) -> Option<Duration> {
        self.files.borrow().additions.full_every_seconds.map(Duration::from_secs)
    }

    /// While there is one, the member must not create an empty cluster.
    pub fn restore(&self) -> Option<Restore> {
        self.files.borrow().restore.clone()
    }

    /// Like [`Self::restore`], which a standby lacks if the bucket's Secret is lost.
    pub fn standby(&self) -> Option<Standby> {
        self.files.borrow().standby.clone()
    }

    /// None unless the operator has recorded the promotion of a standby.
    pub fn promotion(&self) -> Option<Promotion> {
        let files = self.files.borrow();
        files.standby.as_ref()?.promote.then(|| files.promotion.clone())
    }

    /// The prefix of [`Self::target`]. While the settings name this place, each request is repeated for 5 minutes, with
    /// their current key.
    pub fn open(&self, s3: &Bucket) -> Result<Folder, Error> {
        let style = self.target_style(s3)?;
        self.connect(s3, style, Some((self.clone(), Self::target_bucket)))
    }

    /// Like [`Self::open`], but a request is repeated for only 15 s, and later settings have no effect.
    pub fn open_briefly(&self, s3: &Bucket) -> Result<Folder, Error> {
        self.connect(s3, self.target_style(s3)?, None)
    }

    /// Like [`Self::open`], for [`Self::restore`].
    pub fn open_restore(&self, s3: &Bucket) -> Result<Folder, Error> {
        let style = self.files.borrow().restore_style.clone();
        self.connect(s3, style, Some((self.clone(), Self::restore_bucket)))
    }

    /// Waits for a change since the last call.
    pub async fn changed(&mut self) {
        if self.files.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// `/v1/backups` and `/v1/journal`, for the authenticated port.
    pub fn routes<S: Clone + Send + Sync + 'static>(&self, source: impl Source) -> axum::Router<S> {
        agent::routes(self.clone(), Arc::new(source)).merge(self.journal.route())
    }

    /// Waits until a backup is chosen, and calls `restore` until it succeeds. The operator shows its errors.
    pub async fn restoring<T, F>(&self, mut restore: impl FnMut(Reader, Chosen) -> F) -> T
    where
        F: Future<Output = Result<T, Error>>,
    {
        let (mut changes, mut pause) = (self.clone(), FIRST_PAUSE);
        loop {
            let Some(Restore { s3, chosen: Some(chosen), .. }) = self.restore() else {
                changes.changed().await;
                continue;
            };
            let backup = async { catalog::open(&self.open_restore(&s3)?, &chosen.backup).await }.await;
            let restored = match backup {
                Ok(backup) => restore(backup, chosen).await,
                Err(error) => Err(error),
            };
            self.set_restore_error(restored.as_ref().err().map(ToString::to_string));
            match restored {
                Ok(restored) => return restored,
                Err(error) => tracing::warn!(%error, "the restore failed; trying again"),
            }
            let _ = tokio::time::timeout(pause, changes.changed()).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    /// For a restore that runs outside of [`Self::restoring`], for example in another pod.
    pub fn set_restore_error(&self, error: Option<String>) {
        *self.restore_error.lock().unwrap_or_else(PoisonError::into_inner) = error;
    }

    pub fn restore_error(&self) -> Option<String> {
        self.restore_error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// [`Self::retry`] returns it until the result is dropped.
    pub(crate) fn report_retry(&self, why: String) -> Arc<String> {
        let why = Arc::new(why);
        *self.retry.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(&why);
        why
    }

    /// Why a request to the bucket has been repeated for some time.
    pub fn retry(&self) -> Option<String> {
        self.retry.lock().unwrap_or_else(PoisonError::into_inner).upgrade().as_deref().cloned()
    }

    /// The longest time for which a running request to the bucket has been failing, or has received no byte.
    pub fn longest_wait(&self) -> Duration {
        self.waits.longest()
    }

    pub(crate) fn retention(&self) -> Option<Retention> {
        let files = self.files.borrow();
        let ExtendedTarget { target, options } = files.backup.as_ref()?;
        let keep_for = options.keep_for_seconds.map(Duration::from_secs);
        let retention = Retention::new(target.keep, keep_for, jiff::Timestamp::now());
        let retention = retention.differential(files.additions.full_every_seconds.is_some());
        Some(retention.scheduled(files.additions.history_schedule.as_deref()))
    }

    fn connect(&self, s3: &Bucket, style: RequestStyle, followed: Option<Followed>) -> Result<Folder, Error> {
        Ok(Folder::connect(s3, style, followed, Environment::of_process())?.with_budget(self.budget.clone()))
    }

    /// Fails if the settings name another place by now: nobody knows then whether uploads to `s3` need a header.
    fn target_style(&self, s3: &Bucket) -> Result<RequestStyle, Error> {
        let current = self.target_bucket().filter(|(current, _)| is_same_place(current, s3));
        current.map(|(_, style)| style).ok_or_else(|| Error::new("spec.backup.s3 has changed"))
    }

    fn target_bucket(&self) -> Option<(Bucket, RequestStyle)> {
        let ExtendedTarget { target, options } = self.files.borrow().backup.clone()?;
        Some((target.s3, options.requests))
    }

    fn restore_bucket(&self) -> Option<(Bucket, RequestStyle)> {
        let files = self.files.borrow();
        Some((files.restore.as_ref()?.s3.clone(), files.restore_style.clone()))
    }
}

impl Files {
    fn read(folder: &Path) -> Result<Self, FileError> {
        let options: OptionsFile = optional(&folder.join(options::FILE))?.unwrap_or_default();
        let mut backup = match options.backup {
            Some(backup) => Some(backup),
            None => optional::<Target>(&folder.join(BACKUP_FILE))?.map(ExtendedTarget::from),
        };
        let mut restore = optional::<Restore>(&folder.join(RESTORE_FILE))?;
        let standby = optional::<Standby>(&folder.join(standby::FILE))?;
        if let (Some(restore), Some(standby)) = (&mut restore, &standby) {
            restore.chosen.clone_from(&standby.chosen);
        }
        // After the standby's file, so that a promotion is never seen without its floor.
        let promotion = optional(&folder.join(standby::PROMOTION_FILE))?.unwrap_or_default();
        let additions = Additions::read(folder).map_err(|error| FileError::Wrong(error.to_string()))?;

        let buckets = backup.iter_mut().map(|backup| &mut backup.target.s3);
        for s3 in buckets.chain(restore.iter_mut().map(|restore| &mut restore.s3)) {
            Environment::of_process().complete(s3);
        }
        Ok(Self { backup, restore, restore_style: options.restore, additions, standby, promotion })
    }
}

fn optional<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, FileError> {
    match files::json(path) {
        Err(FileError::Read { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

impl Default for Backups {
    fn default() -> Self {
        Self {
            files: watch::channel(Files::default()).1,
            restore_error: Arc::default(),
            retry: Arc::default(),
            waits: Waits::default(),
            journal: Journal::default(),
            budget: Budget::default(),
        }
    }
}

impl fmt::Debug for Backups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Backups").field(&*self.files.borrow()).finish()
    }
}
