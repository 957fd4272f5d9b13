//! Checks repeatedly that there is at most one Primary component.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::join_all;

use super::stand::{LoadedCluster, MEMBERS};
use crate::galera_cluster::Server;

/// An isolated member reports the old Primary component for up to 15 s, but cannot commit.
const VIEWS_DIFFER_MAX: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct OneComponent {
    differ_since: Option<Instant>,
}

impl OneComponent {
    /// Queries these members. Ignores those that do not respond, but at least one must.
    pub(super) async fn check(&mut self, test: &LoadedCluster, members: &[u16]) -> Result<()> {
        let asked =
            members.iter().map(async |member| Some((*member, test.cluster.server(*member).await.ok()?)));
        let answers: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        self.check_answers(&answers, Instant::now())
    }

    fn check_answers(&mut self, answers: &[(u16, Server)], now: Instant) -> Result<()> {
        ensure!(!answers.is_empty(), "no member responds");
        let primary: Vec<_> = answers.iter().filter(|(_, server)| server.is_primary()).collect();
        for (member, server) in &primary {
            let size: u16 = server.value("wsrep_cluster_size").parse().unwrap_or_default();
            ensure!(2 * size > MEMBERS, "member {member} is Primary with {size} members");
        }
        let uuids: BTreeSet<_> =
            primary.iter().map(|(_, server)| server.value("wsrep_cluster_state_uuid")).collect();
        ensure!(uuids.len() <= 1, "Primary components with different UUIDs: {uuids:?}");
        let views: BTreeSet<_> = primary.iter().map(|(_, server)| view(server)).collect();
        if views.len() <= 1 {
            self.differ_since = None;
            return Ok(());
        }
        let differ = now.saturating_duration_since(*self.differ_since.get_or_insert(now));
        ensure!(
            differ <= VIEWS_DIFFER_MAX,
            "Primary components with different views for {differ:?}: {views:?}"
        );
        Ok(())
    }
}

/// The number of the view and its members.
fn view(server: &Server) -> (&str, BTreeSet<&str>) {
    let members = server.value("wsrep_incoming_addresses").split(',').collect();
    (server.value("wsrep_cluster_conf_id"), members)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(status: &str, history: &str, number: &str, members: &str) -> Server {
        let size = members.split(',').count().to_string();
        let values = [
            ("wsrep_cluster_status", status),
            ("wsrep_cluster_size", &size),
            ("wsrep_cluster_state_uuid", history),
            ("wsrep_cluster_conf_id", number),
            ("wsrep_incoming_addresses", members),
        ];
        Server(values.map(|(name, value)| (name.to_owned(), value.to_owned())).into())
    }

    fn primary(number: &str, members: &str) -> Server {
        server("Primary", "h", number, members)
    }

    fn check(servers: [Server; 2]) -> Result<()> {
        let [one, other] = servers;
        OneComponent::default().check_answers(&[(0, one), (1, other)], Instant::now())
    }

    #[test]
    fn one_view_is_one_component_and_no_answer_is_an_error() {
        assert!(check([primary("3", "a,b,c"), primary("3", "c,b,a")]).is_ok());
        assert!(check([primary("3", "a,b"), server("non-Primary", "h", "9", "c")]).is_ok());
        assert!(OneComponent::default().check_answers(&[], Instant::now()).is_err());
    }

    #[test]
    fn neither_a_minority_nor_another_history_is_primary() {
        assert!(check([primary("3", "a,b"), primary("3", "c")]).is_err());
        assert!(check([primary("3", "a,b"), server("Primary", "other", "3", "a,b")]).is_err());
    }

    #[test]
    fn views_may_differ_only_for_a_while() {
        let answers = [(0, primary("3", "a,b,c")), (1, primary("4", "b,c"))];
        let (start, mut component) = (Instant::now(), OneComponent::default());
        assert!(component.check_answers(&answers, start).is_ok());
        assert!(component.check_answers(&answers, start + VIEWS_DIFFER_MAX).is_ok());
        assert!(component.check_answers(&answers, start + 2 * VIEWS_DIFFER_MAX).is_err());
        assert!(component.check_answers(&answers[1..], start + 2 * VIEWS_DIFFER_MAX).is_ok());
        assert!(component.check_answers(&answers, start + 3 * VIEWS_DIFFER_MAX).is_ok());
    }
}
