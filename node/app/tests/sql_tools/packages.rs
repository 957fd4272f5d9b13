//! Runs a tool's scripts in its folder.

use std::path::PathBuf;
use std::process::Command;

use quartet_test_support::installed::{installed, node_modules, python, run};

use crate::database::{Database, folder};

const MAVEN_COPY: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy";

impl Database {
    pub(crate) fn python(&self, tool: &str) -> Command {
        let mut python = self.command(python(&folder(tool)));
        python.current_dir(folder(tool)).env("PYTHONDONTWRITEBYTECODE", "1");
        python
    }

    /// Scripts load their packages with `require`.
    pub(crate) fn node(&self, tool: &str) -> Command {
        let mut node = self.command("node");
        node.current_dir(folder(tool)).env("NODE_PATH", node_modules(&folder(tool)));
        node
    }

    /// The argument to add is a source file.
    pub(crate) fn java(&self, tool: &str) -> Command {
        let mut java = self.command("java");
        java.current_dir(folder(tool)).arg("-XX:TieredStopAtLevel=1").arg("-cp").arg(class_path(tool));
        java
    }
}

pub(crate) fn class_path(tool: &str) -> PathBuf {
    let jars = installed(&folder(tool).join("jars.txt"), |list, into| {
        for jar in std::fs::read_to_string(list).unwrap().split_whitespace() {
            let options = [format!("-Dartifact={jar}"), format!("-DoutputDirectory={}", into.display())];
            run(Command::new("mvn").args(["--batch-mode", MAVEN_COPY]).args(options).current_dir(into));
        }
    });
    jars.join("*")
}
