//! One MariaDB without Galera: the source of an import, or an outside replica.

use std::process::Command;

use mysql_async::{Conn, OptsBuilder};
use quartet_security::Mode;
use quartet_test_support::certificates::Certificates;
use quartet_test_support::installed::run;
use quartet_test_support::{Process, free_port, server_folder, until};

pub(crate) struct Plain {
    pub(super) process: Process,
    pub(crate) port: u16,
    pub(super) ca: String,
    folder: tempfile::TempDir,
}

impl Plain {
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// `options`: further ones of the server.
    pub(crate) fn start_with(options: &[&str]) -> Self {
        let (folder, port) = (server_folder(), free_port());
        let (path, certificates) = (folder.path().display(), Certificates::new(folder.path(), Mode::Enabled));
        let common =
            format!("--no-defaults --datadir={path}/data --tmpdir={path} --innodb-log-file-size=16M");
        run(Command::new("mariadb-install-db")
            .args(common.split(' '))
            .args(["--skip-test-db", "--auth-root-authentication-method=normal"]));
        let more = format!(
            "{common} --user=root --socket={path}/socket --bind-address=127.0.0.1 --port={port} --log-bin=log --sync-binlog=1 \
             --ssl-cert={path}/tls/tls.crt --ssl-key={path}/tls/tls.key --skip-name-resolve --binlog-format=ROW"
        );
        let mut command = Command::new(quartet_galera::server::PROGRAM);
        command.args(more.split(' ')).args(options);
        let mut process = Process::logged(command, folder.path().join("log"));
        process.start();
        Self { process, port, ca: certificates.ca(), folder }
    }

    pub(crate) async fn connect(&self) -> Conn {
        let options =
            OptsBuilder::default().socket(self.folder.path().join("socket").to_str()).user(Some("root"));
        until("the server runs", async || Conn::new(options.clone()).await.ok()).await
    }
}
