//! Kills the router or a primary at each step of a commit over two shards.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quartet_client::database::Mode;
use quartet_test_support::{Link, loopback, sized, until};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use super::cluster::{Cluster, Layout, connect};

/// A part of each request of a commit, in order. The third is the decision.
const REQUESTS: [&str; 4] =
    ["quartet.decisions (id) VALUES", "PREPARE TRANSACTION", "warning; COMMIT", "COMMIT PREPARED"];
/// Steps are counted in halves: a request is on its way, then its response is.
const DECIDED: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Router,
    Primary(usize),
}

/// Stops one step on its way, and loses it together with its connection when it is released.
struct Trap {
    step: usize,
    reached: oneshot::Sender<()>,
    released: oneshot::Receiver<()>,
}

type Armed = Arc<Mutex<Option<Trap>>>;

/// Passes connections on to a port.
async fn relay(listener: TcpListener, port: u16, armed: Armed) {
    while let Ok((client, _)) = listener.accept().await {
        tokio::spawn(pass_on(client, port, armed.clone()));
    }
}

async fn pass_on(mut client: TcpStream, port: u16, armed: Armed) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    let (mut request, mut response) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    [&client, &server].into_iter().try_for_each(|stream| stream.set_nodelay(true))?;
    loop {
        let (count, is_request) = tokio::select! {
            count = client.read(&mut request) => (count?, true),
            count = server.read(&mut response) => (count?, false),
        };
        if count == 0 {
            return Ok(());
        }
        if !is_request {
            client.write_all(&response[..count]).await?;
            continue;
        }
        let text = String::from_utf8_lossy(&request[..count]);
        let trap = armed.lock().unwrap().take_if(|trap| text.contains(REQUESTS[trap.step / 2]));
        if trap.as_ref().is_none_or(|trap| trap.step % 2 == 1) {
            server.write_all(&request[..count]).await?;
        }
        if let Some(trap) = trap {
            if trap.step % 2 == 1 {
                server.readable().await?;
            }
            trap.reached.send(()).unwrap();
            trap.released.await.ok();
            return Ok(());
        }
    }
}

async fn start(armed: &Armed, link: &mut Link) -> Cluster {
    let table =
        json!({"table": "data", "column": "id", "range": [{"shard": 0, "to": 0}, {"shard": 1, "from": 0}]});
    let tables = vec![serde_json::from_value(table).unwrap()];
    let mut cluster = Cluster::new(&Layout { routers: 3, shards: vec![2, 2], tables, ..Layout::default() });
    for instance in cluster.shards.iter_mut().flatten() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        instance.advertised = listener.local_addr().unwrap().port();
        let delayed = link.to(loopback(instance.port)).await;
        tokio::spawn(relay(listener, delayed.port(), armed.clone()));
    }
    cluster.start_all().await;
    cluster
}

/// All 24 cases in the long tier. Otherwise those that leave a prepared transaction behind.
fn cases(decider: usize) -> Vec<(usize, Victim)> {
    let sample = vec![
        (3, Victim::Router),
        (5, Victim::Router),
        (5, Victim::Primary(decider)),
        (6, Victim::Primary(1 - decider)),
    ];
    let victims = [Victim::Router, Victim::Primary(0), Victim::Primary(1)];
    sized(sample, (0..2 * REQUESTS.len()).flat_map(|step| victims.map(|victim| (step, victim))).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_is_whole_whoever_dies_at_whichever_step() {
    kill_during_commits(0, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_is_also_whole_if_a_held_cursor_makes_the_last_shard_decide() {
    kill_during_commits(1, "DECLARE c CURSOR WITH HOLD FOR SELECT FROM data WHERE id = 1").await;
}

/// `last_step` of each transaction makes the router choose this `decider`.
async fn kill_during_commits(decider: usize, last_step: &str) {
    let armed = Armed::default();
    let mut link = Link::default();
    link.set_delay(Duration::from_millis(1));
    let mut cluster = start(&armed, &mut link).await;
    for (id, (step, victim)) in (1_i64..).zip(cases(decider)) {
        let insert = format!("BEGIN; INSERT INTO data VALUES ({id}), (-{id}); {last_step}");
        let client = until("a transaction is open", async || {
            let client = connect(&cluster.ports()[2..]).await?;
            client.batch_execute(&insert).await.ok().map(|()| client)
        })
        .await;
        let ((reached, is_reached), (release, released)) = (oneshot::channel(), oneshot::channel::<()>());
        *armed.lock().unwrap() = Some(Trap { step, reached, released });
        let primaries = [cluster.primary(0).await, cluster.primary(1).await];
        let commit = tokio::spawn(async move { client.batch_execute("COMMIT").await });
        is_reached.await.unwrap();
        match victim {
            Victim::Router => cluster.routers[2].process.kill(),
            Victim::Primary(shard) => cluster.shards[shard][primaries[shard]].kill(),
        }
        drop(release);
        if let Victim::Primary(shard) = victim {
            cluster.successor(shard, primaries[shard]).await;
        }
        let back = Instant::now();
        until("nothing is prepared", async || {
            let primary = cluster.shards[1 - decider][cluster.primary(1 - decider).await].superuser().await?;
            primary.query("SELECT FROM pg_prepared_xacts", &[]).await.ok().filter(Vec::is_empty)
        })
        .await;
        let (doubt, outcome) = (back.elapsed(), commit.await.unwrap());
        let rows = until("the rows can be read", async || {
            connect(&cluster.ports())
                .await?
                .query("SELECT id FROM data WHERE abs(id) = $1", &[&id])
                .await
                .ok()
        })
        .await;
        let code = outcome
            .as_ref()
            .map_or_else(|error| error.code().map_or("no response", |it| it.code()), |()| "ok");
        println!("step {step}, {victim:?}: {code}, {} rows, in doubt for {doubt:.1?}", rows.len());
        assert_eq!(rows.len(), if step >= DECIDED { 2 } else { 0 }, "step {step}, {victim:?}");
        let allowed = if step >= DECIDED { "ok" } else { "40001" };
        assert!([allowed, "08007", "no response"].contains(&code), "step {step}, {victim:?}: {outcome:?}");
        match victim {
            Victim::Router => cluster.routers[2].process.start(),
            Victim::Primary(shard) => cluster.shards[shard][primaries[shard]].start(),
        }
        cluster.streaming().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_of_init_sql_exist_once() {
    let table = json!({"table": "data", "column": "id", "hash": {}});
    let init_sql = "CREATE TABLE data (id uuid PRIMARY KEY); CREATE TABLE plain (id serial); \
                    INSERT INTO data SELECT gen_random_uuid() FROM generate_series(1, 100); \
                    INSERT INTO plain DEFAULT VALUES";
    let tables = vec![serde_json::from_value(table).unwrap()];
    let cluster = Cluster::start(Layout {
        shards: vec![1, 1],
        mode: Mode::Async,
        init_sql,
        tables,
        ..Layout::default()
    })
    .await;
    let client = cluster.session().await;
    let ids = client.query("SELECT id::text FROM data", &[]).await.unwrap();
    assert_eq!(ids.len(), 100);
    for id in ids.iter().map(|row| row.get::<_, &str>(0)) {
        client.query_one(&format!("SELECT id FROM data WHERE id = '{id}'"), &[]).await.unwrap();
    }
    let second = cluster.shards[1][0].superuser().await.unwrap();
    assert!(second.query("SELECT FROM plain", &[]).await.unwrap().is_empty());
    assert!(!second.query("SELECT FROM data", &[]).await.unwrap().is_empty());
}
