//! Runs members of a GaleraCluster with the installed MariaDB, and does the operator's part.

use std::fs::{self};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, SslOpts};
use quartet_client::admin::{self, AdminClient, MemberClient};
use quartet_client::findings::{Finding, FindingKind};
use quartet_client::galera::{
    Bootstrap, CHECK_PORT, MemberReport, MemberState, Privileges, Settings, UserPrivileges, passwords,
};
use quartet_client::manager::ManagerClient;
use quartet_galera::server::config::SOCKET;
use quartet_security::{Mode, Security, Sources};
use quartet_test_support::certificates::Certificates;
pub(crate) use quartet_test_support::galera::Spec;
use quartet_test_support::galera::{Member, TOKEN};
use quartet_test_support::{
    Place, Process, Signal, WAIT_TIMEOUT, free_address, server_folder, signal, until, within,
};
use serde_json::json;
use uuid::Uuid;

use crate::transfers::family;

/// The journal logs this once for each copy. A resync logs its order in similar words.
pub(super) const REPLACED_BY_COPY: &str = "replacing the data with a full copy cause=";
/// A start can include a state transfer and the loading of time zones.
pub(super) const START_TIMEOUT: Duration = Duration::from_mins(5);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) members: usize,
    pub(crate) sst: &'static str,
    pub(crate) tls: Mode,
}

pub(crate) struct Cluster {
    shape: Shape,
    pub(crate) addresses: Vec<Ipv4Addr>,
    processes: Vec<Process>,
    admin: AdminClient,
    /// Members that start from now on archive their transactions.
    pub(super) archives: bool,
    /// Further settings of members that start from now on.
    pub(crate) config: &'static str,
    /// The size of their gcache.
    pub(super) gcache: &'static str,
    /// The memory that the managers are told they have.
    pub(super) memory: &'static str,
    /// For each member, how often a full copy may replace its data. The test fails at its end if there were more.
    pub(super) allowed_copies: Vec<usize>,
    volume_bytes: Option<u64>,
    place: Place,
    root: tempfile::TempDir,
}

impl Cluster {
    /// Starts no member.
    pub(crate) async fn new(shape: Shape, spec: &Spec) -> Self {
        // The server loads a library from this folder.
        let mounts = fs::read_to_string("/proc/mounts").unwrap();
        let is_noexec = mounts.lines().any(|mount| mount.contains(" /dev/shm ") && mount.contains("noexec"));
        let root = if is_noexec { tempfile::tempdir().unwrap() } else { server_folder() };
        Self::in_folder(root, shape, spec).await
    }

    pub(super) async fn in_folder(root: tempfile::TempDir, shape: Shape, spec: &Spec) -> Self {
        let addresses: Vec<_> = (0..shape.members).map(|_| free_address()).collect();
        spec.write_settings(root.path(), &addresses, shape.sst);

        let mut certificates = Certificates::new(root.path(), shape.tls);
        let names = addresses.iter().map(ToString::to_string).chain(["localhost".to_owned()]).collect();
        let (now, day) = (jiff::Timestamp::now(), jiff::SignedDuration::from_hours(24));
        certificates.own = certificates.trusted[0].issue(&names, now, day).unwrap();
        certificates.apply(&[]).await;
        let sources = Sources { tls: Some(certificates.folder), mode: shape.tls, tokens: None };
        let (http, scheme) = Security::follow(sources).unwrap().now().http();
        let admin = AdminClient::with(http, scheme, WAIT_TIMEOUT).unwrap();
        let mut cluster = Self {
            shape,
            processes: Vec::new(),
            addresses,
            admin,
            archives: false,
            config: "",
            gcache: "16M",
            memory: "384Mi",
            allowed_copies: vec![0; shape.members],
            volume_bytes: None,
            place: Place::of_test(root.path()),
            root,
        };
        cluster.processes = (0..shape.members).map(|member| cluster.process(member)).collect();
        cluster
    }

    /// Gives each member a file system of this size, which only it sees, and which ends with it.
    pub(super) fn limit_volumes(&mut self, bytes: u64) {
        self.volume_bytes = Some(bytes);
        self.processes = (0..self.shape.members).map(|member| self.process(member)).collect();
    }

    /// Where the members read the settings of backups.
    pub(crate) fn folder(&self) -> &Path {
        self.root.path()
    }

    pub(super) fn data(&self, member: usize) -> PathBuf {
        self.member(member).volume().join("mysql")
    }

    pub(super) fn start(&mut self, member: usize) {
        const INTERVAL: &str = "QUARTET_RESTORE_POINT_INTERVAL";
        let config = self.server_config(member);
        let command = self.processes[member].command.env("QUARTET_SERVER_CONFIG", config);
        command.env("QUARTET_MEMORY_LIMIT", self.memory);
        command.env_remove(INTERVAL).envs(self.archives.then_some((INTERVAL, "1s")));
        self.processes[member].start();
    }

    fn member(&self, ordinal: usize) -> Member<'_> {
        Member { place: &self.place, ordinal, address: self.addresses[ordinal] }
    }

    fn server_config(&self, member: usize) -> String {
        let common = self.member(member).server_config(self.gcache, self.shape.tls);
        format!("{common}event_scheduler = ON\n{}", self.config)
    }

    fn process(&self, member: usize) -> Process {
        let mut manager = self.member(member).manager(self.volume_bytes);
        manager.command.env("QUARTET_TLS", self.folder().join("tls"));
        manager
    }

    /// Kills the manager, and waits until all its processes have ended.
    pub(super) fn kill(&mut self, member: usize) {
        let (manager, process) = (self.manager(member), &mut self.processes[member]);
        if let Some(manager) = manager {
            signal(manager, Signal::KILL);
            process.child().wait().unwrap();
        }
        process.kill();
    }

    /// Restarts a member as in a new pod. The settings keep the old address.
    pub(super) fn restart_at_new_address(&mut self, member: usize) {
        self.kill(member);
        self.addresses[member] = free_address();
        self.processes[member] = self.process(member);
        self.start(member);
    }

    /// Kills all members at the same moment.
    pub(super) fn crash(&mut self) {
        (0..self.shape.members)
            .filter_map(|member| self.manager(member))
            .for_each(|manager| signal(manager, Signal::KILL));
        for process in self.processes.iter_mut().filter(|process| process.id().is_some()) {
            process.child().wait().unwrap();
            process.kill();
        }
    }

    pub(super) fn manager(&self, member: usize) -> Option<u32> {
        let id = self.processes[member].id()?;
        fs::read_to_string(format!("/proc/{id}/task/{id}/children")).ok()?.trim().parse().ok()
    }

    /// A process of the member with this argument.
    pub(super) fn find(&self, member: usize, argument: &str) -> Option<u32> {
        family(self.manager(member)?).into_iter().find(|process| {
            let line = fs::read_to_string(format!("/proc/{process}/cmdline")).unwrap_or_default();
            line.split('\0').any(|word| word.starts_with(argument))
        })
    }

    pub(super) fn admin(&self, member: usize) -> MemberClient {
        self.admin.member((self.addresses[member], admin::PORT).into(), TOKEN)
    }

    pub(super) async fn report(&self, member: usize) -> Option<MemberReport> {
        ManagerClient::new(self.admin(member)).report().await.ok()
    }

    pub(super) async fn reaches(&self, member: usize, state: MemberState) -> MemberReport {
        let reached =
            within(START_TIMEOUT, async || self.report(member).await.filter(|it| it.state == state)).await;
        reached.unwrap_or_else(|| panic!("member {member} does not become {state:?}"))
    }

    /// Gives member 0 the permission to bootstrap, when it is in this state.
    pub(super) async fn grant(&self, state: MemberState) {
        self.grant_to(0, state).await;
    }

    pub(super) async fn grant_to(&self, member: usize, state: MemberState) {
        let MemberReport { incarnation, run, position, .. } = self.reaches(member, state).await;
        let grant = Bootstrap { operation: Uuid::new_v4(), incarnation, run, position, new_history: false };
        let manager = ManagerClient::new(self.admin(member));
        until("the permission is accepted", async || manager.bootstrap(&grant).await.ok()).await;
    }

    /// Waits until all members are Synced, and databases and users are applied.
    pub(super) async fn settle(&self) {
        for member in 0..self.shape.members {
            self.reaches(member, MemberState::Synced).await;
        }
        let schema = until("the schema is applied", async || self.report(0).await?.schema).await;
        assert_eq!(schema.faults, []);
    }

    /// Waits until all members are Synced. If there is no Primary component, the one with the newest data gets a permission.
    pub(super) async fn recover(&self) {
        use MemberState::{NonPrimary, Unusable, Waiting};
        let look = async || {
            let mut reports = Vec::new();
            for member in 0..self.shape.members {
                reports.push(self.report(member).await?);
            }
            reports.retain(|report| report.state != Unusable);
            let is_stuck =
                reports.iter().all(|it| [NonPrimary, Waiting].contains(&it.state) && it.position.is_some());
            if is_stuck {
                let rank =
                    |it: &&MemberReport| (it.state == NonPrimary, it.position.map(|position| position.seqno));
                let newest = reports.iter().max_by_key(rank)?;
                self.grant_to(newest.ordinal.into(), newest.state).await;
                let has_started =
                    async || self.report(newest.ordinal.into()).await.filter(|it| it.state.is_primary());
                within(START_TIMEOUT, has_started).await;
            }
            let synced = reports.iter().filter(|report| report.state == MemberState::Synced).count();
            (synced == self.shape.members).then_some(())
        };
        within(START_TIMEOUT, look).await.expect("the members do not become Synced");
    }

    /// Creates the cluster.
    pub(crate) async fn start_all(&mut self) {
        for member in 0..self.shape.members {
            self.start(member);
            if member == 0 {
                self.grant(MemberState::Empty).await;
            }
            self.reaches(member, MemberState::Synced).await;
        }
        self.settle().await;
    }

    /// A member that has just been a donor still closes idle connections for a while.
    pub(super) async fn takes_clients(&self, member: usize) {
        let serves = async || self.log(member).rsplit(" now=").next()?.starts_with("Serve").then_some(());
        until("the member takes clients", serves).await;
    }

    /// Each entry is a name, `writes` and `replication`. All other users become owners.
    pub(super) async fn limit_users(&self, limited: &[(&str, bool, bool)]) {
        let read = |name: &str| fs::read_to_string(self.folder().join(name)).unwrap();
        let mut settings: Settings = serde_json::from_str(&read("settings.json")).unwrap();
        let schema = (read(passwords::REVISION).parse::<u64>().unwrap() + 1).to_string();
        settings.schema.clone_from(&schema);
        for user in &mut settings.users {
            user.database = limited.iter().all(|(name, ..)| *name != user.name).then(|| "shop".into());
        }
        let users = limited.iter().map(|&(name, writes, replication)| UserPrivileges {
            name: name.into(),
            database: Some("shop".into()),
            writes,
            replication,
        });
        self.write("settings.json", &json!(settings).to_string());
        self.write(
            Privileges::FILE,
            &json!(Privileges { schema: schema.clone(), users: users.collect() }).to_string(),
        );
        self.write(passwords::REVISION, &schema);
        self.write(passwords::SCHEMA, &schema);
        let applied = async || self.report(0).await?.schema.filter(|it| it.settings == schema);
        assert_eq!(until("the users are applied", applied).await.faults, []);
        for member in 1..self.shape.members {
            self.rows(member, "SELECT COUNT(*) FROM quartet.grants").await;
        }
    }

    /// Replaces a file that the members read.
    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.folder().join("next"), text).unwrap();
        fs::rename(self.folder().join("next"), self.folder().join(name)).unwrap();
    }

    /// Reads one column, after all that any member has committed.
    pub(super) async fn rows(&self, member: usize, query: &str) -> Vec<String> {
        let mut connection = self.connect_as_manager(member).await;
        connection.query_drop("SET wsrep_sync_wait = 15").await.unwrap();
        connection.query(query).await.unwrap()
    }

    /// Requests a path on the port for probes and metrics.
    pub(super) async fn get(&self, member: usize, path: &str) -> String {
        let url = format!("http://{}:{CHECK_PORT}{path}", self.addresses[member]);
        quartet_client::http().build().unwrap().get(url).send().await.unwrap().text().await.unwrap()
    }

    pub(crate) fn expulsions(&self) -> usize {
        let logs: String = (0..self.shape.members).map(|member| self.log(member)).collect();
        let causes =
            ["Inconsistency detected", "is inconsistent with group", "cannot apply a transaction of another"];
        causes.iter().map(|cause| logs.matches(cause).count()).sum()
    }

    /// A member that has data must catch up by what it has missed. Copies to an empty volume do not count.
    pub(super) fn assert_no_needless_copy(&self) {
        for (member, allowed) in self.allowed_copies.iter().enumerate() {
            let log = self.log(member);
            let copies: Vec<_> = log.lines().filter(|line| line.contains(REPLACED_BY_COPY)).collect();
            assert!(copies.len() <= *allowed, "member {member} may need {allowed} full copies: {copies:#?}");
        }
    }

    pub(super) async fn findings(&self, member: usize) -> Vec<Finding> {
        self.admin(member).findings().await.unwrap().findings
    }

    /// The kinds of all findings that the member has ever raised.
    pub(super) fn logged_findings(&self, member: usize) -> Vec<FindingKind> {
        let log = self.log(member);
        let is_logged = |kind: &FindingKind| log.contains(&format!("reason=\"{}\"", kind.as_str()));
        FindingKind::ALL.iter().copied().filter(is_logged).collect()
    }

    pub(super) fn assert_no_finding(&self, member: usize) {
        assert_eq!(self.logged_findings(member), [], "member {member}");
    }

    /// Connects with all privileges.
    pub(crate) async fn connect_as_manager(&self, member: usize) -> Conn {
        let socket = self.member(member).run_folder().join(SOCKET);
        Conn::new(OptsBuilder::default().socket(socket.to_str()).user(Some("mysql"))).await.unwrap()
    }

    pub(super) fn log(&self, member: usize) -> String {
        self.processes[member].output()
    }

    pub(super) async fn connect(
        &self,
        member: usize,
        user: &str,
        password: &str,
    ) -> mysql_async::Result<Conn> {
        let tls = SslOpts::default()
            .with_danger_accept_invalid_certs(true)
            .with_danger_skip_domain_validation(true);
        let options = OptsBuilder::default()
            .ip_or_hostname(self.addresses[member].to_string())
            .prefer_socket(false)
            .ssl_opts((self.shape.tls != Mode::Off).then_some(tls))
            .user(Some(user))
            .pass(Some(password))
            .db_name(Some("shop"));
        Conn::new(options).await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for member in 0..self.shape.members {
            self.kill(member);
        }
        if !std::thread::panicking() {
            self.assert_no_needless_copy();
        }
    }
}
