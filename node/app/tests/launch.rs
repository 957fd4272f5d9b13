//! Starts `quartet-node dev` with a ShardedDatabase, or a plain PostgreSQL. Shared by `sql_sessions` and `sql_tools`.

use std::fs::{File, Permissions};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use tempfile::TempDir;

const READY_WITHIN: Duration = Duration::from_mins(3);
/// Room for one server with its WAL, in KiB.
const ROOM: u64 = 4 << 20;

/// Listens on 127.0.0.1. Stopped when dropped.
pub(crate) struct Server {
    pub(crate) port: u16,
    process: Child,
    stop_signal: &'static str,
    folder: TempDir,
}

impl Server {
    pub(crate) fn product(manifest: &str) -> Self {
        let (folder, port) = (folder(), free_port());
        let (spec, data) = (folder.path().join("spec.json"), folder.path().join("data"));
        std::fs::write(&spec, manifest).unwrap();
        let mut dev = Command::new(env!("CARGO_BIN_EXE_quartet-node"));
        dev.args(["dev", "--verbose", "--members", "1", "--storage-base", "0", "--console", "off"]);
        dev.args(["--http-base", &free_port().to_string(), "--database", &format!("127.0.0.1:{port}")]);
        dev.arg("--database-spec").arg(spec).arg("--data").arg(&data);
        Self::start(&mut dev, port, folder, "-TERM", "Ready.")
    }

    /// Asks for no passwords. Its superuser is `postgres`.
    pub(crate) fn postgres() -> Self {
        let (folder, port) = (folder(), free_port());
        let data = folder.path().join("data");
        let mut initdb = postgres_program("initdb");
        initdb.arg("-D").arg(&data).args(["-U", "postgres", "-A", "trust", "--no-sync", "--encoding=UTF8"]);
        let done = initdb.args(["--lc-collate=C", "--lc-ctype=C.UTF-8"]).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        let mut postgres = postgres_program("postgres");
        postgres.arg("-D").arg(&data).args(["-p", &port.to_string(), "-h", "127.0.0.1", "-k", "", "-F"]);
        // The product's servers have the built-in default, not the zone of this machine.
        postgres.args(["-c", "TimeZone=GMT"]);
        Self::start(&mut postgres, port, folder, "-QUIT", "ready to accept")
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn print_end_of_log(&self) {
        let log = std::fs::read_to_string(self.folder().join("log")).unwrap_or_default();
        let last: Vec<&str> = log.lines().rev().take(20).collect();
        println!("{}", last.into_iter().rev().collect::<Vec<_>>().join("\n"));
    }

    /// Waits until the output contains `ready`.
    fn start(
        command: &mut Command,
        port: u16,
        folder: TempDir,
        stop_signal: &'static str,
        ready: &str,
    ) -> Self {
        let log = File::create(folder.path().join("log")).unwrap();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let mut server = Self { port, process: command.spawn().unwrap(), stop_signal, folder };
        let began = Instant::now();
        loop {
            let log = std::fs::read_to_string(server.folder().join("log")).unwrap();
            if log.contains(ready) {
                return server;
            }
            let runs = server.process.try_wait().unwrap().is_none();
            assert!(runs && began.elapsed() < READY_WITHIN, "{command:?} did not become ready:\n{log}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_end_of_log();
        }
        if let Ok(None) = self.process.try_wait() {
            let _ = Command::new("kill").args([self.stop_signal, &self.process.id().to_string()]).status();
            let _ = self.process.wait();
        }
    }
}

/// Below the kernel's ephemeral ports, so that no other socket gets it before the server listens.
fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let first = 30_000 + u16::try_from(std::process::id() % 250).unwrap() * 10;
    let mut ports = std::iter::repeat_with(|| first + NEXT.fetch_add(1, Ordering::Relaxed));
    ports.find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()).unwrap()
}

/// A directory that PostgreSQL's user can write to. It is in memory if there is room, because fsync is free there.
fn folder() -> TempDir {
    let free = output("df", &["--output=avail", "/dev/shm"]);
    let free = free.lines().last().and_then(|kib| kib.trim().parse::<u64>().ok());
    let parent = if free > Some(ROOM) { PathBuf::from("/dev/shm") } else { std::env::temp_dir() };
    let folder = tempfile::Builder::new().prefix("sql-server").tempdir_in(parent).unwrap();
    std::fs::set_permissions(folder.path(), Permissions::from_mode(0o777)).unwrap();
    folder
}

/// `dev` reads the same variable.
fn postgres_program(name: &str) -> Command {
    let newest = || {
        let versions = std::fs::read_dir("/usr/lib/postgresql").expect("PostgreSQL is not installed");
        versions
            .map(|version| version.unwrap().path().join("bin"))
            .max()
            .expect("PostgreSQL is not installed")
    };
    let folder = std::env::var_os("QUARTET_POSTGRES_BIN").map_or_else(newest, PathBuf::from);
    let mut command = Command::new(folder.join(name));
    // PostgreSQL does not run as root.
    if Path::new("/proc/self").metadata().unwrap().uid() == 0 {
        let id = |flag| output("id", &[flag, "postgres"]).trim().parse().unwrap();
        command.uid(id("-u")).gid(id("-g")).current_dir("/");
    }
    command
}

fn output(program: &str, arguments: &[&str]) -> String {
    String::from_utf8(Command::new(program).args(arguments).output().unwrap().stdout).unwrap()
}
