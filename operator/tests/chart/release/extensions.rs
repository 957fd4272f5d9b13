//! Images of PostgreSQL with more packages.

use std::fs;

use super::{Checkout, REGISTRY};
use crate::helm::chart;

impl Checkout {
    /// Returns the image for the spec.
    fn extensions(&self, arguments: &str) -> Result<String, String> {
        self.run_with("extensions", &arguments.split(' ').collect::<Vec<_>>(), &[])
    }

    /// Runs the command of the manual.
    fn postgis(&self, registry: &str) -> Result<String, String> {
        let page = fs::read_to_string(chart().join("../../docs/sharded-database/extensions.md")).unwrap();
        let arguments = page.lines().find_map(|line| line.strip_prefix("release/extensions ")).unwrap();
        self.extensions(&arguments.replace("$REGISTRY", registry))
    }

    /// Docker uses the last value.
    fn build_argument(&self, name: &str) -> Option<String> {
        let prefix = format!("{name}=");
        self.read("arguments").lines().rev().find_map(|line| line.strip_prefix(&prefix)).map(str::to_owned)
    }
}

#[test]
fn no_plain_build_replaces_the_image_and_the_same_command_brings_a_fix() {
    let mut checkout = Checkout::new("1.0.0");
    let first = checkout.postgis(REGISTRY).unwrap();
    assert_eq!(checkout.build_argument("PACKAGES").unwrap(), "postgresql-15-postgis-3");

    checkout.day = 2;
    checkout.run("images", &[]).unwrap();
    checkout.run("servers", &[]).unwrap();
    let fixed = checkout.postgis(REGISTRY).unwrap();
    assert_ne!(fixed, first);

    let registry = checkout.read("registry");
    let (repository, _) = first.split_once(':').unwrap();
    let pushed: Vec<_> = registry.lines().filter(|line| line.starts_with(repository)).collect();
    assert_eq!(pushed, [format!("{first} 1"), format!("{fixed} 2")]);
}

#[test]
fn each_version_gets_its_debian_and_the_options() {
    let checkout = Checkout::new("1.0.0");
    for (version, options, base) in [
        ("17", "--pull", Some("debian:13-slim")),
        ("17", "--build-arg BASE=own", Some("own")),
        ("18", "--pull", None),
    ] {
        let packages = format!("postgresql-{version}-pgaudit hunspell-de-de");
        checkout.extensions(&format!("{REGISTRY} {version} {packages} {options}")).unwrap();
        assert_eq!(checkout.build_argument("VERSION").unwrap(), version);
        assert_eq!(checkout.build_argument("PACKAGES"), Some(packages));
        assert_eq!(checkout.build_argument("BASE").as_deref(), base);
    }
}

#[test]
fn all_hosts_of_kind_get_the_image_without_a_registry() {
    let checkout = Checkout::new("1.0.0");
    fs::write(checkout.path("hosts"), "").unwrap();
    assert!(checkout.postgis("kind").unwrap_err().contains("cargo e2e up"));

    fs::write(checkout.path("hosts"), "worker\nworker2\n").unwrap();
    let image = checkout.postgis("kind").unwrap();
    for host in ["worker", "worker2"] {
        assert_eq!(checkout.read(host), format!("{image} 1\n"));
    }
    assert_eq!(checkout.build_argument("BASE"), None);

    fs::write(checkout.path("built"), "quartet-debian:trixie-a 1\nquartet-debian:bookworm-a 1\n").unwrap();
    checkout.postgis("kind").unwrap();
    assert_eq!(checkout.build_argument("BASE").unwrap(), "quartet-debian:bookworm-a");
    assert!(!checkout.path("registry").exists());
}

#[test]
fn wrong_arguments_are_named_before_the_build() {
    let checkout = Checkout::new("1.0.0");
    for (arguments, why) in [
        ("postgresql-15-postgis-3", "VERSION is"),
        ("15", "at least one PACKAGE"),
        ("15 postgresql-17-pgaudit", "is for PostgreSQL 17"),
        ("15 postgis,pgaudit", "PACKAGE is"),
    ] {
        let refusal = checkout.extensions(&format!("{REGISTRY} {arguments}")).unwrap_err();
        assert!(refusal.contains(why), "{refusal}");
    }
    assert!(!checkout.path("built").exists());
}
