//! Tells members that the connections of clients to them have failed, because the operator asks no proxy. The health checks
//! use another port, so they can succeed while no client gets through.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use quartet_client::galera::{CHECK_PORT, Settings};
use tokio::task::JoinSet;

use super::config::server_name;

const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Failures {
    /// The last counts, by the name of the member.
    known: BTreeMap<String, u64>,
    notices: JoinSet<()>,
}

impl Failures {
    /// Notifies the members whose count has risen, in the background. A lost notice is not repeated.
    pub(super) fn announce(
        &mut self,
        http: &reqwest::Client,
        settings: &Settings,
        addresses: &[Option<IpAddr>],
        counts: &BTreeMap<String, u64>,
    ) {
        while self.notices.try_join_next().is_some() {}

        for (ordinal, address) in addresses.iter().enumerate() {
            let name = server_name(settings, ordinal);
            let count = counts.get(&name).copied().unwrap_or_default();
            let before = self.known.insert(name, count).unwrap_or_default();
            if let Some(address) = address
                && count > before
            {
                let url = format!("http://{}/proxy/fails", SocketAddr::new(*address, CHECK_PORT));
                let notice = http.post(url).timeout(NOTICE_TIMEOUT).send();
                self.notices.spawn(async move { drop(notice.await) });
            }
        }
    }
}
