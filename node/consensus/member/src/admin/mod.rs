//! The operator's port, with authentication. `quartet_client::admin` has the types and the contract.

mod report;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use quartet_client::admin::{
    Address, ChangeMembership, CommandOutcome, Drain, Found, GroupOutcome, MemberReport, Peer, Reset,
};
use quartet_client::recovery::Recover;
use quartet_raft::{Index, MemberId};
use quartet_replica::GroupId;
use quartet_replica::engine::{self, GroupChange, MemberCommand, WAITS_FOR_BACKUP};
use quartet_serve::body::{self, Body};
use quartet_serve::{Refusal, routes, token};
use uuid::Uuid;

pub(crate) use report::role_of;

use crate::{Role, Shell};

struct Admin {
    /// The member is quiet after so long without requests.
    quiet: Duration,
    shell: Shell,
    role: Arc<dyn Role>,
}

/// A member serves again if the operator does not repeat the command to drain.
const DRAIN_LAPSES: Duration = Duration::from_secs(20);

/// `token_file`: see [`token::required`].
pub(crate) fn router(
    token_file: PathBuf,
    quiet: Duration,
    shell: Shell,
    role: Arc<dyn Role>,
    backups: Router,
) -> Router {
    let own = Arc::clone(&role).admin_routes().merge(backups).merge(shell.findings().routes());
    let routes = Router::new()
        .route("/v1/member", get(report))
        .route("/v1/found", post(found))
        .route("/v1/membership", post(change_membership))
        .route("/v1/drain", post(drain))
        .route("/v1/recover", post(recover))
        .route("/v1/reset", post(reset))
        .with_state(Arc::new(Admin { quiet, shell, role }));
    token::required(routes::only(routes.merge(own)), token_file)
}

async fn report(State(admin): State<Arc<Admin>>) -> Json<MemberReport> {
    let disk_bytes = admin.shell.disk_bytes().unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the free space of the volume");
        (0, 0)
    });
    let report = admin.shell.report().await;
    let mut report = MemberReport {
        draining: admin.shell.is_draining(),
        quiet: admin.shell.is_quiet(admin.quiet) && !admin.role.is_handing_over(),
        hold: admin.role.hold(),
        ..report::member(&report, admin.shell.about(), disk_bytes)
    };
    admin.role.complete_report(&mut report).await;
    Json(report)
}

async fn found(State(admin): State<Arc<Admin>>, body: Body) -> Result<Json<CommandOutcome>, Refusal> {
    let Found { operation, cluster, members } = body::read(body)?;
    let report = admin.shell.report().await;
    let members: Vec<_> = members.into_iter().map(addressed).collect();
    if !members.iter().any(|(id, _)| *id == report.id) {
        return Err(conflict(&format!("this member, {}, is not in the list of members", report.id)));
    }
    match admin.shell.command(MemberCommand::Found { cluster: cluster.as_u128(), members }).await {
        Ok(_) => tracing::info!(%operation, %cluster, "creating the cluster"),
        // Not a failure. The operator repeats the command until this member reports the cluster.
        Err(why) if why == WAITS_FOR_BACKUP => {}
        Err(why) => return Err(conflict(&why)),
    }
    Ok(Json(CommandOutcome::default()))
}

async fn change_membership(
    State(admin): State<Arc<Admin>>,
    body: Body,
) -> Result<Json<CommandOutcome>, Refusal> {
    let ChangeMembership { operation, cluster, groups } = body::read(body)?;
    tracing::info!(%operation, groups = groups.len(), "changing the membership");
    let groups = groups
        .into_iter()
        .map(|change| GroupChange {
            group: GroupId(change.group),
            expected: Index(change.expected_index),
            voters: change.voters.into_iter().map(addressed).collect(),
            learners: change.learners.into_iter().map(addressed).collect(),
        })
        .collect();
    admin.command(MemberCommand::Change { cluster: cluster.as_u128(), groups }).await
}

async fn drain(State(admin): State<Arc<Admin>>, body: Body) -> Result<Json<CommandOutcome>, Refusal> {
    let Drain { operation, cluster, leaving } = body::read(body)?;
    let except = leaving.into_iter().map(id).collect();
    let outcome = admin.command(MemberCommand::Handover { cluster: cluster.as_u128(), except }).await?;
    if !admin.shell.is_draining() {
        tracing::info!(%operation, "draining");
    }
    admin.shell.drain_for(DRAIN_LAPSES);
    Ok(outcome)
}

async fn recover(State(admin): State<Arc<Admin>>, body: Body) -> Result<Json<CommandOutcome>, Refusal> {
    let Recover { operation, cluster, member, last_indexes } = body::read(body)?;
    tracing::info!(%operation, %cluster, "asked to recover the cluster");
    let now = jiff::Timestamp::now().as_microsecond();
    let recover = engine::Recover {
        cluster: cluster.as_u128(),
        member: addressed(member),
        last_indexes: last_indexes.into_iter().map(|(group, last)| (GroupId(group), Index(last))).collect(),
        time_us: now.try_into().map_err(|_| conflict("this member's clock is before 1970"))?,
    };
    admin.command(MemberCommand::Recover(recover)).await
}

async fn reset(State(admin): State<Arc<Admin>>, body: Body) -> Result<Json<CommandOutcome>, Refusal> {
    let Reset { operation, incarnation } = body::read(body)?;
    tracing::warn!(%operation, %incarnation, "deleting all data of this incarnation");
    admin.shell.reset(incarnation.as_u128()).await.map_err(|why| conflict(&why))?;
    Ok(Json(CommandOutcome::default()))
}

impl Admin {
    async fn command(&self, command: MemberCommand) -> Result<Json<CommandOutcome>, Refusal> {
        let outcome = self.shell.command(command).await.map_err(|why| conflict(&why))?;
        let groups = outcome
            .into_iter()
            .map(|(group, result)| {
                let refusal = result.err();
                (group.0, GroupOutcome { accepted: refusal.is_none(), refusal })
            })
            .collect();
        Ok(Json(CommandOutcome { groups }))
    }
}

fn conflict(why: &str) -> Refusal {
    Refusal::conflict("refused", why, false)
}

fn addressed(Address { peer, address }: Address) -> (MemberId, String) {
    (id(peer), address)
}

fn id(Peer { ordinal, incarnation }: Peer) -> MemberId {
    MemberId { ordinal, incarnation: incarnation.as_u128() }
}

fn peer(id: MemberId) -> Peer {
    Peer { ordinal: id.ordinal, incarnation: Uuid::from_u128(id.incarnation) }
}
