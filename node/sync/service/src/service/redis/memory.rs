//! The memory of one command or transaction, as a part of its connection's share.

use quartet_redis::Reply;

use crate::service::transit::{NoMemory, SMALL_BYTES, Share};

/// A reply is in memory twice: as it arrives from its home, and in the buffer of the connection.
const REPLY_COPIES: usize = 2;

pub(super) struct Memory<'a> {
    pub(super) share: &'a mut Share,
    /// The part of the share that is not for replies.
    request_bytes: usize,
    /// The size of the replies that are [kept](Self::keep).
    pub(super) reply_bytes: usize,
    /// Each step carries its script, which its request may not have.
    pub(super) script_bytes: usize,
    /// Other steps and values that the request does not have.
    pub(super) added_bytes: usize,
    /// The share does not shrink below this.
    reserved_bytes: usize,
    trial: Option<Trial>,
}

/// Work that can begin again, and must not wait for memory meanwhile.
struct Trial {
    reply_bytes_before: usize,
    added_bytes_before: usize,
    /// The share that it could not get.
    lacked_bytes: Option<usize>,
}

impl<'a> Memory<'a> {
    pub(super) fn new(share: &'a mut Share) -> Self {
        Self {
            request_bytes: share.bytes(),
            share,
            reply_bytes: 0,
            script_bytes: 0,
            added_bytes: 0,
            reserved_bytes: 0,
            trial: None,
        }
    }

    /// Makes room for so many more bytes of replies.
    pub(super) async fn hold(&mut self, more_bytes: usize) -> Result<(), NoMemory> {
        let bytes = self.bytes_with(more_bytes);
        match &mut self.trial {
            None => self.share.hold(bytes).await,
            Some(_) if self.share.try_hold(bytes) => Ok(()),
            Some(trial) => {
                trial.lacked_bytes = Some(bytes);
                Err(NoMemory)
            }
        }
    }

    /// Like [`Self::hold`], and keeps that room until the end.
    pub(super) async fn reserve(&mut self, more_bytes: usize) -> Result<(), NoMemory> {
        self.hold(more_bytes).await?;
        self.reserved_bytes = self.share.bytes();
        Ok(())
    }

    /// Until [`Self::end_trial`], a lack of memory is an error at once.
    pub(super) fn begin_trial(&mut self) {
        self.trial = Some(Trial {
            reply_bytes_before: self.reply_bytes,
            added_bytes_before: self.added_bytes,
            lacked_bytes: None,
        });
    }

    /// False if the trial has lacked memory. Its replies are then not counted, and the next [`Self::hold`] waits for what it
    /// has lacked. That at least doubles each time, so there are few trials.
    pub(super) fn end_trial(&mut self) -> bool {
        let Some(trial) = self.trial.take() else { return true };
        let Some(lacked_bytes) = trial.lacked_bytes else { return true };

        self.reply_bytes = trial.reply_bytes_before;
        self.added_bytes = trial.added_bytes_before;
        self.reserved_bytes = lacked_bytes.max(2 * self.reserved_bytes);
        false
    }

    /// Like [`Self::hold`], but returns false instead of waiting.
    pub(super) fn try_hold(&mut self, more_bytes: usize) -> bool {
        self.share.try_hold(self.bytes_with(more_bytes))
    }

    /// Counts the reply, or an error in its place if all replies are too large.
    pub(super) async fn keep(&mut self, reply: Reply) -> Result<Reply, NoMemory> {
        let reply = reply.within_limit(self.reply_bytes);
        if !self.has_room_for(&reply) {
            self.hold(reply.size_bytes()).await?;
        }
        self.reply_bytes += reply.size_bytes();
        Ok(reply)
    }

    /// Like [`Self::keep`], but fails if the share would have to grow.
    pub(super) fn try_keep(&mut self, reply: Reply) -> Result<Reply, NoMemory> {
        let reply = reply.within_limit(self.reply_bytes);
        if !self.has_room_for(&reply) {
            return Err(NoMemory);
        }
        self.reply_bytes += reply.size_bytes();
        Ok(reply)
    }

    fn has_room_for(&self, reply: &Reply) -> bool {
        let bytes = reply.size_bytes();
        bytes <= Reply::TINY_BYTES || self.bytes_with(bytes) <= self.share.bytes()
    }

    /// The share with so many more bytes of replies. A large request with small replies does not wait twice.
    fn bytes_with(&self, more_bytes: usize) -> usize {
        let bytes = self.script_bytes + self.added_bytes + self.reply_bytes + more_bytes;
        self.reserved_bytes.max(self.request_bytes + REPLY_COPIES * bytes.saturating_sub(2 * SMALL_BYTES))
    }
}
