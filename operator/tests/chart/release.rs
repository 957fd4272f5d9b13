//! The scripts in `release/`, and the images that the chart then names. `stand-ins/` has their `docker` and `date`.

mod extensions;

use std::collections::{BTreeMap, BTreeSet};
use std::{env, fs, path::PathBuf, process::Command};

use serde_json::json;
use tempfile::TempDir;

use crate::helm::{Chart, chart, documents, helm, search_path, try_render};

const REGISTRY: &str = "registry.example/q";

/// A copy of the sources without Git, so that `release/tag` prints the version.
struct Checkout {
    folder: TempDir,
    day: u32,
}

impl Checkout {
    fn new(version: &str) -> Self {
        let checkout = Self { folder: tempfile::tempdir().unwrap(), day: 1 };
        let sources = ["charts", "images", "release"].map(|name| chart().join("../..").join(name));
        let copied = Command::new("cp").arg("-R").args(sources).arg(checkout.folder.path()).status();
        assert!(copied.unwrap().success());

        checkout.set_version(version);
        checkout
    }

    fn path(&self, file: &str) -> PathBuf {
        self.folder.path().join(file)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    fn set_version(&self, version: &str) {
        let file = "charts/quartet/Chart.yaml";
        let text = self.read(file);
        let line = text.lines().find(|line| line.starts_with("appVersion:")).unwrap();
        fs::write(self.path(file), text.replace(line, &format!("appVersion: \"{version}\""))).unwrap();
    }

    /// The last word that the script prints, which is its advice for helm's `--set`. Or its error.
    fn run(&self, script: &str, variables: &[(&str, &str)]) -> Result<String, String> {
        self.run_with(script, &[REGISTRY], variables)
    }

    fn run_with(
        &self,
        script: &str,
        arguments: &[&str],
        variables: &[(&str, &str)],
    ) -> Result<String, String> {
        let stand_ins = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/chart/stand-ins");
        let path = env::join_paths([stand_ins].into_iter().chain(env::split_paths(&search_path())));
        let output = Command::new(self.path("release").join(script))
            .args(arguments)
            .env_clear()
            .env("PATH", path.unwrap())
            .env("HOME", self.folder.path())
            .env("DOCKER_STATE", self.folder.path())
            .env("DAY", self.day.to_string())
            .envs(variables.iter().copied())
            .output()
            .unwrap();

        if !output.status.success() {
            return Err(String::from_utf8(output.stderr).unwrap());
        }
        Ok(String::from_utf8(output.stdout).unwrap().split_whitespace().last().unwrap().to_owned())
    }

    fn render(&self, set: &[&str]) -> Chart {
        let chart = self.path("charts/quartet");
        let mut arguments = vec!["template", "quartet", chart.to_str().unwrap()];
        arguments.extend(set.iter().flat_map(|values| ["--set", values]));
        Chart(documents(&helm(&arguments).unwrap()))
    }

    /// The days of the packages in the servers' images. A node keeps the first image that it has pulled with a name.
    fn package_days(&self, chart: &Chart) -> BTreeSet<u32> {
        let registry = self.read("registry");
        let mut images = images(chart);
        images.remove("NODE");
        assert_eq!(images.values().collect::<BTreeSet<_>>().len(), 6, "{images:?}");

        let day_of = |image: &String| {
            let day = registry.lines().find_map(|line| line.strip_prefix(&format!("{image} ")));
            day.unwrap_or_else(|| panic!("{image} is not in\n{registry}")).parse().unwrap()
        };
        images.values().map(day_of).collect()
    }
}

/// The images that the operator gives to resources, by the middle of their variables' names.
fn images(chart: &Chart) -> BTreeMap<String, String> {
    let operator = &chart.named("Deployment", "quartet-operator").unwrap()["spec"]["template"]["spec"];
    let variables = operator["containers"][0]["env"].as_array().unwrap().iter();
    let images = variables.filter_map(|variable| {
        let name = variable["name"].as_str()?.strip_prefix("QUARTET_")?.strip_suffix("_IMAGE")?;
        Some((name.to_owned(), variable["value"].as_str()?.to_owned()))
    });
    images.collect()
}

#[test]
fn each_fix_reaches_all_servers_and_changes_no_other_image() {
    let mut checkout = Checkout::new("1.0.0");
    let installed = checkout.run("images", &[]).unwrap();
    let before = checkout.render(&[&installed]);
    assert_eq!(checkout.package_days(&before), [1].into());

    for day in [2, 3] {
        checkout.day = day;
        let fix = checkout.run("servers", &[]).unwrap();
        let after = checkout.render(&[&installed, &fix]);
        assert_eq!(checkout.package_days(&after), [day].into());
        assert_eq!(images(&after)["NODE"], images(&before)["NODE"]);
    }

    let registry = checkout.read("registry");
    let mut later = registry.lines().filter(|line| !line.ends_with(" 1"));
    assert!(later.all(|line| line.contains(":1.0.0-servers-")), "{registry}");
}

#[test]
fn an_upgrade_with_the_kept_values_leaves_no_server_on_an_older_image() {
    let mut checkout = Checkout::new("1.0.0");
    let installed = checkout.run("images", &[]).unwrap();
    checkout.day = 2;
    let fix = checkout.run("servers", &[]).unwrap();
    let without_tag = format!("image.registry={REGISTRY}");
    assert_eq!(checkout.package_days(&checkout.render(&[&without_tag, &fix])), [2].into());

    // The tags of a commit and of its release begin alike.
    for (day, version) in [(3, "1.0.0-g1a2b3c4d5e"), (4, "1.0"), (5, "1.1.0")] {
        checkout.day = day;
        checkout.set_version(version);
        let upgrade = checkout.run("images", &[]).unwrap();
        assert_eq!(checkout.package_days(&checkout.render(&[&installed, &fix, &upgrade])), [day].into());
        assert_eq!(checkout.package_days(&checkout.render(&[&without_tag, &fix])), [day].into());
    }
}

#[test]
fn a_fix_can_be_built_for_another_tag_and_for_two_processors() {
    let checkout = Checkout::new("1.0.0");
    let refusal = checkout.run("servers", &[("QUARTET_ARCH", "amd64")]).unwrap_err();
    assert!(refusal.contains("Set QUARTET_SERVER_TAG"), "{refusal}");

    let tag = ("QUARTET_SERVER_TAG", "mine-servers-2");
    let join = || checkout.run("servers", &[tag, ("QUARTET_JOIN", "amd64 arm64")]);
    checkout.run("servers", &[tag, ("QUARTET_ARCH", "amd64")]).unwrap();
    assert!(join().is_err(), "arm64 is missing");

    checkout.run("servers", &[tag, ("QUARTET_ARCH", "arm64")]).unwrap();
    let installed = format!("image.registry={REGISTRY},image.tag=mine");
    assert_eq!(checkout.package_days(&checkout.render(&[&installed, &join().unwrap()])), [1].into());
}

#[test]
fn the_manifest_without_helm_gets_the_fix_of_its_own_version_only() {
    let mut checkout = Checkout::new("1.0.0");
    checkout.day = 2;
    let fix = checkout.run("servers", &[]).unwrap();
    let tag = [("QUARTET_SERVER_TAG", fix.strip_prefix("image.serverTag=").unwrap())];

    checkout.run("chart", &tag).unwrap();
    let manifest = Chart(documents(&checkout.read("target/dist/install.yaml")));
    assert_eq!(checkout.package_days(&manifest), [2].into());

    checkout.set_version("1.1.0");
    let refusal = checkout.run("chart", &tag).unwrap_err();
    assert!(refusal.contains("must begin with 1.1.0-servers-"), "{refusal}");
}

#[test]
fn the_script_and_the_chart_refuse_the_same_tags() {
    let checkout = Checkout::new("1.0.0");
    let too_long = format!("{}-servers-1", "a".repeat(91));
    for tag in
        ["1.0.0", "20270101", "-servers-1", "1.0.0-servers-", "1.0.0-servers-1 ", "a|b-servers-1", &too_long]
    {
        let refusal = checkout.run("servers", &[("QUARTET_SERVER_TAG", tag)]).unwrap_err();
        assert!(refusal.contains("QUARTET_SERVER_TAG is"), "{refusal}");

        let refusal = try_render(&[&format!("image.serverTag={}", json!(tag))]).err().unwrap();
        assert!(refusal.contains("serverTag"), "{refusal}");
    }
}

#[test]
fn the_tag_of_one_image_wins_over_that_of_all_servers() {
    let own = "image.serverTag=1.0.0-servers-2,image.postgres.tag=own,image.mariadb118.tag=own";
    let images = images(&Checkout::new("1.0.0").render(&[own]));
    assert_eq!(images["POSTGRES"], "quartet-postgres:own");
    assert_eq!(images["POSTGRES_17"], "quartet-postgres:own");
    assert_eq!(images["MARIADB_11_8"], "quartet-mariadb-11.8:own");
    assert_eq!(images["MARIADB"], "quartet-mariadb:1.0.0-servers-2");
}

/// The advice of docs/server-fixes.md.
#[test]
fn a_users_repository_gets_the_server_tag_unless_it_has_its_own() {
    let checkout = Checkout::new("1.0.0");
    let fix = "image.serverTag=1.0.0-servers-2,image.postgres.repository=own.example/postgis";
    for (set, tag) in [("image.postgres.tag=", "1.0.0-servers-2"), ("image.postgres.tag=mine", "mine")] {
        let images = images(&checkout.render(&[fix, set]));
        assert_eq!(images["POSTGRES"], format!("own.example/postgis:{tag}"));
    }
}

#[test]
fn only_the_listed_servers_are_built() {
    for servers in ["", "postgres-17", "haproxy mariadb"] {
        let checkout = Checkout::new("1.0.0");
        checkout.run("images", &[("QUARTET_ONLY_SERVERS", servers)]).unwrap();

        let names = servers.split_whitespace().chain(["operator", "node"]);
        let wanted: BTreeSet<_> = names.map(|name| format!("{REGISTRY}/quartet-{name}")).collect();
        let registry = checkout.read("registry");
        let pushed = registry.lines().map(|line| line.split_once(':').unwrap().0.to_owned());
        assert_eq!(pushed.collect::<BTreeSet<_>>(), wanted);
    }
}

/// `helm upgrade --reuse-values` keeps the defaults of the earlier chart.
#[test]
fn values_without_a_server_tag_are_accepted() {
    let chart = Checkout::new("1.0.0").render(&["image.serverTag=null"]);
    assert!(images(&chart).values().all(|image| image.ends_with(":1.0.0")));
}
