//! What a user with few rights can do over several shards, and what stays out of reach.

use futures::TryStreamExt;
use quartet_test_support::{until, until_true};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::{GRANTED, OWNER, READER, add_console, texts, two_shards, with_granted};
use crate::shard::users::session;

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_can_commit_on_several_shards_but_not_decide_for_others() {
    let mut cluster = two_shards();
    with_granted(&cluster);
    add_console(&cluster);
    cluster.start_all().await;
    let owner = session(&cluster, OWNER).await;
    let function = "CREATE FUNCTION put(key bigint) RETURNS void SECURITY DEFINER LANGUAGE sql \
        AS 'INSERT INTO public.data VALUES (key)'; GRANT SELECT ON data TO web";
    owner.batch_execute(function).await.unwrap();

    for (user, key) in [(READER, 1), (GRANTED, 2)] {
        let reader = session(&cluster, user).await;
        let put = |key| format!("SET LOCAL quartet.key = '{key}'; SELECT put({key})");
        for sql in [
            format!("BEGIN; {}; {}; COMMIT", put(key), put(key + 100)),
            format!("ALTER ROLE {user} SET work_mem = '5MB'"),
            "BEGIN ISOLATION LEVEL SERIALIZABLE; CREATE TEMPORARY TABLE mine (id int CHECK (id > 0)); \
             INSERT INTO mine VALUES (1); SELECT count(*) FROM data; COMMIT"
                .into(),
            "COMMENT ON TABLE mine IS 'a'; COMMENT ON COLUMN pg_temp.mine.id IS 'b'; \
             COMMENT ON CONSTRAINT mine_id_check ON mine IS 'c'"
                .into(),
        ] {
            reader.batch_execute(&sql).await.expect(&sql);
        }

        let decide = "INSERT INTO quartet.decisions (id) VALUES (gen_random_uuid())";
        for (start, code) in [
            ("", SqlState::INSUFFICIENT_PRIVILEGE),
            ("SELECT set_config('quartet.commit', 'on', true);", SqlState::INSUFFICIENT_PRIVILEGE),
            ("SET LOCAL quartet.commit = on;", SqlState::FEATURE_NOT_SUPPORTED),
        ] {
            let refused = reader.batch_execute(&format!("{start} {decide}")).await.unwrap_err();
            assert_eq!(refused.code(), Some(&code), "{user}: {start}");
        }
    }
    assert_eq!(texts(&owner, "SELECT id::text FROM data ORDER BY data.id").await, ["1", "2", "101", "102"]);

    owner.batch_execute("BEGIN; SELECT 'running' FROM data WHERE id = 101").await.unwrap();
    let observer = session(&cluster, "quartet-console-activity").await;
    let queries =
        "SELECT usename::text FROM quartet.activity WHERE shard = 1 AND state = 'idle in transaction'";
    until_true("it sees others", async || texts(&observer, queries).await.contains(&OWNER.into())).await;
    let refused = observer.batch_execute("TABLE data").await.unwrap_err();
    assert_eq!(refused.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_cannot_choose_the_time_of_a_view_or_a_constraint() {
    let mut cluster = two_shards();
    cluster.start_all().await;
    let (owner, reader) = (session(&cluster, OWNER).await, session(&cluster, READER).await);
    let objects = "ALTER TABLE data ADD made timestamptz DEFAULT now(); \
        CREATE TABLE offers (until timestamptz CHECK (until > now() - interval '1 day'), name text); \
        INSERT INTO offers VALUES (now() - interval '1 hour', 'expired'), ('2999-01-01', 'open'); \
        CREATE VIEW open_offers AS SELECT name FROM offers WHERE until > now()";
    owner.batch_execute(objects).await.unwrap();

    for time in ["2000-01-01", "3000-01-01"] {
        let forge = format!("set_config('quartet.now', '{time}', true)");
        let seen = format!(
            "DO $$ BEGIN PERFORM {forge}; \
             IF ARRAY(TABLE open_offers) <> '{{open}}' THEN RAISE 'the view has another time'; END IF; END $$"
        );
        reader.batch_execute(&seen).await.unwrap();
        let confirmed = format!("DO $$ BEGIN PERFORM {forge}; PERFORM quartet.confirm_time(); END $$");
        let refused = reader.batch_execute(&confirmed).await.unwrap_err();
        assert_eq!(refused.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE));
        let late = format!("DO $$ BEGIN PERFORM {forge}; INSERT INTO offers VALUES ('2001-01-01'); END $$");
        assert_eq!(owner.batch_execute(&late).await.unwrap_err().code(), Some(&SqlState::CHECK_VIOLATION));
    }

    // The router's time counts at any age.
    owner.batch_execute("BEGIN; INSERT INTO data VALUES (1)").await.unwrap();
    let old = "SELECT WHERE clock_timestamp() > now() + interval '11 s'";
    until("the transaction is old", async || owner.query_opt(old, &[]).await.unwrap()).await;
    owner
        .batch_execute(
            "INSERT INTO data VALUES (101); DO $$ BEGIN EXECUTE 'SET work_mem = 999'; END $$; COMMIT",
        )
        .await
        .unwrap();
    assert_eq!(texts(&owner, "SELECT DISTINCT made::text FROM data").await.len(), 1);

    copies_without_a_search_path(&owner).await;
}

/// As `pg_dump` does.
async fn copies_without_a_search_path(owner: &Client) {
    let index = "CREATE FUNCTION inner_one(bigint) RETURNS bigint IMMUTABLE LANGUAGE sql AS 'SELECT $1'; \
        CREATE FUNCTION outer_one(bigint) RETURNS bigint IMMUTABLE LANGUAGE sql AS 'SELECT inner_one($1)'; \
        ALTER TABLE data DROP made; CREATE INDEX ON data (outer_one(id))";
    owner.batch_execute(index).await.unwrap();
    owner.batch_execute("SET search_path = ''").await.unwrap();

    for (begin, columns) in [("", ""), ("BEGIN ISOLATION LEVEL REPEATABLE READ", "(id)")] {
        owner.batch_execute(begin).await.unwrap();
        let copy = format!("COPY public.data {columns} TO STDOUT (FORMAT csv, HEADER)");
        let parts: Vec<_> = owner.copy_out(&copy).await.unwrap().try_collect().await.unwrap();
        assert_eq!(parts.concat(), b"id\n1\n101\n");
    }
}
