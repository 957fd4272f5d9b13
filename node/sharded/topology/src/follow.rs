//! Keeps a router's [`View`] up to date.

use std::time::{Duration, Instant};

use quartet_security::resolver;
use tokio::sync::watch;

use crate::client::{Access, TopologyClient, TopologyError};
use crate::message::Overview;
use crate::moves::Moves;
use crate::view::View;

/// Each request also renews the lease in the view, so the interval must be much shorter than the lease.
const INTERVAL: Duration = Duration::from_millis(300);
/// Shorter while a shard has no primary, because clients are waiting, and before a move holds them.
const WAITING_INTERVAL: Duration = Duration::from_millis(50);
const HELD_INTERVAL: Duration = Duration::from_millis(15);

/// The last answer of the topology.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    pub overview: Overview,
    pub moves: Moves,
    /// When the request was sent. None before the first answer.
    pub asked: Option<Instant>,
}

impl Seen {
    pub fn view(&self, generation: u32) -> View {
        self.asked.map_or_default(|asked| View::of(&self.overview, generation, asked))
    }
}

/// Polls the topology until all receivers are dropped. The view is empty at first.
pub fn follow(access: watch::Receiver<Access>) -> Result<watch::Receiver<View>, TopologyError> {
    Ok(follow_with(TopologyClient::new()?, access))
}

/// Like [`follow`], with this client.
pub fn follow_with(client: TopologyClient, access: watch::Receiver<Access>) -> watch::Receiver<View> {
    poll(client, access, |seen| seen.view(seen.moves.serving))
}

/// Like [`follow_with`], for all generations of shards.
pub fn follow_all(client: TopologyClient, access: watch::Receiver<Access>) -> watch::Receiver<Seen> {
    poll(client, access, |seen| seen)
}

fn poll<T: Default + Send + Sync + 'static>(
    client: TopologyClient,
    access: watch::Receiver<Access>,
    read: fn(Seen) -> T,
) -> watch::Receiver<T> {
    let (sender, view) = watch::channel(T::default());
    tokio::spawn(async move {
        let mut failing = false;
        while !sender.is_closed() {
            let (asked, access) = (Instant::now(), access.borrow().clone());
            let seen = client.overview(&access).await.and_then(|overview| {
                let unreadable = |_| TopologyError::Unreadable { member: "the leader".into() };
                Ok(Seen {
                    moves: Moves::parse(&overview.moves).map_err(unreadable)?,
                    overview,
                    asked: Some(asked),
                })
            });
            let mut pause = WAITING_INTERVAL;
            match seen {
                Ok(seen) => {
                    failing = false;
                    // Any instance may become a primary while DNS fails.
                    for instance in seen.overview.shards.values().flat_map(|shard| &shard.instances) {
                        resolver::remember(&instance.report.address);
                    }

                    if seen.moves.held {
                        pause = HELD_INTERVAL;
                    } else if !seen.moves.may_hold() && seen.view(seen.moves.serving).is_complete() {
                        pause = INTERVAL;
                    }
                    sender.send_replace(read(seen));
                }
                Err(error) => {
                    if !failing {
                        tracing::warn!(error = &error as &dyn std::error::Error, "cannot reach the topology");
                    }
                    failing = true;
                }
            }

            tokio::time::sleep(pause).await;
        }
    });
    view
}
