//! SyncClusters and StorageClusters with `--tls` and `--tokens`.

mod logins;

use std::cell::Cell;

use quartet_client::queue::Publish;
use quartet_client::{Credentials, StorageClient, SyncClient};
use quartet_security::Mode;
use quartet_test_support::certificates::{Certificates, STEPS, authority};
use quartet_test_support::{Cluster, MEMBERS, node, pause, until};
use serde_json::{Value, json};
use tempfile::TempDir;

const OPEN: [&str; 4] = ["/healthz", "/readyz", "/health", "/metrics"];

struct Secured {
    cluster: Cluster,
    tls: Certificates,
    folder: TempDir,
}

impl Secured {
    async fn start(role: &'static [&'static str], mode: Mode) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let tls = Certificates::new(folder.path(), mode);
        write_tokens(&folder, "full");
        let environment =
            vec![("QUARTET_TLS", tls.folder.clone()), ("QUARTET_TOKENS", folder.path().join("tokens"))];
        Self { cluster: Cluster::start_with(role, environment).await, tls, folder }
    }

    fn https(&self, member: usize) -> String {
        self.cluster.url(member).replace("http", "https")
    }

    fn credentials(&self, token: Option<&str>) -> Credentials {
        Credentials { ca: Some(self.tls.ca()), token: token.map(str::to_owned) }
    }
}

fn write_tokens(folder: &TempDir, full: &str) {
    let tokens =
        json!({"tokens": [{"name": "a", "token": full}, {"name": "b", "token": "reads", "readOnly": true}]});
    std::fs::write(folder.path().join("tokens"), tokens.to_string()).unwrap();
}

/// Returns whether it succeeded, and all that it printed.
fn run(arguments: &[&str]) -> (bool, String) {
    // The system's CAs. This machine may have none.
    let trusted = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&trusted, authority().certificate).unwrap();
    let ran =
        node().args(arguments).env("SSL_CERT_FILE", trusted.path()).env("no_proxy", "*").output().unwrap();
    (ran.status.success(), String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap())
}

#[tokio::test]
async fn every_route_of_the_openapi_documents_needs_tls_and_a_token_that_allows_it() {
    for role in [&["sync", "--partitions", "2"][..], &["storage"]] {
        let secured = Secured::start(role, Mode::Required).await;
        let (https, plain) = (secured.https(0), secured.cluster.url(0));
        let clients = [None, Some("wrong"), Some("reads"), Some("full")];
        let [none, wrong, reads, full] =
            clients.map(|token| secured.credentials(token).client(&https).unwrap());
        let document: Value =
            reads.get(format!("{https}/openapi.json")).send().await.unwrap().json().await.unwrap();
        let paths = document["paths"].as_object().unwrap();
        assert!(paths.len() > 10);
        for (path, methods) in paths {
            for method in methods.as_object().unwrap().keys().map(|method| method.to_uppercase()) {
                let (is_open, is_read) = (OPEN.contains(&path.as_str()), method == "GET" || method == "HEAD");
                for (http, base, refusal) in [
                    (&none, &https, (!is_open).then_some(401)),
                    (&wrong, &https, (!is_open).then_some(401)),
                    (&reads, &https, (!is_read).then_some(403)),
                    (&full, &plain, (!is_open).then_some(403)),
                    (&full, &https, None),
                ] {
                    let answer = http.request(method.parse().unwrap(), format!("{base}{path}")).send().await;
                    let status = answer.unwrap().status().as_u16();
                    assert_eq!(
                        matches!(status, 401 | 403).then_some(status),
                        refusal,
                        "{method} {base}{path}"
                    );
                }
            }
        }
        write_tokens(&secured.folder, "new");
        let status =
            async |http: &reqwest::Client| http.get(format!("{https}/status")).send().await.unwrap().status();
        until("the old token is refused", async || (status(&full).await == 401).then_some(())).await;
        assert_eq!(status(&secured.credentials(Some("new")).client(&https).unwrap()).await, 200);
        if let Some(port) = secured.cluster.s3.first() {
            let get = async |scheme: &str| {
                none.get(format!("{scheme}://127.0.0.1:{port}/metrics"))
                    .send()
                    .await
                    .unwrap()
                    .text()
                    .await
                    .unwrap()
            };
            assert!(get("http").await.contains("requires TLS"));
            let unsigned = get("https").await;
            assert!(unsigned.contains("AccessDenied") && !unsigned.contains("TLS"), "{unsigned}");
        }
    }
}

/// Writes until all steps are taken. No write may fail.
async fn during_steps(secured: &mut Secured, mut write: impl AsyncFnMut(usize)) -> usize {
    let (count, ended) = (Cell::new(0), Cell::new(false));
    let writing = async {
        while !ended.get() {
            write(count.get()).await;
            count.set(count.get() + 1);
            pause().await;
        }
    };
    let stepping = async {
        for step in STEPS {
            step(&mut secured.tls);
            secured.tls.apply(&secured.cluster.addresses()).await;
            let before = count.get();
            until("writes go on", async || (count.get() > before + 5).then_some(())).await;
        }
        ended.set(true);
    };
    tokio::join!(writing, stepping);
    count.get()
}

fn plain() -> Credentials {
    Credentials { ca: None, token: Some("full".into()) }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_message_fails_while_tls_is_turned_on_and_a_member_of_another_ca_stays_outside() {
    let mut secured = Secured::start(&["sync", "--partitions", "2"], Mode::Off).await;
    let clients = secured.cluster.addresses().into_iter();
    let clients: Vec<_> = clients.map(|it| SyncClient::with_credentials(&it, &plain()).unwrap()).collect();
    let message = Publish { queue: "q".into(), body: Some("x".into()), ..Publish::default() };
    let publish = async |number: usize| drop(clients[number % MEMBERS].publish(&message).await.unwrap());
    let count = during_steps(&mut secured, publish).await;
    assert_eq!(clients[0].queue("q").await.unwrap().ready, count as u64);

    let (ca, url) = (secured.tls.file("ca.crt"), secured.https(1));
    let put = |more: &[&str]| run(&[&["cache", "put", "k", "v", "--server", &url], more].concat());
    assert!(put(&["--ca-file", &ca, "--token", "full\n"]).0);
    assert!(put(&["--ca-file", &ca, "--token", "reads"]).1.contains("read-only"));
    assert!(put(&["--token", "full"]).1.contains("UnknownIssuer"));

    // It has the data of a member, and trusts their CA.
    let other = tempfile::tempdir().unwrap();
    let mut stranger = Certificates::new(other.path(), Mode::Enabled);
    stranger.trusted.clone_from(&secured.tls.trusted);
    secured.cluster.set_variable("QUARTET_TLS", &stranger.folder);
    for mode in [Mode::Enabled, Mode::Accept] {
        stranger.mode = mode;
        stranger.apply(&[]).await;
        secured.cluster.kill(2);
        secured.cluster.start_member(2);
        stranger.apply(&secured.cluster.addresses()[2..]).await;
        assert!(clients[2].publish(&message).await.is_err(), "{mode:?}");
    }
    secured.cluster.set_variable("QUARTET_TLS", &secured.tls.folder);
    secured.cluster.kill(2);
    secured.cluster.start_member(2);
    secured.cluster.all_ready().await;
    assert_eq!(clients[2].queue("q").await.unwrap().ready, count as u64);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_upload_fails_while_tls_is_turned_on() {
    let mut secured = Secured::start(&["storage"], Mode::Off).await;
    let client = StorageClient::with_credentials(&secured.cluster.url(0), &plain()).unwrap();
    let content = |number: usize| number.to_string().repeat(1 + number % 3 * 100_000);
    let mut keys = Vec::new();
    during_steps(&mut secured, async |number| {
        keys.push(client.put("f", content(number)).await.unwrap().file_key);
    })
    .await;
    secured.cluster.kill(0);
    let client =
        StorageClient::with_credentials(&secured.https(1), &secured.credentials(Some("reads"))).unwrap();
    for (number, key) in keys.into_iter().enumerate() {
        let read = until("a file is read", async || client.get(key).await.ok()).await;
        assert!(read.text().await.unwrap() == content(number), "file {number}");
    }
}
