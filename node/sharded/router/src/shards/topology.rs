//! Questions to the router's view of the shards.

use std::io;
use std::time::{Duration, Instant};

use quartet_pgwire::{SqlError, SqlState};
use quartet_security::Security;
use quartet_topology::view::{Shard, View};
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    Primary,
    Replica,
}

/// An instance, and the term of its shard when it was chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) shard: u16,
    pub(crate) role: Role,
    pub(crate) term: u64,
    pub(crate) address: String,
}

impl Target {
    /// The error of a connection whose instance has lost its role.
    pub(crate) fn lost(&self) -> io::Error {
        let role = if self.role == Role::Primary { "the primary" } else { "a replica" };
        io::Error::other(format!("{} is not {role} of shard {} any more", self.address, self.shard))
    }
}

#[derive(Clone)]
pub(crate) struct Topology {
    pub(crate) view: watch::Receiver<View>,
    /// How long a statement waits for a primary.
    pub(crate) primary_timeout: Duration,
    pub(crate) security: Security,
}

impl Topology {
    pub(crate) fn shard<T: Default>(&self, shard: u16, read: impl FnOnce(&Shard) -> T) -> T {
        self.view.borrow().shards.get(usize::from(shard)).map_or_default(read)
    }

    /// The shard's primary, if its lease is valid.
    pub(crate) fn primary(&self, shard: u16) -> Option<Target> {
        self.shard(shard, |known| {
            let address =
                known.primary.as_ref().filter(|it| it.lease_until > Instant::now())?.address.clone();
            Some(Target { shard, role: Role::Primary, term: known.term, address })
        })
    }

    pub(crate) fn first_replica(&self, shard: u16) -> Option<Target> {
        self.shard(shard, |known| {
            let address = known.replicas.first()?.address.clone();
            Some(Target { shard, role: Role::Replica, term: known.term, address })
        })
    }

    pub(crate) async fn wait_for_primary(&self, shard: u16, deadline: Instant) -> Result<Target, SqlError> {
        self.wait(deadline, || self.primary(shard)).await.ok_or_else(|| {
            SqlError::new(SqlState::CANNOT_CONNECT_NOW, format!("shard {shard} has no primary"))
                .hint("The statement was not sent. Retry after a replica has been promoted.")
        })
    }

    /// Whether the instance has its role now. For a primary: its lease is valid, so no other primary can exist.
    pub(crate) fn has_role(&self, target: &Target) -> bool {
        match target.role {
            Role::Primary => self.lease_until(target).is_some_and(|until| until > Instant::now()),
            Role::Replica => self.shard(target.shard, |known| {
                known.replicas.iter().any(|replica| replica.address == target.address)
            }),
        }
    }

    /// The end of a primary's lease. None if it has none in the target's term.
    pub(crate) fn lease_until(&self, target: &Target) -> Option<Instant> {
        self.shard(target.shard, |known| {
            known.primary.as_ref().filter(|_| known.term == target.term).map(|primary| primary.lease_until)
        })
    }

    fn is_replaced(&self, target: &Target) -> bool {
        target.role == Role::Primary && self.shard(target.shard, |known| known.term > target.term)
    }

    /// Like [`Self::has_role`], but waits for a renewal of the lease. In the same term, it also covers the time before.
    pub(crate) async fn confirm(&self, target: &Target) -> bool {
        let decided = || self.has_role(target).then_some(true).or(self.is_replaced(target).then_some(false));
        self.wait(Instant::now() + self.primary_timeout, decided).await.unwrap_or(false)
    }

    /// Returns when the shard keeps change streams.
    pub(crate) async fn until_streams_are_kept(&self, shard: u16) {
        let are_kept =
            |view: &View| view.shards.get(usize::from(shard)).is_some_and(|it| it.streams.is_some());
        if self.view.clone().wait_for(are_kept).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    pub(crate) async fn is_replaced_within(&self, target: &Target, time: Duration) -> bool {
        self.wait(Instant::now() + time, || self.is_replaced(target).then_some(())).await.is_some()
    }

    /// Returns when the instance was replaced, or has been without its role for too long.
    pub(crate) async fn until_lost(&self, target: &Target, interval: Duration) -> io::Error {
        let mut seen = Instant::now();
        while !self.is_replaced(target) && seen.elapsed() < self.primary_timeout + interval {
            tokio::time::sleep(interval).await;
            if self.has_role(target) {
                seen = Instant::now();
            }
        }
        target.lost()
    }

    async fn wait<T>(&self, deadline: Instant, found: impl Fn() -> Option<T>) -> Option<T> {
        if let Some(found) = found() {
            return Some(found);
        }
        let mut view = self.view.clone();
        loop {
            view.mark_unchanged();
            if let Some(found) = found() {
                return Some(found);
            }
            tokio::time::timeout_at(deadline.into(), view.changed()).await.ok()?.ok()?;
        }
    }
}
