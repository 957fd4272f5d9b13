//! Runs members as separate processes on loopback.

use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use quartet_client::SyncClient;

pub(crate) const PATIENCE: Duration = Duration::from_mins(1);
pub(crate) const MEMBERS: usize = 3;
/// Limit of open files at the start of a member. Containers set 1024.
pub(crate) const FILES: usize = 256;

/// Killed with SIGKILL when dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) struct Cluster {
    /// `sync` or `storage`, with options.
    role: &'static [&'static str],
    peers: String,
    /// Added to the environment of each start.
    pub(crate) environment: Vec<(&'static str, PathBuf)>,
    pub(crate) http: Vec<u16>,
    /// Used by `storage`, with the settings in [`Self::s3_settings`].
    pub(crate) s3: Vec<u16>,
    /// Used by `sync`.
    pub(crate) redis: Vec<u16>,
    pub(crate) members: Vec<Option<Process>>,
    /// Last, so that it is deleted after the members have ended.
    data: tempfile::TempDir,
}

impl Cluster {
    pub(crate) async fn start(role: &'static [&'static str]) -> Self {
        Self::start_with(role, Vec::new()).await
    }

    pub(crate) async fn start_with(
        role: &'static [&'static str],
        environment: Vec<(&'static str, PathBuf)>,
    ) -> Self {
        let ports = free_ports(2 * MEMBERS);
        let (http, listen) = ports.split_at(MEMBERS);
        let s3 = free_ports(if role[0] == "storage" { MEMBERS } else { 0 });
        let redis = free_ports(if role[0] == "sync" { MEMBERS } else { 0 });
        let peers: Vec<_> =
            listen.iter().enumerate().map(|(id, port)| format!("{id}=127.0.0.1:{port}")).collect();
        let data = tempfile::tempdir().unwrap();
        let members = (0..MEMBERS).map(|_| None).collect();
        let mut cluster =
            Self { data, role, peers: peers.join(","), http: http.to_vec(), s3, redis, members, environment };
        std::fs::write(cluster.s3_settings(), "{}").unwrap();
        (0..MEMBERS).for_each(|member| cluster.start_member(member));
        cluster.all_ready().await;
        cluster
    }

    pub(crate) fn start_member(&mut self, member: usize) {
        let data = self.data.path().join(member.to_string());
        std::fs::create_dir_all(&data).unwrap();
        let s3 = self.s3.get(member).map(|port| {
            [format!("--s3=127.0.0.1:{port}"), format!("--s3-settings={}", self.s3_settings().display())]
        });
        let child = Command::new("sh")
            .args(["-c", &format!("ulimit -Sn {FILES} && exec \"$0\" \"$@\"")])
            .arg(env!("CARGO_BIN_EXE_quartet-node"))
            .args(self.role)
            .args(["--id", &member.to_string(), "--peers", &self.peers])
            .args(["--http", &format!("127.0.0.1:{}", self.http[member]), "--data"])
            .arg(data)
            .args(s3.into_iter().flatten())
            .args(self.redis.get(member).map(|port| format!("--redis=127.0.0.1:{port}")))
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .spawn();
        self.members[member] = Some(Process(child.unwrap()));
    }

    pub(crate) fn s3_settings(&self) -> PathBuf {
        self.data.path().join("s3.json")
    }

    pub(crate) fn kill(&mut self, member: usize) {
        drop(self.members[member].take().unwrap());
    }

    pub(crate) fn terminate(&self, member: usize) {
        signal(self.members[member].as_ref().unwrap().0.id(), "TERM");
    }

    pub(crate) async fn ended(&mut self, member: usize) -> ExitStatus {
        let process = &mut self.members[member].as_mut().unwrap().0;
        until("a member ends", async || process.try_wait().unwrap()).await
    }

    pub(crate) fn url(&self, member: usize) -> String {
        format!("http://127.0.0.1:{}", self.http[member])
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.http.iter().map(|port| format!("127.0.0.1:{port}")).collect()
    }

    pub(crate) async fn all_ready(&self) {
        for member in (0..MEMBERS).filter(|member| self.members[*member].is_some()) {
            // All roles have this route.
            let client = SyncClient::new(&self.url(member)).unwrap();
            until("all members are ready", async || client.is_ready().await.unwrap_or(false).then_some(()))
                .await;
        }
    }
}

/// Does nothing if the process has ended.
pub(crate) fn signal(process: u32, name: &str) {
    Command::new("kill").args([format!("-{name}"), process.to_string()]).status().unwrap();
}

/// Below the kernel's ephemeral ports, so that a restarted member finds its ports free. Other test programs, which
/// may run at the same time, use those from 10,000.
pub(crate) fn free_ports(count: usize) -> Vec<u16> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let first = 2000 + u16::try_from(std::process::id() % 60).unwrap() * 100;
    let ports = std::iter::repeat_with(|| first + NEXT.fetch_add(1, Ordering::Relaxed));
    ports.filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).take(count).collect()
}

/// Time between two checks of a condition.
pub(crate) async fn pause() {
    tokio::time::sleep(Duration::from_millis(20)).await;
}

pub(crate) async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(began.elapsed() < PATIENCE, "not in {PATIENCE:?}: {what}");
        pause().await;
    }
}
