//! Generated tables, views, policies and grants, with a plain PostgreSQL as the oracle.
//!
//! There, the users with a level have privileges on everything. Here they get the same answers or 42501, and never a row that
//! the policies hide from them. The `granted` user gets exactly the same answers.

use std::collections::BTreeSet;

use quartet_client::rights::Access;
use quartet_test_support::{Server, random, sized, until_true};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};

use super::{GRANTED, OWNER, READER, WRITER, postponed_grants, two_shards, with_granted};
use crate::shard::cluster::connect_as;
use crate::shard::users::session;

const USERS: [(&str, Access); 3] =
    [(WRITER, Access::ReadWrite), (READER, Access::ReadOnly), (GRANTED, Access::Granted)];
const VERBS: [&str; 3] =
    ["SELECT id FROM {}", "DELETE FROM {} RETURNING id", "UPDATE {} SET kind = kind RETURNING id"];
const ROLES: &str =
    "CREATE ROLE app LOGIN; CREATE ROLE \"second-user\" LOGIN; CREATE ROLE cdc LOGIN; CREATE ROLE web LOGIN";
const ALL_PRIVILEGES: &str = "ALTER DEFAULT PRIVILEGES GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO \"second-user\"; \
    ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO cdc";
const TABLES: [(&str, &str); 10] = [
    ("data", "data"),
    ("data_0", "data"),
    ("data_1", "data"),
    ("parted", "parted"),
    ("parted_0", "parted"),
    ("parted_1", "parted"),
    ("parted_1_all", "parted"),
    ("mother", "mother"),
    ("father", "mother"),
    ("child", "mother"),
];

/// The ids of a statement's rows, or its error.
type Answer = Result<BTreeSet<i32>, SqlState>;

#[derive(Clone)]
struct Relation {
    name: String,
    /// The first of the tables that its rows are related to.
    family: &'static str,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Table { is_secured: bool },
    View { source: usize, is_invoker: bool },
    Materialized,
}

/// A session on each side.
struct Pair {
    ours: Client,
    oracle: Client,
}

struct Schema {
    owner: Pair,
    users: Vec<Pair>,
    superuser: Client,
    relations: Vec<Relation>,
    names: usize,
    is_in_transaction: bool,
}

async fn answer(client: &Client, verb: &str, relation: &str) -> Answer {
    client.batch_execute("BEGIN").await.unwrap();
    let rows = client.query_typed(&verb.replace("{}", relation), &[]).await;
    client.batch_execute("ROLLBACK").await.unwrap();
    rows.map(|rows| rows.iter().map(|row| row.get(0)).collect())
        .map_err(|error| error.code().unwrap().clone())
}

impl Schema {
    /// False if the router does not support it for a sharded table.
    async fn define(&self, family: &str, sql: &str) -> bool {
        println!("{sql}");
        self.if_in_transaction("SAVEPOINT before").await;
        match self.owner.ours.batch_execute(sql).await {
            Err(error) if family == "data" && error.code() == Some(&SqlState::FEATURE_NOT_SUPPORTED) => {
                self.if_in_transaction("ROLLBACK TO before").await;
                return false;
            }
            result => result.unwrap(),
        }
        self.owner.oracle.batch_execute(sql).await.unwrap();
        true
    }

    async fn if_in_transaction(&self, sql: &str) {
        if self.is_in_transaction {
            self.owner.ours.batch_execute(sql).await.unwrap();
        }
    }

    async fn secure(&mut self, table: usize, is_secured: bool, more: &str) {
        let Relation { name, family, .. } = &self.relations[table];
        let enable = if is_secured { "ENABLE" } else { "DISABLE" };
        if self.define(family, &format!("ALTER TABLE {name} {enable} ROW LEVEL SECURITY; {more}")).await {
            self.relations[table].kind = Kind::Table { is_secured };
        }
    }

    async fn add(&mut self, relation: Relation, sql: &str) {
        if self.define(relation.family, sql).await {
            self.relations.push(relation);
        }
    }

    async fn change(&mut self, random: &mut fastrand::Rng) {
        self.names += 1;
        let (number, new) = (self.names, format!("made_{}", self.names));
        let chosen = random.usize(..self.relations.len());
        let Relation { name, family, kind } = self.relations[chosen].clone();
        let made = |kind| Relation { name: new.clone(), family, kind };
        let is_invoker = random.bool();

        match (random.usize(..10), kind) {
            (0 | 1, Kind::Table { is_secured }) => {
                let force = ["FORCE", "NO FORCE"][random.usize(..2)];
                let whom = ["PUBLIC", "PUBLIC", "cdc, web", "app"][random.usize(..4)];
                let command = ["ALL", "ALL", "SELECT"][random.usize(..3)];
                let rule = ["tenant = current_user", "id % 2 = 0"][random.usize(..2)];
                let more = format!(
                    "ALTER TABLE {name} {force} ROW LEVEL SECURITY; \
                     CREATE POLICY {new} ON {name} FOR {command} TO {whom} USING ({rule})"
                );
                self.secure(chosen, !is_secured || random.bool(), &more).await;
            }
            (2, Kind::Table { .. }) if family != "data" => {
                let shape = match family {
                    "parted" => format!("PARTITION OF parted FOR VALUES IN ({number})"),
                    _ => format!("() INHERITS ({name})"),
                };
                let rows = USERS
                    .iter()
                    .zip(number * 1000..)
                    .map(|((user, _), id)| format!("({id}, '{user}', {number})"));
                let rows = rows.collect::<Vec<_>>().join(", ");
                let sql = format!("CREATE TABLE {new} {shape}; INSERT INTO {new} VALUES {rows}");
                self.add(made(Kind::Table { is_secured: false }), &sql).await;
            }
            (0..=2, Kind::View { source, .. }) => {
                if self
                    .define(family, &format!("ALTER VIEW {name} SET (security_invoker = {is_invoker})"))
                    .await
                {
                    self.relations[chosen].kind = Kind::View { source, is_invoker };
                }
            }
            (3..=5, _) => {
                let sql = format!("CREATE VIEW {new} WITH (security_invoker = {is_invoker}) AS TABLE {name}");
                self.add(made(Kind::View { source: chosen, is_invoker }), &sql).await;
            }
            (6, _) if family != "data" => {
                self.add(
                    made(Kind::Materialized),
                    &format!("CREATE MATERIALIZED VIEW {new} AS TABLE {name}"),
                )
                .await;
            }
            _ => {
                let privileges = ["SELECT", "ALL", "SELECT (id)", "SELECT, DELETE"][random.usize(..4)];
                let (verb, preposition) =
                    if random.usize(..4) == 0 { ("REVOKE", "FROM") } else { ("GRANT", "TO") };
                self.define(family, &format!("{verb} {privileges} ON {name} {preposition} web")).await;
            }
        }
    }

    fn secured(&self) -> impl Iterator<Item = &Relation> {
        self.relations.iter().filter(|relation| relation.kind == Kind::Table { is_secured: true })
    }

    /// Whether a level must include it.
    fn is_promised(&self, relation: &Relation) -> bool {
        match relation.kind {
            Kind::Table { is_secured: true } => true,
            Kind::View { source, is_invoker: true } => self.is_promised(&self.relations[source]),
            _ => self.secured().all(|table| table.family != relation.family),
        }
    }

    /// The rows of tables with row security that the user reaches through none of these tables.
    async fn hidden(&self, user: &Client, verb: &str) -> BTreeSet<i32> {
        let (mut protected, mut reached) = (BTreeSet::new(), BTreeSet::new());
        for table in self.secured() {
            protected.extend(answer(&self.superuser, VERBS[0], &table.name).await.unwrap());
            reached.extend(answer(user, verb, &table.name).await.unwrap_or_default());
        }
        &protected - &reached
    }

    /// Panics at once if a user gets too much. False while a level lacks a privilege, which may take some seconds.
    async fn compare(&self, verbs: &[&str]) -> bool {
        let mut is_complete = true;
        for ((user, level), sessions) in USERS.iter().zip(&self.users) {
            for verb in verbs {
                let hidden = self.hidden(&sessions.oracle, verb).await;
                for relation in &self.relations {
                    let case = format!("{user}: {}", verb.replace("{}", &relation.name));
                    let expected = answer(&sessions.oracle, verb, &relation.name).await;
                    match answer(&sessions.ours, verb, &relation.name).await {
                        Err(SqlState::FEATURE_NOT_SUPPORTED)
                            if relation.family == "data" && relation.name != "data" => {}
                        found if *level == Access::Granted => assert_eq!(found, expected, "{case}"),
                        Err(SqlState::INSUFFICIENT_PRIVILEGE) => {
                            if expected.is_ok() && self.is_promised(relation) {
                                println!("refused: {case}");
                                is_complete = false;
                            }
                        }
                        found => {
                            assert_eq!(found, expected, "{case}");
                            assert!(
                                found.unwrap_or_default().is_disjoint(&hidden),
                                "{case} reaches one of {hidden:?}"
                            );
                        }
                    }
                }
            }
        }
        is_complete
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_level_goes_around_row_security_and_grants_give_what_they_give_in_postgres() {
    let (mut cluster, oracle) = (two_shards(), Server::postgres());
    with_granted(&cluster);
    cluster.start_all().await;
    let address = format!("host=127.0.0.1 port={} user=postgres", oracle.port);
    let (server, connection) = tokio_postgres::connect(&address, NoTls).await.unwrap();
    tokio::spawn(connection);
    server.batch_execute(ROLES).await.unwrap();
    server.batch_execute("CREATE DATABASE app OWNER app").await.unwrap();

    let there = async |user| connect_as(user, "", &[oracle.port]).await.unwrap();
    let pair = async |user| Pair { ours: session(&cluster, user).await, oracle: there(user).await };
    let table = |(name, family): (&str, _)| Relation {
        name: name.into(),
        family,
        kind: Kind::Table { is_secured: false },
    };
    let mut schema = Schema {
        owner: pair(OWNER).await,
        users: vec![pair(WRITER).await, pair(READER).await, pair(GRANTED).await],
        superuser: there("postgres").await,
        relations: TABLES.map(table).into(),
        names: 1,
        is_in_transaction: false,
    };
    schema.owner.oracle.batch_execute(ALL_PRIVILEGES).await.unwrap();
    schema.define("", include_str!("row_security.sql")).await;

    for table in [0, 3] {
        let policy = format!("CREATE POLICY own ON {} USING (tenant = current_user)", TABLES[table].0);
        schema.secure(table, true, &policy).await;
    }
    assert!(schema.compare(&VERBS[..2]).await);

    let mut random = random();
    for _ in 0..sized(3, 12) {
        for _ in 0..8 {
            schema.change(&mut random).await;
        }
        let verb = VERBS[random.usize(..VERBS.len())];
        until_true("the levels have their privileges", async || schema.compare(&[verb]).await).await;
    }

    // The managers must not give back what would be unsafe, nor what an open transaction makes unsafe.
    let revoke = "REVOKE ALL ON ALL TABLES IN SCHEMA public FROM \"readOnly:app\", \"readWrite:app\"";
    schema.owner.ours.batch_execute(revoke).await.unwrap();
    schema.owner.ours.batch_execute("BEGIN; CREATE TABLE migrated ()").await.unwrap();
    schema.is_in_transaction = true;
    let before = postponed_grants(&cluster);
    for _ in 0..16 {
        schema.change(&mut random).await;
    }
    until_true("the manager has tried to grant", async || postponed_grants(&cluster) > before + 1).await;
    schema.owner.ours.batch_execute("COMMIT").await.unwrap();
    schema.is_in_transaction = false;

    until_true("the levels have their privileges", async || schema.compare(&VERBS[..2]).await).await;

    // Two transactions that do not see each other. A view of a view takes no lock on the table.
    let other = pair(OWNER).await;
    for round in 0..sized(2, 8) {
        let table = random.usize(..TABLES.len());
        let (name, family) = TABLES[table];
        let (inner, outer) = (format!("inner_{round}"), format!("outer_{round}"));
        let view = |name: &String| Relation {
            name: name.clone(),
            family,
            kind: Kind::View { source: table, is_invoker: false },
        };
        schema.secure(table, false, "").await;
        schema.add(view(&inner), &format!("CREATE VIEW {inner} AS TABLE {name}")).await;

        let isolation = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"][random.usize(..3)];
        let create = format!("CREATE VIEW {outer} AS TABLE {inner}");
        other.ours.batch_execute(&format!("BEGIN ISOLATION LEVEL {isolation}; {create}")).await.unwrap();
        schema.secure(table, true, "").await;
        other.ours.batch_execute("COMMIT").await.unwrap();
        other.oracle.batch_execute(&create).await.unwrap();

        schema.relations.push(view(&outer));
        schema.compare(&VERBS[..1]).await;
    }
}
