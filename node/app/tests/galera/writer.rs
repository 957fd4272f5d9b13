//! The default port behaves like one server, also when the writer changes.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use quartet_client::galera::MemberState;
use quartet_security::Mode;
use quartet_test_support::{Signal, random, signal, sized, until, until_true};

use super::member::{Cluster, Shape, Spec};
use super::proxy::{DEFAULT_PORT, Proxy};

const SPEC: Spec = Spec {
    init_sql: "CREATE TABLE seats (id INT PRIMARY KEY); INSERT INTO seats SELECT seq FROM seq_1_to_100; \
               CREATE TABLE sales (id INT AUTO_INCREMENT PRIMARY KEY, seat INT); \
               CREATE TABLE counters (id INT PRIMARY KEY, count INT); INSERT INTO counters SELECT seq, 0 FROM seq_0_to_99; \
               CREATE SEQUENCE numbers INCREMENT BY 50 NOCACHE",
    users: &["app"],
    password: "secret",
    revision: 1,
};
const MEMBERS: usize = 3;
const CLIENTS: usize = 4;
const SEATS: usize = 100;
const WRITER_PORT: u16 = 3307;
const BALANCED_PORT: u16 = 3300;

#[tokio::test(flavor = "multi_thread")]
async fn racing_clients_of_the_default_port_get_the_results_of_one_server() {
    let (_cluster, proxies) = start().await;
    let writers = reached(&proxies, DEFAULT_PORT).await;
    assert_eq!(writers.len(), 1);
    assert_eq!(reached(&proxies, WRITER_PORT).await, writers);

    let mut clients =
        join_all(proxies.iter().cycle().take(CLIENTS).map(|proxy| connect(proxy, DEFAULT_PORT))).await;
    for (lock, unlock) in [
        ("BEGIN; SELECT id FROM seats WHERE id = SEAT FOR UPDATE", "COMMIT"),
        ("DO GET_LOCK('seat SEAT', 60)", "DO RELEASE_ALL_LOCKS()"),
    ] {
        for seat in 1..=SEATS {
            let lock = lock.replace("SEAT", &seat.to_string());
            join_all(clients.iter_mut().map(|client| buy(client, seat, &lock, unlock))).await;
        }
        let sold: Vec<usize> = clients[0].query("SELECT seat FROM sales ORDER BY seat").await.unwrap();
        assert_eq!(sold, (1..=SEATS).collect::<Vec<_>>(), "{lock}");
        clients[0].query_drop("DELETE FROM sales").await.unwrap();
    }

    let mut numbers = BTreeSet::new();
    for _ in 0..100 {
        let taking = clients.iter_mut().map(|client| client.query_first::<u64, _>("SELECT NEXTVAL(numbers)"));
        for number in join_all(taking).await {
            assert!(numbers.insert(number.unwrap().unwrap()), "a value is repeated");
        }
    }

    for count in 1..=500 {
        clients[count % CLIENTS].query_drop(set_counter(0, count)).await.unwrap();
        assert_eq!(counter(&mut clients[(count + 1) % CLIENTS], 0).await.unwrap(), count);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_member_becomes_the_writer_only_when_it_has_applied_an_alter_and_later_commits() {
    let (mut cluster, [proxy, _]) = start().await;
    let mut client = connect(&proxy, DEFAULT_PORT).await;
    let writer = member_of(&mut client).await;
    let next = (writer + 1) % MEMBERS;

    // The lock makes the ALTER last on the next writer, for longer than one causal read waits.
    let mut holder = cluster.connect_as_manager(next).await;
    let hold =
        "SET GLOBAL wsrep_provider_options = 'repl.causal_read_timeout=PT1S'; LOCK TABLES shop.seats READ";
    holder.query_drop(hold).await.unwrap();
    client.query_drop("ALTER TABLE seats ADD price INT").await.unwrap();
    client.query_drop(set_counter(0, 7)).await.unwrap();
    cluster.kill(writer);

    let is_released = Cell::new(false);
    let reading = async {
        let mut client = connect(&proxy, DEFAULT_PORT).await;
        assert_eq!(counter(&mut client, 0).await.unwrap(), 7);
        assert!(is_released.get());
        assert_eq!(member_of(&mut client).await, next);
    };
    let releasing = async {
        let report =
            until("it is reported", async || cluster.report(next).await.filter(|own| own.catches_up)).await;
        assert!(report.message.unwrap().contains("becomes the writer"));
        connect(&proxy, BALANCED_PORT).await.query_drop("SELECT * FROM sales").await.unwrap();

        is_released.set(true);
        holder.query_drop("UNLOCK TABLES").await.unwrap();
    };
    tokio::join!(reading, releasing);
    assert!(!cluster.report(next).await.unwrap().catches_up);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_read_sees_all_confirmed_commits_while_writers_fail_at_random() {
    let (mut cluster, proxies) = start().await;
    let (mut random, load) = (random(), Load::default());

    let failing = async {
        for _ in 0..sized(2, 12) {
            load.progresses().await;
            let writer = member_of(&mut connect(&proxies[0], DEFAULT_PORT).await).await;
            let fault = [Fault::ServerKilled, Fault::PodKilled, Fault::Stopped, Fault::ServerFrozen];
            fault[random.usize(..sized(3, 4))].hit(&mut cluster, writer, &load).await;
        }
        load.progresses().await;
        load.is_over.set(true);
    };
    let clients = proxies.iter().cycle().take(CLIENTS).enumerate().map(|(id, proxy)| load.run(id, proxy));
    tokio::join!(failing, join_all(clients));
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    ServerKilled,
    PodKilled,
    Stopped,
    ServerFrozen,
}

impl Fault {
    /// Returns when clients have used another writer, and the member is Synced again.
    async fn hit(self, cluster: &mut Cluster, writer: usize, load: &Load) {
        println!("{self:?}: member {writer}");
        let run = cluster.report(writer).await.unwrap().run;
        let server = cluster.find(writer, "--wsrep-cluster-address").unwrap();
        match self {
            Self::ServerKilled => signal(server, Signal::KILL),
            Self::PodKilled => cluster.kill(writer),
            Self::Stopped => signal(cluster.manager(writer).unwrap(), Signal::TERM),
            Self::ServerFrozen => signal(server, Signal::STOP),
        }
        until_true("another member is the writer", async || load.writer.get() != writer).await;

        match self {
            Self::ServerKilled => {}
            Self::ServerFrozen => signal(server, Signal::KILL),
            Self::PodKilled | Self::Stopped => {
                until_true("the member has ended", async || cluster.manager(writer).is_none()).await;
                cluster.start(writer);
            }
        }
        until("it restarts", async || cluster.report(writer).await.filter(|report| report.run != run)).await;
        for member in 0..MEMBERS {
            cluster.reaches(member, MemberState::Synced).await;
        }
    }
}

/// Each client increases its own counter, and reads that of the next client.
#[derive(Default)]
struct Load {
    confirmed: [Cell<usize>; CLIENTS],
    /// The member of the last new connection.
    writer: Cell<usize>,
    is_over: Cell<bool>,
}

impl Load {
    async fn run(&self, id: usize, proxy: &Proxy) {
        while !self.is_over.get() {
            // Errors are expected, and end the connection.
            let _ = self.use_connection(id, &mut connect(proxy, DEFAULT_PORT).await).await;
        }
    }

    async fn use_connection(&self, id: usize, client: &mut Conn) -> mysql_async::Result<()> {
        self.check(id, client).await?;
        self.writer.set(try_member_of(client).await?);

        // Many rows make the other members lag.
        let ids: Vec<_> = (id..100).step_by(CLIENTS).map(|row| row.to_string()).collect();
        while !self.is_over.get() {
            let count = self.confirmed[id].get() + 1;
            let rows = format!("UPDATE counters SET count = {count} WHERE id IN ({})", ids.join(", "));
            client.query_drop(rows).await?;
            self.confirmed[id].set(count);

            self.check((id + 1) % CLIENTS, client).await?;
            // A planned stop closes connections when they are idle.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    async fn check(&self, id: usize, client: &mut Conn) -> mysql_async::Result<()> {
        let confirmed = self.confirmed[id].get();
        let read = counter(client, id).await?;
        assert!(read >= confirmed, "counter {id} is {read}, but {confirmed} was confirmed");
        Ok(())
    }

    async fn progresses(&self) {
        for confirmed in &self.confirmed {
            let before = confirmed.get();
            until_true("the client commits", async || confirmed.get() > before + 3).await;
        }
    }
}

async fn start() -> (Cluster, [Proxy; 2]) {
    let mut cluster = Cluster::new(Shape { members: MEMBERS, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.start_all().await;
    for member in 0..MEMBERS {
        cluster.rows(member, "SELECT 1 FROM shop.seats").await;
    }
    let proxies = [Proxy::start(&cluster), Proxy::start(&cluster)];

    // A donor accepts clients only some seconds after its transfer.
    until_true("all members serve", async || reached(&proxies, BALANCED_PORT).await.len() == MEMBERS).await;
    (cluster, proxies)
}

async fn reached(proxies: &[Proxy], port: u16) -> BTreeSet<usize> {
    let mut members = BTreeSet::new();
    for proxy in proxies.iter().cycle().take(proxies.len() * MEMBERS) {
        members.insert(member_of(&mut connect(proxy, port).await).await);
    }
    members
}

async fn connect(proxy: &Proxy, port: u16) -> Conn {
    until("a member accepts the client", async || proxy.connect(port, SPEC.password).await.ok()).await
}

async fn member_of(client: &mut Conn) -> usize {
    try_member_of(client).await.unwrap()
}

async fn try_member_of(client: &mut Conn) -> mysql_async::Result<usize> {
    Ok(client.query_first("SELECT SUBSTRING_INDEX(@@wsrep_node_name, '-', -1)").await?.unwrap())
}

fn set_counter(id: usize, count: usize) -> String {
    format!("UPDATE counters SET count = {count} WHERE id = {id}")
}

async fn counter(client: &mut Conn, id: usize) -> mysql_async::Result<usize> {
    Ok(client.query_first(format!("SELECT count FROM counters WHERE id = {id}")).await?.unwrap())
}

/// Only the lock keeps a seat from being sold twice.
async fn buy(client: &mut Conn, seat: usize, lock: &str, unlock: &str) {
    client.query_drop(lock).await.unwrap();
    let sale: Option<u64> =
        client.query_first(format!("SELECT id FROM sales WHERE seat = {seat}")).await.unwrap();
    if sale.is_none() {
        client.query_drop(format!("INSERT INTO sales (seat) VALUES ({seat})")).await.unwrap();
    }
    client.query_drop(unlock).await.unwrap();
}
