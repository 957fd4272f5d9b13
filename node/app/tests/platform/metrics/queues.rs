//! The metrics of queues against a known load, and the manual's settings against a real Prometheus.

use std::path::Path;
use std::process::Command;

use quartet_client::queue::{Consume, Message, NewMessage, Publish, Settle};
use quartet_client::{Credentials, SyncClient};
use quartet_security::Mode;
use quartet_test_support::certificates::Certificates;
use quartet_test_support::{
    Cluster, Founder, Process, WAIT_TIMEOUT, free_port, loopback, random, until, until_true, within,
};
use serde_json::{Value, json};

use super::{scrape, sum};

const MANUAL: &str = include_str!("../../../../../docs/metrics.md");
const MONITOR: &str = include_str!("../../../../../examples/monitoring/queue-metrics.yaml");
const HOUR_MS: u64 = 3_600_000;
const STATES: [&str; 3] = ["ready", "in_flight", "delayed"];

async fn publish(client: &SyncClient, queue: &str, count: u32, delay_ms: u64) {
    if count > 0 {
        let message = NewMessage { delay_ms: Some(delay_ms), ..NewMessage::text("a") };
        client.publish(&Publish::batch(queue, vec![message; count as usize])).await.unwrap();
    }
}

/// Publishes messages, and receives them.
async fn deliver(client: &SyncClient, queue: &str, count: u32) -> Vec<Message> {
    if count == 0 {
        return Vec::new();
    }
    publish(client, queue, count, 0).await;
    let consume = Consume {
        queue: queue.into(),
        max: Some(count),
        wait_ms: None,
        visibility_timeout_ms: Some(HOUR_MS),
    };
    client.consume(&consume).await.unwrap().messages
}

/// Fills queues at random. Returns the sorted lines that the members must export, but for the ages.
async fn load(client: &SyncClient) -> Vec<String> {
    let mut random = random();
    let mut lines = Vec::new();
    for number in 0..10 {
        let queue = format!("q{number}");
        // Only dead letters are left of the first queue. So the second has the oldest message of all.
        let [ready, in_flight, delayed, dead] = match number {
            0 => [0, 0, 0, 2],
            _ => [random.u32(1..5), random.u32(..4), random.u32(..4), random.u32(..3)],
        };

        let failed = deliver(client, &queue, dead).await;
        if !failed.is_empty() {
            client.nack(&Settle::all(&queue, &failed)).await.unwrap();
        }
        deliver(client, &queue, in_flight).await;
        publish(client, &queue, delayed, HOUR_MS).await;
        publish(client, &queue, ready, 0).await;

        for (state, count) in STATES.into_iter().zip([ready, in_flight, delayed]) {
            lines.push(format!(r#"queue_messages{{queue="{queue}",state="{state}"}} {count}"#));
        }
        lines.push(format!(r#"queue_dead_letters{{queue="{queue}"}} {dead}"#));
    }
    lines.sort();
    lines
}

fn counts_of_queues(metrics: &str) -> Vec<String> {
    let is_count =
        |line: &&str| line.starts_with("queue_messages{") || line.starts_with("queue_dead_letters{");
    let mut lines: Vec<_> = metrics.lines().filter(is_count).map(str::to_owned).collect();
    lines.sort();
    lines
}

async fn assert_exported(cluster: &Cluster, members: &[usize], expected: &[String]) {
    let oldest = cluster.sync(members[0]).peek("q1").await.unwrap().messages.remove(0);
    let published = jiff::Timestamp::from_millisecond(oldest.published_at_ms.cast_signed()).unwrap();
    let age = || jiff::Timestamp::now().duration_since(published).as_secs_f64();

    // A partition may change its leader between the scrapes of two members.
    let age_before = age();
    let mut metrics = String::new();
    within(WAIT_TIMEOUT, async || {
        metrics = scrape(cluster, members).await;
        (counts_of_queues(&metrics) == expected).then_some(())
    })
    .await;
    assert_eq!(counts_of_queues(&metrics), expected);

    for state in STATES {
        let of_queues =
            (0..10).map(|number| format!(r#"queue_messages{{queue="q{number}",state="{state}"}}"#));
        let total = sum(&metrics, &format!(r#"queues_messages{{state="{state}"}}"#));
        assert_eq!(total, of_queues.map(|series| sum(&metrics, &series)).sum::<u64>(), "{state}");
    }
    assert_eq!(sum(&metrics, "queues_dead_letters"), sum(&metrics, "queue_dead_letters"));
    assert_eq!(sum(&metrics, "queue_series_omitted"), 0);

    let ages = |series| super::values(&metrics, series).map(|value| value.parse::<f64>().unwrap());
    let true_age = age_before - 0.001..=age();
    let of_queue = ages(r#"queue_oldest_message_age_seconds{queue="q1"}"#).sum::<f64>();
    let of_all = ages("queues_oldest_message_age_seconds").fold(0.0, f64::max);
    assert!(true_age.contains(&of_queue) && true_age.contains(&of_all), "{of_queue}, {of_all}: {true_age:?}");
    assert!(ages(r#"queue_oldest_message_age_seconds{queue="q0"}"#).eq([0.0]));
}

#[tokio::test]
async fn each_queue_is_exported_once_before_and_after_a_change_of_its_leader() {
    let mut cluster = Cluster::start(&["sync", "--partitions=4", "--queue-max-deliveries=1"]).await;
    let expected = load(&cluster.sync(0)).await;
    assert_exported(&cluster, &[0, 1, 2], &expected).await;

    let leader = until("a member exports the queue", async || {
        for member in 0..3 {
            if scrape(&cluster, &[member]).await.contains(r#"queue="q1""#) {
                return Some(member);
            }
        }
        None
    })
    .await;
    cluster.kill(leader);

    let others = [(leader + 1) % 3, (leader + 2) % 3];
    until_true("it has a new leader", async || cluster.sync(others[0]).peek("q1").await.is_ok()).await;
    assert_exported(&cluster, &others, &expected).await;
}

/// The block of code in the manual that has this text.
fn block_of_manual(text: &str) -> &'static str {
    let block = MANUAL.split("```").skip(1).step_by(2).find(|block| block.contains(text)).unwrap();
    block.split_once('\n').unwrap().1
}

/// Starts Prometheus with the manual's settings and rules, for one member. Returns it with its address.
fn start_prometheus(folder: &Path, tls: &Certificates, member: &str) -> (Process, String) {
    let mut config: Value = serde_norway::from_str(block_of_manual("scrape_configs:")).unwrap();
    config["global"] = json!({"scrape_interval": "1s"});
    config["rule_files"] = json!(["rules.yaml"]);
    let job = &mut config["scrape_configs"][0];
    job["static_configs"][0]["targets"] = json!([member]);
    job["tls_config"]["ca_file"] = json!(tls.file("ca.crt"));
    job["authorization"]["credentials_file"] = json!("token");

    let monitor: Value = serde_norway::from_str(MONITOR).unwrap();
    let kept = &monitor["spec"]["podMetricsEndpoints"][0]["metricRelabelings"][0]["regex"];
    assert_eq!(&job["metric_relabel_configs"][0]["regex"], kept);

    std::fs::write(folder.join("token"), "reads").unwrap();
    std::fs::write(folder.join("rules.yaml"), block_of_manual("- alert:")).unwrap();
    std::fs::write(folder.join("prometheus.yml"), config.to_string()).unwrap();

    let address = loopback(free_port()).to_string();
    let mut command = Command::new("prometheus");
    command.current_dir(folder).args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
    command.arg(format!("--web.listen-address={address}"));
    let mut prometheus = Process::logged(command, folder.join("prometheus.log"));
    assert!(prometheus.start_until("Server is ready"));
    (prometheus, address)
}

/// The sorted values of a label in the result of a query, each with its sample.
async fn query(prometheus: &str, query: &str, label: &str) -> Vec<(String, String)> {
    let request = quartet_client::http().build().unwrap().get(format!("http://{prometheus}/api/v1/query"));
    let answer: Value = request.query(&[("query", query)]).send().await.unwrap().json().await.unwrap();

    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let all = answer["data"]["result"].as_array().unwrap_or_else(|| panic!("{query}: {answer}"));
    let mut found: Vec<_> =
        all.iter().map(|series| (text(&series["metric"][label]), text(&series["value"][1]))).collect();
    found.sort();
    found
}

async fn start_secured(folder: &Path, tls: &Certificates) -> Cluster {
    let tokens = json!({"tokens": [{"name": "a", "token": "full"}, {"name": "b", "token": "reads", "readOnly": true}]});
    std::fs::write(folder.join("tokens"), tokens.to_string()).unwrap();

    let mut cluster = Cluster::stopped(&["sync", "--partitions=2"], 1, Founder::Peers);
    cluster.set_variable("QUARTET_TLS", &tls.folder);
    cluster.set_variable("QUARTET_TOKENS", folder.join("tokens"));
    cluster.start_all();
    cluster.all_ready().await;
    cluster
}

#[tokio::test]
async fn only_a_scrape_with_a_token_gets_names_and_prometheus_reads_them_as_they_are() {
    let folder = tempfile::tempdir().unwrap();
    let tls = Certificates::new(folder.path(), Mode::Required);
    let cluster = start_secured(folder.path(), &tls).await;
    let plain = cluster.url(0);
    let https = plain.replace("http", "https");
    let credentials = |url: &str, token: Option<&str>| Credentials {
        ca: (url == https).then(|| tls.ca()),
        token: token.map(str::to_owned),
    };

    let client = SyncClient::with_credentials(&https, &credentials(&https, Some("full"))).unwrap();
    let mut names = ["jobs", "a\"} 1\nup 0", "b\\", "c\\n", "d\0\r\t#,= käse"];
    names.sort_unstable();
    for name in names {
        deliver(&client, name, 1).await;
        publish(&client, name, 2, 0).await;
    }

    for (url, token, shows_names, refused_so_far) in [
        (&plain, None, false, 0),
        (&https, None, false, 0),
        (&https, Some("wrong"), false, 1),
        (&plain, Some("full"), false, 2),
        (&https, Some("reads"), true, 2),
        (&https, Some("full"), true, 2),
    ] {
        let http = credentials(url, token).client(url).unwrap();
        let metrics = http.get(format!("{url}/metrics")).send().await.unwrap().text().await.unwrap();
        assert_eq!(metrics.contains("jobs"), shows_names, "{url} {token:?}");
        assert_eq!(
            sum(&metrics, r#"logins_refused_total{protocol="http"}"#),
            refused_so_far,
            "{url} {token:?}"
        );
        assert_eq!(super::values(&metrics, "queues_messages").count(), STATES.len());
    }

    let (_prometheus, address) = start_prometheus(folder.path(), &tls, &cluster.addresses()[0]);
    let ready = names.map(|name| (name.to_owned(), "2".to_owned()));
    let scraped = async || query(&address, r#"queue_messages{state="ready"}"#, "queue").await;
    within(WAIT_TIMEOUT, async || (scraped().await == ready).then_some(())).await;
    assert_eq!(scraped().await, ready);

    let all = query(
        &address,
        r#"count by (__name__) ({__name__=~".+", __name__!~"up|scrape_.*|ALERTS.*"})"#,
        "__name__",
    )
    .await;
    let all: Vec<_> = all.into_iter().map(|(name, _)| name).collect();
    assert_eq!(all, ["queue_dead_letters", "queue_messages", "queue_oldest_message_age_seconds"]);

    let backlog = block_of_manual("max_over_time");
    until_true("the query has a result", async || !query(&address, backlog, "").await.is_empty()).await;
    assert_eq!(query(&address, backlog, "").await[0].1, "3");
    assert_eq!(query(&address, &backlog.replace("jobs", "absent"), "").await, []);

    let rules: Value = serde_norway::from_str(block_of_manual("- alert:")).unwrap();
    let too_old = rules["groups"][0]["rules"][0]["expr"].as_str().unwrap();
    assert_eq!(query(&address, &too_old.replace("> 600", "> 0"), "queue").await.len(), names.len());
}
