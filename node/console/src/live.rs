//! Live updates: renders a page's content every two seconds and sends it if it has changed.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures::stream;
use maud::Markup;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::{Api, Failure, Shared};
use crate::fleet::{Kind, Resource};
use crate::{backups, galera, history, overview, page, sharded, storage, summary, sync};

const EVERY: Duration = Duration::from_secs(2);
/// A page takes ten seconds of silence for a lost connection, so it gets an event at least this often.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// After this time, a page shows the health of a resource without its data.
const CONTENT_TIMEOUT: Duration = Duration::from_secs(15);

/// A page.
#[derive(Clone, Debug, PartialEq, Eq)]
enum View {
    Overview,
    Resource { kind: Kind, namespace: String, name: String },
}

/// Search text, and the start of a list.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Search {
    #[serde(default)]
    pub(crate) q: String,
    pub(crate) after: Option<String>,
    /// On the page of a StorageCluster: the search is for objects in this bucket, not for files.
    pub(crate) bucket: Option<String>,
    /// A folder in that bucket. Empty, or with `/` at its end.
    pub(crate) folder: Option<String>,
    /// The database of a ShardedDatabase whose tables are shown. Default: the first.
    pub(crate) database: Option<String>,
}

/// Kind, namespace and name of a resource. None for the overview.
type Names = Option<Path<(String, String, String)>>;

impl View {
    fn of(names: Names) -> Result<Self, Failure> {
        let Some(Path((kind, namespace, name))) = names else { return Ok(Self::Overview) };
        Ok(Self::Resource { kind: Kind::of(&kind)?, namespace, name })
    }

    async fn content(&self, api: &Api, search: &Search) -> Result<Markup, Failure> {
        let Self::Resource { kind, namespace, name } = self else {
            return Ok(overview::content(&api.fleet.borrow(), search));
        };
        let resource = api.find(*kind, namespace, name)?;
        let health = |resource: &Resource| summary::health(resource, api.fleet.borrow().problem.as_deref());
        if *kind == Kind::Storage && search.bucket.is_some() {
            let objects = storage::buckets::content(api, resource.clone(), search).await?;
            return Ok(maud::html! { (health(&resource)) (objects) });
        }
        let backups = resource.backups.as_ref().map(backups::section).unwrap_or_default();
        let content = Box::pin(async {
            match kind {
                Kind::Sync => sync::content(api, resource.clone(), search).await,
                Kind::Storage => storage::content(api, resource.clone(), search).await,
                Kind::Galera => galera::content(api, resource.clone(), search).await,
                Kind::Sharded => sharded::content(api, resource.clone(), search).await,
            }
        });
        let (cards, content) =
            tokio::join!(summary::cards(api, &resource), tokio::time::timeout(CONTENT_TIMEOUT, content));
        let content =
            content.unwrap_or_else(|_| Err(Failure::Unavailable("The members do not respond.".into())));
        let content = content.unwrap_or_else(|failure| page::notice(&failure));

        // Members answer slowly just when their health changes.
        let resource = api.find(*kind, namespace, name)?;
        let history = history::section(&resource.summary.history);
        Ok(maud::html! { (health(&resource)) (cards) (history) (content) (backups) })
    }

    async fn page(&self, api: &Api, search: &Search) -> Result<Markup, Failure> {
        let content = self.content(api, search).await?;
        let Self::Resource { kind, namespace, name } = self else {
            let frame = page::Frame::new("Search resources");
            return Ok(page::page(api, "Overview", None, search, &content, &frame));
        };
        let resource = api.find(*kind, namespace, name)?;
        let frame = match kind {
            Kind::Sync => sync::frame(&resource),
            Kind::Storage => storage::frame(&resource, search),
            Kind::Galera => galera::frame(&resource),
            Kind::Sharded => sharded::frame(&resource),
        };
        let title = search.bucket.as_ref().filter(|_| *kind == Kind::Storage).unwrap_or(name);
        Ok(page::page(api, title, Some(&resource), search, &content, &frame))
    }
}

pub(crate) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/", get(shown))
        .route("/live", get(followed))
        .route("/{kind}/{namespace}/{name}", get(shown))
        .route("/live/{kind}/{namespace}/{name}", get(followed))
}

async fn shown(State(api): Shared, names: Names, Query(search): Query<Search>) -> Response {
    let page = async { View::of(names)?.page(&api, &search).await };
    match page.await {
        Ok(page) => Html(page.into_string()).into_response(),
        Err(failure) => page::failed(&failure),
    }
}

async fn followed(
    State(api): Shared,
    names: Names,
    Query(search): Query<Search>,
) -> Result<impl IntoResponse, Failure> {
    Ok(follow(api, View::of(names)?, search))
}

fn follow(api: Arc<Api>, view: View, search: Search) -> Response {
    let render = move || {
        let api = Arc::clone(&api);
        let view = view.clone();
        let search = search.clone();
        async move {
            let content = view.content(&api, &search).await;
            content.unwrap_or_else(|failure| page::notice(&failure)).into_string()
        }
    };
    events(render)
}

/// Sends the content first and after each change. In between, and while slow members delay the content, it sends `alive`.
fn events<Rendering>(render: impl Fn() -> Rendering + Send + 'static) -> Response
where
    Rendering: Future<Output = String> + Send + 'static,
{
    let changes = stream::unfold((render, None), |(render, before): (_, Option<String>)| async move {
        loop {
            if before.is_some() {
                tokio::time::sleep(EVERY).await;
            }
            let rendering = render();
            let content = rendering.await;
            if before.as_ref() != Some(&content) {
                let event = Event::default().event("content").data(&content);
                return Some((Ok::<_, Infallible>(event), (render, Some(content))));
            }
        }
    });
    // Scripts see neither comments nor events without data.
    let alive = Event::default().event("alive").data("-");
    Sse::new(changes).keep_alive(KeepAlive::new().interval(SILENCE_MAX).event(alive)).into_response()
}

/// `GET /api`
pub(crate) async fn resources(State(api): Shared) -> Json<Value> {
    let mut fleet = json!(*api.fleet.borrow());
    // A ShardedDatabase has no list of members, and programs read its summary there.
    for resource in fleet["resources"].as_array_mut().into_iter().flatten() {
        if resource.get("members").is_none() {
            resource["members"] = resource["member_summary"].clone();
        }
    }
    Json(fleet)
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_page_hears_from_the_console_while_its_content_is_slow_or_unchanged() {
        let slow = || async {
            tokio::time::sleep(CONTENT_TIMEOUT).await;
            "same".to_owned()
        };
        let mut body = events(slow).into_body().into_data_stream();

        let mut contents = 0;
        for _ in 0..30 {
            let event = tokio::time::timeout(2 * SILENCE_MAX, body.next()).await.unwrap().unwrap().unwrap();
            let event = String::from_utf8(event.to_vec()).unwrap();
            assert!(event.contains("\ndata: "), "a browser drops {event:?}");
            contents += usize::from(event.starts_with("event: content"));
        }
        assert_eq!(contents, 1);
    }
}
