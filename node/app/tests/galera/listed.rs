//! GaleraCluster's part of [`crate::listed_backups`].

use mysql_async::prelude::Queryable;
use quartet_backup::Target;
use quartet_client::galera::MemberState;
use quartet_security::Mode;
use quartet_test_support::random;

use super::member::{Cluster, Shape};
use super::{KIND, NEW, OLD, small_tables};
use crate::bucket::{Server, set_restore};
use crate::faulty_bucket::FaultyBucket;
use crate::listed_backups::Run;

#[tokio::test(flavor = "multi_thread")]
async fn every_listed_backup_is_restored_after_faults_of_the_bucket() {
    let (shape, server) = (Shape { members: 1, sst: "rsync", tls: Mode::Off }, &Server::start().await);
    let (proxy, mut old) = (&FaultyBucket::before(&server.s3).await, Cluster::new(shape, &OLD).await);
    old.start(0);
    old.grant(MemberState::Empty).await;
    let target = Target { s3: proxy.s3.clone(), ..server.target(KIND, "shop-1") };
    let mut run = Run { server, proxy, member: old.admin(0), folder: old.folder(), target, random: random() };
    let change = async || {
        old.settle().await;
        let mut connection = old.connect(0, "app", OLD.password).await.unwrap();
        connection
            .query_drop("REPLACE INTO items SELECT seq, RAND() * 1000 FROM seq_1_to_500")
            .await
            .unwrap();
        small_tables(&mut connection).await
    };
    for (restore, tables) in Box::pin(run.back_up(change)).await {
        let mut new = Cluster::new(shape, &NEW).await;
        run.disturb_restore();
        set_restore(new.folder(), &restore);
        new.start(0);
        new.grant(MemberState::Empty).await;
        proxy.has_recovered().await;
        new.settle().await;
        assert_eq!(small_tables(&mut new.connect(0, "app", NEW.password).await.unwrap()).await, tables);
        assert_eq!(new.log(0).matches("restoring a backup").count(), 1, "it has started from zero");
    }
}
