//! Packages of client programs. They are installed once, into `QUARTET_CACHE` or `~/.cache/quartet`.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

const MAVEN_COPY: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies";

/// Returns the standard output. The program must succeed.
pub fn run(command: &mut Command) -> String {
    let done = command.output().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
    let (output, errors) = (String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr));
    assert!(done.status.success(), "{command:?} failed:\n{errors}\n{output}");
    output.into_owned()
}

/// A folder in `tests` of the package that is tested.
pub fn tests_folder(name: &str) -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo test sets CARGO_MANIFEST_DIR");
    Path::new(&package).join("tests").join(name)
}

/// Python with the packages of `requirements.txt` in this folder. With pyenv, a `.python-version` there chooses it.
pub fn python(folder: &Path) -> PathBuf {
    let packages = installed(&folder.join("requirements.txt"), |list, into| {
        run(Command::new("python3").args(["-m", "venv"]).arg(into).current_dir(folder));
        run(Command::new(into.join("bin/pip")).args(["install", "--quiet", "--requirement"]).arg(list));
    });
    packages.join("bin/python")
}

/// `NODE_PATH` for the packages of `package.json` in this folder.
pub fn node_modules(folder: &Path) -> PathBuf {
    let packages = installed(&folder.join("package.json"), |list, into| {
        std::fs::copy(list, into.join("package.json")).unwrap();
        run(Command::new("npm").args(["install", "--no-audit", "--no-fund"]).current_dir(into));
    });
    packages.join("node_modules")
}

/// Arguments of `java` for a short run with the packages of `pom.xml` in this folder. Add a source file.
pub fn java_arguments(folder: &Path) -> [PathBuf; 3] {
    let jars = installed(&folder.join("pom.xml"), |list, into| {
        std::fs::copy(list, into.join("pom.xml")).unwrap();
        run(Command::new("mvn").args(["--batch-mode", MAVEN_COPY, "-DoutputDirectory=."]).current_dir(into));
    });
    ["-XX:TieredStopAtLevel=1".into(), "-cp".into(), jars.join("*")]
}

/// The folder with the programs of this version of PostgreSQL from conda-forge, such as `17.10`. No search for PostgreSQL
/// finds them, so all other tests keep the system's version.
pub fn postgres(version: &str) -> PathBuf {
    let folder = once(cache_of_servers().join(format!("postgresql-{version}")), |into| {
        let create =
            ["create", "--yes", "--quiet", "--override-channels", "--channel=conda-forge", "--prefix"];
        run(Command::new("micromamba")
            .args(create)
            .arg(into.join("server"))
            .arg(format!("postgresql={version}")));
    });
    folder.join("server/bin")
}

/// The pgBackRest of the image with PostgreSQL 17. That of Debian 12 supports no version after 15.
pub fn newer_pgbackrest() -> PathBuf {
    let folder = once(cache_of_servers().join("pgbackrest-debian-13"), |into| {
        run(Command::new("sh").args(["-c", include_str!("pgbackrest.sh"), "sh"]).arg(into));
    });
    folder.join("pgbackrest")
}

/// The folder with the packages of a list. Another list gets another folder.
pub fn installed(list: &Path, install: impl FnOnce(&Path, &Path)) -> PathBuf {
    let mut hasher = DefaultHasher::new();
    std::fs::read(list).unwrap_or_else(|error| panic!("{}: {error}", list.display())).hash(&mut hasher);
    once(cache().join(format!("client-packages/{:016x}", hasher.finish())), |into| install(list, into))
}

fn cache() -> PathBuf {
    let in_home = || std::env::home_dir().unwrap().join(".cache/quartet");
    std::env::var_os("QUARTET_CACHE").map_or_else(in_home, PathBuf::from)
}

/// For root, a server runs as another user, which cannot read root's home.
fn cache_of_servers() -> PathBuf {
    if rustix::process::geteuid().is_root() { "/var/cache/quartet".into() } else { cache() }
}

/// Fills the folder unless that was done before, also by another process.
fn once(folder: PathBuf, install: impl FnOnce(&Path)) -> PathBuf {
    std::fs::create_dir_all(folder.parent().unwrap()).unwrap();
    let lock = File::create(folder.with_added_extension("lock")).unwrap();
    lock.lock().unwrap();

    let stamp = folder.join("installed");
    if !stamp.is_file() {
        std::fs::remove_dir_all(&folder).ok();
        std::fs::create_dir(&folder).unwrap();
        install(&folder);
        File::create(stamp).unwrap();
    }
    folder
}
