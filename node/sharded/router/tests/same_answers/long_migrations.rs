//! Many commands in one transaction: each reads only what it has changed, and is checked as if it had read everything.

use quartet_test_support::{Link, sized};
use tokio_postgres::Client;

use crate::changes::random_ddl;
use crate::fetching::lines;
use crate::fixture::{Cluster, Server, shared};
use crate::nested::seeded;
use crate::sessions::{TABLE, run};

/// Keeps the routers from adding guards in the background.
const HOLD: &str = "BEGIN; LOCK quartet.definitions IN ROW EXCLUSIVE MODE";
const GUARDS: &str = "SELECT line FROM (
    SELECT concat(conrelid::regclass, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint')) FROM pg_constraint WHERE oid >= 16384
    UNION ALL SELECT concat(pg_get_triggerdef(oid), tgenabled) FROM pg_trigger WHERE NOT tgisinternal
    UNION ALL SELECT pg_policies::text FROM pg_policies
    UNION ALL SELECT concat(oid::regclass, relforcerowsecurity) FROM pg_class WHERE relrowsecurity
    UNION ALL SELECT stxrelid::regclass::text FROM pg_statistic_ext
    UNION ALL SELECT concat(adrelid::regclass, pg_get_expr(adbin, adrelid)) FROM pg_attrdef
    UNION ALL SELECT pg_get_ruledef(oid) FROM pg_rewrite WHERE oid >= 16384
    UNION ALL SELECT prosrc FROM pg_proc WHERE pronamespace = 'public'::regnamespace) AS parts (line) ORDER BY line";

/// Returns each statement's error.
async fn migrate(client: &Client, isolation: &str, statements: &[String]) -> Vec<Option<String>> {
    run(client, &format!("BEGIN ISOLATION LEVEL {isolation}")).await;
    let mut errors = Vec::new();
    for sql in statements {
        let error = client.batch_execute(&format!("SAVEPOINT s; {sql}")).await.err();
        run(client, if error.is_some() { "ROLLBACK TO s; RELEASE s" } else { "RELEASE s" }).await;
        errors.push(error.map(|error| error.as_db_error().unwrap().message().to_owned()));
    }
    run(client, "COMMIT").await;
    errors
}

/// Under REPEATABLE READ, each command reads everything.
#[test]
fn random_migrations_get_the_same_guards_and_refusals_as_with_whole_readings() {
    shared().block_on(async {
        let start = async || {
            let cluster = Cluster::with(|settings| {
                settings.tables =
                    serde_json::from_str(r#"[{"table": "t0", "column": "a", "hash": {}}]"#).unwrap();
                settings.reference_tables = vec!["t1".into()];
            })
            .await;
            let (client, holder) = (cluster.client().await, cluster.shards[0].superuser().await);
            run(&client, "CREATE DOMAIN d0 AS int").await;
            run(&holder, HOLD).await;
            (cluster, client, holder)
        };
        let ((partial, client, _holder), (whole, oracle, _other_holder)) = tokio::join!(start(), start());

        let mut random = seeded();
        let mut refusals = 0;
        for round in 1..=sized(16, 200) {
            let mut statements: Vec<_> = (0..40).map(|_| random_ddl(&mut random)).collect();
            if round % 4 == 0 {
                statements.insert(0, "DROP TABLE IF EXISTS t0, t1, t2 CASCADE".into());
            }
            let (errors, expected) = tokio::join!(
                migrate(&client, "READ COMMITTED", &statements),
                migrate(&oracle, "REPEATABLE READ", &statements)
            );
            assert_eq!(errors, expected, "{statements:#?}");
            refusals += errors.iter().flatten().filter(|error| error.contains("would not work")).count();

            for (ours, theirs) in partial.shards.iter().zip(&whole.shards) {
                let guards = async |server: &Server| lines(&server.superuser().await, GUARDS).await;
                assert_eq!(guards(ours).await, guards(theirs).await, "{statements:#?}");
            }
        }
        assert!(refusals > 0);
    });
}

/// The rows about relations that the transaction has read on the shard of its caller.
const ROWS_READ: &str = "CREATE FUNCTION rows_read() RETURNS int8 LANGUAGE sql AS $$
    SELECT sum(pg_stat_get_xact_tuples_returned(name) + pg_stat_get_xact_tuples_fetched(name))::int8
    FROM unnest('{pg_class,pg_attribute,pg_depend,pg_constraint,pg_attrdef,pg_policy}'::regclass[]) AS name $$";
const STEP: &str = "CREATE TABLE m# (id serial PRIMARY KEY, made date DEFAULT now()); ALTER TABLE m# ADD a int;
    ALTER TABLE m# ADD CHECK (a > 0), ADD FOREIGN KEY (a) REFERENCES m0; CREATE INDEX ON m# (a); INSERT INTO m# DEFAULT VALUES;
    ALTER TABLE m# ENABLE ROW LEVEL SECURITY; ALTER TABLE m# DROP made";

/// The rows that each shard reads for one step.
async fn work_of_step(client: &Client, number: usize) -> [usize; 2] {
    let count = async |key: u8| {
        let sql = format!("SELECT count(*) + rows_read() FROM data WHERE id = {key}");
        lines(client, &sql).await[0].parse::<usize>().unwrap()
    };
    let before = [count(1).await, count(9).await];
    run(client, &STEP.replace('#', &number.to_string())).await;
    [count(1).await - before[0], count(9).await - before[1]]
}

#[test]
fn the_work_of_a_command_does_not_grow_with_the_migration() {
    const STEPS: usize = 60;
    /// One reading of the whole catalog takes more.
    const ROWS_MAX: usize = 8000;

    shared().block_on(async {
        for cluster in [Cluster::with_one_shard(Server::start()).await, Cluster::start().await] {
            let mut link = Link::default();
            for (shard, server) in cluster.shards.iter().enumerate() {
                // Without a level, nothing checks row security.
                run(&server.superuser().await, "CREATE ROLE \"readOnly:postgres\"").await;
                let address = link.to(server.address().parse().unwrap()).await.to_string();
                cluster
                    .view
                    .send_modify(|view| view.shards[shard].primary.as_mut().unwrap().address = address);
            }
            let client = cluster.client().await;
            run(&client, &format!("{TABLE}; {ROWS_READ}")).await;

            run(&client, "BEGIN").await;
            work_of_step(&client, 0).await;
            let early = work_of_step(&client, 1).await;
            let steps: Vec<_> = (2..STEPS).map(|number| STEP.replace('#', &number.to_string())).collect();
            let ((), traffic) = link.record(run(&client, &steps.join(";"))).await;
            let late = work_of_step(&client, STEPS).await;

            let is_steady = |(early, late): (&usize, usize)| late < ROWS_MAX.min(early * 2);
            assert!(early.iter().zip(late).all(is_steady), "{early:?}, then {late:?}");
            let discards =
                traffic.only(|request| String::from_utf8_lossy(&request.bytes).contains("DISCARD PLANS"));
            assert!(discards.requests().count() <= cluster.shards.len());
        }
    });
}

#[test]
fn with_one_shard_a_query_knows_the_code_of_the_commands_before_it() {
    const TRIGGER: &str = "CREATE TABLE noted (); CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN PERFORM set_config('app.noted', 'yes', false); RETURN NULL; END $$;
        CREATE TRIGGER note AFTER INSERT ON noted EXECUTE FUNCTION note()";

    shared().block_on(async {
        let cluster = Cluster::with_one_shard(Server::start()).await;
        let (client, other) = (cluster.client().await, cluster.client().await);
        run(&client, &format!("BEGIN; {TRIGGER}; SAVEPOINT s; DROP FUNCTION note CASCADE; TABLE noted"))
            .await;
        run(&client, "ROLLBACK TO s; INSERT INTO noted DEFAULT VALUES; COMMIT").await;

        let setting = "SELECT current_setting('app.noted', true)";
        assert_eq!(lines(&other, setting).await.concat(), "");
        assert_eq!(lines(&client, setting).await, ["yes"]);
    });
}
