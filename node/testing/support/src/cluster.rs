//! A SyncCluster or StorageCluster of separate processes on loopback.

use std::ffi::OsStr;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quartet_client::admin::{Address, AdminClient, Found, MemberClient, MemberReport, Peer};
use quartet_client::storage::admin::Arrange;
use quartet_client::{StorageClient, SyncClient};
use uuid::Uuid;

use crate::{Link, Place, Process, WAIT_TIMEOUT, free_port, free_ports, loopback, until, until_true};

pub const MEMBERS: usize = 3;
/// Limit of open files at the start of a member. Containers set 1024.
pub const FILES: usize = 256;
const TOKEN: &str = "token";

#[derive(Clone, Copy, PartialEq)]
pub enum Founder {
    Peers,
    /// See [`Cluster::found`].
    Operator,
}

pub struct Cluster {
    pub http: Vec<u16>,
    /// Used by `storage`, with the settings in [`Self::s3_settings`].
    pub s3: Vec<u16>,
    /// Used by `sync`.
    pub redis: Vec<u16>,
    /// Used after [`Self::manage`].
    pub admin: Vec<u16>,
    pub members: Vec<Process>,
    raft: Vec<u16>,
    founder: Founder,
    id: Uuid,
    folder: PathBuf,
    /// Last, so that it is deleted after the members have ended.
    temporary: Option<tempfile::TempDir>,
}

impl Cluster {
    /// `role`: `sync` or `storage`, with options.
    pub async fn start(role: &[&str]) -> Self {
        Self::start_with(role, Vec::new()).await
    }

    pub async fn start_with(role: &[&str], environment: Vec<(&str, PathBuf)>) -> Self {
        let mut cluster = Self::stopped(role, MEMBERS, Founder::Peers);
        for (name, value) in environment {
            cluster.set_variable(name, value);
        }
        cluster.start_all();
        cluster.all_ready().await;
        cluster
    }

    pub fn stopped(role: &[&str], count: usize, founder: Founder) -> Self {
        let temporary = tempfile::tempdir().unwrap();
        let mut cluster = Self::stopped_at(&Place::of_test(temporary.path()), role, count, founder);
        cluster.temporary = Some(temporary);
        cluster
    }

    pub fn stopped_at(place: &Place, role: &[&str], count: usize, founder: Founder) -> Self {
        let [http, raft, admin] = [count; 3].map(free_ports);
        let [s3, redis] = ["storage", "sync"].map(|it| free_ports(if role[0] == it { count } else { 0 }));
        let peers: Vec<_> = (0..count).map(|id| format!("{id}={}", loopback(raft[id]))).collect();
        let folder = place.folder.clone();
        std::fs::write(folder.join("s3.json"), "{}").unwrap();
        let member = |id: usize| {
            let mut command = Command::new("sh");
            command.args(["-c", &format!("ulimit -Sn {FILES} && exec \"$0\" \"$@\"")]).arg(&place.node);
            command.current_dir(&folder).args(role).arg(format!("--id={id}"));
            command.arg("--data").arg(folder.join(id.to_string()));
            for (flag, ports) in [("http", &http), ("s3", &s3), ("redis", &redis)] {
                command.args(ports.get(id).map(|port| format!("--{flag}={}", loopback(*port))));
            }
            command.args(s3.first().map(|_| "--s3-settings=s3.json")).arg(match founder {
                Founder::Peers => format!("--peers={}", peers.join(",")),
                Founder::Operator => format!("--listen={}", loopback(raft[id])),
            });
            Process::logged(command, folder.join(format!("{id}.log")))
        };
        let members = (0..count).map(member).collect();
        Self { http, s3, redis, admin, members, raft, founder, id: Uuid::new_v4(), folder, temporary: None }
    }

    /// From their next start, members have the operator's port, and read the settings of backups in [`Self::folder`].
    pub fn manage(&mut self) {
        std::fs::write(self.folder().join("token"), TOKEN).unwrap();
        for (Process { command, .. }, port) in self.members.iter_mut().zip(&self.admin) {
            command.args([
                "--backups=.",
                "--admin-token-file=token",
                &format!("--admin={}", loopback(*port)),
            ]);
            command.args(self.s3.first().map(|_| format!("--blocks={}", loopback(free_port()))));
        }
    }

    /// From its next start, the others reach this member's Raft port through the link.
    pub async fn relay_raft(&mut self, member: usize, link: &mut Link) {
        self.relay(member, "listen", self.raft[member], link).await;
    }

    /// The same for the port on which a member of a StorageCluster exchanges blocks.
    pub async fn relay_blocks(&mut self, member: usize, link: &mut Link) {
        self.relay(member, "blocks", free_port(), link).await;
    }

    /// The member listens on another address. The others use the same port of 127.0.0.1, where the link is.
    async fn relay(&mut self, member: usize, flag: &str, port: u16, link: &mut Link) {
        let behind = SocketAddr::from((Ipv4Addr::new(127, 0, 0, 2), port));
        self.members[member].command.arg(format!("--{flag}={behind}"));
        link.relay(loopback(port), behind, Duration::ZERO).await;
    }

    /// Takes effect at the next start of each member.
    pub fn set_variable(&mut self, name: &str, value: impl AsRef<OsStr>) {
        for member in &mut self.members {
            member.command.env(name, &value);
        }
    }

    /// Kills the member first if it runs.
    pub fn start_member(&mut self, member: usize) {
        self.members[member].start();
    }

    /// Kills all members first.
    pub fn start_all(&mut self) {
        self.members.iter_mut().for_each(Process::kill);
        self.members.iter_mut().for_each(Process::start);
    }

    pub fn kill(&mut self, member: usize) {
        self.members[member].kill();
    }

    pub fn count(&self) -> usize {
        self.members.len()
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn data(&self, member: usize) -> PathBuf {
        self.folder().join(member.to_string())
    }

    pub fn s3_settings(&self) -> PathBuf {
        self.folder().join("s3.json")
    }

    pub fn addresses(&self) -> Vec<String> {
        self.http.iter().map(|port| loopback(*port).to_string()).collect()
    }

    /// Numbers after the last member begin again with the first.
    pub fn url(&self, member: usize) -> String {
        format!("http://{}", loopback(self.http[member % self.count()]))
    }

    pub fn sync(&self, member: usize) -> SyncClient {
        SyncClient::new(&self.url(member)).unwrap()
    }

    pub fn storage(&self, member: usize) -> StorageClient {
        StorageClient::new(&self.url(member)).unwrap()
    }

    pub fn admin(&self, member: usize) -> MemberClient {
        AdminClient::new(WAIT_TIMEOUT / 2).unwrap().member(loopback(self.admin[member]), TOKEN)
    }

    pub async fn report(&self, member: usize) -> MemberReport {
        let admin = self.admin(member);
        until("the member answers", async || admin.report().await.ok()).await
    }

    pub async fn reports(&self) -> Vec<MemberReport> {
        let mut reports = Vec::new();
        for member in 0..self.count() {
            reports.push(self.report(member).await);
        }
        reports
    }

    /// The reasons of the member's findings, from its metrics.
    pub async fn raised(&self, member: usize) -> Vec<String> {
        let request = quartet_client::http().build().unwrap().get(format!("{}/metrics", self.url(member)));
        let answer = until("the member answers", async || request.try_clone()?.send().await.ok()).await;
        let metrics = answer.text().await.unwrap();

        let series = metrics.lines().filter_map(|line| line.strip_prefix("member_finding{reason=\""));
        let values: Vec<_> = series.filter_map(|line| line.split_once("\"} ")).collect();
        assert!(!values.is_empty(), "the metric is missing");
        values.into_iter().filter(|(_, value)| *value != "0").map(|(reason, _)| reason.to_owned()).collect()
    }

    pub async fn assert_no_findings(&self) {
        for member in 0..self.count() {
            assert_eq!(self.raised(member).await, [""; 0], "the findings of member {member}");
        }
    }

    pub fn peer(&self, &MemberReport { ordinal, incarnation, .. }: &MemberReport) -> Address {
        let address = loopback(self.raft[usize::from(ordinal)]).to_string();
        Address { peer: Peer { ordinal, incarnation }, address }
    }

    /// One round of the operator's commands for a new cluster, last member first. Returns whether all have joined.
    pub async fn found(&self) -> bool {
        let reports = self.reports().await;
        let members = reports.iter().map(|report| self.peer(report)).collect();
        let found = Found { operation: self.id, cluster: self.id, members };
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

    pub async fn ready_members(&self) -> usize {
        let mut ready = 0;
        for member in 0..self.count() {
            // All roles have this route.
            ready += usize::from(self.sync(member).is_ready().await.unwrap_or(false));
        }
        ready
    }

    /// Does not wait for killed members.
    pub async fn all_ready(&self) {
        let started = self.members.iter().filter_map(Process::id).count();
        until_true("all members are ready", async || {
            (self.founder == Founder::Peers || self.found().await) && self.ready_members().await == started
        })
        .await;
    }
}
