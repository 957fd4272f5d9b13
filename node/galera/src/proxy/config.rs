//! Renders HAProxy's configuration.

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use quartet_client::galera::{Balance, CHECK_PORT, Settings};

use super::{POOL_PORT, STATS_PORT, WRITER_PORTS};
use crate::proxies::CONNECTIONS_HEADER;

pub(super) const POOL: &str = "members";
pub(super) const WRITER: &str = "writer";
pub(super) const POOL_FRONTEND: &str = "pool";
pub(super) const WRITER_FRONTEND: &str = "single-writer";

/// Placeholder server at which connections wait for a member. No member can have this name.
pub(super) const WAITING: &str = "waiting";
/// How often a waiting connection checks for a member that accepts it.
const WAITS_MS: u64 = 300;
/// How long a connection waits for the single writer. A switch to another member takes less.
const SWITCH_SECONDS: u64 = 9;

const MYSQL_PORT: u16 = 3306;
const MEMBERS_MAX: usize = 16;
/// Old workers run until their last connection ends, or until this many reloads later.
const RELOADS_SURVIVED_MAX: u32 = 8;
/// Address of members whose address is unknown: TEST-NET-1 (RFC 5737), where nothing responds. Not 0.0.0.0, which
/// HAProxy replaces by the address that the client connected to, its own.
const NOWHERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Credentials {
    pub(super) username: String,
    pub(super) password: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    #[error("{0:?} is not a valid name of a cluster")]
    Name(String),
    #[error("a cluster must have 1 to {MEMBERS_MAX} members, not {0}")]
    Members(usize),
    #[error("{0} for the statistics page is empty, longer than 256 characters, or has control characters")]
    Credentials(&'static str),
}

/// Everything that HAProxy's configuration depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Config<'a> {
    /// Checked by [`validate`].
    pub(super) settings: &'a Settings,
    /// Addresses by ordinal, of the members that HAProxy is configured with.
    pub(super) addresses: &'a [Option<IpAddr>],
    /// Without credentials there is no statistics page.
    pub(super) credentials: Option<&'a Credentials>,
    pub(super) run_dir: &'a Path,
    pub(super) listen_address: IpAddr,
    pub(super) threads: usize,
    pub(super) connections_max: u64,
    /// Whether to accept clients. HAProxy does so only after all members have been checked.
    pub(super) listens: bool,
}

/// Rejects names with characters that could inject other settings.
pub(super) fn validate(settings: &Settings) -> Result<(), Invalid> {
    let plain = |text: &str| {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._/".contains(c);
        !text.is_empty() && text.len() <= 253 && text.chars().all(is_plain)
    };
    for name in [&settings.name, &settings.cluster_name] {
        if !plain(name) {
            return Err(Invalid::Name(name.clone()));
        }
    }
    match settings.members.len() {
        1..=MEMBERS_MAX => Ok(()),
        members => Err(Invalid::Members(members)),
    }
}

impl Credentials {
    pub(super) fn validate(&self) -> Result<(), Invalid> {
        for (what, text) in [("the username", &self.username), ("the password", &self.password)] {
            if text.is_empty() || text.chars().count() > 256 || text.chars().any(char::is_control) {
                return Err(Invalid::Credentials(what));
            }
        }
        Ok(())
    }
}

/// The member's name in HAProxy's health checks and commands.
pub(super) fn server_name(settings: &Settings, ordinal: usize) -> String {
    format!("{}-{ordinal}", settings.name)
}

pub(super) fn server_address(address: Option<IpAddr>) -> IpAddr {
    address.unwrap_or(NOWHERE)
}

/// A `server-state-file` in which all members are down until their first successful check. Without it, HAProxy would
/// start with all of them up, and raise an alert for the loss of members that have not started yet.
pub(super) fn first_states(settings: &Settings, addresses: &[Option<IpAddr>]) -> String {
    /// The columns of `show servers state` from `srv_op_state` to `srv_f_forced_id`: stopped, not in maintenance, with the
    /// weight 1, and with an enabled check that has not run.
    const DOWN: &str = "0 0 1 1 0 1 0 0 6 0 0 0";

    let mut text = "1\n".to_owned();
    for backend in [POOL, WRITER] {
        for (ordinal, address) in addresses.iter().enumerate() {
            let (name, address) = (server_name(settings, ordinal), server_address(*address));
            // Writing to a String cannot fail.
            let _ = writeln!(text, "0 {backend} 0 {name} {address} {DOWN} - {MYSQL_PORT} -");
        }
    }
    text
}

impl Config<'_> {
    pub(super) fn render(&self) -> String {
        let mut text = self.head();
        text += &self.pool();
        text += &self.writer();
        if self.listens {
            text += &self.frontend(POOL_FRONTEND, &[POOL_PORT], POOL);
            text += &self.frontend(WRITER_FRONTEND, &WRITER_PORTS, WRITER);
            if let Some(credentials) = self.credentials {
                text += &statistics((self.listen_address, STATS_PORT).into(), credentials);
            }
        }
        text
    }

    /// `timeout connect` is also the delay before HAProxy retries a refused connection if it knows no other member. A
    /// longer one would delay clients after a crash.
    fn head(&self) -> String {
        format!(
            "# Generated by quartet-node galera-proxy. Changes are overwritten.
global
    stats socket {run_dir}/worker.sock mode 600 level admin expose-fd listeners
    server-state-file {run_dir}/servers
    maxconn {connections}
    nbthread {threads}
    mworker-max-reloads {RELOADS_SURVIVED_MAX}

defaults
    mode tcp
    load-server-state-from-file global
    timeout connect 500ms
    timeout client 8h
    timeout server 8h
    timeout check 250ms
    option clitcpka
    clitcpka-idle 10s
    clitcpka-intvl 3s
    clitcpka-cnt 3
    option srvtcpka
    srvtcpka-idle 10s
    srvtcpka-intvl 3s
    srvtcpka-cnt 3
    option redispatch 1
    retries 7
",
            run_dir = self.run_dir.display(),
            connections = self.connections_max,
            threads = self.threads,
        )
    }

    /// A check names the member that it is meant for, because its address may belong to another pod by now. It also
    /// has the number of connections, so that the member can report a proxy at its limit: the operator asks no proxy.
    ///
    /// A member that is marked down loses all its connections, and `inter` also limits the time to connect. If this
    /// host stalls for 200 ms or lacks CPU, the checks of all members fail at once. So a member is marked down only
    /// after 20 failed checks: after 4 s, or 5 s if it accepts connections. Until then the group cannot write either,
    /// because it waits for the silent member. A member that rejects clients is marked down by the proxy's manager
    /// within 0.1 s.
    fn checks(&self, more: &str) -> String {
        format!(
            "    option httpchk
    http-check send meth GET uri-lf \"/proxy?cluster={cluster}&member=%[srv_name]&proxy=%[hostname]{more}\" ver HTTP/1.1 hdr Host quartet hdr {CONNECTIONS_HEADER} %ac/{limit}
    http-check disable-on-404
    default-server check port {CHECK_PORT} inter 200ms fastinter 20ms downinter 200ms fall 20 rise 1
    default-server on-marked-down shutdown-sessions
",
            cluster = self.settings.cluster_name,
            limit = self.connections_max,
        )
    }

    fn pool(&self) -> String {
        let balance = match self.settings.proxy.balance {
            Balance::Roundrobin => "roundrobin",
            Balance::Leastconn => "leastconn",
        };
        let mut text = format!("\nbackend {POOL}\n    balance {balance}\n{}", self.checks(""));
        for (name, address) in self.servers() {
            line(&mut text, format_args!("server {name} {address}"));
        }
        if let Some(seconds) = self.settings.proxy.queue_seconds {
            queue(&mut text, seconds);
        }
        text
    }

    /// During a switch to another single writer no member accepts new connections, so they wait.
    fn writer(&self) -> String {
        let mut text = format!("\nbackend {WRITER}\n{}", self.checks("&writer=true"));
        for (ordinal, (name, address)) in self.servers().enumerate() {
            let place = if ordinal == 0 { "on-marked-up shutdown-backup-sessions" } else { "backup" };
            line(&mut text, format_args!("server {name} {address} {place}"));
        }
        let seconds = self.settings.proxy.queue_seconds.unwrap_or(0);
        queue(&mut text, seconds.max(SWITCH_SECONDS));
        text
    }

    fn frontend(&self, name: &str, ports: &[u16], backend: &str) -> String {
        let mut text = format!("\nfrontend {name}\n    default_backend {backend}\n");
        for port in ports {
            line(&mut text, format_args!("bind {}", SocketAddr::new(self.listen_address, *port)));
        }
        text
    }

    fn servers(&self) -> impl Iterator<Item = (String, SocketAddr)> {
        self.addresses.iter().enumerate().map(|(ordinal, address)| {
            (server_name(self.settings, ordinal), SocketAddr::new(server_address(*address), MYSQL_PORT))
        })
    }
}

/// Lets connections wait up to `seconds` for a member that accepts them. In HAProxy this takes a placeholder server
/// that never responds: after each connect timeout, HAProxy selects a server again.
fn queue(text: &mut String, seconds: u64) {
    line(text, format_args!("timeout connect {WAITS_MS}ms"));
    line(text, format_args!("retries {}", seconds.saturating_mul(1000).div_ceil(WAITS_MS)));
    line(text, format_args!("server {WAITING} {NOWHERE}:{MYSQL_PORT} backup no-check"));
}

fn statistics(address: SocketAddr, credentials: &Credentials) -> String {
    format!(
        "
userlist statistics
    user {username} insecure-password {password}

frontend statistics
    bind {address}
    mode http
    timeout client 30s
    timeout http-request 5s
    http-request auth realm quartet unless {{ http_auth(statistics) }}
    http-request use-service prometheus-exporter if {{ path /metrics }}
    stats enable
    stats uri /
    stats refresh 5s
    stats hide-version
",
        username = quoted(&credentials.username),
        password = quoted(&credentials.password),
    )
}

/// Within single quotes, only the closing quote is special.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

fn line(text: &mut String, words: std::fmt::Arguments<'_>) {
    // Writing to a String cannot fail.
    let _ = writeln!(text, "    {words}");
}

#[cfg(test)]
mod tests {
    use quartet_client::galera::{Proxy, Sst};

    use super::*;

    fn settings(members: usize) -> Settings {
        Settings {
            name: "shop".into(),
            namespace: "default".into(),
            cluster_name: "default/shop/6b1d3e2a".into(),
            members: (0..members).map(|n| format!("shop-{n}.shop-members.default.svc")).collect(),
            sst: Sst::Mariabackup,
            schema: "a".into(),
            databases: Vec::new(),
            users: Vec::new(),
            proxy: Proxy { balance: Balance::Roundrobin, queue_seconds: None },
            begun_from: None,
            stepped_over: vec![],
        }
    }

    fn credentials() -> Credentials {
        Credentials { username: "stats".into(), password: "se cret".into() }
    }

    fn render(settings: &Settings, change: impl FnOnce(&mut Config<'_>)) -> String {
        let addresses: Vec<_> =
            (1..=settings.members.len()).map(|n| format!("10.0.0.{n}").parse().ok()).collect();
        let credentials = credentials();
        let run_dir = Path::new("/run/haproxy");
        let mut config = Config {
            settings,
            addresses: &addresses,
            credentials: Some(&credentials),
            run_dir,
            listen_address: Ipv4Addr::UNSPECIFIED.into(),
            threads: 2,
            connections_max: 4000,
            listens: true,
        };
        change(&mut config);
        config.render()
    }

    fn lines<'a>(text: &'a str, starts_with: &'a str) -> Vec<&'a str> {
        text.lines().map(str::trim).filter(|line| line.starts_with(starts_with)).collect()
    }

    #[test]
    fn every_member_is_in_both_backends() {
        let text = render(&settings(3), |_| ());
        assert_eq!(
            lines(&text, "server "),
            [
                "server shop-0 10.0.0.1:3306",
                "server shop-1 10.0.0.2:3306",
                "server shop-2 10.0.0.3:3306",
                "server shop-0 10.0.0.1:3306 on-marked-up shutdown-backup-sessions",
                "server shop-1 10.0.0.2:3306 backup",
                "server shop-2 10.0.0.3:3306 backup",
                "server waiting 192.0.2.1:3306 backup no-check",
            ]
        );
    }

    #[test]
    fn the_queue_time_applies_to_both_backends() {
        let mut settings = settings(3);
        let retries = |settings: &Settings| {
            let text = render(settings, |_| ());
            let values: Vec<_> = lines(&text, "retries ").into_iter().map(str::to_owned).collect();
            (values, lines(&text, "server waiting ").len())
        };
        assert_eq!(retries(&settings), (vec!["retries 7".into(), "retries 30".into()], 1));
        settings.proxy.queue_seconds = Some(60);
        let both = vec!["retries 7".into(), "retries 200".into(), "retries 200".into()];
        assert_eq!(retries(&settings), (both, 2));
    }

    #[test]
    fn a_check_names_the_cluster_and_the_member() {
        let text = render(&settings(3), |_| ());
        for more in ["", "&writer=true"] {
            let check = format!(
                "\"/proxy?cluster=default/shop/6b1d3e2a&member=%[srv_name]&proxy=%[hostname]{more}\""
            );
            assert!(text.contains(&check), "{text}");
        }
    }

    #[test]
    fn no_client_is_accepted_before_the_members_have_been_checked() {
        let text = render(&settings(3), |config| config.listens = false);
        assert!(lines(&text, "bind").is_empty(), "{text}");
        assert_eq!(lines(&text, "server ").len(), 7);
        let text = render(&settings(3), |_| ());
        assert_eq!(lines(&text, "bind"), [3300, 3306, 3307, 8404].map(|port| format!("bind 0.0.0.0:{port}")));
    }

    #[test]
    fn a_member_without_a_known_address_gets_an_unreachable_one() {
        let text = render(&settings(3), |config| config.addresses = &[None, None]);
        assert_eq!(lines(&text, "server shop-0")[0], "server shop-0 192.0.2.1:3306");
        assert_eq!(lines(&text, "server shop-1")[0], "server shop-1 192.0.2.1:3306");
        assert!(lines(&text, "server shop-2").is_empty(), "HAProxy must not know it yet");
    }

    #[test]
    fn balance_and_ipv6_addresses_have_haproxys_syntax() {
        let mut settings = settings(1);
        settings.proxy.balance = Balance::Leastconn;
        let text =
            render(&settings, |config| config.addresses = &[Some(IpAddr::V6(std::net::Ipv6Addr::LOCALHOST))]);
        assert_eq!(lines(&text, "balance"), ["balance leastconn"]);
        assert_eq!(lines(&text, "server ")[0], "server shop-0 [::1]:3306");
    }

    #[test]
    fn without_credentials_there_is_no_statistics_page() {
        let text = render(&settings(3), |config| config.credentials = None);
        assert!(!text.contains("statistics") && !text.contains(":8404"), "{text}");
    }

    #[test]
    fn special_characters_in_a_password_are_quoted() {
        assert_eq!(quoted("a b#\"$HOME\\"), r#"'a b#"$HOME\'"#);
        assert_eq!(quoted("it's"), r"'it'\''s'");
        let text = render(&settings(3), |_| ());
        assert_eq!(lines(&text, "user "), ["user 'stats' insecure-password 'se cret'"]);
    }

    #[test]
    fn names_and_passwords_that_could_inject_settings_are_rejected() {
        assert_eq!(validate(&settings(3)), Ok(()));
        for name in ["", "a b", "a\nb", "a\"b", "a%b", "a'b"] {
            let settings = Settings { cluster_name: name.into(), ..settings(3) };
            assert_eq!(validate(&settings), Err(Invalid::Name(name.into())));
        }
        assert_eq!(validate(&settings(0)), Err(Invalid::Members(0)));
        assert_eq!(validate(&settings(17)), Err(Invalid::Members(17)));
        assert_eq!(credentials().validate(), Ok(()));
        assert_eq!(Credentials { password: "ж".repeat(256), ..credentials() }.validate(), Ok(()));
        for password in ["", "a\nb", "a\0b"] {
            let credentials = Credentials { password: password.into(), ..credentials() };
            assert_eq!(credentials.validate(), Err(Invalid::Credentials("the password")));
        }
    }
}
