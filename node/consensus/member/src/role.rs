//! The part of a member that each role implements.

use std::sync::Arc;

use async_trait::async_trait;
use axum::Router;
use prometheus_client::registry::Registry;
use quartet_backup::Backups;
use quartet_client::admin::MemberReport;
use quartet_replica::engine::Report;
use quartet_security::{Port, Security};
use quartet_serve::server::Bounded;

use crate::{Shell, Snapshots};

#[async_trait]
pub trait Role: Send + Sync + 'static {
    /// The role's own routes. `/status`, `/raft/status`, `/metrics`, `/healthz`, `/readyz` and `/openapi.json` exist already.
    fn routes(self: Arc<Self>) -> Router;

    /// Routes for requests with the header `X-Amz-Target`, which are signed and have no bearer token. These routes must check
    /// TLS and the signature themselves.
    fn signed_routes(self: Arc<Self>, _security: &Security) -> Option<Router> {
        None
    }

    /// `Members` if some of these routes are only for members.
    fn port(&self) -> Port {
        Port::Clients
    }

    /// Further ports for clients. They are measured, drained and stopped like the first one. Called once.
    fn other_ports(self: Arc<Self>) -> Vec<(Bounded, Router)> {
        Vec::new()
    }

    /// The role's own routes on the operator's port.
    fn admin_routes(self: Arc<Self>) -> Router {
        Router::new()
    }

    /// The operator's routes for backups. A role that has data outside of its state machines adds it to the snapshots.
    fn backup_routes(self: Arc<Self>, backups: &Backups, snapshots: Snapshots) -> Router {
        backups.routes(snapshots)
    }

    /// Adds the role's part to a report for the operator.
    async fn complete_report(&self, _report: &mut MemberReport) {}

    /// The OpenAPI document of all routes.
    fn openapi(&self) -> Option<&'static str> {
        None
    }

    /// Name of the operation in the histogram `request_seconds`. `path` is the route (`/lock/owner/{owner}`). None for requests
    /// that a shutdown should not wait for, such as probes.
    fn operation(&self, path: &str) -> Option<&'static str>;

    /// The role's name for a Raft group, in metrics and messages.
    fn group_word(&self) -> &'static str {
        "group"
    }

    /// Adds the role's metrics. Called each time that metrics are read.
    fn register(&self, _report: &Report, _registry: &mut Registry) {}

    /// Adds the metrics that need a query. Without `may_read`, they must not show users' names or data.
    async fn register_queried(&self, _may_read: bool, _registry: &mut Registry) {}

    /// Result of `/readyz` while the member is not draining.
    async fn ready(&self, shell: &Shell) -> Result<(), String> {
        shell.serves_and_votes(self.group_word()).await
    }

    /// A reason why no other member may be stopped now, although all are ready. The operator waits with restarts until there is
    /// none.
    fn hold(&self) -> Option<String> {
        None
    }

    /// Whether new leaders still fetch state that only this member has. A drain is not complete until then.
    fn is_handing_over(&self) -> bool {
        false
    }

    /// Called once during a shutdown, early enough to finish what is running. From then on, the ports that the role serves
    /// by itself start no new command, and [`Self::is_handing_over`] is true until the running ones have their answers.
    fn stop_accepting(&self) {}

    /// Background work. Dropped when the member stops, after the last request was answered.
    async fn work(self: Arc<Self>) {}
}
