//! Whether this member is draining: for a limited time on the operator's request, or permanently during shutdown.

use std::time::{Duration, Instant};

use tokio::sync::watch;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Drain {
    Off,
    Until(Instant),
    Forever,
}

impl Drain {
    fn is_on(self) -> bool {
        match self {
            Self::Off => false,
            Self::Until(end) => Instant::now() < end,
            Self::Forever => true,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Draining(watch::Sender<Drain>);

impl Default for Draining {
    fn default() -> Self {
        Self(watch::Sender::new(Drain::Off))
    }
}

impl Draining {
    pub(crate) fn is_on(&self) -> bool {
        self.0.borrow().is_on()
    }

    pub(crate) fn forever(&self) {
        self.0.send_replace(Drain::Forever);
    }

    pub(crate) fn for_now(&self, duration: Duration) {
        self.0.send_if_modified(|drain| {
            let limited = *drain != Drain::Forever;
            if limited {
                *drain = Drain::Until(Instant::now() + duration);
            }
            limited
        });
    }

    pub(crate) fn subscribe(&self) -> DrainStart {
        DrainStart(self.0.subscribe())
    }
}

/// Lets a task wait until draining starts.
pub struct DrainStart(watch::Receiver<Drain>);

impl DrainStart {
    /// False: the member stopped without draining.
    pub async fn wait(&mut self) -> bool {
        self.0.wait_for(|drain| drain.is_on()).await.is_ok()
    }
}
