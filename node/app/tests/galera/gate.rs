//! A TCP proxy in front of the bucket, which stalls after a number of bytes.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub(super) struct Gate {
    pub(super) endpoint: String,
    /// Bytes that may still pass, in either direction.
    left: watch::Sender<u64>,
}

impl Gate {
    pub(super) async fn before(endpoint: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let gate = Self {
            endpoint: format!("http://{}", listener.local_addr().unwrap()),
            left: watch::channel(u64::MAX).0,
        };
        let (bucket, left) = (endpoint.trim_start_matches("http://").to_owned(), gate.left.clone());
        tokio::spawn(async move {
            while let Ok((mut member, _)) = listener.accept().await {
                let (mut bucket, left) = (TcpStream::connect(&bucket).await.unwrap(), left.clone());
                tokio::spawn(async move {
                    let (member, bucket) = (member.split(), bucket.split());
                    tokio::select! {
                        _ = pass(member.0, bucket.1, &left) => {}
                        _ = pass(bucket.0, member.1, &left) => {}
                    }
                });
            }
        });
        gate
    }

    pub(super) fn allow(&self, bytes: u64) {
        self.left.send_replace(bytes);
    }

    pub(super) async fn stalls(&self) {
        crate::processes::until("the bucket stalls", async || (*self.left.borrow() == 0).then_some(())).await;
    }
}

async fn pass(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    left: &watch::Sender<u64>,
) -> std::io::Result<()> {
    let mut chunk = vec![0; 64 << 10];
    while let bytes @ 1.. = from.read(&mut chunk).await? {
        left.subscribe().wait_for(|left| *left > 0).await.unwrap();
        left.send_modify(|left| *left = left.saturating_sub(bytes as u64));
        to.write_all(&chunk[..bytes]).await?;
    }
    Ok(())
}
