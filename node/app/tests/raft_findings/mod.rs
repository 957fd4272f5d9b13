//! The faults that running members of a SyncCluster or StorageCluster report about themselves.
//!
//! The tests mostly wait, because a fault must last before it is reported. So each causes several faults at once.

mod storage;
mod sync;

use std::fs::{self, Permissions};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use quartet_client::findings::{Finding, FindingKind};
use quartet_test_support::{Cluster, Founder, MEMBERS, Process, WAIT_TIMEOUT, loopback, within};
use rustix::process::{Resource, Rlimit, geteuid, getrlimit, setrlimit};
use tokio::time::{Duration, sleep};

/// Between two requests of a client that keeps trying, and between two looks at the findings.
const PAUSE: Duration = Duration::from_millis(500);

fn managed(role: &[&str]) -> Cluster {
    let mut cluster = Cluster::stopped(role, MEMBERS, Founder::Peers);
    cluster.manage();
    cluster
}

/// From its next start, this script of `sh` starts the member. It gets the program and its arguments.
fn start_through(cluster: &mut Cluster, member: usize, script: &str) {
    let before = &cluster.members[member];
    let mut command = Command::new("sh");
    command.current_dir(cluster.folder()).args(["-c", script]).args(before.command.get_args().skip(2));

    let log = before.log().to_owned();
    cluster.members[member] = Process::logged(command, log);
}

fn limit_files(cluster: &mut Cluster, member: usize, files: usize) {
    start_through(cluster, member, &format!(r#"ulimit -n {files} && exec "$0" "$@""#));
}

/// Root would ignore the permissions of files. The other user may be unable to enter the program's folder.
fn run_unprivileged(cluster: &mut Cluster) {
    const SCRIPT: &str =
        r#"exec setpriv --reuid=65534 --regid=65534 --clear-groups /proc/self/fd/9 "$@" 9<"$0""#;

    if geteuid().is_root() {
        fs::set_permissions(cluster.folder(), Permissions::from_mode(0o777)).unwrap();
        for member in 0..MEMBERS {
            start_through(cluster, member, SCRIPT);
        }
    }
}

/// Connections that an application has leaked.
fn leak(port: u16, count: usize) -> Vec<TcpStream> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();

    (0..count).map(|_| TcpStream::connect(loopback(port)).unwrap()).collect()
}

/// Waits until the member reports a finding of this kind whose cause has all these parts.
pub(crate) async fn reported(cluster: &Cluster, member: usize, kind: FindingKind, parts: &[&str]) -> Finding {
    let is_wanted =
        |finding: &&Finding| finding.kind == kind && parts.iter().all(|part| finding.cause.contains(part));
    let wanted = |findings: &[Finding]| findings.iter().find(is_wanted).cloned();
    look_until(cluster, member, &format!("{kind:?} with {parts:?}"), wanted).await
}

/// Waits until no member reports anything.
pub(crate) async fn all_clear(cluster: &Cluster) {
    for member in 0..MEMBERS {
        look_until(cluster, member, "nothing", |findings| findings.is_empty().then_some(())).await;
    }
}

async fn look_until<T>(
    cluster: &Cluster,
    member: usize,
    what: &str,
    find: impl Fn(&[Finding]) -> Option<T>,
) -> T {
    let admin = cluster.admin(member);
    let mut last = None;
    let look = async || {
        sleep(PAUSE).await;
        find(last.insert(admin.findings().await.ok()?.findings))
    };

    let found = within(4 * WAIT_TIMEOUT, look).await;
    found.unwrap_or_else(|| panic!("member {member} should report {what}, and reports {last:?}"))
}

/// Repeats a client's requests until `awaited` has ended.
async fn while_repeating<T>(requests: impl AsyncFn(), awaited: impl Future<Output = T>) -> T {
    let mut awaited = Box::pin(awaited);
    loop {
        let round = async {
            requests().await;
            sleep(PAUSE).await;
        };
        tokio::select! {
            result = &mut awaited => return result,
            () = round => {}
        }
    }
}
