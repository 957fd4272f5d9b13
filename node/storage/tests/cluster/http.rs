//! HTTP requests as curl and browsers send them.

use crate::common::{Cluster, content};
use quartet_client::storage::{FileList, StoredFile};
use reqwest::{Client, Response};
use serde_json::{Value, json};

const LONG: usize = 600_000;

fn http() -> Client {
    quartet_client::http().build().unwrap()
}

async fn form(url: &str, parts: &str) -> Response {
    let body = format!("--x\r\n{parts}\r\n--x--\r\n").replace('\n', "\r\n").replace("\r\r", "\r");
    http()
        .post(format!("{url}/files"))
        .header("content-type", "multipart/form-data; boundary=x")
        .body(body)
        .send()
        .await
        .unwrap()
}

async fn refusal(answer: Response) -> (u16, String) {
    let status = answer.status().as_u16();
    let body: Value = answer.json().await.unwrap();
    (status, body["error"]["message"].as_str().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_uploaded_as_forms_or_bodies_and_ranges_are_read() {
    let cluster = Cluster::start().await;
    let url = cluster.url(1);
    let field = "Content-Disposition: form-data; name=\"file\"; filename=\"å b.txt\"\n\nhello";
    let answer = form(&url, field).await;
    assert_eq!(answer.status(), 201);
    let stored: StoredFile = answer.json().await.unwrap();
    assert_eq!((stored.original_filename.as_str(), stored.size_bytes), ("å b.txt", 5));
    let sha256 = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";
    assert_eq!((stored.checksum_sha256.as_str(), stored.replication.successful), (sha256, 2));
    assert_eq!(stored.replication.nodes, ["node-1", "node-3"]);

    for (wrong, named) in [
        ("Content-Disposition: form-data; name=\"other\"\n\nhello", "file"),
        ("Content-Disposition: form-data; name=\"file\"\n\nhello", "file name"),
        ("Content-Disposition: form-data; name=\"file\"; filename=\"\"\n\nhello", "filename"),
    ] {
        let (status, message) = refusal(form(&url, wrong).await).await;
        assert!(status == 400 && message.contains(named), "{status} {message}");
    }
    let nameless = http().post(format!("{url}/files")).body("x").send().await.unwrap();
    assert!(refusal(nameless).await.1.contains("?filename="));
    let long = format!("{url}/files?filename={}", "x".repeat(1025));
    assert_eq!(refusal(http().post(long).body("x").send().await.unwrap()).await.0, 400);
    let half = "Content-Disposition: form-data; name=\"file\"; filename=\"a\"\n\nhello\r\n--x\r\n";
    let cut_off =
        http().post(format!("{url}/files")).header("content-type", "multipart/form-data; boundary=x");
    assert_eq!(refusal(cut_off.body(format!("--x\r\n{half}")).send().await.unwrap()).await.0, 400);

    let body = content(LONG);
    let stored = cluster.put(2, "long.bin", &body).await;
    let file = format!("{url}/files/{}", stored.file_key);
    let range = |range: &str| http().get(&file).header("range", range.to_owned()).send();
    for (asked, from, until) in
        [("bytes=300000-300009", 300_000, 300_010), ("bytes=-5", LONG - 5, LONG), ("bytes=-999999", 0, LONG)]
    {
        let answer = range(asked).await.unwrap();
        assert_eq!(answer.status(), 206);
        let content_range = format!("bytes {from}-{}/{LONG}", until - 1);
        assert_eq!(answer.headers()["content-range"], content_range.as_str());
        assert_eq!(answer.bytes().await.unwrap(), &body[from..until]);
    }
    assert_eq!(range("bytes=600000-").await.unwrap().status(), 416);

    let head = http().head(&file).send().await.unwrap();
    let tag = head.headers()["etag"].clone();
    assert_eq!(tag, format!("\"{}\"", stored.checksum_sha256).as_str());
    assert_eq!(head.headers()["content-length"], LONG.to_string().as_str());
    assert_eq!(http().get(&file).header("if-none-match", tag).send().await.unwrap().status(), 304);
    assert_eq!(http().get(format!("{url}/files/x")).send().await.unwrap().status(), 404);
    let empty = cluster.put(0, "empty", b"").await;
    assert_eq!(cluster.get(2, empty.file_key).await, b"");
    let nothing = http().get(format!("{url}/files/{}", empty.file_key)).header("range", "bytes=0-");
    let nothing = nothing.send().await.unwrap();
    assert_eq!(
        (nothing.status().as_u16(), nothing.headers()["content-range"].to_str().unwrap()),
        (416, "bytes */0")
    );

    let list = async |query: &str| -> FileList {
        http().get(format!("{url}/files{query}")).send().await.unwrap().json().await.unwrap()
    };
    let page = list("?limit=2").await;
    let names: Vec<_> = page.files.iter().map(|file| file.original_filename.as_str()).collect();
    assert_eq!((names, page.files[0].replicas), (vec!["empty", "long.bin"], 3));
    let rest = cluster.client(0).list("", page.next.as_deref(), 2).await.unwrap();
    assert_eq!((rest.files[0].original_filename.as_str(), rest.next), ("å b.txt", None));
    assert_eq!(list("?prefix=long").await.files.len(), 1);
    assert_eq!(http().get(format!("{url}/files?limit=0")).send().await.unwrap().status(), 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_may_write_the_copies_itself_and_register_the_file() {
    let cluster = Cluster::start().await;
    let key = uuid::Uuid::from_u128(42);
    let mut sha256 = Value::Null;
    for node in [0, 1] {
        let block = format!("{}/blocks/{key}", cluster.url(node));
        let answer = http().put(block).body("by hand").send().await.unwrap();
        assert_eq!(answer.status(), 201);
        sha256 = answer.json::<Value>().await.unwrap()["checksum_sha256"].clone();
    }
    let register = async |locations: Value, sha256: &Value| {
        let body = json!({"file_key": key, "original_filename": "a", "size_bytes": 7, "checksum_sha256": sha256,
            "locations": locations, "failed_nodes": ["node-3"]});
        http().post(format!("{}/files/register", cluster.url(2))).body(body.to_string()).send().await.unwrap()
    };
    assert_eq!(register(json!(["node-1"]), &sha256).await.status(), 503, "one copy is not enough");
    assert_eq!(register(json!(["node-1", "node-2"]), &json!("0".repeat(64))).await.status(), 409);
    let (status, message) = refusal(register(json!(["node-7"]), &sha256).await).await;
    assert!(status == 404 && message.contains("node-7"));
    let answer = register(json!(["node-1", "node-2"]), &sha256).await;
    assert_eq!(answer.status(), 201);
    let stored: StoredFile = answer.json().await.unwrap();
    assert_eq!((stored.replication.successful, stored.replication.failed), (1, 1));
    cluster.all_copied(0).await;
    assert_eq!(cluster.get(2, key).await, b"by hand");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_keeps_its_content_type_and_no_browser_runs_it() {
    let cluster = Cluster::stopped(1).started().await;
    cluster.settled(1).await;
    let http = quartet_client::http().build().unwrap();
    let upload =
        http.post(format!("{}/files?filename=a.html", cluster.url(0))).header("content-type", "text/html");
    let stored: StoredFile = upload.body("<script>").send().await.unwrap().json().await.unwrap();
    let answer = cluster.client(0).get(stored.file_key).await.unwrap();
    let names = ["content-type", "content-disposition", "content-security-policy", "x-content-type-options"];
    assert_eq!(
        names.map(|name| answer.headers()[name].to_str().unwrap()),
        ["text/html", "attachment; filename*=UTF-8''a.html", "sandbox; default-src 'none'", "nosniff"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn no_route_without_a_signature_accepts_the_key_of_an_objects_block() {
    let cluster = Cluster::stopped(1).started().await;
    let key = quartet_storage::naming::object_block_key(uuid::Uuid::new_v4());
    // As if an upload of an object had written it.
    std::fs::copy(cluster.block(0, cluster.put(0, "a", b"").await.file_key), cluster.block(0, key)).unwrap();
    let (http, url) = (quartet_client::http().build().unwrap(), cluster.url(0));
    let register = serde_json::json!({"file_key": key, "original_filename": "a", "size_bytes": 0, "locations": ["node-1"],
        "checksum_sha256": "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"});
    for request in
        [http.put(format!("{url}/blocks/{key}")), http.post(format!("{url}/files/register")).json(&register)]
    {
        assert!(request.send().await.unwrap().text().await.unwrap().contains("the key is reserved"));
    }
}
