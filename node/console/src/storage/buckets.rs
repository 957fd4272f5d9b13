//! The part of the page with buckets, and with the objects of one of them.

use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::header::CONTENT_LENGTH;
use axum::http::{HeaderMap, StatusCode};
use futures::StreamExt;
use maud::{Markup, html};
use quartet_input::text::in_url;
use serde::{Deserialize, Serialize};

use super::s3::{self, Bucket, Object};
use crate::api::{Failure, Shared, detail};
use crate::fleet::{Resource, S3Login};
use crate::live::Search;
use crate::page::{self, TableRow, bytes, table};

#[derive(Debug, Default, Serialize)]
pub(super) struct Listing {
    buckets: Vec<Bucket>,
    /// Of the bucket in the request.
    objects: Vec<Object>,
    /// `after` of the next page.
    next: Option<String>,
    /// Why the lists are incomplete. The rest of the page does not need S3.
    problem: Option<String>,
}

pub(super) async fn load(
    http: &reqwest::Client,
    login: Option<&S3Login>,
    search: &Search,
) -> Option<Listing> {
    let mut listing = Listing::default();
    let problem = listing.fill(http, login?, search).await.err();
    listing.problem = problem.map(|failure| failure.text().to_owned());
    Some(listing)
}

impl Listing {
    async fn fill(
        &mut self,
        http: &reqwest::Client,
        login: &S3Login,
        search: &Search,
    ) -> Result<(), Failure> {
        self.buckets = s3::buckets(http, login).await?;
        let Some(name) = &search.bucket else { return Ok(()) };
        let bucket = find(&self.buckets, name)?;
        let after = search.after.as_deref().unwrap_or_default();
        (self.objects, self.next) = s3::objects(http, login, bucket, &search.q, after).await?;
        Ok(())
    }
}

fn find<'a>(buckets: &'a [Bucket], name: &str) -> Result<&'a Bucket, Failure> {
    let bucket = buckets.iter().find(|bucket| bucket.name == name);
    bucket.ok_or_else(|| Failure::NotFound(format!("Bucket {name} not found.")))
}

#[derive(Deserialize)]
pub(super) struct Upload {
    filename: String,
    #[serde(default)]
    replace: bool,
}

pub(super) async fn upload(
    State(api): Shared,
    resource: Resource,
    Path((_, _, bucket)): Path<(String, String, String)>,
    Query(Upload { filename: key, replace }): Query<Upload>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, Failure> {
    // A URL cannot have dots as a segment: the object would get another key or bucket.
    if key.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return Err(Failure::Invalid("filename: no part of it may be empty, . or ..".into()));
    }
    let length = headers.get(CONTENT_LENGTH);
    let length = length.ok_or_else(|| Failure::Invalid("The header content-length is missing.".into()))?;
    let login = resource.s3.ok_or_else(|| Failure::Unavailable("The console has no key for S3.".into()))?;
    let http = api.http_of(&detail!(resource, StorageCluster))?;
    let buckets = s3::buckets(&http, &login).await?;
    let (bucket, mut body) = (find(&buckets, &bucket)?, body.into_data_stream());
    if !replace && s3::objects(&http, &login, bucket, &key, "").await?.0.iter().any(|it| it.key == key) {
        // Browsers read the answer only when they have sent everything.
        while let Some(Ok(_)) = body.next().await {}
    } else if s3::put(&http, &login, bucket, &key, (length, reqwest::Body::wrap_stream(body)), replace)
        .await?
    {
        return Ok(StatusCode::CREATED);
    }
    Err(Failure::Conflict(format!("{key} already exists in the bucket {}.", bucket.name)))
}

pub(super) fn content(listing: &Listing, page: &str, search: &Search) -> Markup {
    let link = |bucket: &str| format!("{page}?bucket={}", in_url(bucket));
    let row = |bucket: &Bucket| {
        let cells = html! {
            td { a href=(link(&bucket.name)) { (bucket.name) } }
            td.number { (page::age(Some(bucket.created_at)).unwrap_or_default()) }
        };
        TableRow::new(&bucket.name, cells)
    };
    let rows: Vec<_> = listing.buckets.iter().map(row).collect();
    html! {
        section #buckets {
            h2 { "Buckets" }
            @if let Some(problem) = &listing.problem { p.notice.warn { (problem) } }
            @if listing.problem.is_none() || !rows.is_empty() { (table(&["Bucket", "Age"], &rows, "There are no buckets.")) }
        }
        @if let Some(bucket) = search.bucket.as_ref().filter(|_| listing.problem.is_none()) {
            @let first = format!("{}&q={}", link(bucket), in_url(&search.q));
            section #objects {
                h2 { "Objects in " (bucket) }
                (objects(&listing.objects))
                p.pages {
                    a href=(page) { "Back to files" }
                    @if search.after.is_some() { a href=(first) { "First page" } }
                    @if let Some(next) = &listing.next { a href={ (first) "&after=" (in_url(next)) } { "Next page" } }
                }
            }
        }
    }
}

fn objects(objects: &[Object]) -> Markup {
    let row = |object: &Object| {
        let cells = html! {
            td { (object.key) }
            td.number { (bytes(object.size_bytes)) }
            td { code { (object.etag) } }
            td.number { (page::age(Some(object.modified_at)).unwrap_or_default()) }
        };
        TableRow::new(&object.key, cells)
    };
    table(
        &["Key", "Size", "ETag", "Age"],
        &objects.iter().map(row).collect::<Vec<_>>(),
        "There are no objects.",
    )
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::extract::RawQuery;
    use axum::routing::get;

    use super::*;

    const BUCKETS: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
        <ListAllMyBucketsResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Buckets>
        <Bucket><CreationDate>2026-01-01T00:00:00.000Z</CreationDate><Name>backups</Name></Bucket>
        <Bucket><CreationDate>2026-01-01T00:00:00.000Z</CreationDate><Name>closed</Name></Bucket>
        </Buckets><Owner><ID>1</ID></Owner></ListAllMyBucketsResult>"#;
    const OBJECTS: &str = "<ListBucketResult><Name>backups</Name><IsTruncated>true</IsTruncated><Contents>\
        <ETag>&quot;abc&quot;</ETag><Key>%3Cb%3E+%26%2B</Key><LastModified>2026-01-01T00:00:00.000Z</LastModified>\
        <Size>7</Size></Contents><EncodingType>url</EncodingType></ListBucketResult>";

    async fn shown(bucket: &str) -> String {
        let objects = async |RawQuery(query): RawQuery| {
            let wanted = "encoding-type=url&list-type=2&max-keys=100&prefix=%3Cb%3E%20";
            if query.as_deref() == Some(wanted) { Ok(OBJECTS) } else { Err(StatusCode::BAD_REQUEST) }
        };
        let refusal =
            (StatusCode::FORBIDDEN, "<Error><Code>AccessDenied</Code><Message>no</Message></Error>");
        let routes = Router::new()
            .route("/", get(async || BUCKETS))
            .route("/backups", get(objects))
            .route("/closed", get(async move || refusal));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(async { axum::serve(listener, routes).await });
        let login = S3Login {
            address,
            is_https: false,
            access_key_id: "id".into(),
            secret_access_key: "secret".into(),
        };
        let search = Search { q: "<b> ".into(), after: None, bucket: Some(bucket.into()) };
        let http = quartet_client::http().build().unwrap();
        let listing = load(&http, Some(&login), &search).await.unwrap();
        server.abort();
        content(&listing, "/page", &search).into_string()
    }

    #[tokio::test]
    async fn keys_stay_text_in_cells_and_links() {
        let page = shown("backups").await;
        assert!(page.contains("<td>&lt;b&gt; &amp;+</td>") && page.contains("<code>abc</code>"), "{page}");
        assert!(page.contains("/page?bucket=backups&amp;q=%3Cb%3E%20&amp;after=%3Cb%3E%20%26%2B"), "{page}");
    }

    #[tokio::test]
    async fn a_bucket_that_cannot_be_listed_is_reported_beside_the_others() {
        for (bucket, why) in
            [("closed", "S3 answered 403 AccessDenied: no"), ("../<x>", "Bucket ../&lt;x&gt; not found.")]
        {
            let page = shown(bucket).await;
            assert!(
                page.contains(why) && page.contains(">backups</a>") && !page.contains("Objects in"),
                "{page}"
            );
        }
    }
}
