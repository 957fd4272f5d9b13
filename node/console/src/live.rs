//! Live updates: renders a page's content every two seconds and sends it if it has changed.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures::Stream;
use futures::stream;
use maud::Markup;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::{Api, Failure, Shared};
use crate::fleet::Kind;
use crate::{backups, galera, overview, page, sharded, storage, summary, sync};

const EVERY: Duration = Duration::from_secs(2);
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
        let health = summary::health(&resource, api.fleet.borrow().problem.as_deref());
        if *kind == Kind::Storage && search.bucket.is_some() {
            let objects = storage::buckets::content(api, resource, search).await?;
            return Ok(maud::html! { (health) (objects) });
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
        Ok(maud::html! { (health) (cards) (content) (backups) })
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

fn follow(api: Arc<Api>, view: View, search: Search) -> Sse<impl Stream<Item = Result<Event, Infallible>>> {
    let begin = (api, String::new(), false);
    let follow = stream::unfold(begin, move |(api, before, began)| {
        let (view, search) = (view.clone(), search.clone());
        async move {
            if began {
                tokio::time::sleep(EVERY).await;
            }
            let content = match view.content(&api, &search).await {
                Ok(content) => content.into_string(),
                Err(failure) => page::notice(&failure).into_string(),
            };
            // Also sent without changes, so that the page can show that it is connected.
            let event = if content == before {
                Event::default().event("same").data("")
            } else {
                Event::default().event("content").data(&content)
            };
            Some((Ok(event), (api, content, true)))
        }
    });
    Sse::new(follow).keep_alive(KeepAlive::default())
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
