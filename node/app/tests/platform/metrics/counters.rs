//! Counters against the answers that clients have got.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use quartet_test_support::{Cluster, WAIT_TIMEOUT, loopback, random, until_true};

use super::{scrape, sum};

const ROUNDS: u64 = 60;

/// Sends commands as one pipeline, with a `PING` at its end. Returns the lines of the other replies.
fn send(redis: &mut BufReader<TcpStream>, commands: &[String]) -> Vec<String> {
    let pipeline = format!("{}\r\nPING\r\n", commands.join("\r\n"));
    redis.get_mut().write_all(pipeline.as_bytes()).unwrap();
    redis.lines().map(Result::unwrap).take_while(|line| line != "+PONG").collect()
}

fn command(random: &mut fastrand::Rng, only_reads: bool) -> String {
    let [key, other] = [(); 2].map(|()| random.u8(..30));
    match random.u8(..if only_reads { 6 } else { 9 }) {
        0..4 => format!("GET {key}"),
        4 => format!("MGET {key} {other}"),
        5 => format!("EXISTS {key}"),
        6 => format!("GETDEL {key}"),
        _ => format!("SET {key} v"),
    }
}

/// With one partition, pipelines also travel as runs.
#[tokio::test]
async fn reads_and_commands_of_redis_are_counted_on_every_way() {
    let cluster = Cluster::start(&["sync", "--partitions=1"]).await;
    let mut random = random();
    let mut clients: Vec<_> = cluster
        .redis
        .iter()
        .map(|port| TcpStream::connect(loopback(*port)).unwrap())
        .map(BufReader::new)
        .collect();

    let mut replies = Vec::new();
    let mut sent = 0;
    for _ in 0..ROUNDS {
        let only_reads = random.bool();
        let length = random.choice([1, 3, 40]).unwrap();
        let commands: Vec<_> = (0..length).map(|_| command(&mut random, only_reads)).collect();

        let client = &mut clients[random.usize(..3)];
        client.get_ref().set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        replies.extend(send(client, &commands));
        sent += length + 1;
    }

    let metrics = scrape(&cluster, &[0, 1, 2]).await;
    let count =
        |lines: [&str; 2]| replies.iter().filter(|reply| lines.contains(&reply.as_str())).count() as u64;
    assert_eq!(sum(&metrics, r#"cache_reads_total{found="true"}"#), count(["$1", ":1"]));
    assert_eq!(sum(&metrics, r#"cache_reads_total{found="false"}"#), count(["$-1", ":0"]));
    assert_eq!(sum(&metrics, "redis_commands_total"), sent);
    assert!((ROUNDS..sent).contains(&sum(&metrics, "redis_command_seconds_count")));
}

#[tokio::test]
async fn errors_of_http_and_s3_are_counted_from_zero() {
    let mut cluster = Cluster::start(&["storage"]).await;
    let counts = async |cluster: &Cluster| {
        let metrics = scrape(cluster, &[0]).await;
        [r#"http_responses_total{class="4xx"}"#, r#"http_responses_total{class="5xx"}"#]
            .map(|series| sum(&metrics, series))
    };
    assert_eq!(counts(&cluster).await, [0, 0]);
    assert_eq!(sum(&scrape(&cluster, &[0]).await, r#"storage_upload_total{result="refused"}"#), 0);

    let http = quartet_client::http().build().unwrap();
    let file = format!("{}/files/absent", cluster.url(0));
    let mut answers = [0, 0];
    let mut get = async |url: &str| {
        let status = http.get(url).send().await.unwrap().status();
        answers[0] += u64::from(status.is_client_error());
        answers[1] += u64::from(status.is_server_error());
        status
    };

    let bucket = format!("http://{}/absent", loopback(cluster.s3[0]));
    for url in [&file, &bucket] {
        until_true("it is refused", async || get(url).await.is_client_error()).await;
    }
    cluster.kill(1);
    cluster.kill(2);
    let list = format!("{}/files", cluster.url(0));
    until_true("it is unavailable", async || get(&list).await.is_server_error()).await;

    assert_eq!(counts(&cluster).await, answers);
}
