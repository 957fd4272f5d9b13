//! Derives which locks each owner certainly held, and when.

use std::collections::BTreeMap;

use super::{LockAnswer, LockOperation, LockRequest, Mode};
use crate::{Limits, Outcome};

/// A period in which an owner can rely on a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    pub(crate) owner: String,
    pub(crate) token: u64,
    pub(crate) mode: Mode,
    pub(crate) from_us: u64,
    pub(crate) until_us: u64,
}

/// One fencing token, its owner, and the bounds of the time of its grant.
#[derive(Clone, Debug)]
pub(crate) struct Grant {
    pub(crate) owner: String,
    pub(crate) token: u64,
    pub(crate) mode: Mode,
    /// When the owner sent the first request that may have caused the grant.
    pub(crate) not_before_us: u64,
    /// When the grant was first answered.
    pub(crate) not_after_us: u64,
}

/// The operations of each resource, including releases of whole owners, sorted by start time.
pub(crate) fn by_resource(history: &[LockOperation]) -> BTreeMap<&str, Vec<&LockOperation>> {
    let mut resources: BTreeMap<&str, Vec<&LockOperation>> = BTreeMap::new();
    let mut of_all = Vec::new();
    for operation in history {
        match operation.request.resource() {
            Some(resource) => resources.entry(resource).or_default().push(operation),
            None => of_all.push(operation),
        }
    }
    for operations in resources.values_mut() {
        operations.extend(&of_all);
        operations.sort_by_key(|operation| operation.start_us);
    }
    resources
}

/// All answered grants, sorted by first answer. If a token was granted to two owners or in two modes, it has two
/// grants.
pub(crate) fn grants(operations: &[&LockOperation]) -> Vec<Grant> {
    let mut grants: Vec<Grant> = Vec::new();
    for operation in operations {
        let LockRequest::Acquire { owner, .. } = &operation.request else {
            continue;
        };
        let Some(LockAnswer::Granted { token, mode }) = operation.answer() else {
            continue;
        };
        let end_us = operation.end_us.unwrap_or(u64::MAX);
        let known = grants.iter_mut().find(|g| g.token == *token && g.owner == *owner && g.mode == *mode);
        if let Some(grant) = known {
            grant.not_after_us = grant.not_after_us.min(end_us);
        } else {
            let not_before_us = first_request_us(operations, owner, *token).unwrap_or(operation.start_us);
            let (owner, mode) = (owner.clone(), *mode);
            grants.push(Grant { owner, token: *token, mode, not_before_us, not_after_us: end_us });
        }
    }
    grants.sort_by_key(|grant| grant.not_after_us);
    grants
}

fn first_request_us(operations: &[&LockOperation], of: &str, as_token: u64) -> Option<u64> {
    operations
        .iter()
        .filter(|operation| {
            let asks = matches!(&operation.request, LockRequest::Acquire { owner, .. } if owner == of);
            let may = match &operation.outcome {
                Outcome::Answered(LockAnswer::Granted { token, .. }) => *token == as_token,
                Outcome::Answered(_) | Outcome::Failed => false,
                Outcome::Unknown => true,
            };
            asks && may
        })
        .map(|operation| operation.start_us)
        .min()
}

/// All periods that answers guarantee to their owners.
pub(crate) fn holds(operations: &[&LockOperation], grants: &[Grant], limits: Limits) -> Vec<Hold> {
    let mut owners: BTreeMap<&str, Vec<&LockOperation>> = BTreeMap::new();
    for operation in operations.iter().filter(|operation| has_effect(operation)) {
        if let Some(owner) = operation.request.owner() {
            owners.entry(owner).or_default().push(operation);
        }
    }
    let answers = owners
        .values()
        .flat_map(|own| own.iter().filter_map(|operation| hold(own, operation, grants, limits)));
    merged(answers.collect())
}

/// Merges holds without a gap between them.
fn merged(mut holds: Vec<Hold>) -> Vec<Hold> {
    holds.sort_by(|a, b| (&a.owner, a.token, a.from_us).cmp(&(&b.owner, b.token, b.from_us)));
    let mut merged: Vec<Hold> = Vec::new();
    for hold in holds {
        match merged.last_mut() {
            Some(last)
                if last.owner == hold.owner
                    && last.token == hold.token
                    && last.mode == hold.mode
                    && last.until_us >= hold.from_us =>
            {
                last.until_us = last.until_us.max(hold.until_us);
            }
            _ => merged.push(hold),
        }
    }
    merged
}

/// The hold that the answer to `by` guarantees. `own`: all operations of its owner that may have an effect.
fn hold(own: &[&LockOperation], by: &LockOperation, grants: &[Grant], limits: Limits) -> Option<Hold> {
    let from_us = by.end_us?;
    let (owner, token, mode) = match (&by.request, by.answer()?) {
        (LockRequest::Acquire { owner, .. }, LockAnswer::Granted { token, mode }) => (owner, *token, *mode),
        (LockRequest::Renew { owner, token, .. }, LockAnswer::Renewed) => {
            let grant = grants.iter().find(|grant| grant.token == *token && grant.owner == *owner)?;
            (owner, *token, grant.mode)
        }
        _ => return None,
    };
    let mut until_us = u64::MAX;
    for operation in own {
        let is_over = operation.settled_us().is_some_and(|settled| settled <= by.start_us);
        if is_over {
            continue;
        }
        if let Some(ttl_ms) = renews_ms(&operation.request, token, mode) {
            // The TTL counts from when the renewal takes effect, which is not before both requests were sent.
            until_us = until_us.min(operation.start_us.max(by.start_us) + limits.min_duration_us(ttl_ms));
        }
        if may_end(&operation.request, token, mode) {
            until_us = until_us.min(operation.start_us.max(from_us));
        }
    }
    (until_us > from_us).then(|| Hold { owner: owner.clone(), token, mode, from_us, until_us })
}

fn has_effect(operation: &LockOperation) -> bool {
    match &operation.outcome {
        Outcome::Failed => false,
        Outcome::Answered(answer) => !matches!(answer, LockAnswer::Lost | LockAnswer::NotHeld),
        Outcome::Unknown => true,
    }
}

/// The TTL that the request sets, if it renews this hold.
fn renews_ms(request: &LockRequest, of: u64, in_mode: Mode) -> Option<u64> {
    match request {
        LockRequest::Renew { token, ttl_ms, .. } if *token == of => Some(*ttl_ms),
        LockRequest::Acquire { mode, ttl_ms, .. } if *mode == in_mode => Some(*ttl_ms),
        _ => None,
    }
}

/// Whether the request may end this hold.
fn may_end(request: &LockRequest, of: u64, in_mode: Mode) -> bool {
    match request {
        LockRequest::Release { token, .. } => *token == of,
        LockRequest::ReleaseOwner { .. } => true,
        // An acquire in another mode may replace the grant.
        LockRequest::Acquire { mode, .. } => *mode != in_mode,
        LockRequest::Renew { .. } | LockRequest::Read { .. } => false,
    }
}
