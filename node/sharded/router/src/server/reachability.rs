//! Checks that this router can serve clients. The resource is Ready only if all routers can.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use postgres_protocol::escape::escape_literal;
use quartet_client::additions::Entry;
use quartet_client::database::Reachability;
use tokio::sync::watch;

use crate::server::Router;
use crate::shards::Shards;
use crate::shards::connection::QueryError;
use crate::shards::rights;

const INTERVAL: Duration = Duration::from_secs(2);
/// A shard that is only slow still counts as reachable.
const TIMEOUT: Duration = Duration::from_secs(30);

impl Router {
    /// Queries the primary of each shard at intervals, until all receivers are dropped.
    pub fn watch_reachability(self: Arc<Self>) -> watch::Receiver<Reachability> {
        let problem = Some("it has not reached all shards yet".into());
        let (result, receiver) = watch::channel(Reachability { problem });
        tokio::spawn(async move {
            while !result.is_closed() {
                let problem = self.check_shards().await.err();
                result.send_replace(Reachability { problem });
                tokio::time::sleep(INTERVAL).await;
            }
        });
        receiver
    }

    async fn check_shards(&self) -> Result<(), String> {
        if self.shared().restoring.load(Ordering::Relaxed) {
            return Err("the database is being restored from a backup".into());
        }
        let shards = self.shards();
        for shard in 0..shards.count() {
            let why = match tokio::time::timeout(TIMEOUT, missing_user(&shards, shard)).await {
                Ok(Ok(user)) if user.is_empty() => continue,
                Ok(Ok(user)) => rights::not_applied(&user),
                Ok(Err(error)) => error.describe(),
                Err(_) => "the primary does not answer".into(),
            };
            return Err(format!("shard {shard}: {why}"));
        }
        Ok(())
    }
}

/// The name of a user who cannot log in at the primary, or an empty one.
async fn missing_user(shards: &Shards, shard: u16) -> Result<String, QueryError> {
    let (settings, special) = (shards.settings.borrow().clone(), shards.users.special()?);
    let additions = shards.users.additions()?;
    let mut queries = vec!["SELECT ''".to_owned()];
    for user in settings.users.iter().chain(special.keys()) {
        let applied = match special.get(user) {
            None => "true".into(),
            Some(Entry::Known(access)) => rights::are_applied(user, access, &additions.extra_rights_of(user)),
            // The operator reports the unknown settings.
            Some(Entry::Refused(_)) => continue,
        };
        let name = escape_literal(user);
        queries.push(format!(
            "SELECT {name} WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = {name} AND rolcanlogin AND {applied})"
        ));
    }
    shards.admin("postgres", shard).await?.value(&queries.join(";")).await
}
