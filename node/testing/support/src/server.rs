//! Servers with a folder of their own: `quartet-node dev`, and a plain PostgreSQL.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tempfile::TempDir;

use crate::installed::run;
use crate::{Process, Signal, free_port, loopback, node};

/// Room for one server with its WAL.
const ROOM_BYTES: u64 = 4 << 30;

/// A folder that a server's user can write to. It is in memory if there is room, because fsync is free there.
pub fn server_folder() -> TempDir {
    let has_room = rustix::fs::statvfs("/dev/shm").is_ok_and(|it| it.f_bavail * it.f_frsize > ROOM_BYTES);
    let folder = if has_room { tempfile::tempdir_in("/dev/shm") } else { tempfile::tempdir() }.unwrap();
    fs::set_permissions(folder.path(), Permissions::from_mode(0o777)).unwrap();
    folder
}

/// One value for all tests that use it at the same time.
pub fn shared<T>(slot: &Mutex<Weak<T>>, create: impl FnOnce() -> T) -> Arc<T> {
    let mut slot = slot.lock().unwrap_or_else(PoisonError::into_inner);
    let value = slot.upgrade().unwrap_or_else(|| Arc::new(create()));
    *slot = Arc::downgrade(&value);
    value
}

impl Process {
    /// `quartet-node dev` with one member. Does not run yet. It gets SIGTERM, so that it stops its servers.
    pub fn dev(folder: &Path) -> Self {
        let mut dev = Self::logged(node(), folder.join("log"));
        dev.command.args(["dev", "--members=1", "--data"]).arg(folder.join("dev"));
        dev.kill_signal = Signal::TERM;
        dev
    }

    /// [`Self::dev`] with a ShardedDatabase.
    pub fn dev_database(folder: &Path, port: u16, manifest: &str) -> Self {
        let (mut dev, spec) = (Self::dev(folder), folder.join("spec.yaml"));
        fs::write(&spec, manifest).unwrap();
        dev.command.args(["--storage-base=0", "--console=off", "--database-spec"]).arg(spec);
        dev.command.args([format!("--http-base={}", free_port()), format!("--database={}", loopback(port))]);
        dev
    }
}

/// Accepts PostgreSQL clients on 127.0.0.1. Stopped when dropped.
pub struct Server {
    pub port: u16,
    pub process: Process,
    pub folder: TempDir,
}

impl Server {
    pub fn product(manifest: &str) -> Self {
        let (folder, port) = (server_folder(), free_port());
        let mut process = Process::dev_database(folder.path(), port, manifest);
        process.command.arg("--verbose");
        assert!(process.start_until("Ready."), "dev has ended");
        Self { port, process, folder }
    }

    /// Asks for no passwords. Its superuser is `postgres`.
    pub fn postgres() -> Self {
        let options = ["-U", "postgres", "-A", "trust", "--lc-collate=C", "--lc-ctype=C.UTF-8"];
        // The product's databases have this zone, not that of this machine.
        Postgres::create(&options, "").start(&["TimeZone=Etc/UTC"])
    }
}

/// A data directory. Each server gets a copy, which is faster than `initdb`.
pub struct Postgres {
    folder: TempDir,
    programs: PathBuf,
}

impl Postgres {
    /// `options`: those of `initdb`. `setup`: one statement on each line.
    pub fn create(options: &[&str], setup: &str) -> Self {
        Self::create_with(default_programs(), options, setup)
    }

    /// `programs`: the folder with those of a certain version.
    pub fn create_with(programs: PathBuf, options: &[&str], setup: &str) -> Self {
        let folder = server_folder();
        let (data, script) = (folder.path().join("data"), folder.path().join("setup"));
        run(program(&programs.join("initdb"), &data).args(["--no-sync", "--encoding=UTF8"]).args(options));
        fs::write(&script, setup).unwrap();
        run(program(&programs.join("postgres"), &data)
            .args(["--single", "-F", "postgres"])
            .stdin(File::open(script).unwrap()));
        Self { folder, programs }
    }

    /// `settings`: each as `NAME=VALUE`.
    pub fn start(&self, settings: &[&str]) -> Server {
        let (folder, port) = (server_folder(), free_port());
        run(Command::new("cp").arg("-a").arg(self.folder.path().join("data")).arg(folder.path()));
        let mut postgres = program(&self.programs.join("postgres"), &folder.path().join("data"));
        postgres.args(["-p", &port.to_string(), "-h", "127.0.0.1", "-k", "", "-F", "--lc_messages=C"]);
        postgres.args(settings.iter().flat_map(|setting| ["-c", setting]));
        let mut process = Process::logged(postgres, folder.path().join("log"));
        // Stops at once, and removes the shared memory.
        process.kill_signal = Signal::QUIT;
        assert!(process.start_until("ready to accept"), "PostgreSQL has ended");
        Server { port, process, folder }
    }
}

/// `dev` reads `QUARTET_POSTGRES_BIN` too.
fn default_programs() -> PathBuf {
    let newest =
        || Some(fs::read_dir("/usr/lib/postgresql").ok()?.flatten().map(|it| it.path()).max()?.join("bin"));
    let folder = std::env::var_os("QUARTET_POSTGRES_BIN").map(PathBuf::from).or_else(newest);
    folder.expect("PostgreSQL is not installed")
}

fn program(path: &Path, data: &Path) -> Command {
    let mut command = Command::new(path);
    command.env("PGDATA", data);
    // PostgreSQL does not run as root.
    if rustix::process::geteuid().is_root() {
        let id = |flag| run(Command::new("id").args([flag, "postgres"])).trim().parse().unwrap();
        command.uid(id("-u")).gid(id("-g")).current_dir("/");
    }
    command
}
