//! Live updates: an open page asks for its content every second, and gets it without waiting for slow members.
//!
//! So each update checks the session, and a page holds none of the six connections that a browser has for the console.

use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::response::{self, IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures::FutureExt;
use maud::{Html, html};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::{Api, Failure, Shared};
use crate::fleet::{Kind, Resource};
use crate::sections::Section;
use crate::{backups, galera, history, overview, page, sharded, storage, summary, sync};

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

/// A request for the page of a resource.
#[derive(Clone)]
pub(crate) struct View {
    pub(crate) api: Arc<Api>,
    pub(crate) resource: Resource,
    pub(crate) search: Search,
    is_fresh: bool,
}

impl View {
    /// A section that needs an answer of the members. It is the same for every search.
    pub(crate) async fn section(
        &self,
        id: &'static str,
        title: &'static str,
        content: impl Future<Output = Result<Html, Failure>> + Send + 'static,
    ) -> Html {
        let section = Section { id, title, key: self.resource.path(), content: content.boxed() };
        self.api.sections.show(section, self.is_fresh).await
    }

    /// Like [`Self::section`], for one that depends on the search.
    pub(crate) async fn searched_section(
        &self,
        id: &'static str,
        title: &'static str,
        content: impl Future<Output = Result<Html, Failure>> + Send + 'static,
    ) -> Html {
        let key = format!("{} {:?}", self.resource.path(), self.search);
        self.api.sections.show(Section { id, title, key, content: content.boxed() }, self.is_fresh).await
    }

    /// The search text in lower case.
    pub(crate) fn wanted(&self) -> String {
        self.search.q.trim().to_lowercase()
    }

    /// Pages show the backups above the data, which their forms follow.
    pub(crate) fn backups(&self) -> Html {
        self.resource.backups.as_ref().map_or_default(backups::section)
    }

    fn bucket(&self) -> Option<&String> {
        if self.resource.detail.kind() == Kind::Storage { self.search.bucket.as_ref() } else { None }
    }

    async fn content(&self) -> Result<Html, Failure> {
        let kind = self.resource.detail.kind();
        let content = if self.bucket().is_some() {
            self.searched_section("objects", "Objects", storage::buckets::content(self.clone())).await
        } else {
            let of_kind = match kind {
                Kind::Sync => sync::content(self).boxed(),
                Kind::Storage => storage::content(self).boxed(),
                Kind::Galera => galera::content(self).boxed(),
                Kind::Sharded => sharded::content(self).boxed(),
            };
            let (cards, of_kind) = tokio::join!(summary::cards(self), of_kind);
            html! { (cards) (history::section(&self.resource.summary.history)) (of_kind?) }
        };

        // Members answer slowly just when their health changes.
        let resource = self.api.find(kind, &self.resource.namespace, &self.resource.name)?;
        Ok(html! { (summary::health(&resource, self.api.fleet.borrow().problem.as_deref())) (content) })
    }

    async fn page(&self) -> Result<Html, Failure> {
        let Self { api, resource, search, .. } = self;
        let frame = match resource.detail.kind() {
            Kind::Sync => sync::frame(resource),
            Kind::Storage => storage::frame(resource, search),
            Kind::Galera => galera::frame(resource),
            Kind::Sharded => sharded::frame(resource),
        };
        let content = self.content().await?;
        Ok(page::page(api, self.bucket().unwrap_or(&resource.name), Some(resource), search, &content, &frame))
    }
}

pub(crate) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/", get(overview_page))
        .route("/live", get(overview_content))
        .route("/{kind}/{namespace}/{name}", get(resource_page))
        .route("/live/{kind}/{namespace}/{name}", get(resource_content))
}

async fn overview_page(State(api): Shared, Query(search): Query<Search>) -> response::Html<String> {
    let content = overview::content(&api.fleet.borrow(), &search);
    let frame = page::Frame::new("Search resources");
    response::Html(page::page(&api, "Overview", None, &search, &content, &frame).into_string())
}

async fn overview_content(State(api): Shared, Query(search): Query<Search>) -> response::Html<String> {
    response::Html(overview::content(&api.fleet.borrow(), &search).into_string())
}

/// Kind, namespace and name of a resource.
type Names = Path<(String, String, String)>;

fn view(
    api: Arc<Api>,
    Path((kind, namespace, name)): Names,
    search: Search,
    is_fresh: bool,
) -> Result<View, Failure> {
    let resource = api.find(Kind::of(&kind)?, &namespace, &name)?;
    Ok(View { api, resource, search, is_fresh })
}

async fn resource_page(State(api): Shared, names: Names, Query(search): Query<Search>) -> Response {
    let page = async { view(api, names, search, true)?.page().await };
    match page.await {
        Ok(page) => response::Html(page.into_string()).into_response(),
        Err(failure) => page::failed(&failure),
    }
}

#[derive(Deserialize)]
struct Freshness {
    /// The page has just changed something.
    #[serde(default)]
    fresh: bool,
}

async fn resource_content(
    State(api): Shared,
    names: Names,
    Query(search): Query<Search>,
    Query(Freshness { fresh }): Query<Freshness>,
) -> response::Html<String> {
    let content = async { view(api, names, search, fresh)?.content().await };
    response::Html(content.await.unwrap_or_else(|failure| page::notice(&failure)).into_string())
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
