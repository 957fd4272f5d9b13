//! Commands to HAProxy through the socket of its master process, which forwards them to the workers.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use super::config::{POOL, POOL_FRONTEND, WAITING, WRITER_FRONTEND};
use super::state::{Routing, Server, Statistics};

const RESPONSE_DEADLINE: Duration = Duration::from_secs(1);
/// Enough for a list of the maximum number of connections.
const RESPONSE_BYTES_MAX: u64 = 4 << 20;
/// Limited because HAProxy reads at most 16 KiB of commands at once.
const SESSIONS_PER_COMMAND: usize = 100;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot use HAProxy's command socket")]
    Socket(#[source] io::Error),
    #[error("HAProxy did not respond within {} s", RESPONSE_DEADLINE.as_secs())]
    Deadline,
    #[error("unexpected response from HAProxy to {command:?}: {response:?}")]
    Response { command: String, response: String },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Processes {
    pub(super) current: Vec<u32>,
    pub(super) old: Vec<u32>,
}

#[derive(Clone, Debug)]
pub(super) struct Control {
    socket: PathBuf,
}

impl Control {
    pub(super) fn new(socket: PathBuf) -> Self {
        Self { socket }
    }

    pub(super) async fn processes(&self) -> Result<Processes, Error> {
        let response = self.request("show proc").await?;
        processes(&response).ok_or_else(|| unexpected("show proc", &response))
    }

    pub(super) async fn statistics(&self) -> Result<Statistics, Error> {
        // Frontends (1) and servers (4) of all proxies.
        let command = "@1 show stat -1 5 -1";
        let response = self.request(command).await?;
        statistics(&response).ok_or_else(|| unexpected(command, &response))
    }

    /// The content of a `server-state-file`.
    pub(super) async fn server_states(&self) -> Result<String, Error> {
        let command = "@1 show servers state";
        let response = self.request(command).await?;
        if response.starts_with('1') { Ok(response) } else { Err(unexpected(command, &response)) }
    }

    pub(super) async fn set_address(&self, server: &str, address: std::net::IpAddr) -> Result<(), Error> {
        let command = format!("@1 set server {server} addr {address}");
        let response = self.request(&command).await?;
        if has_address(&response) { Ok(()) } else { Err(unexpected(&command, &response)) }
    }

    /// Closes the current worker's connections to a server, given as `BACKEND/NAME`.
    pub(super) async fn close_sessions(&self, server: &str) -> Result<(), Error> {
        self.execute(&format!("@1 shutdown sessions server {server}")).await
    }

    /// Marks servers as down until their next successful health check.
    pub(super) async fn take_down(&self, servers: &[String]) -> Result<(), Error> {
        let each: Vec<_> = servers.iter().map(|server| format!("set server {server} health down")).collect();
        self.execute(&format!("@1;{}", each.join(";"))).await
    }

    /// Closes an old worker's connections to these servers. Old workers do not accept commands for servers, only for
    /// single sessions.
    pub(super) async fn close_old_sessions(&self, pid: u32, servers: &BTreeSet<String>) -> Result<(), Error> {
        let listed = self.request(&format!("@!{pid} show sess")).await?;
        let sessions: Vec<_> = sessions_of(&listed, servers).collect();
        for chunk in sessions.chunks(SESSIONS_PER_COMMAND) {
            let shutdowns: Vec<_> = chunk.iter().map(|id| format!("shutdown session {id}")).collect();
            // The response is ignored: it reports only sessions that have already ended.
            self.request(&format!("@!{pid};{}", shutdowns.join(";"))).await?;
        }
        Ok(())
    }

    /// Executes a command that has no output if it succeeds.
    async fn execute(&self, command: &str) -> Result<(), Error> {
        let response = self.request(command).await?;
        if response.trim().is_empty() { Ok(()) } else { Err(unexpected(command, &response)) }
    }

    async fn request(&self, command: &str) -> Result<String, Error> {
        let request = async {
            let mut stream = UnixStream::connect(&self.socket).await?;
            stream.write_all(format!("{command}\n").as_bytes()).await?;
            // HAProxy responds after the end of the input.
            stream.shutdown().await?;
            let mut response = String::new();
            stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut response).await?;
            Ok(response)
        };
        let result = tokio::time::timeout(RESPONSE_DEADLINE, request).await;
        result.map_err(|_| Error::Deadline)?.map_err(Error::Socket)
    }
}

/// Whether the address was set. If it is unchanged, HAProxy 2 and 3 report that differently.
fn has_address(response: &str) -> bool {
    ["changed from", "no need to change", "nothing changed"].iter().any(|said| response.contains(said))
}

fn unexpected(command: &str, response: &str) -> Error {
    Error::Response { command: command.to_owned(), response: response.chars().take(200).collect() }
}

fn processes(response: &str) -> Option<Processes> {
    let mut found = Processes::default();
    let (mut master, mut is_old) = (false, false);
    for line in response.lines() {
        if let Some(title) = line.strip_prefix('#') {
            is_old = title.contains("old workers");
            continue;
        }
        let mut words = line.split_whitespace();
        let (Some(pid), Some(kind)) = (words.next(), words.next()) else { continue };
        match kind {
            "master" => master = true,
            "worker" if is_old => found.old.push(pid.parse().ok()?),
            "worker" => found.current.push(pid.parse().ok()?),
            _ => {}
        }
    }
    master.then_some(found)
}

/// Parses CSV with a header. Quoted text appears only after the columns that are read here.
fn statistics(response: &str) -> Option<Statistics> {
    let mut lines = response.lines();
    let header: Vec<_> = lines.next()?.strip_prefix("# ")?.split(',').collect();
    let column = |name: &str| header.iter().position(|column| *column == name);
    let (proxy, name) = (column("pxname")?, column("svname")?);
    let (now, ever) = (column("scur")?, column("stot")?);
    let (status, check) = (column("status")?, column("check_status")?);
    let failed = column("econ")?;
    let mut found = Statistics::default();
    for line in lines.filter(|line| !line.is_empty()) {
        let values: Vec<_> = line.split(',').collect();
        let value = |at: usize| values.get(at).copied();
        let sessions: u64 = value(now)?.parse().ok()?;
        if value(name)? == "FRONTEND" {
            if [POOL_FRONTEND, WRITER_FRONTEND].contains(&value(proxy)?) {
                found.sessions += sessions;
                found.sessions_total += value(ever)?.parse::<u64>().ok()?;
            }
            continue;
        }
        if value(name)? == WAITING {
            found.queues |= value(proxy)? == POOL;
            continue;
        }
        *found.failed_connections.entry(value(name)?.to_owned()).or_default() +=
            value(failed)?.parse::<u64>().unwrap_or_default();
        found.servers.push(Server {
            backend: value(proxy)?.to_owned(),
            name: value(name)?.to_owned(),
            routing: routing(value(status)?),
            checked: is_checked(value(check)?),
            refuses: value(check)?.ends_with("L7STS"),
            sessions,
        });
    }
    Some(found)
}

/// IDs of the sessions with these servers, given as `BACKEND/NAME`.
fn sessions_of<'a>(listed: &'a str, servers: &'a BTreeSet<String>) -> impl Iterator<Item = &'a str> {
    listed.lines().filter_map(|line| {
        let (id, rest) = line.split_once(": ")?;
        let word = |name: &str| rest.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        servers.contains(&format!("{}/{}", word("be")?, word("srv")?)).then_some(id)
    })
}

/// `UP 1/2` is up, but some checks have failed. `NOLB` drains. Everything else is down, such as `DOWN` and `MAINT`.
fn routing(status: &str) -> Routing {
    match status.split(' ').next() {
        Some("UP") => Routing::Up,
        Some("NOLB" | "DRAIN") => Routing::Draining,
        _ => Routing::Down,
    }
}

/// `INI` means that no check has completed. `* ` marks a running check, followed by the last result.
fn is_checked(check: &str) -> bool {
    !matches!(check.trim_start_matches("* "), "" | "INI")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn current_and_old_workers_are_distinguished() {
        let response = "#<PID>          <type>          <reloads>       <uptime>        <version>      \n\
            1162            master          5 [failed: 0]   0d00h02m07s     2.6.12\n\
            # workers\n1271            worker          0               0d00h00m00s     2.6.12\n\
            # old workers\n1233            worker          3               0d00h00m43s     2.6.12\n\
            # programs\n\n";
        assert_eq!(processes(response), Some(Processes { current: vec![1271], old: vec![1233] }));
        assert_eq!(processes("Unknown command\n"), None);
    }

    #[test]
    fn setting_an_unchanged_address_succeeds() {
        for response in [
            "IP changed from '10.0.0.1' to '10.0.0.2' by 'stats socket command'\n",
            "no need to change the addr by 'stats socket command'\n",
            "nothing changed\n",
        ] {
            assert!(has_address(response), "{response}");
        }
        assert!(!has_address("No such server.\n") && !has_address(""));
    }

    #[test]
    fn statistics_are_parsed_by_column_name() {
        let response = "# pxname,svname,qcur,qmax,scur,smax,slim,stot,econ,status,check_status,last_chk,\n\
            members,shop-0,0,0,2,3,,9,1,UP,L7OK,,\nmembers,shop-1,0,0,0,0,,0,0,DOWN,L7STS,\"a, b\",\n\
            writer,shop-0,0,0,1,1,,4,2,UP,,,\nwriter,waiting,0,0,1,1,,4,5,no check,,,\npool,FRONTEND,,,2,3,4000,9,,OPEN,,,\n\
            single-writer,FRONTEND,,,1,1,4000,4,,OPEN,,,\nstatistics,FRONTEND,,,7,7,4000,70,,OPEN,,,\n\n";
        let found = statistics(response).unwrap();
        assert_eq!((found.sessions, found.sessions_total), (3, 13));
        let seen: Vec<_> =
            found.servers.iter().map(|s| (s.name.as_str(), s.routing, s.checked, s.sessions)).collect();
        assert_eq!(found.servers.iter().map(|s| s.refuses).collect::<Vec<_>>(), [false, true, false]);
        let (up, down) = (Routing::Up, Routing::Down);
        assert_eq!(seen, [("shop-0", up, true, 2), ("shop-1", down, true, 0), ("shop-0", up, false, 1)]);
        assert_eq!(found.failed_connections, [("shop-0".into(), 3), ("shop-1".into(), 0)].into());
        assert!(!found.queues);
        let queueing = response.replace("writer,waiting", "members,waiting");
        assert!(statistics(&queueing).unwrap().queues);
        assert_eq!(statistics("No such backend.\n"), None);
    }

    #[test]
    fn sessions_are_found_by_backend_and_server() {
        let listed = "0x55: proto=tcpv4 src=10.0.0.9:1 fe=pool be=members srv=shop-0 ts=00 age=44s calls=3\n\
            0x56: proto=tcpv4 src=10.0.0.9:2 fe=pool be=members srv=shop-1 ts=00 age=44s calls=3\n\
            0x57: proto=tcpv4 src=10.0.0.9:3 fe=single-writer be=writer srv=shop-0 ts=00 age=44s calls=3\n\
            0x58: proto=sockpair src=unix:2 fe=GLOBAL be=<NONE> srv=<none> ts=00 age=0s calls=1\n\n";
        let servers = BTreeSet::from(["members/shop-1".to_owned(), "writer/shop-0".to_owned()]);
        assert_eq!(sessions_of(listed, &servers).collect::<Vec<_>>(), ["0x56", "0x57"]);
    }

    #[test]
    fn the_routing_is_parsed_from_the_status() {
        for (status, expected) in [
            ("UP", Routing::Up),
            ("UP 1/3", Routing::Up),
            ("NOLB", Routing::Draining),
            ("NOLB (via shop/shop-0)", Routing::Draining),
            ("DOWN", Routing::Down),
            ("DOWN 1/2", Routing::Down),
            ("MAINT", Routing::Down),
            ("no check", Routing::Down),
        ] {
            assert_eq!(routing(status), expected, "{status}");
        }
    }

    #[test]
    fn a_server_without_a_completed_check_is_unchecked() {
        assert!(["L7OK", "L7STS", "L4CON", "* L7OK"].iter().all(|check| is_checked(check)));
        assert!(!["", "INI", "* INI"].iter().any(|check| is_checked(check)));
    }
}
