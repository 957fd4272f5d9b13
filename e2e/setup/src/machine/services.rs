//! Keeps the packages of database servers from starting their services. The tests start their own servers.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::command::Command;

/// Set it for apt-get. Other installations are not affected, even if a killed run leaves the policy behind.
pub const NO_START: &str = "QUARTET_NO_SERVICES";
/// Debian's packages ask this program before they start a service. The exit code 101 forbids it.
const POLICY: &str = "/usr/sbin/policy-rc.d";
/// Packages and their services.
const SERVERS: [(&str, &str); 6] = [
    ("postgresql", "postgresql"),
    ("pgbackrest", "pgbackrest"),
    ("mariadb-server", "mariadb"),
    ("prometheus", "prometheus"),
    ("prometheus-postgres-exporter", "prometheus-postgres-exporter"),
    ("php-cli", "phpsessionclean.timer"),
];

/// Runs the installation of `packages`. Services that the machine has already are left alone.
pub async fn without_starting<T>(packages: &[&str], install: impl Future<Output = T>) -> T {
    let systemctl = |verb: &str, service: &str| Command::new("systemctl").args([verb, service]);
    let mut new = Vec::new();
    for (package, service) in SERVERS {
        if packages.contains(&package) && !systemctl("cat", service).succeeds().await {
            new.push(service);
        }
    }
    let policy = if new.is_empty() { None } else { Policy::create(Path::new(POLICY)) };
    let installed = install.await;
    drop(policy);
    for service in new {
        // It would start at the next boot. This fails without systemd.
        systemctl("disable", service).arg("--now").succeeds().await;
    }
    installed
}

/// Removed when dropped.
struct Policy(PathBuf);

impl Policy {
    /// None if the machine has its own.
    fn create(path: &Path) -> Option<Self> {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o755).open(path).ok()?;
        let policy = Self(path.to_owned());
        writeln!(file, "#!/bin/sh\n[ -z \"${NO_START}\" ] || exit 101").ok()?;
        Some(policy)
    }
}

impl Drop for Policy {
    fn drop(&mut self) {
        std::fs::remove_file(&self.0).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policy_concerns_only_our_installation_and_replaces_no_other() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("policy");
        let policy = Policy::create(&path).unwrap();
        assert!(Policy::create(&path).is_none());
        let ask = |value| std::process::Command::new("sh").arg(&path).env(NO_START, value).status().unwrap();
        assert_eq!((ask("1").code(), ask("").code()), (Some(101), Some(0)));
        drop(policy);
        assert!(!path.exists());
    }
}
