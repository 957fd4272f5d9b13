//! The memory for pieces on their way to or from the bucket.
//!
//! Each transfer has one piece of its own, so it never depends on another transfer. Its further pieces come from the
//! budget, which all transfers of a process share.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const MIB: u64 = 1 << 20;
/// With a transfer's own piece, these are three and eight pieces of 8 MiB.
const BYTES_MIN: u64 = 16 * MIB;
const BYTES_MAX: u64 = 56 * MIB;
/// Up to this memory, a process has the smallest budget.
const SMALL_MEMORY_BYTES: u64 = 512 * MIB;
/// The budget gets 1/N of the free memory. With its copies, a piece can take more than twice its size, and the server's
/// connections need the free memory too.
const FREE_MEMORY_SHARE: u64 = 6;

/// Clones share it. The default is the smallest one of [`Self::for_memory`].
#[derive(Clone)]
pub struct Budget {
    bytes: u64,
    free: Arc<Semaphore>,
}

/// The access of one backup, restore or verification to the budget. Clones are the same transfer.
#[derive(Clone)]
pub struct Transfer {
    own_piece: Arc<Semaphore>,
    budget: Budget,
}

/// Memory for one piece, until it is dropped.
pub struct Reservation {
    /// The semaphores are never closed, so there always is one.
    _permit: Option<OwnedSemaphorePermit>,
}

impl Budget {
    /// `bytes`: what all transfers may hold besides their own pieces. At most 4 GiB are used.
    pub fn new(bytes: u64) -> Self {
        let bytes = bytes.min(u32::MAX.into());
        Self { bytes, free: Arc::new(Semaphore::new(usize::try_from(bytes).unwrap_or(0))) }
    }

    /// `memory_bytes`: the container's limit, or else its request.
    /// `taken_bytes`: what a server in the same container needs of it.
    pub fn for_memory(memory_bytes: u64, taken_bytes: u64) -> Self {
        let free_bytes = memory_bytes.saturating_sub(taken_bytes.max(SMALL_MEMORY_BYTES));
        Self::new(BYTES_MAX.min(BYTES_MIN + free_bytes / FREE_MEMORY_SHARE))
    }

    pub(crate) fn transfer(&self) -> Transfer {
        Transfer { own_piece: Arc::new(Semaphore::new(1)), budget: self.clone() }
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(BYTES_MIN)
    }
}

impl Transfer {
    /// Waits for the transfer's own piece or for room in the budget, whichever is free first.
    pub async fn reserve(&self, bytes: u64) -> Reservation {
        let permits = self.permits(bytes);
        let own = Arc::clone(&self.own_piece).acquire_owned();
        let shared = Arc::clone(&self.budget.free).acquire_many_owned(permits.unwrap_or(0));
        let permit = tokio::select! {
            biased;
            permit = own => permit,
            permit = shared, if permits.is_some() => permit,
        };
        Reservation { _permit: permit.ok() }
    }

    /// Succeeds if the transfer holds nothing. Takes no memory that a call of [`Self::reserve`] waits for.
    pub(crate) fn try_reserve(&self, bytes: u64) -> Option<Reservation> {
        let own = Arc::clone(&self.own_piece).try_acquire_owned().ok();
        let shared = || Arc::clone(&self.budget.free).try_acquire_many_owned(self.permits(bytes)?).ok();
        own.or_else(shared).map(|permit| Reservation { _permit: Some(permit) })
    }

    /// None if the piece is larger than the whole budget.
    fn permits(&self, bytes: u64) -> Option<u32> {
        u32::try_from(bytes).ok().filter(|_| bytes <= self.budget.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many pieces of 8 MiB one transfer gets.
    fn pieces(budget: &Budget) -> usize {
        let transfer = budget.transfer();
        let held: Vec<_> = std::iter::from_fn(|| transfer.try_reserve(8 * MIB)).collect();
        held.len()
    }

    #[test]
    fn the_budget_follows_the_memory_that_is_free() {
        for (memory, taken, wanted) in [
            (64, 0, 3),
            (384, 384, 3),
            (512, 0, 3),
            (640, 384, 5),
            (768, 640, 5),
            (1024, 768, 8),
            (4096, 4096, 3),
            (4096, 8192, 3),
            (65_536, 0, 8),
        ] {
            let budget = Budget::for_memory(memory * MIB, taken * MIB);
            assert_eq!(pieces(&budget), wanted, "{memory} MiB, of which {taken} are taken");
        }
        assert_eq!(pieces(&Budget::default()), 3);
    }
}
