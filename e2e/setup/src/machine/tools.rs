//! Installs tools into the cache: released ones from conda-forge, others compiled from Go modules. kind, kubectl and
//! helm are always needed, the parts of Kubernetes only to build the node image.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use quartet_start::INSTALLERS;

use crate::command::{Command, in_path};
use crate::machine::stamp;
use crate::paths::Paths;
use crate::progress::Progress;

pub const KUBERNETES: &str = "v1.34.3";
/// The Go module of our version of kind. It has the files of the node image.
pub(crate) const KIND_MODULE: &str = "sigs.k8s.io/kind@v0.31.0";
/// Needed by one scenario only, because it takes minutes to compile.
pub const POLICIES: &str = "kube-network-policies";
const INSTALL_DEADLINE: Duration = Duration::from_mins(30);

/// A set of tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The tools for creating and using a cluster.
    Client,
    /// Also for building the node image.
    Everything,
    /// The tools for testing docs/clients, the workflows and the licenses.
    Clients,
    /// A single tool. If a tool itself has this need, it is installed only by name.
    Only(&'static str),
}

#[derive(Clone, Copy, Debug)]
struct Tool {
    name: &'static str,
    need: Need,
    source: Source,
}

#[derive(Clone, Copy, Debug)]
enum Source {
    /// A conda-forge package with its version.
    Released(&'static str),
    /// A main package in a Go module, and the module's version.
    Compiled { path: &'static str, version: &'static str },
}

const fn released(name: &'static str, need: Need, package: &'static str) -> Tool {
    Tool { name, need, source: Source::Released(package) }
}

const fn compiled(name: &'static str, need: Need, path: &'static str, version: &'static str) -> Tool {
    Tool { name, need, source: Source::Compiled { path, version } }
}

/// Kubernetes packages have the version [`KUBERNETES`].
const TOOLS: &[Tool] = &[
    released("kind", Need::Client, "kubernetes-kind=0.31.0"),
    released("helm", Need::Client, "kubernetes-helm=4.2.0"),
    released("kubectl", Need::Client, "kubernetes-client=1.34.3"),
    released("kubeadm", Need::Everything, "kubernetes-node=1.34.3"),
    released("kubelet", Need::Everything, "kubernetes-node=1.34.3"),
    released("kube-proxy", Need::Everything, "kubernetes-node=1.34.3"),
    released("kube-apiserver", Need::Everything, "kubernetes-server=1.34.3"),
    released("kube-controller-manager", Need::Everything, "kubernetes-server=1.34.3"),
    released("kube-scheduler", Need::Everything, "kubernetes-server=1.34.3"),
    released("coredns", Need::Everything, "coredns=1.8.4"),
    released("node", Need::Clients, "nodejs=26"),
    released("npm", Need::Clients, "nodejs=26"),
    released("locust", Need::Clients, "locust=2.43.3"),
    released("openapi-spec-validator", Need::Clients, "openapi-spec-validator=0.8.4"),
    released("actionlint", Need::Clients, "actionlint=1.7.12"),
    released("mdbook", Need::Only("mdbook"), "mdbook=0.5.2"),
    released("lychee", Need::Only("lychee"), "lychee=0.23.0"),
    released("cargo-deny", Need::Clients, "cargo-deny=0.19.0"),
    released("minio", Need::Only("minio"), "minio-server=2025.01.20.14.49.07"),
    released("garage", Need::Only("garage"), "garage=2.2.0"),
    released("weed", Need::Only("weed"), "seaweedfs=4.18"),
    released("redis-server", Need::Only("redis-server"), "redis-server=8.8.0"),
    // Before 2.15 it syncs each message by itself, and Debian's cannot sync before it acknowledges.
    compiled("nats-server", Need::Only("nats-server"), "github.com/nats-io/nats-server/v2", "v2.15.3"),
    compiled("etcd", Need::Only("etcd"), "go.etcd.io/etcd/server/v3", "v3.7.5"),
    compiled(POLICIES, Need::Only(POLICIES), "sigs.k8s.io/kube-network-policies/cmd", "v0.8.0"),
];

impl Tool {
    fn is_wanted(&self, need: Need) -> bool {
        match need {
            Need::Client | Need::Clients => self.need == need,
            Need::Everything => !matches!(self.need, Need::Clients | Need::Only(_)),
            Need::Only(name) => self.name == name,
        }
    }

    fn digest(&self) -> String {
        stamp::digest([format!("{:?}", self.source)])
    }
}

/// The path of the installed tool, or its name if it is in PATH.
pub fn path(paths: &Paths, name: &str) -> PathBuf {
    let installed = paths.bin().join(name);
    if installed.is_file() { installed } else { PathBuf::from(name) }
}

/// The digest of all tools in the node image.
pub fn digest() -> String {
    stamp::digest(TOOLS.iter().filter(|tool| tool.is_wanted(Need::Everything)).map(Tool::digest))
}

/// Installs or compiles tools that are missing or have another version. Returns their names.
pub async fn ensure(paths: &Paths, progress: &Progress, need: Need) -> Result<Vec<&'static str>> {
    // Checks and the cluster ask for the same tools at the same time.
    static LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _lock = LOCK.lock().await;
    let missing = missing(paths, need);
    std::fs::create_dir_all(paths.bin()).context("create the cache's bin folder")?;
    install(paths, progress, &missing).await?;
    for tool in &missing {
        let Source::Compiled { path, version } = tool.source else { continue };
        let started = Instant::now();
        compile(paths, tool, path, version)
            .await
            .with_context(|| format!("compile {} {version}", tool.name))?;
        progress.took(started, &format!("{} {version} compiled", tool.name));
    }
    Ok(missing.iter().map(|tool| tool.name).collect())
}

/// The tools that are missing and that [`ensure`] cannot install, with what would install them.
pub fn unavailable(paths: &Paths, need: Need) -> Vec<(&'static str, &'static str)> {
    let lacks = |tool: &Tool| match tool.source {
        Source::Released(_) => (!INSTALLERS.into_iter().any(in_path)).then_some("micromamba"),
        Source::Compiled { .. } => (!in_path("go")).then_some("Go 1.27"),
    };
    missing(paths, need).into_iter().filter_map(|tool| Some((tool.name, lacks(tool)?))).collect()
}

fn missing(paths: &Paths, need: Need) -> Vec<&'static Tool> {
    let wanted = TOOLS.iter().filter(|tool| tool.is_wanted(need));
    wanted.filter(|tool| !is_installed(paths, tool) && !is_in_path(tool, need)).collect()
}

fn stamp_of(paths: &Paths, tool: &Tool) -> PathBuf {
    paths.bin().join(".stamps").join(tool.name)
}

fn is_installed(paths: &Paths, tool: &Tool) -> bool {
    paths.bin().join(tool.name).is_file() && stamp::matches(&stamp_of(paths, tool), &tool.digest())
}

/// The machine's own tools are accepted in any version, except for building the node image.
fn is_in_path(tool: &Tool, need: Need) -> bool {
    matches!(tool.need, Need::Client | Need::Clients) && need != Need::Everything && in_path(tool.name)
}

/// Installs all missing packages into one new folder.
async fn install(paths: &Paths, progress: &Progress, missing: &[&Tool]) -> Result<()> {
    let started = Instant::now();
    let released = missing.iter().filter_map(|tool| match tool.source {
        Source::Released(package) => Some((*tool, package)),
        Source::Compiled { .. } => None,
    });
    let (tools, mut packages): (Vec<&Tool>, Vec<&str>) = released.unzip();
    packages.sort_unstable();
    packages.dedup();
    if packages.is_empty() {
        return Ok(());
    }
    let Some(installer) = INSTALLERS.iter().find(|name| in_path(name)) else {
        let names: Vec<_> = tools.iter().map(|tool| tool.name).collect();
        bail!(
            "{} not found; install them, or add micromamba to PATH to install them from conda-forge \
             (https://mamba.readthedocs.io, \"Installation\")",
            names.join(", ")
        );
    };
    let dir = paths.cache().join("conda").join(stamp::short(&stamp::digest(&packages)));
    std::fs::remove_dir_all(&dir).ok();
    Command::in_background(installer)
        .args(["create", "-y", "-q", "-c", "conda-forge", "--override-channels", "-p"])
        .arg(&dir)
        .args(&packages)
        .deadline(INSTALL_DEADLINE)
        .logged(&paths.logs().join("conda.log"))
        .await?;
    for tool in &tools {
        let link = paths.bin().join(tool.name);
        std::fs::remove_file(&link).ok();
        symlink(dir.join("bin").join(tool.name), &link).context("link a tool")?;
        stamp::write(&stamp_of(paths, tool), &tool.digest())?;
    }
    progress.took(started, &format!("{} from conda-forge", packages.join(", ")));
    Ok(())
}

async fn compile(paths: &Paths, tool: &Tool, package: &str, version: &str) -> Result<()> {
    if !in_path("go") {
        bail!("Go 1.27 or newer not found in PATH");
    }
    let dir = paths.go_modules().join(tool.name);
    let log = paths.logs().join(format!("go-{}.log", tool.name));
    start_module(&dir)?;
    go(&dir, &["get", "-tool", &format!("{package}@{version}")]).logged(&log).await?;
    let finished = paths.bin().join(tool.name);
    let partial = paths.bin().join(format!(".{}.partial", tool.name));
    go_build(&dir, package, &partial).logged(&log).await?;
    std::fs::rename(&partial, &finished).with_context(|| format!("rename to {}", finished.display()))?;
    stamp::write(&stamp_of(paths, tool), &tool.digest())
}

/// Compiles a Go program with the libraries of a tool that [`ensure`] has compiled. Returns its path.
pub async fn compile_client(paths: &Paths, tool: &str, source: &str) -> Result<PathBuf> {
    let dir = paths.go_modules().join(tool);
    std::fs::write(dir.join("client.go"), source).with_context(|| format!("write to {}", dir.display()))?;

    let client = paths.bin().join(format!("{tool}-client"));
    go_build(&dir, ".", &client).logged(&paths.logs().join(format!("go-{tool}.log"))).await?;
    Ok(client)
}

fn go_build(dir: &Path, package: &str, output: &Path) -> Command {
    // The linker drops debug information anyway. Without it, compiling takes an eighth less time.
    let options = ["build", "-mod=mod", "-trimpath", "-gcflags=all=-dwarf=false", "-ldflags=-s -w", "-o"];
    go(dir, &options).arg(output).arg(package)
}

fn go(dir: &Path, args: &[&str]) -> Command {
    let command = Command::in_background("go").args(args).dir(dir).deadline(INSTALL_DEADLINE);
    // Less frequent garbage collection makes the compiler a seventh faster.
    command.env("CGO_ENABLED", "0").env("GOGC", "400")
}

/// Creates the module anew, without the requirements of an older version.
fn start_module(dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir)?;
    std::fs::remove_file(dir.join("go.sum")).ok();
    std::fs::write(dir.join("go.mod"), "module quartet.dev/tools\n\ngo 1.27.0\n").context("write go.mod")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_kubernetes_packages_have_the_same_version() {
        for tool in TOOLS {
            if let Source::Released(package) = tool.source
                && let Some((_, version)) = package.split_once('=')
                && package.starts_with("kubernetes-")
                && tool.name != "helm"
            {
                let wanted = if tool.name == "kind" { KIND_MODULE } else { KUBERNETES };
                assert!(wanted.ends_with(&format!("v{version}")), "{package}");
            }
        }
    }

    #[test]
    fn a_benchmark_that_needs_etcd_compiles_nothing_else() {
        let wanted = |need| TOOLS.iter().filter(move |tool| tool.is_wanted(need)).map(|tool| tool.name);
        assert_eq!(wanted(Need::Only("etcd")).collect::<Vec<_>>(), ["etcd"]);
        assert_eq!(wanted(Need::Client).collect::<Vec<_>>(), ["kind", "helm", "kubectl"]);
        assert!(wanted(Need::Everything).all(|name| ![POLICIES, "locust"].contains(&name)));
        assert!(wanted(Need::Everything).any(|name| name == "kubelet"));
    }

    #[test]
    fn another_version_is_another_digest() {
        let old = compiled("kind", Need::Client, "sigs.k8s.io/kind", "v0.1.0");
        let new = compiled("kind", Need::Client, "sigs.k8s.io/kind", "v0.2.0");
        assert_ne!(old.digest(), new.digest());
    }
}
