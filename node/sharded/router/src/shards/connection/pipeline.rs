//! Sends a request with many statements. PostgreSQL stops reading it while nobody reads the first results.

use std::io;

use bytes::Bytes;
use quartet_security::WriteHalf;
use tokio::io::AsyncWriteExt;

use super::{STOP_IDLE_TIMER, ServerConnection};

impl ServerConnection {
    /// Like [`Self::send`], but the request is written while the caller reads its response.
    pub(crate) async fn send_while_reading(&mut self, request: &[u8]) -> io::Result<()> {
        self.begin_request().await?;
        // Fails if the connection is closed.
        self.write(&[]).await?;

        self.queued.extend_from_slice(request);
        if self.keep_open {
            self.queued.extend_from_slice(STOP_IDLE_TIMER);
        }
        self.unsent = Some(std::mem::take(&mut self.queued).freeze());
        Ok(())
    }
}

/// Never returns if there is nothing to write. If it is canceled, `unsent` has what is left.
pub(super) async fn write_rest(writer: &mut WriteHalf, unsent: &mut Option<Bytes>) -> io::Result<()> {
    let Some(rest) = unsent else { return std::future::pending().await };
    writer.write_all_buf(rest).await?;
    writer.flush().await?;

    *unsent = None;
    Ok(())
}
