//! Routes of locks.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Path;
use axum::extract::rejection::PathRejection;
use axum::response::Response;
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use futures::future::{join_all, try_join_all};
use quartet_client::lock::{
    Acquire, Grant, Holder, LIST_MAX, LockStatus, Locks, Mode, NAME_BYTES_MAX, OwnerReleased, Release,
    Released, Renew, TTL_MS_MAX, WAIT_MS_MAX, Waiter,
};
use quartet_member::{Keyed, Shell};
use quartet_replica::GroupId;
use quartet_replica::wire::{Failure, Key};
use quartet_serve::{Asked, Refusal};
use serde::Deserialize;

use super::replicated::{NotExecuted, Replicated, TIMEOUT};
use super::request::{Page, sized, within};
use super::transit::http::Turn;
use super::waiting::WaitGuard;
use super::{Service, ServiceState};
use crate::lock::{self, CLAIMS_MAX, WAITS_PER_RESOURCE_MAX, answer, command};
use crate::partition;

pub(super) fn routes() -> Router<Arc<Service>> {
    Router::new()
        .route("/lock/acquire", post(acquire))
        .route("/lock/renew", post(renew))
        .route("/lock/release", post(release))
        .route("/lock/owner/{owner}", delete(release_owner))
        .route("/lock", get(status))
        .route("/locks", get(list))
}

impl Replicated {
    pub(super) async fn lock(
        &self,
        group: GroupId,
        command: command::Kind,
        key: Option<Key>,
        timeout: Duration,
    ) -> Result<answer::Kind, NotExecuted> {
        let command = partition::command::Kind::Lock(command.into());
        lock_answer(self.execute(group, command, key, timeout).await?)
    }
}

pub(super) fn lock_answer(answer: partition::answer::Kind) -> Result<answer::Kind, NotExecuted> {
    match answer {
        partition::answer::Kind::Lock(lock::Answer { kind: Some(kind) }) => Ok(kind),
        partition::answer::Kind::Lock(lock::Answer { kind: None })
        | partition::answer::Kind::Queue(_)
        | partition::answer::Kind::Durable(_)
        | partition::answer::Kind::Written(_) => Err(NotExecuted::later_version()),
        partition::answer::Kind::Unsupported(what) => Err(NotExecuted::Unreadable(what)),
    }
}

async fn acquire(
    service: ServiceState,
    Keyed { asked, key, .. }: Keyed<Acquire>,
) -> Result<Json<Grant>, Refusal> {
    let Acquire { resource, owner, mode, ttl_ms, wait_ms } = asked;
    check(&[("resource", &resource), ("owner", &owner)])?;
    let ttl_ms = within("ttl_ms", ttl_ms.unwrap_or(service.settings.lock_default_ttl_ms), 1..=TTL_MS_MAX)?;
    let wait_ms = within("wait_ms", wait_ms.unwrap_or(0), 0..=WAIT_MS_MAX)?;

    let group = service.replicated.group_of(&resource)?;
    // Later IDs are larger, so that deadlock detection can cancel the youngest wait.
    let id = uuid::Uuid::now_v7().into_bytes().to_vec();
    let asked = command::Kind::Acquire(lock::Acquire {
        resource: resource.clone(),
        owner: owner.clone(),
        mode: wire_mode(mode).into(),
        ttl_ms,
        wait_ms,
        request: id.clone(),
    });
    let keyed = key.is_some();
    let timeout = TIMEOUT + Duration::from_millis(wait_ms);
    let request = service.replicated.lock(group, asked, key, timeout);
    let answer = if wait_ms == 0 {
        request.await
    } else {
        let cancel = lock::CancelWait { resource: resource.clone(), request: id, cycle: Vec::new() };
        let cancel = partition::command::Kind::Lock(command::Kind::CancelWait(cancel).into());
        WaitGuard::new(&service, group, cancel, timeout).watch(request, keyed).await
    };
    service.metrics.acquired(&answer);
    record_limits(&service.replicated.shell, &answer);
    grant(resource, owner, answer?)
}

/// The locks of one client can leave no room for those of the others.
fn record_limits(shell: &Shell, answer: &Result<answer::Kind, NotExecuted>) {
    const SCOPE: &str = "requests for locks";

    match answer {
        Ok(answer::Kind::Full(_)) => shell.limits().reached(
            "locks",
            &format!(
                "it refuses locks, because {WAITS_PER_RESOURCE_MAX} requests wait for one resource, \
                 or a partition has {CLAIMS_MAX} locks and waiting requests"
            ),
            "Release the locks that are not needed, or let fewer clients wait. GET /locks lists them.",
        ),
        Ok(_) => shell.findings().request_succeeded(|| SCOPE),
        Err(NotExecuted::Failed(full @ Failure::NoSpace)) => {
            shell.findings().request_failed(SCOPE, &quartet_member::refusal(*full).detail().code);
        }
        Err(_) => {}
    }
}

async fn renew(
    service: ServiceState,
    Keyed { asked, key, .. }: Keyed<Renew>,
) -> Result<Json<Grant>, Refusal> {
    let Renew { resource, owner, fencing_token: token, ttl_ms } = asked;
    check(&[("resource", &resource), ("owner", &owner)])?;
    let ttl_ms = within("ttl_ms", ttl_ms.unwrap_or(service.settings.lock_default_ttl_ms), 1..=TTL_MS_MAX)?;

    let group = service.replicated.group_of(&resource)?;
    let renew = lock::Renew { resource: resource.clone(), owner: owner.clone(), token, ttl_ms };
    let answer = service.replicated.lock(group, command::Kind::Renew(renew), key, TIMEOUT).await?;
    grant(resource, owner, answer)
}

async fn release(
    service: ServiceState,
    Keyed { asked, key, .. }: Keyed<Release>,
) -> Result<Json<Released>, Refusal> {
    let Release { resource, owner, fencing_token: token } = asked;
    check(&[("resource", &resource), ("owner", &owner)])?;

    let group = service.replicated.group_of(&resource)?;
    let release = lock::Release { resource, owner, token };
    match service.replicated.lock(group, command::Kind::Release(release), key, TIMEOUT).await? {
        answer::Kind::Released(()) => {
            service.metrics.released(1);
            Ok(Json(Released { released: true }))
        }
        other => Err(refusal(other)),
    }
}

/// Releases the owner in each partition separately. If one partition does not respond, the others are released anyway,
/// and the request can be repeated.
async fn release_owner(
    service: ServiceState,
    owner: Result<Path<String>, PathRejection>,
) -> Result<Json<OwnerReleased>, Refusal> {
    let Path(owner) = owner.map_err(|rejection| Refusal::bad_request(rejection.body_text()))?;
    check(&[("owner", &owner)])?;
    let each = service.replicated.groups()?.map(|group| {
        let release = command::Kind::ReleaseOwner(lock::ReleaseOwner { owner: owner.clone() });
        service.replicated.lock(group, release, None, TIMEOUT)
    });
    let mut sum = OwnerReleased::default();
    let mut failed: Option<NotExecuted> = None;
    for answer in join_all(each).await {
        match answer {
            Ok(answer::Kind::OwnerReleased(lock::OwnerReleased { released, cancelled })) => {
                sum.released += released;
                sum.cancelled += cancelled;
            }
            Ok(other) => return Err(refusal(other)),
            // One unknown outcome makes the whole outcome unknown.
            Err(why) if failed.as_ref().is_none_or(|before| !before.is_unknown()) => failed = Some(why),
            Err(_) => {}
        }
    }
    service.metrics.released(sum.released);
    match failed {
        None => Ok(Json(sum)),
        // Some partitions have released locks, so the error must not say that nothing was applied.
        Some(NotExecuted::Failed(_)) if sum != OwnerReleased::default() => {
            Err(NotExecuted::Failed(Failure::Unknown).into())
        }
        Some(why) => Err(why.into()),
    }
}

fn check(names: &[(&str, &str)]) -> Result<(), Refusal> {
    for (field, name) in names {
        sized(field, name, NAME_BYTES_MAX)?;
        // They cannot be part of a URL's path.
        if matches!(*name, "." | "..") {
            return Err(Refusal::bad_request(format!("{field}: must not be \".\" or \"..\"")));
        }
    }
    Ok(())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Params {
    resource: String,
}

async fn status(
    service: ServiceState,
    Asked(Params { resource }): Asked<Params>,
) -> Result<Json<LockStatus>, Refusal> {
    check(&[("resource", &resource)])?;
    let group = service.replicated.group_of(&resource)?;
    let query =
        partition::query::Kind::Lock(lock::Query { resource: resource.clone(), ..lock::Query::default() });
    match lock_answer(service.replicated.query(group, query).await?)? {
        answer::Kind::Status(status) => Ok(Json(lock_status(resource, status))),
        other => Err(refusal(other)),
    }
}

async fn list(service: ServiceState, mut turn: Turn, Asked(page): Asked<Page>) -> Result<Response, Refusal> {
    let max = within("limit", page.limit.unwrap_or(LIST_MAX), 1..=LIST_MAX)?;
    turn.share.hold_list(&service, max).await?;
    let list = lock::List { prefix: page.prefix, after: page.after, max };
    let each = service.replicated.groups()?.map(|group| {
        let query = lock::Query { list: Some(list.clone()), ..lock::Query::default() };
        let answer = service.replicated.query(group, partition::query::Kind::Lock(query));
        async move {
            match lock_answer(answer.await?)? {
                answer::Kind::Listed(listed) => Ok(listed.locks),
                other => Err(refusal(other)),
            }
        }
    });
    let found = try_join_all(each).await?.into_iter().flatten();
    let mut locks: Vec<_> = found.map(|lock| lock_status(lock.resource, lock.status)).collect();
    locks.sort_by(|a, b| a.resource.cmp(&b.resource));
    locks.truncate(max as usize);
    turn.answer(&Locks { locks })
}

fn grant(resource: String, owner: String, answer: answer::Kind) -> Result<Json<Grant>, Refusal> {
    match answer {
        answer::Kind::Granted(granted) => Ok(Json(Grant {
            acquired: true,
            resource,
            owner,
            mode: client_mode(granted.mode),
            fencing_token: granted.token,
            expires_in_ms: granted.expires_in_ms,
        })),
        other => Err(refusal(other)),
    }
}

fn refusal(answer: answer::Kind) -> Refusal {
    match answer {
        answer::Kind::Held(held) => Refusal::conflict("held", "another owner holds the lock", true)
            .with(|body| body.holders = Some(held.holders.into_iter().map(holder).collect())),
        answer::Kind::Deadlock(deadlock) => {
            let message = "each of these owners waits for the next, and the last one for the first: \
                one of them must release its locks";
            Refusal::conflict("deadlock", message, false).with(|body| body.cycle = Some(deadlock.cycle))
        }
        answer::Kind::Lost(()) => {
            Refusal::conflict("lost", "the owner no longer holds the lock under this fencing token", false)
        }
        answer::Kind::NotHeld(()) => Refusal::conflict(
            "not_held",
            "the owner does not hold the lock (under this fencing token)",
            false,
        ),
        answer::Kind::Cancelled(lock::Cancelled { by_owner: true }) => {
            Refusal::conflict("cancelled", "the owner was released while it waited", false)
        }
        answer::Kind::Cancelled(lock::Cancelled { by_owner: false }) => Refusal::unavailable(
            "wait_ended",
            "the lock was not acquired: the member is draining, or the client that sent this request first disconnected",
        ),
        answer::Kind::Full(why) => Refusal::full("full", why),
        answer::Kind::Invalid(why) => Refusal::bad_request(why),
        answer::Kind::Granted(_)
        | answer::Kind::Released(())
        | answer::Kind::OwnerReleased(_)
        | answer::Kind::Done(_)
        | answer::Kind::Status(_)
        | answer::Kind::Contended(_)
        | answer::Kind::Listed(_) => NotExecuted::Unreadable("unexpected type of answer".into()).into(),
    }
}

fn lock_status(resource: String, status: lock::Status) -> LockStatus {
    let holders: Vec<_> = status.holders.into_iter().map(holder).collect();
    let waiter = |waiter: lock::Waiter| Waiter { owner: waiter.owner, mode: client_mode(waiter.mode) };
    LockStatus {
        resource,
        mode: holders.first().map(|holder| holder.mode),
        holders,
        waiters: status.waiters.into_iter().map(waiter).collect(),
    }
}

fn holder(claim: lock::Claim) -> Holder {
    Holder {
        owner: claim.owner,
        mode: client_mode(claim.mode),
        fencing_token: claim.token,
        expires_in_ms: claim.expires_in_ms,
    }
}

fn wire_mode(mode: Mode) -> lock::Mode {
    match mode {
        Mode::Exclusive => lock::Mode::Exclusive,
        Mode::Shared => lock::Mode::Shared,
    }
}

/// An unknown mode is reported as shared, the one that promises less.
fn client_mode(mode: i32) -> Mode {
    if mode == i32::from(lock::Mode::Exclusive) { Mode::Exclusive } else { Mode::Shared }
}
