//! Who a startup message logs in, and where passwords appear.

use quartet_test_support::{random, sized, until};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_postgres::{Config, NoTls};

use super::{OWNER, READER, superuser, two_shards};
use crate::shard::cluster::connect_as;
use crate::shard::logs::{assert_has_all_statements, log_all_statements};
use crate::shard::users::{edit, session};

/// The user and the database of a session whose startup message goes on with these parameters.
async fn log_in(port: u16, more: &[(&str, &str)]) -> Option<[String; 2]> {
    let words = more.iter().flat_map(|(name, value)| [*name, "\0", *value, "\0"]);
    let more: String = words.chain(["\0"]).collect();
    let (near, mut far) = tokio::io::duplex(4096);
    let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    tokio::spawn(async move {
        let mut body = vec![0; far.read_u32().await? as usize - 4];
        far.read_exact(&mut body).await?;
        body.pop();
        body.extend(more.bytes());
        server.write_u32(u32::try_from(body.len() + 4).unwrap()).await?;
        server.write_all(&body).await?;
        tokio::io::copy_bidirectional(&mut far, &mut server).await
    });

    let mut config = Config::new();
    config.user(OWNER).password("secret").dbname("app");
    let (client, connection) = config.connect_raw(near, NoTls).await.ok()?;
    tokio::spawn(connection);
    let row = client.query_one("SELECT session_user::text, current_database()::text", &[]).await.ok()?;
    Some([row.get(0), row.get(1)])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_router_checks_the_user_and_the_database_that_postgres_would_take() {
    let mut cluster = two_shards();
    let longest = "d".repeat(63);
    for shard in 0..2 {
        edit(&cluster, &format!("database-{shard}.json"), |settings| {
            settings["databases"].as_array_mut().unwrap().push(json!({"name": longest}));
            settings["users"].as_array_mut().unwrap().push(json!({"name": OWNER, "database": longest}));
            log_all_statements(settings);
        });
    }
    cluster.start_all().await;
    session(&cluster, READER).await;
    let (router, instance) = (cluster.ports()[0], cluster.shards[0][0].port);
    until("the other database opens", async || log_in(router, &[("database", &longest)]).await).await;
    // The code of an owner can give such a role any password.
    let server = superuser(&cluster.shards[0][0]).await;
    server.batch_execute("CREATE ROLE \"quartet guard\" LOGIN").await.unwrap();
    let same_password = "UPDATE pg_authid SET rolpassword = (SELECT rolpassword FROM pg_authid WHERE rolname = 'app') \
        WHERE rolname = 'quartet guard'";
    server.batch_execute(same_password).await.unwrap();

    let too_long = longest.clone() + "x";
    let parameters = [
        ("user", "quartet guard"),
        ("user", READER),
        ("user", OWNER),
        ("user", ""),
        ("USER", "quartet guard"),
        ("database", "postgres"),
        ("database", "app"),
        ("database", &too_long),
        ("database", ""),
        ("Database", "postgres"),
        ("replication", "off"),
        ("options", "-c role=quartet"),
        ("options", "-c work_mem=8MB"),
        ("session_authorization", "quartet"),
    ];
    let mut random = random();
    let drawn =
        (0..sized(30, 500)).map(|_| [(); 3].map(|()| parameters[random.usize(..parameters.len())]).to_vec());
    let fixed = [vec![parameters[0]], vec![parameters[1], parameters[5]], vec![parameters[7]]];
    for more in fixed.into_iter().chain(drawn) {
        let is_allowed =
            |[user, database]: &[String; 2]| user == OWNER || (user == READER && database == "app");
        let expected = log_in(instance, &more).await.filter(is_allowed);
        assert_eq!(log_in(router, &more).await, expected, "{more:?}");
    }

    std::fs::write(cluster.folder.path().join("passwords/app"), "another").unwrap();
    until("the new password works", async || connect_as(OWNER, "another", &[instance]).await).await;
    let log = cluster.shards[0][0].process.output();
    assert_has_all_statements(&log);
    assert!(log.contains("CREATE ROLE \"app\"") && log.contains("COPY pg_temp.secret"), "users are set up");
    assert!(!log.contains("SCRAM-SHA-256$"), "the log has the hash of a password");
}
