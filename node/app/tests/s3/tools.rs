//! The clients copy a folder there and back through a stand-in for the Service, while members are killed in turn.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quartet_test_support::installed::{python, run, tests_folder};
use quartet_test_support::{MEMBERS, until};
use tokio::net::{TcpListener, TcpStream};

use super::{client, start};

/// Each tool stores the folder `in` under a new name, and fetches it as the folder `out`.
fn round_trip(tool: &str, port: u16, home: &Path, round: usize) {
    let (python, name) = (python(&tests_folder("s3")), format!("{tool}-{round}"));
    let (bucket, out) = (format!("s3://{name}"), format!("out-{name}"));
    let call = |program: &Path, words: &str| {
        let mut command = client(program, port);
        command.current_dir(home).env("HOME", home).args(words.split(' ')).envs([
            ("RESTIC_PASSWORD", "test".to_owned()),
            ("RESTIC_REPOSITORY", format!("s3:http://127.0.0.1:{port}/restic")),
            ("RCLONE_CONFIG_Q_TYPE", "s3".into()),
            ("RCLONE_CONFIG_Q_PROVIDER", "Other".into()),
            ("RCLONE_CONFIG_Q_ENV_AUTH", "true".into()),
            ("RCLONE_CONFIG_Q_ENDPOINT", format!("http://127.0.0.1:{port}")),
        ]);
        run(&mut command);
    };
    let steps = match tool {
        "aws" => vec![
            format!("-m awscli s3 sync in s3://declared/{name}"),
            format!("-m awscli s3 mv --recursive s3://declared/{name} s3://declared/moved-{name}"),
            format!("-m awscli s3 sync s3://declared/moved-{name} {out}"),
        ],
        "boto3" => vec![format!("{} {bucket} {out}", tests_folder("s3").join("transfer.py").display())],
        "rclone" => vec![
            format!("sync in q:{name}"),
            format!("check in q:{name}"),
            format!("copy q:{name} {out}"),
            format!("delete q:{name}"),
        ],
        _ => {
            let steps = [
                "init".into(),
                "backup in".into(),
                "check --read-data --no-lock".into(),
                format!("restore latest --no-lock --target {out}"),
            ];
            steps[usize::from(round > 0)..].to_vec()
        }
    };
    let program = if ["aws", "boto3"].contains(&tool) { &python } else { Path::new(tool) };
    for words in steps {
        call(program, &words);
    }
    call(Path::new("diff"), &format!("-r in {out}{}", if tool == "restic" { "/in" } else { "" }));
}

/// Sends each connection to the next member that is not `away`.
pub(crate) async fn service(ports: Vec<u16>, away: Arc<AtomicUsize>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        for member in (0..MEMBERS).cycle() {
            let (mut from, _) = listener.accept().await.unwrap();
            let port = ports[(member + usize::from(member == away.load(Ordering::SeqCst))) % MEMBERS];
            tokio::spawn(async move {
                let mut to = TcpStream::connect(("127.0.0.1", port)).await?;
                from.set_nodelay(true).and(to.set_nodelay(true))?;
                tokio::io::copy_bidirectional(&mut from, &mut to).await
            });
        }
    });
    port
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tools_get_their_files_back_while_members_are_killed() {
    python(&tests_folder("s3"));
    let (mut cluster, home) = (start(&["storage"]).await, tempfile::tempdir().unwrap());
    let names = ["empty", "a b+c%20&ü?.txt", "deep/er/large"].map(String::from).into_iter();
    let sizes = [0, 70_000, 9 << 20].into_iter().chain((1..).map(|number| number * 997));
    for (name, size) in names.chain((0..12).map(|number| format!("small/{number}"))).zip(sizes) {
        let path = home.path().join("in").join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        let random = std::io::Read::take(std::fs::File::open("/dev/urandom").unwrap(), size);
        std::io::copy(&mut { random }, &mut std::fs::File::create(path).unwrap()).unwrap();
    }
    let (away, kills) = (Arc::new(AtomicUsize::new(MEMBERS)), Arc::new(AtomicUsize::new(0)));
    let port = service(cluster.s3.clone(), Arc::clone(&away)).await;
    let tools = ["aws", "boto3", "rclone", "restic"].map(|tool| {
        let (home, kills) = (home.path().to_owned(), Arc::clone(&kills));
        tokio::task::spawn_blocking(move || {
            let rounds = (0..).take_while(|round| *round == 0 || kills.load(Ordering::SeqCst) < MEMBERS);
            rounds.for_each(|round| round_trip(tool, port, &home, round));
        })
    });
    let http = quartet_client::http().build().unwrap();
    for member in 0..MEMBERS {
        // A member is killed, or started again, when this one has received more content.
        let receives = async |member: usize, url: String| {
            let received = async || {
                let metrics = http.get(format!("{url}/metrics")).send().await.unwrap().text().await.unwrap();
                metrics.lines().find(|line| line.starts_with("storage_received_bytes")).map(str::to_owned)
            };
            let before = received().await;
            let has_ended = || tools.iter().all(tokio::task::JoinHandle::is_finished);
            until(&format!("member {member} stores objects"), async || {
                (has_ended() || received().await != before).then_some(())
            })
            .await;
        };
        receives(member, cluster.url(member)).await;
        cluster.kill(member);
        away.store(member, Ordering::SeqCst);
        receives((member + 1) % MEMBERS, cluster.url((member + 1) % MEMBERS)).await;
        cluster.start_member(member);
        cluster.all_ready().await;
        away.store(MEMBERS, Ordering::SeqCst);
        kills.fetch_add(1, Ordering::SeqCst);
    }
    for tool in tools {
        tool.await.unwrap();
    }
}
