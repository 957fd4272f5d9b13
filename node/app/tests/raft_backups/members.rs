//! A cluster of any size whose members have the operator's port.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use quartet_backup::{Bucket, Chosen, Restore};
use quartet_client::SyncClient;
use quartet_client::admin::{Address, AdminClient, Found, MemberClient, Peer};
use quartet_client::storage::admin::Arrange;
use serde_json::json;
use uuid::Uuid;

use crate::bucket::{choose, set_restore};
use crate::processes::{Process, free_ports, until};

const SECRET: &str = "a-secret-of-the-test";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Founder {
    Peers,
    /// See [`Members::found`].
    Operator,
}

pub(super) struct Members {
    role: &'static [&'static str],
    founder: Founder,
    id: Uuid,
    /// Of each member: HTTP, Raft, the operator's port, blocks and S3.
    ports: Vec<Vec<u16>>,
    processes: Vec<Option<Process>>,
    folder: tempfile::TempDir,
}

impl Members {
    pub(super) fn start(
        role: &'static [&'static str],
        count: usize,
        founder: Founder,
        restore: Option<&Restore>,
    ) -> Self {
        let (ports, processes) = (0..count).map(|_| (free_ports(5), None)).unzip();
        let folder = tempfile::tempdir().unwrap();
        let mut members = Self { role, founder, id: Uuid::new_v4(), ports, processes, folder };
        let s3 = json!({"buckets": ["data"], "keys": [{"accessKeyId": "app", "secretAccessKey": SECRET}]});
        std::fs::write(members.folder().join("s3.json"), s3.to_string()).unwrap();
        std::fs::write(members.folder().join("token"), SECRET).unwrap();
        if let Some(restore) = restore {
            set_restore(members.folder(), restore);
        }
        (0..count).for_each(|member| members.restart(member));
        members
    }

    /// Kills the member if it runs.
    pub(super) fn restart(&mut self, member: usize) {
        self.processes[member] = None;
        let mut command = Command::new(env!("CARGO_BIN_EXE_quartet-node"));
        command.current_dir(self.folder()).args(self.role).stdin(Stdio::null());
        command.args(["--id", &member.to_string(), "--backups", ".", "--admin-token-file", "token"]);
        command.arg("--data").arg(self.data(member));
        let flags = if self.role[0] == "storage" { 5 } else { 3 };
        for (port, flag) in ["--http", "--listen", "--admin", "--blocks", "--s3"][..flags].iter().enumerate()
        {
            command.args([*flag, &self.address(member, port)]);
        }
        if self.role[0] == "storage" {
            command.args(["--s3-settings", "s3.json"]);
        }
        if self.founder == Founder::Peers {
            let peers: Vec<_> = (0..self.count()).map(|id| format!("{id}={}", self.address(id, 1))).collect();
            command.args(["--peers", &peers.join(",")]);
        }
        self.processes[member] = Some(Process(command.spawn().unwrap()));
    }

    pub(super) fn kill(&mut self, member: usize) {
        self.processes[member] = None;
    }

    pub(super) fn count(&self) -> usize {
        self.ports.len()
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(super) fn data(&self, member: usize) -> PathBuf {
        self.folder().join(member.to_string())
    }

    pub(super) fn url(&self, member: usize) -> String {
        format!("http://{}", self.address(member, 0))
    }

    pub(super) fn s3(&self, member: usize) -> Bucket {
        Bucket {
            endpoint: format!("http://{}", self.address(member, 4)),
            region: "us-east-1".into(),
            bucket: "data".into(),
            access_key_id: "app".into(),
            secret_access_key: SECRET.into(),
            ..Bucket::default()
        }
    }

    pub(super) fn admin(&self, member: usize) -> MemberClient {
        AdminClient::new(Duration::from_secs(30))
            .unwrap()
            .member(self.address(member, 2).parse().unwrap(), SECRET)
    }

    /// Returns the settings with the choice.
    pub(super) async fn choose(&self, restore: &Restore) -> Restore {
        let chosen: Chosen = choose(&self.admin(0), self.folder(), restore).await.unwrap();
        Restore { chosen: Some(chosen), ..restore.clone() }
    }

    /// One round of the operator's commands for a new cluster, last member first. Returns whether all have joined.
    pub(super) async fn found(&self) -> bool {
        let mut reports = Vec::new();
        for member in 0..self.count() {
            let admin = self.admin(member);
            reports.push(until("the member answers", async || admin.report().await.ok()).await);
        }
        let address = |(member, report): (usize, &quartet_client::admin::MemberReport)| Address {
            peer: Peer { ordinal: report.ordinal, incarnation: report.incarnation },
            address: self.address(member, 1),
        };
        let found = Found {
            operation: self.id,
            cluster: self.id,
            members: reports.iter().enumerate().map(address).collect(),
        };
        for (member, report) in reports.iter().enumerate().rev().filter(|_| self.founder == Founder::Operator)
        {
            // Refused while the member is joining.
            let _ = self.admin(member).found(&found).await;
            if let Some(storage) = report.storage.as_ref().filter(|it| it.members.is_none()) {
                let (members, zones) = (self.count().try_into().unwrap(), [].into());
                let arrange = Arrange { cluster: self.id, expected_layout: storage.layout, members, zones };
                let _ = self.admin(member).arrange(&arrange).await;
            }
        }
        reports.iter().all(|report| report.cluster.is_some())
    }

    pub(super) async fn ready_members(&self) -> usize {
        let mut ready = 0;
        for member in 0..self.count() {
            ready +=
                usize::from(SyncClient::new(&self.url(member)).unwrap().is_ready().await.unwrap_or(false));
        }
        ready
    }

    pub(super) async fn all_ready(&self) {
        let are_ready = async || self.found().await && self.ready_members().await == self.count();
        until("all members are ready", async || are_ready().await.then_some(())).await;
    }

    pub(super) fn address(&self, member: usize, port: usize) -> String {
        format!("127.0.0.1:{}", self.ports[member][port])
    }
}
