//! HTTP for clients and for the operator.

mod admin;
mod content;
mod files;
mod nodes;
mod queue;
mod register;
mod request;

use std::sync::Arc;

use axum::extract::DefaultBodyLimit;
use axum::routing::{get, post, put};
use axum::{Router, middleware};

pub(crate) use admin::{report, routes as admin_routes};

use crate::backup;
use crate::storage::Storage;

pub(crate) fn router(storage: Arc<Storage>) -> Router {
    let restore = middleware::from_fn_with_state(Arc::clone(&storage), backup::refuse_while_restoring);
    routes().route_layer(restore).with_state(storage)
}

fn routes() -> Router<Arc<Storage>> {
    // The length of a file is limited only by the free space.
    let any_length = DefaultBodyLimit::disable;
    Router::new()
        .route("/files", post(files::upload).layer(any_length()).get(files::list))
        .route("/files/register", post(register::register))
        .route("/files/{key}", get(content::read).head(content::head).delete(files::delete))
        .route("/blocks/{key}", put(register::store_block).layer(any_length()))
        .route("/nodes", get(nodes::list))
        .route("/nodes/check", post(nodes::check))
        .route("/nodes/{id}/recover", post(nodes::recover))
        .route("/replication-queue", get(queue::list))
        .route("/lost-files", get(files::lost))
        .route("/health", get(nodes::health))
}

/// Label of the request histogram. None for administrative requests.
pub(crate) fn operation(path: &str) -> Option<&'static str> {
    match path {
        "/files" => Some("files"),
        "/files/register" | "/blocks/{key}" => Some("register"),
        "/files/{key}" => Some("file"),
        path if crate::s3::ROUTES.contains(&path) => Some("s3"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use quartet_member::openapi;

    use super::*;

    #[test]
    fn the_openapi_document_lists_exactly_the_routes() {
        let document = include_str!("../../../../docs/clients/storagecluster.openapi.json");
        let served = openapi::operations(&routes()).into_iter().chain(openapi::common_operations());
        assert_eq!(openapi::Document::parse(document).operations(), served.collect());
    }
}
