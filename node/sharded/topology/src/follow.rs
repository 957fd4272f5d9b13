//! Keeps a router's [`View`] up to date.

use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::client::{Access, TopologyClient, TopologyError};
use crate::view::View;

/// Each request also renews the lease in the view, so the interval must be much shorter than the lease.
const INTERVAL: Duration = Duration::from_millis(300);
/// Shorter while a shard has no primary, because clients are waiting.
const WAITING_INTERVAL: Duration = Duration::from_millis(50);

/// Polls the topology until all receivers are dropped. The view is empty at first.
pub fn follow(access: watch::Receiver<Access>) -> Result<watch::Receiver<View>, TopologyError> {
    Ok(follow_with(TopologyClient::new()?, access))
}

/// Like [`follow`], with this client.
pub fn follow_with(client: TopologyClient, access: watch::Receiver<Access>) -> watch::Receiver<View> {
    let (sender, view) = watch::channel(View::default());
    tokio::spawn(async move {
        let mut failing = false;
        while !sender.is_closed() {
            let (asked, access) = (Instant::now(), access.borrow().clone());
            match client.overview(&access).await {
                Ok(overview) => {
                    failing = false;
                    sender.send_replace(View::new(&overview, asked));
                }
                Err(error) => {
                    if !failing {
                        tracing::warn!(error = &error as &dyn std::error::Error, "cannot reach the topology");
                    }
                    failing = true;
                }
            }
            let pause = if !failing && sender.borrow().is_complete() { INTERVAL } else { WAITING_INTERVAL };
            tokio::time::sleep(pause).await;
        }
    });
    view
}
