//! Many clients share few connections, and none can tell.

use std::collections::BTreeSet;

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use quartet_test_support::until_true;
use tokio_postgres::{Client, NoTls};

use crate::fixture::{Cluster, Server, shared};
use crate::sessions::{TABLE, code, refused, run};
use crate::{Answer, extended, simple};

pub(crate) const SLOTS: usize = 4;
const CLIENTS: usize = 10;

const SCHEMA: &str = "INSERT INTO data VALUES (1, '0'), (9, '0');
    CREATE TABLE plain (id serial, x int); CREATE SCHEMA other; CREATE TABLE other.plain (name text);
    CREATE TABLE numbered (id int GENERATED ALWAYS AS IDENTITY, x int); INSERT INTO numbered (x) VALUES (0);
    CREATE VIEW shown AS SELECT x FROM numbered; CREATE TABLE ruled (x int);
    CREATE RULE copy AS ON INSERT TO ruled DO ALSO INSERT INTO numbered (x) VALUES (NEW.x);
    CREATE RULE keep AS ON DELETE TO numbered DO INSTEAD INSERT INTO numbered (x) VALUES (1);
    CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent SELECT generate_series(-400, 400);
    CREATE TABLE child (id serial REFERENCES parent ON DELETE SET DEFAULT); INSERT INTO child SELECT generate_series(-400, 0);
    GRANT ALL ON ALL TABLES IN SCHEMA public TO PUBLIC";
const FUNCTIONS: &str =
    "CREATE FUNCTION run(sql text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE sql; END';
    CREATE TABLE watched (x int);
    CREATE FUNCTION watch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN LISTEN by_trigger; RETURN NULL; END';
    CREATE TRIGGER watch AFTER INSERT ON watched FOR EACH ROW EXECUTE FUNCTION watch()";

/// `#` is a small number, `@` that of the step.
const FREE: &[&str] = &[
    "SET TimeZone = 'Etc/GMT+#'",
    "SET work_mem = '#5MB'",
    "SET app.tenant = '@'",
    "SET application_name = 'renamed @'",
    "SET search_path = other, public",
    "SET ROLE reader",
    "RESET ROLE",
    "RESET ALL",
    "RESET application_name",
    "SELECT set_config('app.shard', '@', false) FROM data WHERE id = 9",
    "SELECT set_config('app.tenant', '@', true)",
    "SELECT public.run('SET app.built = @')",
    "SELECT public.run('SET geqo_' || 'effort = 1#')",
    "INSERT INTO data VALUES (100@, 'x')",
    "INSERT INTO public.plain (x) VALUES (@) RETURNING id",
    "INSERT INTO public.shown VALUES (@)",
    "INSERT INTO public.ruled VALUES (@)",
    "UPDATE public.numbered SET id = DEFAULT WHERE x = 0",
    "UPDATE data SET value = '@' WHERE id = 2",
    "DELETE FROM public.parent WHERE id = -@",
    "SELECT lastval()",
    "SELECT 1 / 0",
    "SELECT * FROM plain LIMIT 0",
    "SELECT '2030-01-01 10:00'::timestamptz::text, id FROM data WHERE id = 9",
    "SELECT id, value FROM data WHERE id IN (1, 9) ORDER BY id",
];

/// The session may need its connections afterwards.
const BINDING: &[&str] = &[
    "BEGIN",
    "BEGIN; SET LOCAL app.tenant = 'local'",
    "BEGIN; SELECT set_config('app.tenant', '@', false), set_config('application_name', '@', true)",
    "COMMIT",
    "ROLLBACK",
    "SELECT pg_try_advisory_lock(#)",
    "SELECT public.run('SELECT pg_try_advisory_lock(#)')",
    "SELECT public.run('CREATE TEMP TABLE IF NOT EXISTS scratch (x int)')",
    "SELECT public.run('LISTEN channel#')",
    "SELECT public.run('DECLARE held@ CURSOR WITH HOLD FOR SELECT 1')",
    "SELECT public.run('PREPARE own@ AS SELECT 1')",
    "INSERT INTO public.watched VALUES (1)",
];

const SETTINGS: &str = "current_user, current_setting('TimeZone'), current_setting('work_mem'), \
    current_setting('application_name'), current_setting('search_path'), current_setting('app.tenant', true), \
    current_setting('app.shard', true)";
const STATE: &str = "SELECT current_setting('app.built', true), current_setting('geqo_effort'), \
    to_regclass('pg_temp.scratch') IS NULL, ARRAY(SELECT pg_listening_channels() ORDER BY 1), \
    ARRAY(SELECT name FROM pg_cursors WHERE is_holdable ORDER BY 1), \
    ARRAY(SELECT name FROM pg_prepared_statements WHERE from_sql ORDER BY 1), \
    ARRAY(SELECT objid::int FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid() ORDER BY 1)";

async fn tiny_pool() -> Cluster {
    tiny_pool_of(2).await
}

/// The router's share of the servers' 80 connections leaves it [`SLOTS`].
pub(crate) async fn tiny_pool_of(shards: u16) -> Cluster {
    let servers = (0..shards).map(|_| Server::start()).collect();
    let cluster = Cluster::over(servers, |settings| {
        settings.routers = 5;
        settings.shards = shards;
        if shards == 1 {
            settings.tables.clear();
            settings.reference_tables.clear();
        }
    })
    .await;
    let client = cluster.client().await;
    run(&client, TABLE).await;
    run(&client, SCHEMA).await;
    assert_eq!(cluster.metric("router_pool_size"), SLOTS as u64);
    cluster
}

async fn connect(port: u16, options: &str) -> Result<Client, tokio_postgres::Error> {
    let config = format!("host=127.0.0.1 port={port} user=app password='a b\\'c' dbname=postgres {options}");
    let (client, connection) = tokio_postgres::connect(&config, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// A client of one PostgreSQL, and one of the router.
async fn pair(one: &Server, cluster: &Cluster, number: usize) -> [Client; 2] {
    let options = match number % 4 {
        0 => String::new(),
        1 => "options='-c work_mem=7MB'".to_owned(),
        _ => format!("application_name=client{number}"),
    };
    [connect(one.port(), &options).await.unwrap(), connect(cluster.ports[0], &options).await.unwrap()]
}

async fn interleave(shards: u16, with_functions: bool) {
    let one = Server::start();
    let cluster = tiny_pool_of(shards).await;
    for server in cluster.shards.iter().chain([&one]) {
        run(&server.superuser().await, "CREATE ROLE reader ROLE app").await;
    }
    run(&one.client("postgres").await, &format!("{TABLE}; {SCHEMA}")).await;
    let mut pairs = Vec::new();
    for number in 0..CLIENTS {
        pairs.push(pair(&one, &cluster, number).await);
    }
    for client in pairs[0].iter().filter(|_| with_functions) {
        run(client, FUNCTIONS).await;
    }
    let steps = proptest::collection::vec((0..CLIENTS, 0..100_usize, 0..1000_usize), 400);
    let steps = steps.new_tree(&mut TestRunner::deterministic()).unwrap().current();
    let mut bound = BTreeSet::new();
    for (step, (who, kind, choice)) in steps.into_iter().enumerate() {
        let statements = match kind {
            0..30 => vec![FREE[choice % FREE.len()].to_owned()],
            30..50 if bound.contains(&who) || bound.len() < SLOTS - 1 => {
                bound.insert(who);
                vec![BINDING[choice % BINDING.len()].to_owned()]
            }
            30..55 => {
                bound.remove(&who);
                vec!["ROLLBACK".to_owned(), "DISCARD ALL".to_owned()]
            }
            55..57 if !bound.contains(&who) => {
                pairs[who] = pair(&one, &cluster, who).await;
                continue;
            }
            57..70 => vec![STATE.to_owned()],
            70..80 => vec!["SELECT current_user::text, '2030-01-01 10:00+00'::timestamptz::text".to_owned()],
            80..86 => vec!["SELECT lastval()".to_owned()],
            _ => vec![format!("SELECT {SETTINGS} FROM data WHERE id = {}", [1, 9][choice % 2])],
        };
        for sql in statements.iter().filter(|sql| with_functions || !sql.contains("public.run")) {
            let sql = sql.replace('#', &(choice / 100).to_string()).replace('@', &step.to_string());
            let ask = async |client| {
                let is_extended = step % 2 == 0 && sql.starts_with("SELECT") && !sql.contains("ARRAY");
                if is_extended { extended(client, &sql).await } else { simple(client, &sql).await }
            };
            // A session may lose this value, but must never get that of another one.
            if sql.contains("lastval") && bound.contains(&who) {
                continue;
            }
            let (expected, found) = tokio::join!(ask(&pairs[who][0]), ask(&pairs[who][1]));
            if !(sql.contains("lastval") && found == Answer::Error("55000".into())) {
                assert_eq!(found, expected, "step {step}, client {who}: {sql}");
            }
        }
    }
    assert!(cluster.metric("router_pool_wait_seconds_count") > 50, "the clients have hardly shared");
}

#[test]
fn clients_of_a_tiny_pool_see_the_same_as_on_their_own_connections() {
    shared().block_on(async { tokio::join!(interleave(1, false), interleave(2, false)) });
}

#[test]
fn state_that_functions_leave_stays_with_its_client() {
    shared().block_on(async { tokio::join!(interleave(1, true), interleave(2, true)) });
}

#[test]
fn transactions_that_use_shards_in_any_order_share_a_tiny_pool() {
    shared().block_on(async {
        let cluster = tiny_pool().await;
        let work = async |number: usize| {
            let (client, tenant) = (cluster.client().await, format!("tenant {number}"));
            run(&client, &format!("SET app.tenant = '{tenant}'")).await;
            let read =
                client.prepare("SELECT current_setting('app.tenant') FROM data WHERE id = $1").await.unwrap();
            for round in 0..5 {
                run(&client, "BEGIN").await;
                for id in if number.is_multiple_of(2) { [1_i64, 9] } else { [9, 1] } {
                    assert_eq!(client.query_one(&read, &[&id]).await.unwrap().get::<_, &str>(0), tenant);
                }
                run(
                    &client,
                    &format!(
                        "INSERT INTO plain (x) VALUES (1); INSERT INTO data VALUES (1{number:02}{round}, '')"
                    ),
                )
                .await;
                run(&client, "COMMIT").await;
                assert!(cluster.metric("router_pool_connections{shard=\"1\"}") <= SLOTS as u64);
            }
        };
        let (commits, several) =
            ("router_commits_total", "router_statement_seconds_count{route=\"several_shards\"}");
        let before = [commits, several].map(|name| cluster.metric(name));
        futures::future::join_all((0..16).map(work)).await;
        assert_eq!([commits, several].map(|name| cluster.metric(name)), before.map(|count| count + 80));
        assert_eq!(cluster.metric("router_open_commits"), 0);
    });
}

#[test]
fn a_client_of_a_full_pool_waits_and_then_gets_an_error() {
    shared().block_on(async {
        let cluster = tiny_pool().await;
        let (client, mut holders) = (cluster.client().await, Vec::new());
        for number in 0..SLOTS {
            holders.push(cluster.client().await);
            run(&holders[number], &format!("SELECT pg_advisory_lock({number})")).await;
        }
        assert_eq!(refused(&client, "SELECT 1").await, "53300");
        assert_eq!(cluster.metric("router_errors_total{class=\"53\"}"), 1);
        assert_eq!(cluster.metric("router_pool_sessions{state=\"pinned\"}"), SLOTS as u64);
        let waiting = async || {
            let began = std::time::Instant::now();
            while cluster.metric("router_pool_sessions{state=\"waiting\"}") == 0 {
                assert!(began.elapsed().as_secs() < 60, "no client waits for the pool");
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        };
        let cancel = async {
            waiting().await;
            client.cancel_token().cancel_query(NoTls).await.unwrap();
        };
        assert_eq!(tokio::join!(refused(&client, "SELECT 1"), cancel).0, "57014");
        tokio::join!(run(&client, "SELECT 1"), async {
            waiting().await;
            run(&holders[0], "SELECT pg_advisory_unlock(0)").await;
        });
    });
}

#[test]
fn clients_that_ask_for_lastval_get_their_own_from_a_full_pool() {
    shared().block_on(async {
        let cluster = tiny_pool().await;
        let insert_and_ask = async |rounds| {
            let client = cluster.client().await;
            for round in 0..rounds {
                // One write takes longer than the time to ask after it.
                let rows = if round == 5 { "SELECT 1 FROM pg_sleep(1.1)" } else { "VALUES (1)" };
                let inserted =
                    simple(&client, &format!("INSERT INTO plain (x) {rows} RETURNING id AS lastval")).await;
                assert_eq!(simple(&client, "SELECT lastval()").await, inserted);
            }
        };
        insert_and_ask(1).await;
        futures::future::join_all([6; 12].map(insert_and_ask)).await;
    });
}

#[test]
fn a_write_that_uses_a_sequence_indirectly_leaves_its_value_to_no_other_client() {
    shared().block_on(async {
        let cluster = tiny_pool_of(1).await;
        for sql in [
            "INSERT INTO shown VALUES (1)",
            "INSERT INTO ruled VALUES (1)",
            "UPDATE numbered SET id = DEFAULT",
            "DELETE FROM numbered",
            "DELETE FROM parent WHERE id = -1",
        ] {
            let writer = cluster.client().await;
            run(&writer, sql).await;
            assert_eq!(refused(&cluster.client().await, "SELECT lastval()").await, "55000", "{sql}");
        }
    });
}

#[test]
fn a_new_client_gets_no_connection_from_before_its_role_has_changed() {
    shared().block_on(async {
        let cluster = tiny_pool().await;
        let superuser = cluster.shards[0].superuser().await;
        let before = cluster.client().await;
        run(&superuser, "ALTER ROLE app SET work_mem = '9MB'").await;
        let memory = cluster.client().await.query_one("SHOW work_mem", &[]).await.unwrap();
        assert_eq!(memory.get::<_, &str>(0), "9MB");
        run(&superuser, "ALTER ROLE app RESET work_mem; ALTER ROLE app NOLOGIN").await;
        assert_eq!(code(&connect(cluster.ports[0], "").await.unwrap_err()), "28000");
        drop(before);
    });
}

#[test]
fn a_trigger_works_after_a_column_got_another_type() {
    shared().block_on(async {
        let cluster = tiny_pool().await;
        let client = cluster.client().await;
        run(&client, "CREATE FUNCTION no_13() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN ASSERT NEW.x <> 13; RETURN NEW; END'").await;
        run(&client, "CREATE TRIGGER no_13 BEFORE INSERT ON plain FOR EACH ROW EXECUTE FUNCTION no_13()").await;
        run(&client, "INSERT INTO plain (x) VALUES (1)").await;
        run(&client, "ALTER TABLE plain ALTER x TYPE bigint").await;
        run(&client, "INSERT INTO plain (x) VALUES (2)").await;
    });
}

#[test]
fn no_client_gets_a_plan_with_the_tenant_of_another() {
    shared().block_on(async {
        let cluster = tiny_pool().await;
        let policy = "INSERT INTO data SELECT generate_series(10, 30);
            CREATE FUNCTION tenant() RETURNS int IMMUTABLE LANGUAGE sql AS $$SELECT current_setting('app.tenant')::int$$;
            CREATE FUNCTION inner_tenant() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN tenant(); END';
            CREATE POLICY own ON data USING (id = tenant());
            ALTER TABLE data ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY";
        run(&cluster.client().await, policy).await;
        let (mut clients, sql) = (Vec::new(), "SELECT id, inner_tenant() FROM data WHERE id IN (10, 11, 12, 13, 14, 15, 16)");
        for tenant in 10_i64..17 {
            let client = cluster.client().await;
            run(&client, &format!("SET app.tenant = {tenant}")).await;
            clients.push((tenant, client.prepare(sql).await.unwrap(), client));
        }
        for (tenant, statement, client) in clients.iter().cycle().take(21) {
            let row = client.query_one(statement, &[]).await.unwrap();
            assert_eq!((row.get(0), row.get(1)), (*tenant, *tenant));
        }
    });
}

#[test]
fn a_session_keeps_the_defaults_of_its_start_on_all_shards() {
    shared().block_on(async {
        let cluster = tiny_pool().await;
        let owner = cluster.client().await;
        let ask = |id| format!("SELECT {SETTINGS} FROM data WHERE id = {id}");
        for change in [
            "SET timezone = 'Asia/Tokyo'",
            "SET search_path = \"é b\", public",
            "SET timezone = 'CET'",
            "RESET ALL",
        ] {
            // With options of its own, it has no connection to shard 1 yet.
            let client = connect(cluster.ports[0], "options='-c work_mem=7MB'").await.unwrap();
            let before = simple(&client, &ask(1)).await;
            run(&owner, &format!("ALTER ROLE app {change}")).await;
            assert_eq!(simple(&client, &ask(9)).await, before, "{change}");
        }
    });
}

#[test]
fn a_setting_whose_name_a_function_computes_stays_with_its_client_or_is_refused() {
    shared().block_on(async {
        let setters = "CREATE FUNCTION enter(name text, value int) RETURNS void LANGUAGE plpgsql
              AS $$BEGIN EXECUTE format('SET app.%I = %L', name, value); END$$;
            CREATE FUNCTION visit(name text, value int) RETURNS void LANGUAGE plpgsql
              AS $$BEGIN EXECUTE format('SET LOCAL app.%I = %L', name, value); END$$";
        let policy = "CREATE TABLE notes AS SELECT generate_series(1, 9) AS tenant;
            CREATE POLICY own ON notes USING (coalesce(nullif(current_setting('app.' || 'tenant', true), '')::int = tenant, true));
            ALTER TABLE notes ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY";
        let whole = tiny_pool_of(1).await;
        let tenant = whole.client().await;
        run(&tenant, &format!("{setters}; {policy}")).await;
        run(&tenant, "SELECT enter('tenant', 7)").await;

        let mut others = Vec::new();
        for _ in 0..CLIENTS {
            let other = whole.client().await;
            run(&other, "SELECT visit('tenant', 1)").await;
            others.push(other);
        }
        let rows = tenant.query("TABLE notes", &[]).await.unwrap();
        assert_eq!(rows.iter().map(|row| row.get(0)).collect::<Vec<i32>>(), [7]);
        // The session counts as active until after its answer is sent.
        let pinned = || whole.metric("router_pool_sessions{state=\"pinned\"}");
        until_true("only the tenant keeps its connection", async || pinned() == 1).await;

        let sharded = Cluster::start().await;
        let client = sharded.client().await;
        run(&client, setters).await;
        for sql in ["SELECT enter('tenant', 7)", "SELECT visit('tenant', 7)"] {
            assert_eq!(refused(&client, sql).await, "0A000");
        }
    });
}
