//! The dashboard of a StorageCluster under a known load.

use quartet_test_support::{Cluster, loopback};

use super::{Dashboard, lose_the_quorum};

#[tokio::test(flavor = "multi_thread")]
async fn it_shows_the_load() {
    let mut cluster = Cluster::start(&["storage"]).await;
    let mut dashboard = Dashboard::of_cluster("storagecluster", &cluster).await;
    dashboard.shows_no_load("Requests", "requests").await;

    let http = quartet_client::http().build().unwrap();
    let unsigned = async || http.get(format!("http://{}/", loopback(cluster.s3[0]))).send().await.unwrap();
    unsigned().await;
    dashboard.begin_load().await;
    let mut keys = Vec::new();
    for member in 0..4 {
        keys.push(cluster.storage(member).put(&member.to_string(), vec![1; 1000]).await.unwrap().file_key);
    }
    cluster.storage(0).get(keys[0]).await.unwrap().bytes().await.unwrap();
    assert_eq!(unsigned().await.status(), 403);

    dashboard.counts("Requests", &[("requests", 6)]).await;
    dashboard.counts("Requests by status", &[("2xx", 5), ("4xx", 1), ("5xx", 0)]).await;
    dashboard.counts("Uploads", &[("stored", 4), ("refused", 0)]).await;
    dashboard.counts("Transfers", &[("uploaded", 4000), ("downloaded", 1000)]).await;
    dashboard.shows("Files and objects", &[("files", 4.0), ("objects", 0.0)]).await;
    dashboard.shows("Size of all files", &[("each counted once", 4000.0)]).await;
    dashboard.shows("Members that lead", &[("leaders", 1.0)]).await;
    dashboard.is_plausible(&["Lag of the copy in MySQL"]).await;

    let upload = http.post(format!("{}/files?filename=late", cluster.url(0))).body("a");
    lose_the_quorum(&mut cluster, &dashboard, upload, 0).await;
}
