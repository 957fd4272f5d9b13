//! All members are killed during an ALTER TABLE. Galera then marks every volume as inconsistent and does not report its
//! position. One member bootstraps, and the others get an SST.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;

use super::stand::{LoadedCluster, MEMBERS, SOON, Victims};
use crate::cluster::hosts::shell;
use crate::faults::volume::VolumeDir;
use crate::stage::Stage;

const RECOVERED_WITHIN: Duration = Duration::from_mins(1);
/// With this many rows, ALTER TABLE takes seconds.
const FILL: &str = "USE beauty;
    CREATE TABLE beauty.long (id INT PRIMARY KEY, text CHAR(200) NOT NULL);
    INSERT INTO beauty.long SELECT seq, REPEAT('x', 200) FROM seq_1_to_400000";
const ALTER: &str = "ALTER TABLE beauty.long ADD COLUMN more INT NOT NULL DEFAULT 7, ALGORITHM = COPY";
/// Waits until Galera has marked the volume `$1`.
const MARKED: &str = "for look in $(seq 3000); do
  ! grep -qs '^uuid: *00000000-0000-0000-0000-000000000000' \"$1/mysql/grastate.dat\" || exit 0
  sleep 0.01
done
echo 'Galera has not marked the data' >&2; exit 1";

pub(super) async fn interrupted(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create(&stage).await?;
    let cluster = &test.cluster;
    let before = cluster.status().await?.cluster.context("the status has no UUID")?;
    cluster.sql(0, FILL).await?;
    test.load.wait_served(SOON).await?;
    let volumes = try_join_all((0..MEMBERS).map(|member| test.cluster.volume(member))).await?;
    let killed = async {
        let marked = async |volume: &VolumeDir| shell(&volume.host, MARKED, &[&volume.path]).await;
        try_join_all(volumes.iter().map(marked)).await?;
        test.kill(Victims::Servers, 0..MEMBERS).await
    };
    let (since, altered) = tokio::join!(killed, cluster.sql(0, ALTER));
    let since = since?;
    let is_cut_off = altered.as_ref().is_err_and(|error| format!("{error:#}").contains("Lost connection"));
    ensure!(is_cut_off, "ALTER TABLE ended before the servers were killed: {altered:?}");
    test.writable("all killed during ALTER TABLE", since, RECOVERED_WITHIN).await?;
    test.wait_recovered().await?;
    let now = cluster.status().await?;
    ensure!(
        now.cluster != Some(before.clone()),
        "the cluster kept its UUID, so the other members did not get an SST"
    );
    let from = now.begun_from;
    ensure!(from.is_some_and(|from| from.starts_with(&before)), "the status does not contain the old UUID");
    let cluster = cluster.clone();
    // Compare the table after the load has stopped.
    test.finish().await?;
    cluster.equal_everywhere(MEMBERS, &["long"], SOON).await
}
