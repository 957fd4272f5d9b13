//! The list of buckets, and the page of one of them.

use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use maud::{Html, html};
use quartet_input::text::in_url;
use serde::Serialize;

use super::s3::{self, Bucket, Entries, Object, Usage};
use crate::api::{Api, Failure, detail};
use crate::fleet::{Resource, S3Login};
use crate::live::{Search, View};
use crate::page::{self, TableRow, bytes, number, table};

/// The size of each bucket takes a request, with every update of a page. So only the first buckets are measured.
const MEASURED_MAX: usize = 100;
const MEASURED_AT_ONCE: usize = 4;
/// After this time, the list is shown without the remaining sizes.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Default, Serialize)]
pub(super) struct Listing {
    buckets: Vec<Bucket>,
    /// The folders and objects of the bucket in the request.
    #[serde(flatten)]
    entries: Entries,
    usage: Option<Usage>,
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
        let Some(name) = &search.bucket else {
            measure(http, login, &mut self.buckets).await;
            return Ok(());
        };
        let bucket = find(&self.buckets, name)?;
        let after = search.after.as_deref().unwrap_or_default();
        let prefix = format!("{}{}", search.folder.as_deref().unwrap_or_default(), search.q);
        let delimiter = if search.folder.is_some() { "/" } else { "" };
        self.entries = s3::objects(http, login, bucket, &prefix, delimiter, after).await?;
        self.usage = s3::usage(http, login, bucket).await;
        Ok(())
    }
}

async fn measure(http: &reqwest::Client, login: &S3Login, buckets: &mut [Bucket]) {
    let mut requests = Vec::new();
    for bucket in buckets.iter_mut().take(MEASURED_MAX) {
        requests.push(async move { bucket.usage = s3::usage(http, login, bucket).await }.boxed());
    }
    let answers = stream::iter(requests).buffer_unordered(MEASURED_AT_ONCE);
    answers.take_until(tokio::time::sleep(MEASURE_TIMEOUT)).count().await;
}

pub(super) fn find<'a>(buckets: &'a [Bucket], name: &str) -> Result<&'a Bucket, Failure> {
    let bucket = buckets.iter().find(|bucket| bucket.name == name);
    bucket.ok_or_else(|| Failure::NotFound(format!("Bucket {name} not found.")))
}

pub(super) fn connect(api: &Api, resource: Resource) -> Result<(reqwest::Client, S3Login), Failure> {
    let http = api.http_of(detail!(resource, StorageCluster))?;
    let login = resource.s3.ok_or_else(|| Failure::Unavailable("The console has no key for S3.".into()))?;
    Ok((http, login))
}

pub(super) async fn section(View { api, resource, .. }: View) -> Result<Html, Failure> {
    let http = api.http_of(detail!(resource, StorageCluster))?;
    let listing = load(&http, resource.s3.as_ref(), &Search::default()).await;
    Ok(listing.map_or_default(|listing| list(&listing, &resource.path())))
}

fn list(listing: &Listing, page: &str) -> Html {
    let link = |bucket: &str| format!("{page}?bucket={}", in_url(bucket));
    let row = |bucket: &Bucket| {
        let cells = html! {
            td { a href=(link(&bucket.name)) { (bucket.name) } }
            @if let Some(usage) = &bucket.usage {
                td.number { (number(usage.objects)) }
                td.number { (bytes(usage.size_bytes)) }
            } @else {
                td.number.quiet { "unknown" }
                td.number.quiet { "unknown" }
            }
            td.number { (page::age(Some(bucket.created_at)).unwrap_or_default()) }
        };
        TableRow::new(&bucket.name, cells)
    };
    let rows: Vec<_> = listing.buckets.iter().map(row).collect();
    html! {
        section #buckets {
            h2 { "Buckets" }
            @if let Some(problem) = &listing.problem { p.notice.warn { (problem) } }
            @if listing.problem.is_none() || !rows.is_empty() { (table(&["Bucket", "Objects", "Size", "Age"], &rows, "There are no buckets.")) }
        }
    }
}

/// The page of a bucket.
pub(crate) async fn content(View { api, resource, search, .. }: View) -> Result<Html, Failure> {
    let search = Search { folder: Some(search.folder.clone().unwrap_or_default()), ..search };
    let (page, (http, login)) = (resource.path(), connect(&api, resource)?);
    Ok(bucket(&load(&http, Some(&login), &search).await.unwrap_or_default(), &page, &search, api.write))
}

fn bucket(listing: &Listing, page: &str, search: &Search, write: bool) -> Html {
    let Some(bucket) = search.bucket.as_ref().filter(|_| listing.problem.is_none()) else {
        return list(listing, page);
    };
    let (folder, Entries { folders, objects, next }) =
        (search.folder.as_deref().unwrap_or_default(), &listing.entries);
    let link = |folder: &str| format!("{page}?bucket={}&folder={}", in_url(bucket), in_url(folder));
    let of_folder = |key: &String| {
        let cells = html! { td { a href=(link(key)) { b { (label(key, folder)) } } } td {} td {} td {} @if write { td {} } };
        TableRow::new(in_url(key), cells)
    };
    let of_object = |Object { key, size_bytes, etag, modified_at }: &Object| {
        let url = format!("/api{page}/buckets/{}/objects?key={}", in_url(bucket), in_url(key));
        let cells = html! {
            td { a href=(url) download=(label(key, folder)) { (label(key, folder)) } }
            td.number { (bytes(*size_bytes)) }
            td { code { (etag) } }
            td.number { (page::age(Some(*modified_at)).unwrap_or_default()) }
            @if write {
                td { button.plain data-method="DELETE" data-call=(url) data-confirm={ "Delete " (label(key, "")) "?" } { "Delete" } }
            }
        };
        TableRow::new(in_url(key), cells)
    };
    let rows: Vec<_> = folders.iter().map(of_folder).chain(objects.iter().map(of_object)).collect();
    let heads = &["Name", "Size", "ETag", "Age", ""][..4 + usize::from(write)];
    let first = format!("{}&q={}", link(folder), in_url(&search.q));
    html! {
        p.summary #usage {
            a href=(page) { "All buckets" }
            @if let Some(usage) = &listing.usage {
                span { "objects " b { (number(usage.objects)) } }
                span { "size " b { (bytes(usage.size_bytes)) } }
            }
        }
        section #objects {
            h2 {
                a href=(link("")) { (bucket) }
                @for (end, _) in folder.match_indices('/') {
                    " / " a href=(link(&folder[..=end])) { (label(folder[..end].rsplit('/').next().unwrap_or_default(), "")) }
                }
            }
            (table(heads, &rows, &page::nothing("objects", &search.q)))
            p.pages {
                @if search.after.is_some() { a href=(first) { "First page" } }
                @if let Some(next) = next { a href={ (first) "&after=" (in_url(next)) } { "Next page" } }
            }
        }
    }
}

/// The name of a key in its folder.
fn label(key: &str, folder: &str) -> String {
    key.strip_prefix(folder)
        .filter(|name| !name.is_empty())
        .unwrap_or(key)
        .replace(char::is_control, "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::extract::RawQuery;
    use axum::http::StatusCode;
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

    async fn shown(bucket: Option<&str>) -> String {
        let objects = async |RawQuery(query): RawQuery| {
            let wanted = "encoding-type=url&list-type=2&max-keys=100&prefix=%3Cb%3E%20";
            if query.as_deref() == Some(wanted) { Ok(OBJECTS) } else { Err(StatusCode::BAD_REQUEST) }
        };
        let refusal =
            (StatusCode::FORBIDDEN, "<Error><Code>AccessDenied</Code><Message>no</Message></Error>");
        let usage = [("x-quartet-objects", "1234"), ("x-quartet-bytes", "20971520")];
        let routes = Router::new()
            .route("/", get(async || BUCKETS))
            .route("/backups", get(objects).head(async move || (usage, "")))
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
        let search = Search { q: "<b> ".into(), bucket: bucket.map(str::to_owned), ..Search::default() };
        let http = quartet_client::http().build().unwrap();
        let listing = load(&http, Some(&login), &search).await.unwrap();
        server.abort();
        super::bucket(&listing, "/page", &search, true).into_string()
    }

    #[tokio::test]
    async fn keys_stay_text_in_cells_and_links() {
        let page = shown(Some("backups")).await;
        assert!(page.contains(">&lt;b&gt; &amp;+</a>") && page.contains("<code>abc</code>"), "{page}");
        assert!(
            page.contains("/page?bucket=backups&amp;folder=&amp;q=%3Cb%3E%20&amp;after=%3Cb%3E%20%26%2B"),
            "{page}"
        );
    }

    #[tokio::test]
    async fn the_list_has_sizes_and_an_unknown_size_is_not_zero() {
        let page = shown(None).await;
        let (backups, closed) = page.split_once(">closed</a>").unwrap();
        assert!(backups.contains(">1,234<") && backups.contains(">20.0 MiB<"), "{page}");
        assert!(closed.contains(">unknown<") && !closed.contains("0 B"), "{page}");
    }

    #[tokio::test]
    async fn a_bucket_that_cannot_be_listed_is_reported_beside_the_others() {
        for (bucket, why) in
            [("closed", "S3 answered 403 AccessDenied: no"), ("../<x>", "Bucket ../&lt;x&gt; not found.")]
        {
            let page = shown(Some(bucket)).await;
            assert!(
                page.contains(why) && page.contains(">backups</a>") && !page.contains("All buckets"),
                "{page}"
            );
        }
    }
}
