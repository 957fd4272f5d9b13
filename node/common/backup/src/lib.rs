//! Backups in an S3 bucket, for all kinds.
//!
//! ```text
//! PREFIX/CLUSTER/BACKUP/started          written first, deleted first
//! PREFIX/CLUSTER/BACKUP/PART/00000000…   each part in pieces of 8 MiB
//! PREFIX/CLUSTER/BACKUP/manifest.json    written last
//! PREFIX/CLUSTER/BACKUP/verifying/…      how far it has been read back
//! PREFIX/CLUSTER/BACKUP/verified         or `damaged`: the result of reading it back
//! PREFIX/CLUSTER/…                       what a kind shares between its backups
//! ```
//!
//! A backup is complete if all of its objects exist. Only members use the bucket; the operator tells them when.
//!
//! | | |
//! |---|---|
//! | [`Backups`] | the settings of a member, its routes for the operator, and its restore |
//! | [`Source`] | what a kind contributes |
//! | [`Writer`], [`Reader`] | one backup |
//! | [`ArchiveWalk`] | how a kind looks for holes in its continuous archive |
//! | [`Folder`] | plain objects |
//! | [`Budget`], [`ReadAhead`] | the memory for pieces under way, and downloads in order |
//! | [`Journal`] | how far backups and other long tasks are, and the failures of a server |
//! | [`catalog`] | lists and chooses backups |
//!
//! Knows no kind, and nothing about Kubernetes.

mod agent;
mod bookmark;
mod budget;
pub mod catalog;
mod checker;
mod connection;
mod environment;
mod folder;
mod holes;
mod inventory;
mod journal;
mod parts;
mod read_ahead;
mod retention;
mod role;
mod settings;
mod style;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

pub use async_trait::async_trait;
pub use bookmark::Bookmark;
pub use budget::{Budget, Reservation, Transfer};
pub use connection::public_cas;
pub use folder::{Folder, Object};
pub use holes::{ArchiveWalk, WalkStep};
pub use journal::{Journal, RunningTask};
pub use parts::{Manifest, Reader, Writer};
pub use quartet_client::backup::{Archive, Bucket, Chosen, Restore, Target};
pub use read_ahead::{Download, ReadAhead, VERIFIED_AT_ONCE};
use serde_json::Value;
pub use settings::Backups;

/// The data of one kind.
#[async_trait]
pub trait Source: Send + Sync + 'static {
    /// Writes the parts, and returns [`Manifest::details`]. It is dropped when the backup's settings are removed.
    async fn back_up(&self, backup: &mut Writer) -> Result<Value, Error>;

    /// Refuses a backup that does not fit this cluster. Returns [`Chosen::point`].
    async fn choose(&self, backup: &Reader, wanted: &Restore) -> Result<Option<String>, Error>;

    /// Whether another program sends the data. The kind must then report its progress, and end a backup that makes none.
    fn watches_progress(&self) -> bool {
        false
    }

    /// The names of those `backups` that lack something beside their parts, each with the cause. They are not offered
    /// while this lasts. Called with each listing, so it must not read the data. After an error nothing is removed.
    async fn check(&self, _cluster: &Folder, _backups: &[Reader]) -> Result<BTreeMap<String, String>, Error> {
        Ok(BTreeMap::new())
    }

    /// Reads back what the backup needs beside its parts; [`Reader::cluster`] is [paced](Folder::paced). `verified` is
    /// another backup that has passed. [`Error::Failed`] leads to another attempt, and any other error marks the backup
    /// as damaged for good. May run during a backup, and may be dropped: see [`Reader::bookmark`].
    async fn verify(&self, _backup: &Reader, _verified: Option<&Reader>) -> Result<(), Error> {
        Ok(())
    }

    /// Removes what the `kept` backups, newest first, do not need from the cluster's folder. They include damaged ones,
    /// whose data may be gone. Called when they change, unless a newer backup has started, and never during a backup
    /// of this member. The condition BackedUp shows an error, and the call is repeated.
    async fn prune(&self, _cluster: &Folder, _kept: &[Manifest]) -> Result<(), Error> {
        Ok(())
    }

    /// Whether the last call of [`Self::prune`] has left something for later. It is then repeated with each listing.
    fn has_more_to_prune(&self) -> bool {
        false
    }

    /// Must not wait.
    fn archive(&self) -> Archive {
        Archive::default()
    }

    /// The pause between two rounds of the search for holes. None unless this is the one member that searches now.
    /// `is_checker`: whether the operator has chosen this member to check the backups. Must not wait.
    fn walk_interval(&self, _is_checker: bool) -> Option<Duration> {
        None
    }

    /// None if no archive follows this backup.
    fn walk(&self, _backup: &Reader) -> Result<Option<Box<dyn ArchiveWalk>>, Error> {
        Ok(None)
    }
}

/// Its text is shown to users.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{0} is missing")]
    Missing(String),
    #[error("{0} is damaged: its checksum is wrong")]
    Damaged(String),
    /// Other proven damage.
    #[error("{0}")]
    Unusable(String),
    /// Says nothing about the data.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    pub fn new(message: impl Into<String>) -> Self {
        Self::Failed(message.into())
    }

    /// `what`, followed by the error and its sources.
    pub fn caused(what: impl std::fmt::Display, error: &(dyn std::error::Error + 'static)) -> Self {
        let mut message = what.to_string();
        for cause in std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string) {
            if !message.contains(&cause) {
                message = format!("{message}: {cause}");
            }
        }
        Self::Failed(message)
    }
}

/// Why a request to the bucket was given up. S3's code is no variant of [`Error`], because every variant but
/// [`Error::Failed`] counts as proof of damage.
#[derive(Debug)]
pub struct RequestError {
    error: Error,
    s3_code: Option<String>,
}

impl RequestError {
    /// The code in S3's last answer, such as `NoSuchUpload`. None if there was no answer, or if it had no code.
    pub fn s3_code(&self) -> Option<&str> {
        self.s3_code.as_deref()
    }

    pub fn into_error(self) -> Error {
        self.error
    }
}

impl From<Error> for RequestError {
    fn from(error: Error) -> Self {
        Self { error, s3_code: None }
    }
}
