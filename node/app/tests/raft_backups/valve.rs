//! Forwards connections, and stops them after a number of bytes, so that a test can act in the middle of a transfer.

use std::net::Ipv4Addr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub(super) struct Valve {
    pub(super) port: u16,
    /// Bytes that may still pass, in both directions together.
    left: watch::Sender<usize>,
}

impl Valve {
    pub(super) async fn start(to: u16) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let valve =
            Self { port: listener.local_addr().unwrap().port(), left: watch::Sender::new(usize::MAX) };
        let left = valve.left.clone();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let left = left.clone();
                tokio::spawn(async move {
                    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, to)).await?;
                    client.set_nodelay(true).and(server.set_nodelay(true))?;
                    let ((asked, answer), (answered, ask)) = (client.split(), server.split());
                    tokio::try_join!(forward(asked, ask, &left), forward(answered, answer, &left))
                });
            }
        });
        valve
    }

    pub(super) fn close_after(&self, bytes: usize) {
        self.left.send_replace(bytes);
    }

    pub(super) async fn closed(&self) {
        crate::processes::until("the transfer has begun", async || (*self.left.borrow() == 0).then_some(()))
            .await;
    }

    pub(super) fn open(&self) {
        self.left.send_replace(usize::MAX);
    }
}

async fn forward(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    left: &watch::Sender<usize>,
) -> std::io::Result<()> {
    let mut buffer = vec![0; 16 << 10];
    loop {
        let bytes = from.read(&mut buffer).await?;
        if bytes == 0 {
            return to.shutdown().await;
        }
        left.send_modify(|left| *left = left.saturating_sub(bytes));
        drop(left.subscribe().wait_for(|left| *left > 0).await);
        to.write_all(&buffer[..bytes]).await?;
    }
}
