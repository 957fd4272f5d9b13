//! Raft, and HTTP between members.

use std::net::TcpListener;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use quartet_client::StorageClient;
use quartet_security::resolver::{IDENTITY_PATH, IDENTITY_PORT, identity};
use quartet_test_support::{Signal, free_port, signal, until, until_true};
use tokio::sync::watch;

use super::network::{Dns, NAMESPACE, Network, Pod};

struct Files {
    members: Vec<Pod>,
    raft: u16,
    blocks: u16,
    network: Network,
}

impl Files {
    async fn start() -> Self {
        let mut files =
            Self { members: Vec::new(), raft: free_port(), blocks: free_port(), network: Network::new() };
        for ordinal in 0..3 {
            let member = files.start_member(ordinal).await;
            files.members.push(member);
        }
        files.stores_all_copies(0).await;
        until_true("all have asked DNS", async || files.network.have_found_each_other(files.members.iter()))
            .await;
        files
    }

    async fn start_member(&mut self, ordinal: usize) -> Pod {
        let Self { raft, blocks, .. } = *self;
        let peers = super::peers("files", raft);
        let arguments =
            format!("storage --id={ordinal} --peers={peers} --listen=IP:{raft} --blocks=IP:{blocks}");
        self.network.start(&format!("files-{ordinal}"), &arguments).await
    }

    async fn stores_all_copies(&self, through: usize) {
        let client =
            StorageClient::new(&format!("{}:{}", self.members[through].ip, self.network.http)).unwrap();
        until_true("an upload reaches all members", async || {
            client.put("file", vec![7; 100]).await.is_ok_and(|stored| stored.replication.successful == 2)
        })
        .await;
    }

    fn count_in_log(&self, member: usize, text: &str) -> usize {
        self.members[member].process.output().matches(text).count()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_connect_again_without_dns() {
    let files = Files::start().await;
    for (paused, dns) in [(1, Dns::KnowsNothing), (2, Dns::Silent)] {
        files.network.set_dns(dns);
        let process = files.members[paused].first_process();

        for (which, event) in [(Signal::STOP, "no connection"), (Signal::CONT, "reconnected")] {
            let line = format!("{event} to member {paused}");
            let before = files.count_in_log(0, &line);
            signal(process, which);
            until_true(&line, async || files.count_in_log(0, &line) > before).await;
        }
        for member in 0..3 {
            files.stores_all_copies(member).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_restarts_without_dns_is_ready_only_when_it_can_store_uploads() {
    let mut files = Files::start().await;
    let ip = files.members[2].ip;
    files.network.set_dns(Dns::KnowsNothing);
    files.members[2].process.kill();
    until("the member has ended", async || TcpListener::bind((ip, files.raft)).ok()).await;
    files.members[2].process.start();

    let client = quartet_client::http().build().unwrap();
    let url = format!("http://{ip}:{}/readyz", files.network.http);
    until("the member names the cause", async || {
        let answer = client.get(&url).send().await.ok()?;
        assert_ne!(answer.status(), StatusCode::OK);
        answer.text().await.ok().filter(|why| why.contains("check DNS"))
    })
    .await;

    files.network.set_dns(Dns::Works);
    until("the member is ready", async || client.get(&url).send().await.ok()?.error_for_status().ok()).await;
    files.stores_all_copies(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_pod_at_a_remembered_address_gets_no_connection() {
    let mut files = Files::start().await;
    files.network.set_dns(Dns::KnowsNothing);
    let ip = files.members[2].ip;
    files.members[2].process.kill();

    let listen = async |port: u16| {
        let listener = until("the port is free", async || TcpListener::bind((ip, port)).ok()).await;
        listener.set_nonblocking(true).unwrap();
        listener
    };
    // Who has the address now, and how often that was asked.
    let occupant = watch::Sender::new((None::<String>, 0));
    let shared = occupant.clone();
    let answer = move || {
        shared.send_modify(|(_, asked)| *asked += 1);
        std::future::ready(shared.borrow().0.clone().ok_or(StatusCode::NOT_FOUND))
    };
    let listener = tokio::net::TcpListener::from_std(listen(IDENTITY_PORT).await).unwrap();
    tokio::spawn(axum::serve(listener, Router::new().route(IDENTITY_PATH, get(answer))).into_future());

    let occupy = async |pod: Option<String>| {
        occupant.send_replace((pod, 0));
        until_true("the members ask who has the address", async || occupant.borrow().1 >= 10).await;
    };
    // Attempts from before the kill end meanwhile.
    occupy(None).await;
    let ports = [listen(files.raft).await, listen(files.blocks).await];

    for (namespace, pod) in [("copy", "files-2"), (NAMESPACE, "other-2"), (NAMESPACE, "files-1")] {
        occupy(Some(identity(namespace, pod))).await;
        assert!(ports.iter().all(|port| port.accept().is_err()), "{pod} in {namespace} got a connection");
    }
    occupy(Some(identity(NAMESPACE, "files-2"))).await;
    for port in &ports {
        until("the right pod gets a connection", async || port.accept().ok()).await;
    }

    // DNS wins, although the old address still gives the right answer.
    drop(ports);
    files.network.set_dns(Dns::Works);
    files.members[2] = files.start_member(2).await;
    files.stores_all_copies(0).await;
}
