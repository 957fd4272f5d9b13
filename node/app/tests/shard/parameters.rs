//! Parameters, extensions and locales of the spec.

mod collations;

use quartet_client::database::{Database, InstanceState, Settings};
use quartet_test_support::{Signal, until};

use super::cluster::{Cluster, Layout};
use super::elections::switch_over;
use super::instance::Instance;

fn change(cluster: &Cluster, change: impl FnOnce(&mut Settings)) {
    let file = cluster.folder.path().join("database-0.json");
    let mut settings = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    change(&mut settings);
    std::fs::write(file, serde_json::to_vec(&settings).unwrap()).unwrap();
}

fn set(cluster: &Cluster, parameters: &[(&str, &str)]) {
    let parameters = parameters.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    change(cluster, |settings| settings.parameters.extend(parameters));
}

async fn holds(instance: &Instance, condition: &str) {
    let query = format!("SELECT WHERE {condition}");
    until(condition, async || instance.superuser().await?.query_one(&query, &[]).await.ok()).await;
}

async fn reports(instance: &Instance, error: &str) {
    until(error, async || instance.report().await?.schema_error.filter(|it| it.contains(error))).await;
}

/// Restarts an instance when it asks for that, as the operator does.
async fn restart_when_pending(cluster: &mut Cluster, ordinal: usize) {
    let instance = &mut cluster.shards[0][ordinal];
    until("a restart is pending", async || instance.report().await.filter(|report| report.pending_restart))
        .await;
    instance.process.signal(Signal::TERM);
    instance.has_ended().await;
    instance.start();
    holds(instance, "true").await;
    cluster.streaming().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_are_lowered_and_raised_without_a_new_copy_and_wrong_values_are_left_out() {
    let mut cluster = Cluster::start(Layout::default()).await;
    let primary = cluster.primary(0).await;
    cluster.session().await.batch_execute("INSERT INTO data VALUES (1)").await.unwrap();
    set(&cluster, &[("work_mem", "8 MB")]);
    holds(&cluster.shards[0][primary], "current_setting('work_mem') = '8MB'").await;

    set(&cluster, &[("max_connections", "60"), ("work_mem", "8 megs"), ("wrk_mem", "1")]);
    reports(
        &cluster.shards[0][primary],
        r#"spec.parameters.wrk_mem: unrecognized configuration parameter "wrk_mem""#,
    )
    .await;
    let lowered = "current_setting('max_connections') = '60' AND current_setting('work_mem') = '8MB'";
    holds(&cluster.shards[0][primary], lowered).await;
    restart_when_pending(&mut cluster, 1 - primary).await;
    holds(&cluster.shards[0][1 - primary], "current_setting('max_connections') = '60'").await;

    set(&cluster, &[("max_connections", "90")]);
    for ordinal in [1 - primary, primary] {
        restart_when_pending(&mut cluster, ordinal).await;
        holds(&cluster.shards[0][ordinal], "current_setting('max_connections') = '90'").await;
        assert_eq!(cluster.rows(0, ordinal).await, [1].into());
    }
    let logs = cluster.shards[0].iter().map(|instance| instance.process.output());
    assert_eq!(logs.collect::<String>().matches("copied the primary").count(), 1, "only when it was new");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_locales_c_and_posix_set_the_character_type_of_new_databases_only() {
    let cluster = Cluster::start(Layout { shards: vec![1], ..Layout::default() }).await;
    let primary = &cluster.shards[0][0];
    holds(primary, "EXISTS (SELECT FROM pg_database WHERE datname = 'app')").await;

    change(&cluster, |settings| {
        settings.databases[0].locale = Some("C".into());
        for (name, locale) in [("c", "C"), ("posix", "POSIX"), ("unicode", "C.UTF-8")] {
            settings.databases.push(Database {
                name: name.into(),
                locale: Some(locale.into()),
                ..Database::default()
            });
        }
    });
    let all = "(SELECT string_agg(concat_ws(' ', datname, datcollate, datctype), ', ' ORDER BY datname) \
        FROM pg_database WHERE oid >= 16384)";
    holds(primary, &format!("{all} = 'app C C.UTF-8, c C C, posix C C, unicode C C.UTF-8'")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_has_its_extensions_and_locale() {
    let cluster = Cluster::start(Layout::default()).await;
    let primary = &cluster.shards[0][cluster.primary(0).await];
    let german =
        |locale: &str| Database { name: "de".into(), locale: Some(locale.into()), ..Database::default() };
    // The router creates its schema. An earlier version has put an extension there.
    let application = cluster.session().await;
    primary.superuser().await.unwrap().batch_execute("CREATE EXTENSION hstore SCHEMA quartet").await.unwrap();
    change(&cluster, |settings| settings.databases.push(german("deutsch")));
    reports(primary, r#"database de: locale "deutsch" is unknown"#).await;
    change(&cluster, |settings| {
        settings.databases[0].extensions = vec!["pg_trgm".into(), "pg_stat_statements".into()];
        settings.databases[1] = german("de_DE.UTF-8");
    });
    let works = "SELECT WHERE similarity('word', 'words') > 0.5 AND 'a=>b'::hstore ? 'a'";
    until("the application can use the extensions", async || application.query_one(works, &[]).await.ok())
        .await;
    until("the library needs a restart", async || primary.report().await.filter(|it| it.pending_restart))
        .await;
    let mut config = tokio_postgres::Config::new();
    config.user("quartet").password("internal").dbname("de").host("127.0.0.1").port(primary.port);
    let (client, connection) =
        until("the database exists", async || config.connect(tokio_postgres::NoTls).await.ok()).await;
    tokio::spawn(connection);
    client.query_one("SELECT WHERE 'a' < 'ä' AND 'ä' < 'B'", &[]).await.unwrap();

    // A drain ends with its switchover, so the old primary is at once a replica that writes wait for.
    switch_over(&cluster).await;
    assert!(
        !until("it follows", async || primary.report().await.filter(|it| it.state == InstanceState::Standby))
            .await
            .draining
    );
}
