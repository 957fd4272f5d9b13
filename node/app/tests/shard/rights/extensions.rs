//! An extension is added to a database in which the owner has put objects.

mod dropped;

use quartet_test_support::until;
use serde_json::json;

use super::{superuser, texts};
use crate::shard::cluster::{Cluster, Layout};
use crate::shard::users::edit;

/// The script of `earthdistance` calls `cube_is_point`, and looks into `public` first.
const TRAP: &str = "CREATE SCHEMA aside; CREATE EXTENSION cube SCHEMA aside; \
    CREATE FUNCTION public.cube_is_point(aside.cube) RETURNS boolean LANGUAGE sql RETURN true";
const CALLED: &str = "SELECT DISTINCT refobjid::regproc::text FROM pg_depend JOIN pg_constraint ON objid = oid \
    WHERE conname = 'not_point' AND classid = 'pg_constraint'::regclass AND refclassid = 'pg_proc'::regclass";

#[tokio::test(flavor = "multi_thread")]
async fn the_script_of_an_extension_finds_no_object_of_a_user() {
    let cluster = Cluster::start(Layout { shards: vec![1], ..Layout::default() }).await;
    let owner = cluster.session().await;
    owner.batch_execute(TRAP).await.unwrap();

    edit(&cluster, "database-0.json", |settings| {
        settings["databases"][0]["extensions"] = json!(["earthdistance"]);
    });
    let is_installed =
        "SELECT FROM pg_extension WHERE extname = 'earthdistance' AND extowner = 'app'::regrole";
    let server = superuser(&cluster.shards[0][0]).await;
    until("the extension exists", async || server.query_one(is_installed, &[]).await.ok()).await;
    assert_eq!(texts(&server, CALLED).await, ["aside.cube_is_point"]);

    let work = "SET search_path = public, aside; SELECT earth_distance(ll_to_earth(1, 1), ll_to_earth(2, 2)); \
        TABLE public.data; DROP FUNCTION public.cube_is_point";
    owner.batch_execute(work).await.unwrap();
}
