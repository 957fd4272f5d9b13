//! Looks for the faults that all roles can have, and tells the member's [`Findings`](quartet_findings::Findings).

mod limits;
mod stalls;

use std::time::Duration;

use futures::future::join_all;
use quartet_findings::{Finding, FindingKind};
use quartet_replica::runtime::Handle;
use quartet_replica::wire::Failure;
use quartet_serve::server::Bounded;

pub use limits::Limits;

use crate::{Shell, refusal};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Longer than the replica waits before it gives up its leaderships, because a slow disk is no finding.
const HUNG_AFTER: Duration = Duration::from_secs(30);

impl Shell {
    /// Records the outcome of a command or query. `scope` names the requests that fail together, in the plural.
    pub fn record_outcome<S: AsRef<str>>(&self, failure: Option<Failure>, scope: impl FnOnce() -> S) {
        match failure {
            None => self.findings().request_succeeded(scope),
            Some(failure @ (Failure::Unavailable | Failure::Unknown)) => {
                self.findings().request_failed(scope().as_ref(), &refusal(failure).detail().code);
            }
            // A healthy cluster gives these refusals too.
            Some(Failure::KeyReused | Failure::Full | Failure::NoSpace | Failure::NotMember) => {}
        }
    }
}

/// The future never ends. `ports`: the HTTP port, and the role's other ports for clients. `word`: its name for a group.
pub(crate) fn watch(
    shell: &Shell,
    replica: Handle,
    ports: Vec<&Bounded>,
    word: &'static str,
) -> impl Future<Output = ()> + use<> {
    let shell = shell.clone();
    let names = std::iter::once("HTTP port").chain(std::iter::repeat("other port"));
    let ports = join_all(names.zip(ports).map(|(name, port)| shell.limits().watch_port(name, port)));

    async move {
        tokio::join!(ports, watch_vitals(&shell, &replica), stalls::watch(shell.findings(), &replica, word),);
    }
}

async fn watch_vitals(shell: &Shell, replica: &Handle) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let vitals = replica.vitals().await;

        let hung =
            Finding::new(FindingKind::VolumeFailing, "its volume hangs, and completes no write to the log");
        shell.findings().set("log", (vitals.disk_wait >= HUNG_AFTER).then_some(hung));

        if let Some(requests_max) = vitals.reached_requests_max {
            shell.limits().reached(
                "waiting requests",
                &format!(
                    "it has reached its limit of {requests_max} waiting requests, and refuses further ones"
                ),
                "Reduce the number of clients that wait for a message or a lock through this member.",
            );
        }
    }
}
