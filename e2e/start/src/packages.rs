//! The packages of the distribution that the tests need, and which of them are missing.

use crate::{in_path, is_root};

/// A program, or the absolute path of a file, and the package that contains it.
pub type Program = (&'static str, &'static str);

/// For crates with C code: PostgreSQL's parser needs libclang, and static binaries need musl.
pub const COMPILERS: &[Program] = &[("clang", "clang"), ("musl-gcc", "musl-tools")];
/// For routes from this machine to the pods.
pub const ROUTES: &[Program] = &[("ip", "iproute2")];
pub const ENGINE: &[Program] = &[
    ("dockerd", "docker.io"),
    ("containerd", "containerd"),
    ("runc", "runc"),
    ("iptables", "iptables"),
    ("jq", "jq"),
];
pub const BROWSER: &[Program] = &[("chromium", "chromium"), ("chromedriver", "chromium-driver")];
/// For the tests of ShardedDatabase that run as local processes, and the archive of released volumes.
pub const POSTGRES: &[Program] =
    &[("pg_lsclusters", "postgresql"), ("pgbackrest", "pgbackrest"), ("xz", "xz-utils")];
/// Extensions with tables of their own, for the tests of moves and imports.
const POSTGRES_EXTENSIONS: &[Program] = &[
    ("/usr/share/postgresql/15/extension/postgis.control", "postgresql-15-postgis-3"),
    ("/usr/share/postgresql/15/extension/pg_cron.control", "postgresql-15-cron"),
];
/// The reference for splitting `initSql`.
pub const MARIADB_CLIENT: &[Program] = &[("mariadb", "mariadb-client-core")];
/// For the tests of GaleraCluster that run as local processes.
pub const GALERA: &[Program] = &[
    ("wsrep_sst_rsync", "mariadb-server"),
    ("mariadb-backup", "mariadb-backup"),
    ("unshare", "util-linux"),
    ("haproxy", "haproxy"),
    ("ip", "iproute2"),
    ("zstd", "zstd"),
    ("jq", "jq"),
];
/// MariaDB's own tests, whose DDL is replayed on a GaleraCluster.
pub const MARIADB_TESTS: &[Program] = &[("/usr/share/mysql/mysql-test/main/view.test", "mariadb-test-data")];
/// pip compiles the driver mysqlclient.
const MYSQLCLIENT: &[Program] = &[
    ("mariadb_config", "libmariadb-dev"),
    ("pkg-config", "pkg-config"),
    ("python3-config", "python3-dev"),
    ("gcc", "gcc"),
];
/// For the tests of the chart's alerts.
pub const PROMETHEUS: &[Program] = &[("promtool", "prometheus"), ("prometheus", "prometheus")];
/// For the test of the example that exports a user's own SQL metrics.
pub const POSTGRES_EXPORTER: &[Program] = &[("prometheus-postgres-exporter", "prometheus-postgres-exporter")];
/// The packages for the client programs in node/app/tests/sql_tools.
pub const SQL_TOOLS: &[Program] =
    &[("python3", "python3-venv"), ("npm", "npm"), ("javac", "default-jdk-headless"), ("mvn", "maven")];
/// For the programs in node/app/tests/applications. MediaWiki's own package needs a web server, so its test unpacks it.
const APPLICATIONS: &[Program] = &[
    ("myloader", "mydumper"),
    ("rails", "ruby-railties"),
    ("/var/lib/dpkg/info/ruby-activerecord.list", "ruby-activerecord"),
    ("/var/lib/dpkg/info/ruby-mysql2.list", "ruby-mysql2"),
    ("/var/lib/dpkg/info/ruby-pg.list", "ruby-pg"),
    ("php", "php-cli"),
    // These packages contain only documentation, which slim images omit. The modules' paths depend on PHP's version.
    ("/var/lib/dpkg/info/php-intl.list", "php-intl"),
    ("/var/lib/dpkg/info/php-mbstring.list", "php-mbstring"),
    ("/var/lib/dpkg/info/php-mysql.list", "php-mysql"),
    ("/var/lib/dpkg/info/php-redis.list", "php-redis"),
    ("/var/lib/dpkg/info/php-xml.list", "php-xml"),
];
/// For the tests of StorageCluster: clients of S3, and a server for the copy of the metadata.
pub const STORAGE_TOOLS: &[Program] =
    &[("rclone", "rclone"), ("restic", "restic"), ("mariadbd", "mariadb-server-core")];
/// `redis-cli`, the server without its service, and what runs job queues.
pub const REDIS_TOOLS: &[Program] =
    &[("redis-check-rdb", "redis-tools"), ("sidekiq", "ruby-sidekiq"), ("python3", "python3-venv")];
/// Clients with TLS, and a capture of what they and the members send.
pub const TLS_TOOLS: &[Program] =
    &[("curl", "curl"), ("psql", "postgresql-client"), ("tcpdump", "tcpdump"), ("nsenter", "util-linux")];
/// Programs that get the values of generated Secrets.
pub const SECRET_CLIENTS: &[Program] = &[
    ("curl", "curl"),
    ("psql", "postgresql-client"),
    ("redis-cli", "redis-tools"),
    ("/usr/lib/python3/dist-packages/redis/client.py", "python3-redis"),
];
/// The packages for building the node image.
pub const NODE_IMAGE: &[Program] = &[("debootstrap", "debootstrap"), ("jq", "jq")];
/// For the later sections of the quickstart.
pub const QUICKSTART: &[Program] = &[("jq", "jq"), ("psql", "postgresql-client")];

/// All that the tests with servers need.
pub const SERVER_TESTS: &[&[Program]] = &[
    POSTGRES,
    POSTGRES_EXTENSIONS,
    SQL_TOOLS,
    APPLICATIONS,
    STORAGE_TOOLS,
    MARIADB_CLIENT,
    REDIS_TOOLS,
    GALERA,
    MARIADB_TESTS,
    MYSQLCLIENT,
    PROMETHEUS,
    POSTGRES_EXPORTER,
];
/// All that scenarios outside of the default run install.
pub const LONG_SCENARIOS: &[&[Program]] =
    &[BROWSER, QUICKSTART, MARIADB_CLIENT, TLS_TOOLS, SECRET_CLIENTS, PROMETHEUS];

/// The packages that would be installed.
pub fn installable(programs: &[Program]) -> Vec<&'static str> {
    if can_install() { missing(programs) } else { Vec::new() }
}

/// The packages that are missing and cannot be installed.
pub fn unavailable(programs: &[Program]) -> Vec<&'static str> {
    if can_install() { Vec::new() } else { missing(programs) }
}

pub fn missing(programs: &[Program]) -> Vec<&'static str> {
    programs.iter().filter(|(name, _)| !present(name)).map(|(_, package)| *package).collect()
}

pub fn can_install() -> bool {
    is_root() && in_path("apt-get")
}

/// A user's PATH may lack the sbin directories.
fn present(program: &str) -> bool {
    in_path(program)
        || ["/usr/sbin", "/sbin"].iter().any(|dir| std::path::Path::new(dir).join(program).is_file())
}
