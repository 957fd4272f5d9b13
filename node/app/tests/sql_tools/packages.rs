//! Runs a tool's scripts in its folder. Its packages are installed once, into `QUARTET_CACHE` or `~/.cache/quartet`.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::database::{Database, folder, run};

const MAVEN_COPY: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy";

impl Database {
    pub(crate) fn python(&self, tool: &str) -> Command {
        let packages = installed(&folder(tool).join("requirements.txt"), |list, into| {
            run(Command::new("python3").args(["-m", "venv"]).arg(into));
            run(Command::new(into.join("bin/pip")).args(["install", "--quiet", "--requirement"]).arg(list));
        });
        let mut python = self.command(packages.join("bin/python"));
        python.current_dir(folder(tool)).env("PYTHONDONTWRITEBYTECODE", "1");
        python
    }

    /// Scripts load their packages with `require`.
    pub(crate) fn node(&self, tool: &str) -> Command {
        let packages = installed(&folder(tool).join("package.json"), |list, into| {
            std::fs::copy(list, into.join("package.json")).unwrap();
            run(Command::new("npm").args(["install", "--no-audit", "--no-fund"]).current_dir(into));
        });
        let mut node = self.command("node");
        node.current_dir(folder(tool)).env("NODE_PATH", packages.join("node_modules"));
        node
    }

    /// The argument to add is a source file.
    pub(crate) fn java(&self, tool: &str) -> Command {
        let jars = installed(&folder(tool).join("jars.txt"), |list, into| {
            for jar in std::fs::read_to_string(list).unwrap().split_whitespace() {
                let options = [format!("-Dartifact={jar}"), format!("-DoutputDirectory={}", into.display())];
                run(Command::new("mvn").args(["--batch-mode", MAVEN_COPY]).args(options).current_dir(into));
            }
        });
        let mut java = self.command("java");
        java.current_dir(folder(tool)).arg("-XX:TieredStopAtLevel=1").arg("-cp").arg(jars.join("*"));
        java
    }
}

/// The folder with the packages of a list. Another list gets another folder.
fn installed(list: &Path, install: impl FnOnce(&Path, &Path)) -> PathBuf {
    let mut hasher = DefaultHasher::new();
    std::fs::read(list).unwrap_or_else(|error| panic!("{}: {error}", list.display())).hash(&mut hasher);
    let in_home = || std::env::home_dir().expect("no home directory").join(".cache/quartet");
    let cache = std::env::var_os("QUARTET_CACHE").map_or_else(in_home, PathBuf::from).join("sql-tools");
    let packages = cache.join(format!("{:016x}", hasher.finish()));
    std::fs::create_dir_all(cache).unwrap();
    let lock = File::create(packages.with_extension("lock")).unwrap();
    lock.lock().unwrap();
    let stamp = packages.join("installed");
    if !stamp.is_file() {
        std::fs::remove_dir_all(&packages).ok();
        std::fs::create_dir(&packages).unwrap();
        install(list, &packages);
        File::create(stamp).unwrap();
    }
    packages
}
