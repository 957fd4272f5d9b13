//! A role's view of its member.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quartet_backup::Backups;
use quartet_findings::Findings;
use quartet_raft::Role;
use quartet_replica::GroupId;
use quartet_replica::runtime::Handle;

use crate::draining::{DrainStart, Draining};
use crate::findings::Limits;
use crate::member::Member;
use crate::readiness::{self, Readiness};
use crate::traffic::Traffic;

const CATCHING_UP: &str = "the member is catching up with the others";

#[derive(Clone, Debug)]
pub struct About {
    /// Name of the cluster's resource.
    pub cluster: String,
    pub ordinal: u16,
    pub version: String,
}

/// The member, with its readiness and draining. Dereferences to [`Member`]. Cheap to clone.
#[derive(Clone)]
pub struct Shell(Arc<Inner>);

struct Inner {
    about: About,
    member: Arc<dyn Member>,
    readiness: Readiness,
    findings: Findings,
    limits: Limits,
    traffic: Traffic,
    draining: Draining,
    /// Only after the start. If lagging made members not ready later, load would empty the Service.
    is_catching_up: AtomicBool,
    awaits_share: AtomicBool,
    /// The backups to restore from, with the ordinal of the member that reads the backup.
    restore: OnceLock<(Backups, u16)>,
}

impl Deref for Shell {
    type Target = dyn Member;

    fn deref(&self) -> &Self::Target {
        &*self.0.member
    }
}

impl Shell {
    pub fn new(about: About, member: Arc<dyn Member>) -> Self {
        let findings = Findings::default();
        Self(Arc::new(Inner {
            about,
            member,
            readiness: Readiness::default(),
            limits: Limits::new(findings.clone()),
            findings,
            traffic: Traffic::default(),
            draining: Draining::default(),
            is_catching_up: AtomicBool::new(false),
            awaits_share: AtomicBool::new(false),
            restore: OnceLock::new(),
        }))
    }

    pub fn about(&self) -> &About {
        &self.0.about
    }

    /// The faults that this member reports about itself.
    pub fn findings(&self) -> &Findings {
        &self.0.findings
    }

    /// Where to record that a limit is used up.
    pub fn limits(&self) -> &Limits {
        &self.0.limits
    }

    /// What to tell clients while the cluster waits for its restore from a backup.
    pub fn pending_restore(&self) -> Option<String> {
        let (backups, reader) = self.0.restore.get().filter(|_| self.groups().is_none())?;
        Some(match backups.restore_error() {
            Some(error) => format!("the restore from a backup failed and is being retried: {error}"),
            None => format!(
                "the restore from a backup is not complete; the status of the resource and the log of member {reader} show its errors"
            ),
        })
    }

    pub(crate) fn restores_from(&self, backups: Backups, reader: u16) {
        self.0.restore.get_or_init(|| (backups, reader));
    }

    /// True if this member is the last known leader of the group. Another one may have been elected since.
    pub fn leads(&self, group: GroupId) -> bool {
        self.standings().borrow().get(&group).is_some_and(|standing| standing.role == Role::Leader)
    }

    /// Makes the member not ready and closes connections after their next answer. Requests are still answered.
    pub fn drain(&self) {
        self.0.draining.forever();
        // Clients that do not know about the shutdown yet can still connect.
        self.0.traffic.touch();
    }

    /// The same for a limited time.
    pub fn drain_for(&self, duration: Duration) {
        if !self.is_draining() {
            self.0.traffic.touch();
        }
        self.0.draining.for_now(duration);
    }

    pub fn is_draining(&self) -> bool {
        self.0.draining.is_on()
    }

    /// Returns a handle that waits until the member drains. Long polls should end then.
    pub fn draining(&self) -> DrainStart {
        self.0.draining.subscribe()
    }

    /// True if there was no request for so long.
    pub fn is_quiet(&self, for_at_least: Duration) -> bool {
        self.0.traffic.is_quiet(for_at_least)
    }

    /// Succeeds if every group serves linearizable requests and this member can vote in each. `word`: the role's name for a group.
    pub async fn serves_and_votes(&self, word: &str) -> Result<(), String> {
        self.serves(word).await?;
        readiness::votes(&**self, word).await?;
        if self.is_catching_up() {
            return Err(CATCHING_UP.into());
        }
        if self.0.awaits_share.load(Ordering::Relaxed) {
            return Err(format!("the member is taking over its share of the {word}s"));
        }
        Ok(())
    }

    /// The same for a member that is meant to stay a learner.
    pub async fn serves(&self, word: &str) -> Result<(), String> {
        let Err(why) = self.0.readiness.check(&**self, word).await else { return Ok(()) };

        let report = self.report().await;
        if let Some(damage) = report.damage {
            return Err(format!("the volume is damaged: {damage}"));
        }
        // On a slow link, the check waits behind the log that the member receives.
        let has_leaders =
            !report.groups.is_empty() && report.groups.iter().all(|group| group.leader.is_some());
        Err(if self.is_catching_up() && has_leaders { CATCHING_UP.into() } else { why })
    }

    /// The member is not ready until the future has ended. Leaderships do not move later, because requests wait
    /// meanwhile, and because the operator drains the next member when this one is ready.
    pub(crate) fn catch_up_and_take_share(&self, replica: Handle) -> impl Future<Output = ()> + use<> {
        self.0.is_catching_up.store(true, Ordering::Relaxed);
        self.0.awaits_share.store(true, Ordering::Relaxed);
        let (this, mut draining) = (self.clone(), self.draining());
        async move {
            replica.caught_up().await;
            this.0.is_catching_up.store(false, Ordering::Relaxed);

            tokio::select! {
                biased;
                _ = draining.wait() => {}
                () = replica.take_share() => {}
            }
            this.0.awaits_share.store(false, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_catching_up(&self) -> bool {
        self.0.is_catching_up.load(Ordering::Relaxed)
    }

    pub(crate) fn traffic(&self) -> &Traffic {
        &self.0.traffic
    }
}
