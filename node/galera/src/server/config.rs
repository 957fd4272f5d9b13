//! Renders the server's configuration file. Pure.

use std::fmt::Write;
use std::net::IpAddr;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use quartet_client::galera::{ROTATED_PORTS, Shape, Sst};
use quartet_security::Mode;

use super::notified::COMMAND as NOTIFIED;
use crate::tls;

/// Everything that the configuration of a server depends on.
#[derive(Clone, Debug)]
pub struct Config<'a> {
    pub data: &'a Path,
    /// Directory of the socket and the PID file.
    pub run: &'a Path,
    /// Path of `quartet-node`, which the server runs as `wsrep_notify_cmd`.
    pub program: Option<&'a Path>,
    pub address: IpAddr,
    pub cluster_name: &'a str,
    /// [`server_name`](super::server_name) of this member.
    pub node_name: &'a str,
    pub sst: Sst,
    pub transfer_port: u16,
    pub gcache_bytes: u64,
    pub buffer_pool_bytes: u64,
    pub snapshot_isolation: bool,
    pub tls: Mode,
    /// The user's lines of `[mysqld]`. They override the settings above.
    pub more: &'a str,
}

pub const PORT: u16 = 3306;
pub const GROUP_PORT: u16 = 4567;
const IST_PORT: u16 = 4568;

const CONNECTIONS_MAX: u16 = 1000;
/// A joiner that finds no Primary component in this time exits, and its manager searches again.
const WAIT_FOR_PRIMARY: &str = "PT10S";

/// Interval of keepalives and of the messages with which members agree on a view change. Writes are blocked until then:
/// up to 2.5 s with Galera's defaults of 1 s and 0.5 s (measured). Timeouts for silent members stay at their defaults.
///
/// A joiner checks only every 0.5 s whether it has been accepted, and the others wait for it. With 0.2 s, members
/// usually agreed just after such a check, and a join took 0.9 s. With 0.1 s, the minimum, it takes 0.4 s (medians).
const ROUND: &str = "PT0.1S";

/// Galera does not replicate rows of other engines than InnoDB. With this mode MariaDB rejects statements that create
/// such tables (error 4165), regardless of `sql_mode`. Temporary tables, system tables, Galera's own tables, state
/// transfers and `mariadb-upgrade` still work (tested with 10.11.19). `enforce_storage_engine` would also reject
/// `CREATE TABLE … ENGINE=MyISAM SELECT`, which this mode does not. But it breaks `OPTIMIZE TABLE`, `ALTER TABLE …
/// FORCE` and `CREATE TABLE … LIKE` for partitioned InnoDB tables, and temporary tables of other engines.
const MODE: &str = "STRICT_REPLICATION";

/// `wsrep_ignore_apply_errors`. Members vote on every error, except that `DROP` finds nothing to drop. With a vote,
/// `DROP TABLE existing, missing` would be left out of an IST.
const IGNORED_ERRORS: u8 = 1;

/// Other members and a restore run DDL with the server's values of these settings, not with the session's. So they must
/// allow all that a session can allow. Otherwise they would fail, and need a full copy.
pub(crate) const PERMISSIVE: [&str; 2] = ["innodb_strict_mode=OFF", "system_versioning_alter_history=KEEP"];

/// No member logs the DDL of a session that uses this database. It has no rows to log, and users cannot use it.
pub(crate) const UNLOGGED_DATABASE: &str = "performance_schema";

impl Config<'_> {
    pub fn socket(&self) -> std::path::PathBuf {
        self.run.join(SOCKET)
    }

    /// The only directory in which SQL statements may read and write files. It is separate and empty, so that `LOAD
    /// DATA` cannot read passwords or other mounted files.
    pub fn files(&self) -> std::path::PathBuf {
        self.run.join("files")
    }

    pub fn render(&self) -> String {
        let Self { data, run, cluster_name, node_name, transfer_port, .. } = self;
        let host = host(self.address);
        let sst = match self.sst {
            Sst::Mariabackup => "mariabackup",
            Sst::Rsync => "rsync",
        };
        // `loose_`: MariaDB before 10.11.8 does not know this variable. The plugin of MariaDB 11 would make the
        // provider's options read-only, and evictions impossible.
        let snapshot_isolation = if self.snapshot_isolation { "ON" } else { "OFF" };
        let (gcache, buffer_pool) = (self.gcache_bytes, self.buffer_pool_bytes);
        let provider = [
            // A Primary component is bootstrapped only with the operator's permission, never from a saved view.
            "pc.recovery=no".to_owned(),
            format!("pc.wait_prim_timeout={WAIT_FOR_PRIMARY}"),
            format!("evs.join_retrans_period={ROUND}"),
            format!("evs.inactive_check_period={ROUND}"),
            format!("evs.keepalive_period={ROUND}"),
            format!("gcache.size={gcache}"),
            "gcache.recover=yes".to_owned(),
            self.group_port(),
            format!("ist.recv_addr={host}:{IST_PORT}"),
        ]
        .join(";");
        // `max_connect_errors`: all clients come from the addresses of the proxies, which must never be blocked.
        let mut text = format!(
            "[client]\n\
             socket = {socket}\n\
             [mysqld]\n\
             datadir = {data}\n\
             socket = {socket}\n\
             pid_file = {run}/mysqld.pid\n\
             port = {PORT}\n\
             bind_address = *\n\
             skip_name_resolve = ON\n\
             max_connections = {CONNECTIONS_MAX}\n\
             max_connect_errors = 4294967295\n\
             tcp_keepalive_time = 10\n\
             tcp_keepalive_interval = 3\n\
             tcp_keepalive_probes = 3\n\
             local_infile = OFF\n\
             secure_file_priv = {files}\n\
             character_set_server = utf8mb4\n\
             default_storage_engine = InnoDB\n\
             binlog_format = ROW\n\
             log_bin_trust_function_creators = ON\n\
             innodb_autoinc_lock_mode = 2\n\
             innodb_flush_log_at_trx_commit = 1\n\
             innodb_buffer_pool_size = {buffer_pool}\n\
             loose_innodb_snapshot_isolation = {snapshot_isolation}\n\
             loose_plugin_wsrep_provider = OFF\n\
             wsrep_on = ON\n\
             wsrep_ignore_apply_errors = {IGNORED_ERRORS}\n\
             {permissive}\n\
             wsrep_mode = {MODE}\n\
             wsrep_provider = {library}\n\
             wsrep_provider_options = \"{provider}\"\n\
             wsrep_cluster_name = \"{cluster_name}\"\n\
             wsrep_node_name = {node_name}\n\
             wsrep_node_address = {host}:{GROUP_PORT}\n\
             wsrep_node_incoming_address = {host}:{PORT}\n\
             wsrep_sst_method = {sst}\n\
             wsrep_sst_auth = \"{SST_USER}:\"\n\
             wsrep_sst_receive_address = {host}:{transfer_port}\n",
            permissive = PERMISSIVE.join("\n"),
            library = super::provider::path(run).display(),
            data = data.display(),
            run = run.display(),
            files = self.files().display(),
            socket = self.socket().display(),
        );
        // Writing to a String cannot fail.
        if let Some(program) = self.program {
            let (program, socket) = (program.display(), self.socket());
            let _ =
                writeln!(text, "wsrep_notify_cmd = \"{program} {NOTIFIED} --socket {}\"", socket.display());
        }
        text.push_str(self.more);
        text.push_str(&self.client_port());
        text.push_str("\n[sst]\nstreamfmt = mbstream\ntransferfmt = socat\n");
        // Archiving the logs of earlier transfers would delay a joiner by a second.
        text.push_str("sst-log-archive = 0\n");
        text
    }

    /// Options of the provider.
    fn group_port(&self) -> String {
        let (any, run) = (any(self.address), self.run.display());
        let files = format!(
            "socket.ssl=YES;socket.ssl_ca={run}/{};socket.ssl_cert={run}/{own};socket.ssl_key={run}/{own}",
            tls::CA,
            own = tls::MEMBER
        );
        match Shape::of(self.tls) {
            Shape::Plain => format!("gmcast.listen_addr=tcp://{any}:{GROUP_PORT}"),
            Shape::Both => format!("gmcast.listen_addr=tcp://{any}:{GROUP_PORT};{files};socket.dynamic=YES"),
            Shape::Encrypted => format!("gmcast.listen_addr=ssl://{any}:{GROUP_PORT};{files}"),
        }
    }

    fn client_port(&self) -> String {
        if self.tls == Mode::Off {
            return String::new();
        }
        let (own, required) = (self.run.join(tls::PUBLIC), u8::from(self.tls == Mode::Required));
        format!("\nssl_cert = {0}\nssl_key = {0}\nrequire_secure_transport = {required}\n", own.display())
    }
}

/// Whether these lines of my.cnf turn an option on.
pub(crate) fn is_on(lines: &str, option: &str) -> bool {
    let lines = lines.to_lowercase().replace('-', "_").replace([' ', '\t', '"', '\''], "");
    let mut settings =
        lines.lines().rev().filter_map(|line| line.trim_start_matches("loose_").split('#').next());

    let last = settings.find(|setting| setting.contains(option));
    matches!(last.and_then(|setting| setting.strip_prefix(option)), Some("" | "=on" | "=1" | "=true"))
}

/// The port on which a pod's first server receives an SST. It changes with the time, because an earlier pod may have had
/// the same address.
pub fn transfer_port(now: SystemTime) -> u16 {
    let halves = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() / 500;
    let mut ports = ROTATED_PORTS;
    let turn = usize::try_from(halves % ports.len() as u128).unwrap_or_default();
    ports.nth(turn).unwrap_or(*ROTATED_PORTS.start())
}

pub const SOCKET: &str = "mysqld.sock";
/// The operating system user that the server runs as. `unix_socket` authenticates it without a password.
pub const SST_USER: &str = "mysql";

/// Formats an address for use before `:PORT`.
pub fn host(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("[{address}]"),
    }
}

/// Whether this is a valid cluster name. It cannot contain characters that would end the setting.
pub fn is_group_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    (1..=GROUP_NAME_MAX).contains(&name.len()) && name.bytes().all(allowed)
}

/// Galera's limit.
const GROUP_NAME_MAX: usize = 32;

fn any(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "0.0.0.0" } else { "[::]" }
}

/// `gcomm://A,B`: the members that a joiner contacts.
pub fn cluster_address(addresses: &[IpAddr]) -> String {
    let hosts: Vec<String> =
        addresses.iter().map(|address| format!("{}:{GROUP_PORT}", host(*address))).collect();
    format!("gcomm://{}", hosts.join(","))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use super::*;

    fn config(more: &str) -> Config<'_> {
        Config {
            tls: Mode::Off,
            data: Path::new("/data/mysql"),
            run: Path::new("/run/mysqld"),
            program: Some(Path::new("/quartet/quartet-node")),
            address: IpAddr::V4(Ipv4Addr::new(10, 0, 0, 7)),
            cluster_name: "default/shop-1",
            node_name: "shop-2",
            sst: Sst::Mariabackup,
            transfer_port: 4450,
            gcache_bytes: 1 << 27,
            buffer_pool_bytes: 1 << 28,
            snapshot_isolation: true,
            more,
        }
    }

    #[test]
    fn commits_are_durable_and_no_primary_component_is_restored() {
        let text = config("").render();
        for line in [
            "innodb_flush_log_at_trx_commit = 1\n",
            "datadir = /data/mysql\n",
            "wsrep_cluster_name = \"default/shop-1\"\n",
            "wsrep_node_address = 10.0.0.7:4567\n",
            "wsrep_sst_receive_address = 10.0.0.7:4450\n",
            "wsrep_notify_cmd = \"/quartet/quartet-node galera-notified --socket /run/mysqld/mysqld.sock\"\n",
            "loose_innodb_snapshot_isolation = ON\n",
            "wsrep_mode = STRICT_REPLICATION\n",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
        let options = text.lines().find(|line| line.starts_with("wsrep_provider_options")).unwrap();
        for option in ["pc.recovery=no", "gcache.size=134217728", "gcache.recover=yes", "tcp://0.0.0.0:4567"]
        {
            assert!(options.contains(option), "{option} in {options}");
        }
    }

    #[test]
    fn the_first_transfer_port_depends_on_the_time() {
        let half = |halves: u32| transfer_port(UNIX_EPOCH + Duration::from_millis(500) * halves);
        let ports: BTreeSet<u16> = (7..127).map(half).collect();
        assert!(ports.into_iter().eq(ROTATED_PORTS));
    }

    #[test]
    fn a_cluster_name_cannot_inject_settings() {
        assert!(is_group_name("shop-0a1b2c3d4e5f6071"));
        for name in ["", "a\"\nwsrep_on = OFF", "a b", "0123456789012345678901234567890123"] {
            assert!(!is_group_name(name), "{name:?}");
        }
    }

    #[test]
    fn user_settings_override_ours() {
        let text = config("max_connections = 50").render();
        let ours = text.find("max_connections = 1000").unwrap();
        assert!(text.find("max_connections = 50").unwrap() > ours);
        assert!(text.find("[sst]").unwrap() > ours);
    }

    #[test]
    fn a_joiner_gets_the_addresses_of_all_primary_members() {
        let two = ["10.0.0.7".parse().unwrap(), "fd00::1".parse().unwrap()];
        assert_eq!(cluster_address(&two), "gcomm://10.0.0.7:4567,[fd00::1]:4567");
    }
}
