//! Routes of the cache.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use quartet_cache::{Failure, Found, NewValue, Outcome};
use quartet_client::cache::{
    Cached, Delete, Deleted, KEY_BYTES_MAX, LineState, Put, TTL_MS_MAX, VALUE_BYTES_MAX, Written,
};
use quartet_member::Keyed;
use quartet_redis::collection::{is_collection, type_name};
use quartet_replica::wire::{self, Key};
use quartet_serve::{Asked, Refusal};
use serde::Deserialize;

use crate::partition::Reserve;
use crate::service::request::{at_most, decode, encode, sized, within};
use crate::service::transit::http::{ANSWER_COPIES, Turn};
use crate::service::transit::{SMALL_BYTES, Transit, with_margin};
use crate::service::{Service, ServiceState};

/// JSON may need six bytes for one byte of a value.
const BODY_BYTES_MAX: usize = 6 * VALUE_BYTES_MAX + (64 << 10);

pub(in crate::service) fn routes(transit: &Arc<Transit>) -> Router<Arc<Service>> {
    Router::new()
        .route("/cache/put", transit.limit(post(put), BODY_BYTES_MAX))
        .route("/cache/get", get(read))
        .route("/cache/delete", post(delete))
}

async fn put(
    service: ServiceState,
    Keyed { asked, key: idempotency_key, .. }: Keyed<Put>,
) -> Result<Json<Written>, Refusal> {
    let Put { key, value, value_base64, ttl_ms } = asked;
    sized("key", &key, KEY_BYTES_MAX)?;
    let value = match (value, value_base64) {
        (Some(text), None) => Bytes::from(text),
        (None, Some(base64)) => {
            decode(&base64).map_err(|error| Refusal::bad_request(format!("value_base64: {error}")))?
        }
        _ => return Err(Refusal::bad_request("value: set either value or value_base64")),
    };
    at_most("value", &value, service.cache.value_bytes_max())?;
    if is_collection(&value) {
        return Err(Refusal::bad_request(
            "value_base64: must not begin with the 16 bytes that mark a hash or a set of Redis",
        ));
    }
    let ttl_ms = ttl_ms.map(|ttl_ms| within("ttl_ms", ttl_ms, 1..=TTL_MS_MAX)).transpose()?;
    let value = NewValue { value: Some(value), ttl_ms, once: None };
    let (version, _) = write(&service, idempotency_key, &key, value).await?;
    service.metrics.cache_written();
    Ok(Json(Written { version }))
}

async fn delete(
    service: ServiceState,
    Keyed { asked: Delete { key }, key: idempotency_key, .. }: Keyed<Delete>,
) -> Result<Json<Deleted>, Refusal> {
    sized("key", &key, KEY_BYTES_MAX)?;
    let (version, deleted) = write(&service, idempotency_key, &key, NewValue::default()).await?;
    Ok(Json(Deleted { deleted, version }))
}

/// Returns the new version, and whether a value existed before.
async fn write(
    service: &Service,
    idempotency_key: Option<Key>,
    key: &str,
    mut value: NewValue,
) -> Result<(u64, bool), Refusal> {
    service.replicated.partitions()?;
    if let Some(idempotency_key) = idempotency_key {
        // Refused if there is no room for the key. This also limits the keys that the cache remembers.
        service.replicated.claim(&idempotency_key, Reserve { urgent: false }).await?;
        value.once = Some(idempotency_key.name);
    }
    match service.cache.write(key, value).await {
        Outcome::Written { version, existed } => Ok((version, existed)),
        other => Err(refusal(&other)),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Params {
    key: String,
}

async fn read(
    service: ServiceState,
    Asked(Params { key }): Asked<Params>,
    mut turn: Turn,
) -> Result<Response, Refusal> {
    sized("key", &key, KEY_BYTES_MAX)?;
    service.replicated.partitions()?;
    let mut outcome = service.cache.get(&key, SMALL_BYTES).await;
    while let Outcome::Failed(Failure::TooLarge(bytes)) = outcome {
        turn.share.hold(ANSWER_COPIES * with_margin(bytes)).await?;
        outcome = service.cache.get(&key, with_margin(bytes)).await;
    }
    service.metrics.cache_read(&outcome);
    if matches!(outcome, Outcome::Found(_) | Outcome::Missing) {
        service.metrics.keys_read(matches!(outcome, Outcome::Found(_)), 1);
    }
    let Outcome::Found(Found { value, version, state, .. }) = outcome else { return Err(refusal(&outcome)) };
    if is_collection(&value) {
        return Err(Refusal::bad_request(format!(
            "key: holds a {}, which only Redis clients can read",
            type_name(&value)
        )));
    }
    let state = match state {
        quartet_cache::State::Modified => LineState::M,
        quartet_cache::State::Exclusive => LineState::E,
        quartet_cache::State::Shared => LineState::S,
    };
    let (value, value_base64) = match String::from_utf8(value.to_vec()) {
        Ok(text) => (Some(text), None),
        Err(error) => (None, Some(encode(error.as_bytes()))),
    };
    turn.answer(&Cached { key, value, value_base64, version, state })
}

fn refusal(outcome: &Outcome) -> Refusal {
    match outcome {
        Outcome::Missing => {
            Refusal::new(StatusCode::NOT_FOUND, "not_found", "the cache has no value for this key", false)
        }
        Outcome::Failed(Failure::Unavailable) => quartet_member::refusal(wire::Failure::Unavailable),
        Outcome::Failed(Failure::Full | Failure::TooLarge(_)) => quartet_member::refusal(wire::Failure::Full),
        Outcome::Failed(Failure::Unknown)
        | Outcome::Found(_)
        | Outcome::Written { .. }
        | Outcome::Updated(_) => quartet_member::refusal(wire::Failure::Unknown),
    }
}
