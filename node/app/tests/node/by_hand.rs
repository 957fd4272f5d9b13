//! Where members listen without the operator, and what they tell a client without a token.

use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;

use quartet_security::Mode;
use quartet_test_support::certificates::Certificates;
use quartet_test_support::{Process, free_port, loopback, node, until_true};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

const TOKEN: &str = "private-token";
const IN_POD: &str = "--member-namespace=shop --mounts=mounts";

/// A folder with the files that the flags of these tests name.
fn folder() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let tokens = format!(r#"{{"tokens": [{{"name": "app", "token": "{TOKEN}"}}]}}"#);
    for (name, text) in [("tokens", &*tokens), ("open", r#"{"open": true}"#), ("s3", "{}"), ("admin", "a")] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    std::fs::create_dir(folder.path().join("mounts")).unwrap();
    folder
}

/// A cluster of one member, on a new volume. Each `PORT` in the arguments becomes a free port.
fn member(folder: &Path, arguments: &str) -> Command {
    let mut command = node();
    let words = arguments.split_whitespace().map(|word| word.replace("PORT", &free_port().to_string()));
    command.current_dir(folder).args(words).args(["--id=0", &format!("--data=data-{}", free_port())]);
    command.env("QUARTET_PEERS", format!("0={}", loopback(free_port())));
    command.env("QUARTET_HTTP", loopback(free_port()).to_string());
    command
}

fn serving(folder: &Path, command: Command) -> Process {
    let mut process = Process::logged(command, folder.join(format!("{}.log", free_port())));
    assert!(process.start_until("serving"), "{}", process.output());
    process
}

fn refusal(mut command: Command) -> String {
    let output = command.output().unwrap();
    assert!(!output.status.success());
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_port_beyond_loopback_needs_its_protection_or_insecure() {
    let folder = folder();
    let folder = folder.path();
    let tls = Certificates::new(folder, Mode::Enabled);
    let tls = format!("--tls={}", tls.folder.display());
    let tokens = "--tokens=tokens";

    for (role, flag, more, protection, other) in [
        ("sync", "--http", "", tokens, &*tls),
        ("sync", "--redis", "", tokens, "--tokens=open"),
        ("sync", "--listen", "", &*tls, tokens),
        ("sync", "--admin", "--admin-token-file=admin", &*tls, tokens),
        ("storage", "--http", "", tokens, ""),
        ("storage", "--s3", "--s3-settings=s3", tokens, ""),
        ("storage", "--listen", "", &*tls, ""),
        ("storage", "--blocks", "", &*tls, tokens),
    ] {
        let arguments = format!("{role} {flag}=0.0.0.0:PORT {more}");
        let error = refusal(member(folder, &format!("{arguments} {other}")));
        let needed = format!("needs {}", protection.split_once('=').unwrap().0);
        assert!([flag, &needed, "--insecure"].iter().all(|text| error.contains(text)), "{error}");

        serving(folder, member(folder, &format!("{arguments} {protection}")));
    }

    serving(folder, member(folder, "storage --http=:PORT --listen=:PORT --insecure"));
    serving(folder, member(folder, &format!("{IN_POD} sync --http=:PORT --listen=:PORT --tokens=open")));
}

#[test]
fn tls_protects_the_members_only_once_they_refuse_plain_connections() {
    let folder = folder();
    let tls = Certificates::new(folder.path(), Mode::Connect);
    let arguments = format!("sync --listen=:PORT --tls={} --tls-mode=connect", tls.folder.display());
    let error = refusal(member(folder.path(), &arguments));
    assert!(error.contains("the mode enabled"), "{error}");
}

#[test]
fn a_member_listens_only_on_its_own_address_in_peers() {
    let folder = folder();
    for (role, host) in [("sync", "127.0.0.1"), ("storage", "localhost")] {
        let port = free_port();
        let _member =
            serving(folder.path(), member(folder.path(), &format!("{role} --peers=0={host}:{port}")));

        TcpStream::connect(loopback(port)).unwrap();
        // A listener on all interfaces would take this connection too.
        TcpStream::connect((Ipv4Addr::new(127, 0, 0, 2), port)).unwrap_err();
    }
}

#[tokio::test]
async fn a_refused_client_learns_where_the_token_is() {
    let folder = folder();
    let folder = folder.path();
    let http = quartet_client::http().build().unwrap();
    let in_secret = "under the key token in the Secret demo-token-app of the namespace shop";

    for (pod, place) in [("", "given with --tokens"), (IN_POD, in_secret)] {
        let [sync, redis, storage] = [(); 3].map(|()| loopback(free_port()));
        let _members = [format!("sync --http={sync} --redis={redis}"), format!("storage --http={storage}")]
            .map(|role| {
                serving(folder, member(folder, &format!("{pod} {role} --cluster=demo --tokens=tokens")))
            });
        until_true("the member is ready", async || {
            let ready = http.get(format!("http://{sync}/readyz")).send().await;
            ready.is_ok_and(|answer| answer.status().is_success())
        })
        .await;

        let mut answers = Vec::new();
        for request in [
            http.get(format!("http://{sync}/status")),
            http.get(format!("http://{sync}/status")).bearer_auth("wrong"),
            http.post(format!("http://{sync}/")).header("x-amz-target", "AmazonSQS.ListQueues").body("{}"),
        ] {
            answers.push(request.send().await.unwrap().text().await.unwrap());
        }

        let mut connection = BufReader::new(tokio::net::TcpStream::connect(redis).await.unwrap());
        connection.write_all(b"GET a\r\n").await.unwrap();
        let reply = connection.lines().next_line().await.unwrap().unwrap();
        assert!(reply.starts_with("-NOAUTH Authentication required."), "{reply}");
        answers.push(reply);

        for (server, line) in [
            (sync, "lock run a -- true"),
            (sync, "queue consume a"),
            (sync, "cache get a"),
            (storage, "files ls"),
        ] {
            let mut command = node();
            command.args(line.split(' ')).env("QUARTET_SERVER", server.to_string());
            let error = refusal(command);
            assert!(error.contains("--token-file"), "{error}");
            answers.push(error);
        }

        for answer in answers {
            assert!(answer.contains(place) && !answer.contains(TOKEN), "{answer}");
        }
    }
}
