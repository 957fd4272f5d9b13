//! What only PostgreSQL 18 can do. It is installed from conda-forge.

use crate::fixture::{Cluster, Server, shared};
use crate::{compare, file};

#[test]
fn two_shards_of_version_18_give_the_results_of_one_server() {
    shared().block_on(async {
        let one = Server::start_version_18();
        let cluster =
            Cluster::over(vec![Server::start_version_18(), Server::start_version_18()], |_| {}).await;

        let wrong = compare(&one, &cluster, &file("version_18.sql"), false).await;
        assert!(wrong.is_empty(), "{} statements differ:\n{}", wrong.len(), wrong.join("\n"));
    });
}
