//! A move keeps the defaults of a database and the rows of its extensions, and copies the schema without its settings.

use quartet_test_support::until;
use serde_json::json;

use super::oracle::rows;
use super::{Cluster, Layout, Move};
use crate::shard::users::edit;

pub(super) const DEFAULTS: &str =
    "SELECT current_setting('default_text_search_config'), current_setting('TimeZone')";
/// A database of version 0.3.0 has none of these settings.
pub(super) const OLD_DEFAULTS: &str =
    "ALTER DATABASE app RESET quartet.defaults; ALTER DATABASE app RESET default_text_search_config";
/// With these settings, the printed definitions would mean something else.
const SCHEMA: &str = "CREATE TABLE items (id int PRIMARY KEY, tags text[] DEFAULT '{NULL}', known boolean DEFAULT (1 = NULL)); \
    ALTER DATABASE app SET array_nulls = off; ALTER DATABASE app SET transform_null_equals = on";
const OWN_SYSTEM: &str = "INSERT INTO spatial_ref_sys SELECT 990000, 'own', 1, srtext, proj4text FROM spatial_ref_sys WHERE srid = 3857";

async fn until_defaults_are(cluster: &Cluster, search: &str, zone: &str) {
    let expected = vec![format!("{:?}", [Some(search), Some(zone)])];
    until(&expected[0], async || {
        rows(&cluster.session().await, DEFAULTS).await.filter(|rows| *rows == expected)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_keeps_old_defaults_definitions_and_the_rows_of_extensions() {
    let mut cluster = Cluster::start(Layout { shards: vec![1], init_sql: "", ..Layout::default() }).await;
    until_defaults_are(&cluster, "pg_catalog.english", "Etc/UTC").await;
    edit(&cluster, "database-0.json", |settings| settings["parameters"]["timezone"] = json!("Asia/Tokyo"));
    until_defaults_are(&cluster, "pg_catalog.english", "Asia/Tokyo").await;

    let superuser = cluster.shards[0][0].superuser().await.unwrap();
    for sql in [OLD_DEFAULTS, "CREATE EXTENSION postgis SCHEMA public; SET search_path = public", OWN_SYSTEM]
    {
        superuser.batch_execute(sql).await.unwrap();
    }
    edit(&cluster, "database-0.json", |settings| settings["parameters"] = json!({"shared_buffers": "16MB"}));
    until_defaults_are(&cluster, "pg_catalog.simple", "GMT").await;
    cluster.session().await.batch_execute(SCHEMA).await.unwrap();

    let layout = json!({"shards": 2, "sharding": [{"table": "items", "column": "id", "hash": {}}], "referenceTables": []});
    assert!(Move::ask(&mut cluster, 1, layout).create().end(false).await);

    until_defaults_are(&cluster, "pg_catalog.simple", "GMT").await;
    let kept = "INSERT INTO items VALUES (1) RETURNING tags[1] IS NULL AND known IS NULL; \
        SELECT count(*) = 1 FROM spatial_ref_sys WHERE auth_name = 'own'";
    assert_eq!(rows(&cluster.session().await, kept).await.unwrap(), [r#"[Some("t")]"#; 2]);
}
