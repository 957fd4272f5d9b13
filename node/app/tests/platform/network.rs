//! Processes as in pods, and a DNS server for them. All addresses are on loopback.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::{Arc, Mutex};

use quartet_test_support::{Process, free_port, node};
use tempfile::TempDir;
use tokio::net::UdpSocket;

pub(super) const NAMESPACE: &str = "shop";
const DOMAIN: &str = "other.example";
const HEADER_BYTES: usize = 12;
const NO_SUCH_NAME: u8 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Dns {
    #[default]
    Works,
    KnowsNothing,
    Silent,
}

#[derive(Default)]
struct Zone {
    state: Dns,
    addresses: BTreeMap<String, Ipv4Addr>,
    /// Who has received an answer about which address, and whether it had asked for IPv4.
    answered: BTreeSet<(Ipv4Addr, Ipv4Addr, bool)>,
}

pub(super) struct Network {
    /// The port for probes in all pods. It also makes the addresses unique.
    pub(super) http: u16,
    pods: u8,
    zone: Arc<Mutex<Zone>>,
    pub(super) folder: TempDir,
}

pub(super) struct Pod {
    pub(super) ip: Ipv4Addr,
    pub(super) process: Process,
}

pub(super) fn host(pod: &str) -> String {
    format!("{pod}.members.{NAMESPACE}.svc")
}

impl Network {
    pub(super) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        // PostgreSQL runs as another user.
        std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        Self { http: free_port(), pods: 0, zone: Arc::default(), folder }
    }

    /// Starts `quartet-node` with a new address, which replaces `IP` in the arguments. The name decides its volume.
    pub(super) async fn start(&mut self, name: &str, arguments: &str) -> Pod {
        self.pods += 1;
        let [high, low] = self.http.to_be_bytes();
        let ip = Ipv4Addr::new(127, high, low, self.pods);
        self.zone.lock().unwrap().addresses.insert(format!("{}.{DOMAIN}", host(name)), ip);
        tokio::spawn(serve(UdpSocket::bind((ip, 53)).await.unwrap(), ip, Arc::clone(&self.zone)));

        // The list lacks the domain itself. So no C library completes a member's name, as musl never does with `ndots:2`.
        let settings =
            format!("nameserver {ip}\nsearch {NAMESPACE}.svc.{DOMAIN} svc.{DOMAIN}\noptions ndots:2\n");
        let folder = self.folder.path();
        std::fs::write(folder.join(format!("{ip}.conf")), settings).unwrap();

        let script =
            format!("mount --bind {ip}.conf /etc/resolv.conf && hostname {name} && exec \"$0\" \"$@\"");
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "--uts", "--ipc", "--pid", "--mount-proc", "--kill-child", "sh", "-c", &script])
            .arg(node().get_program())
            .args(arguments.replace("=IP:", &format!("={ip}:")).split_whitespace())
            .current_dir(folder)
            .env("QUARTET_MEMBER_NAMESPACE", NAMESPACE)
            .env("QUARTET_MOUNTS", folder)
            .env("QUARTET_DATA", folder.join(name))
            .env("QUARTET_HTTP", format!("{ip}:{}", self.http));

        let mut process = Process::logged(command, folder.join(format!("{name}-{ip}.log")));
        process.start();
        Pod { ip, process }
    }

    pub(super) fn set_dns(&self, state: Dns) {
        println!("DNS: {state:?}");
        self.zone.lock().unwrap().state = state;
    }

    /// Whether DNS has told each pod the addresses of all others. A lookup also fails if only its answer for IPv6 is missing.
    pub(super) fn have_found_each_other<'a>(&self, pods: impl Iterator<Item = &'a Pod>) -> bool {
        let all: Vec<_> = pods.map(|pod| pod.ip).collect();
        let answered = &self.zone.lock().unwrap().answered;
        let knows =
            |one, other| [true, false].iter().all(|is_ipv4| answered.contains(&(one, other, *is_ipv4)));
        all.iter().all(|one| all.iter().all(|other| one == other || knows(*one, *other)))
    }
}

impl Pod {
    /// The ID of its first process, outside of the pod.
    pub(super) fn first_process(&self) -> u32 {
        let parent = format!("PPid:\t{}\n", self.process.id().unwrap());
        let is_child = |id: &u32| {
            std::fs::read_to_string(format!("/proc/{id}/status")).is_ok_and(|it| it.contains(&parent))
        };
        let entries = std::fs::read_dir("/proc").unwrap().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).find(is_child).unwrap()
    }
}

async fn serve(socket: UdpSocket, pod: Ipv4Addr, zone: Arc<Mutex<Zone>>) {
    let mut query = [0; 512];
    while let Ok((length, from)) = socket.recv_from(&mut query).await {
        let answer = zone.lock().unwrap().answer(pod, &query[..length]);
        if let Some(answer) = answer {
            socket.send_to(&answer, from).await.unwrap();
        }
    }
}

impl Zone {
    /// See RFC 1035, section 4.1.
    fn answer(&mut self, pod: Ipv4Addr, query: &[u8]) -> Option<Vec<u8>> {
        let mut labels = Vec::new();
        let mut end = HEADER_BYTES;
        while query[end] > 0 {
            let length = usize::from(query[end]);
            labels.push(String::from_utf8_lossy(&query[end + 1..][..length]));
            end += length + 1;
        }
        let question = &query[HEADER_BYTES..end + 5];
        let asks_for_ipv4 = question.ends_with(&[0, 1, 0, 1]);

        let known = match self.state {
            Dns::Works => self.addresses.get(&labels.join(".")).copied(),
            Dns::KnowsNothing => None,
            Dns::Silent => return None,
        };
        let code = if known.is_some() { 0 } else { NO_SUCH_NAME };
        let address = known.filter(|_| asks_for_ipv4);

        let mut answer =
            vec![query[0], query[1], 0x85, 0x80 | code, 0, 1, 0, address.is_some().into(), 0, 0, 0, 0];
        answer.extend(question);
        if let Some(address) = address {
            // The question again, a TTL of 0, and the length of the address.
            answer.extend([question, &[0, 0, 0, 0, 0, 4], &address.octets()].concat());
        }
        self.answered.extend(known.map(|address| (pod, address, asks_for_ipv4)));
        Some(answer)
    }
}
