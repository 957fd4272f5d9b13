//! Starts the product, and the plain PostgreSQL that is the oracle.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quartet_router::{Options, Router};
use quartet_test_support::{Link, Server, loopback};
use quartet_topology::view::{Primary, Shard, View};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::client::Login;
use crate::pool;

/// `quartet-node dev` with a ShardedDatabase.
pub(crate) struct Product {
    pub(crate) router: Login,
    /// The superuser on each shard's own port. Policies hide no row from it.
    pub(crate) shards: Vec<Login>,
    server: Server,
    /// Serves at `router` after [`Self::delay`].
    distant: Option<SecondRouter>,
}

impl Product {
    pub(crate) fn start(shards: usize) -> Self {
        let server = Server::product(&pool::manifest(shards));
        let (port, data) = (server.port, server.folder.path().join("dev"));
        let read = |name| std::fs::read_to_string(data.join("database").join(name)).unwrap();
        let shard = |address: &str| Login {
            port: address.rsplit(':').next().unwrap().parse().unwrap(),
            user: "quartet",
            password: read("token"),
            database: "app".into(),
        };
        // The topology has two ports. Then each instance has one for PostgreSQL and one for its manager.
        let shards: Vec<Login> = read("peers").lines().skip(2).step_by(2).map(shard).collect();
        // Uses up OIDs, so that an object has another one on each shard.
        for (number, shard) in shards.iter().enumerate().skip(1) {
            shard
                .connect()
                .rows(&format!("SELECT lo_unlink(lo_create(0)) FROM generate_series(1, {number} * 101)"));
        }
        let router = Login { port, user: "app", password: "app".into(), database: "app".into() };
        Self { router, shards, server, distant: None }
    }

    /// Clients then use a router whose messages take this long to reach a shard, and as long back.
    pub(crate) fn delay(&mut self, delay: Duration) {
        let distant = SecondRouter::start(self);
        distant.link.set_delay(delay);
        self.router = distant.login.clone();
        self.distant = Some(distant);
    }
}

/// Another router for the shards of a [`Product`]. It runs in this process until it is dropped.
pub(crate) struct SecondRouter {
    pub(crate) login: Login,
    /// Between this router and the shards.
    pub(crate) link: Link,
    _runtime: Runtime,
}

impl SecondRouter {
    pub(crate) fn start(product: &Product) -> Self {
        let (runtime, mut link) = (Runtime::new().unwrap(), Link::default());
        let shard = |login: &Login| {
            let address = runtime.block_on(link.to(loopback(login.port))).to_string();
            let lease_until = Instant::now() + Duration::from_hours(24);
            let primary = Some(Primary { address, lease_until, full: false });
            Shard { term: 1, primary, ..Shard::default() }
        };
        let view = watch::Sender::new(View { shards: product.shards.iter().map(shard).collect() });
        let settings = watch::Sender::new(Arc::new(pool::settings(product.shards.len())));
        let options = Options {
            security: quartet_security::Security::default(),
            passwords: product.server.folder.path().join("dev/database/passwords"),
            max_connections: 100,
            primary_within: Duration::from_secs(10),
        };

        let listener = runtime.block_on(tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).unwrap();
        let login = Login { port: listener.local_addr().unwrap().port(), ..product.router.clone() };
        runtime.spawn(async move {
            let stop = watch::Sender::new(0);
            let router = Router::new(options, settings.subscribe(), view.subscribe());
            router.serve(listener, stop.subscribe(), Duration::ZERO).await
        });
        Self { login, link, _runtime: runtime }
    }
}

pub(crate) struct Oracle {
    port: u16,
    _server: Server,
}

impl Oracle {
    pub(crate) fn start() -> Self {
        let server = Server::postgres();
        let oracle = Self { port: server.port, _server: server };
        oracle.login("postgres", "postgres").connect().rows("CREATE ROLE app LOGIN");
        oracle
    }

    /// Creates a database that belongs to `app`. Returns the logins of `app` and of the superuser.
    pub(crate) fn database(&self, name: &str) -> (Login, Login) {
        self.login("postgres", "postgres").connect().rows(&format!("CREATE DATABASE {name} OWNER app"));
        (self.login("app", name), self.login("postgres", name))
    }

    fn login(&self, user: &'static str, database: &str) -> Login {
        Login { port: self.port, user, password: String::new(), database: database.into() }
    }
}
