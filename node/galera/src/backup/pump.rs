//! Passes the output of `mariadb-backup` on to the upload.
//!
//! While the member is Synced, a slow bucket only slows the backup down. At its end, `mariadb-backup` blocks commits on
//! this member, which is then not Synced. The output of that phase goes into a reserve in memory, so that the locks are
//! released without waiting for the bucket. If the reserve stays full, the backup is given up. The same happens if the
//! member has become a donor, whose transfer would wait for the backup.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::MissedTickBehavior;

pub(super) const CHUNK_BYTES: usize = 256 << 10;
const RESERVE_BYTES: usize = 32 << 20;
/// How long a member that is not Synced waits for the bucket, in total.
const WAIT_MAX: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
pub(super) enum PumpError {
    #[error("cannot pass on the output of mariadb-backup")]
    Copy(#[from] io::Error),
    #[error(
        "the backup was stopped: it waited for the bucket for {} s while this member was not Synced, which holds up \
         writes or a state transfer",
        WAIT_MAX.as_secs()
    )]
    Stalled,
}

/// Copies `from` to `to`. `is_synced` is called ten times a second until `from` has ended.
pub(super) async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut is_synced: impl FnMut() -> bool,
) -> Result<(), PumpError> {
    let (mut queue, mut chunk) = (VecDeque::<u8>::new(), vec![0; CHUNK_BYTES]);
    let (mut synced, mut waited) = (true, Duration::ZERO);
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let limit = if synced { 2 * CHUNK_BYTES } else { RESERVE_BYTES };
        let is_full = queue.len() + CHUNK_BYTES > limit;
        tokio::select! {
            read = from.read(&mut chunk), if !is_full => match read? {
                0 => break,
                bytes => queue.extend(&chunk[..bytes]),
            },
            written = to.write(queue.as_slices().0), if !queue.is_empty() => drop(queue.drain(..written?)),
            _ = ticks.tick() => {
                if is_full && !synced {
                    waited += TICK;
                }
                if waited >= WAIT_MAX {
                    return Err(PumpError::Stalled);
                }
                synced = is_synced();
            }
        }
    }
    to.write_all(queue.make_contiguous()).await?;
    Ok(to.shutdown().await?)
}

#[cfg(test)]
mod tests {
    use tokio::io::{duplex, repeat};
    use tokio::time::timeout;

    use super::*;

    const LONG: Duration = Duration::from_mins(10);

    #[tokio::test(start_paused = true)]
    async fn a_stalled_bucket_stops_the_backup_only_of_a_member_that_is_not_synced() {
        for synced in [true, false] {
            let (mut from, (to, _stalled)) = (repeat(7).take(u64::MAX), duplex(1));
            let pumped = timeout(LONG, pump(&mut from, to, || synced)).await;
            assert_eq!(matches!(pumped, Ok(Err(PumpError::Stalled))), !synced, "{pumped:?}");
            let read = usize::try_from(u64::MAX - from.limit()).unwrap();
            assert!(read <= if synced { 2 * CHUNK_BYTES } else { RESERVE_BYTES } + 1, "{read}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn output_that_fits_into_the_reserve_is_read_without_the_bucket_and_arrives_later() {
        let output: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(RESERVE_BYTES / 1000);
        let ((mut program, from), (to, mut bucket)) = (duplex(4099), duplex(65_537));
        let sending = async {
            program.write_all(&output).await.unwrap();
            drop(program);
            tokio::time::sleep(LONG).await;
            let mut received = Vec::new();
            bucket.read_to_end(&mut received).await.unwrap();
            received
        };
        let (pumped, received) = tokio::join!(pump(from, to, || false), sending);
        assert!(pumped.is_ok() && received == output);
    }
}
