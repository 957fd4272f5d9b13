//! NetworkPolicies: another pod in the namespace can reach only the client ports, and only if the spec allows it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use futures::try_join;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio::net::TcpStream;

use crate::faults::policies;
use crate::paths::Paths;
use crate::stage::Stage;
use crate::wait::until;
use crate::{galera_cluster, sync_cluster};

const OTHER_POD: &str = "other";
const SOON: Duration = Duration::from_mins(1);
/// Timeout for a connection between two pods on this machine.
const CONNECT_DEADLINE: Duration = Duration::from_secs(2);

pub(super) async fn enforced(stage: Stage) -> Result<()> {
    let enforced = policies::enforce(&Paths::find()?).await?;
    start_other_pod(&stage).await?;
    // The members must reach each other to become Ready.
    let spec = json!({"replicas": 3, "storage": {"size": "64Mi"}});
    let (locks, shop) = try_join!(
        sync_cluster::Cluster::create(&stage, "locks", spec),
        galera_cluster::Cluster::create(&stage, "shop", galera_cluster::Cluster::spec(3)),
    )?;
    let member = locks.target(0).await?.address;
    let server = shop.target(0).await?.address;
    let proxies = shop.proxy_pods().await?;
    let proxy =
        proxies.into_iter().find_map(|pod: Pod| pod.status?.pod_ip).context("no proxy has an address")?;
    for (address, open, closed) in [
        (&member, &[8100, 6379][..], &[8101, 8199][..]),
        (&server, &[], &[3306, 4567, 8199, 8200]),
        (&proxy, &[3300, 3306, 3307, 8404], &[8200]),
    ] {
        for port in open {
            wait_reached(&stage, address, *port, true).await?;
        }
        // This machine may connect to all pods. So the port is open, and the policy blocks the other pod.
        try_join_all(closed.iter().map(async |port| {
            let connected =
                tokio::time::timeout(CONNECT_DEADLINE, TcpStream::connect((address.as_str(), *port))).await;
            ensure!(matches!(connected, Ok(Ok(_))), "{address}:{port} is not open");
            ensure!(!reaches(&stage, address, *port).await?, "the other pod can reach {address}:{port}");
            Ok(())
        }))
        .await?;
    }

    let clients = json!({"networkPolicy": {"clients": {"from": [{"podSelector": {"matchLabels": {"role": "client"}}}]}}});
    try_join!(locks.change(clients.clone()), shop.change(clients))?;
    for (address, port) in [(&member, 8100), (&proxy, 3300), (&proxy, 3306), (&proxy, 8404)] {
        wait_reached(&stage, address, port, false).await?;
    }
    let role = Patch::Merge(json!({"metadata": {"labels": {"role": "client"}}}));
    stage.api::<Pod>().patch(OTHER_POD, &PatchParams::default(), &role).await?;
    for (address, port) in [(&member, 8100), (&proxy, 3300), (&proxy, 3306), (&proxy, 8404)] {
        wait_reached(&stage, address, port, true).await?;
    }
    enforced.heal().await
}

async fn start_other_pod(stage: &Stage) -> Result<()> {
    let image = &stage.images.as_ref().context("needs the images of a kind cluster")?.mariadb;
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": OTHER_POD},
        "spec": {
            "terminationGracePeriodSeconds": 0,
            "securityContext": {"runAsNonRoot": true, "runAsUser": 999, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "shell", "image": image.to_string(), "command": ["sleep", "infinity"],
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            }],
        },
    });
    stage.apply(&pod.to_string()).await?;
    stage.wait_pod(OTHER_POD, None, SOON).await.map(drop)
}

async fn wait_reached(stage: &Stage, address: &str, port: u16, wanted: bool) -> Result<()> {
    until(&format!("the other pod to reach {address}:{port}: {wanted}"), SOON, async || {
        ensure!(reaches(stage, address, port).await? == wanted, "not yet");
        Ok(())
    })
    .await
}

/// Policies drop packets, so a blocked connection times out.
async fn reaches(stage: &Stage, address: &str, port: u16) -> Result<bool> {
    let connect = format!(
        "timeout {} bash -c '</dev/tcp/{address}/{port}' 2>/dev/null && echo yes || echo no",
        CONNECT_DEADLINE.as_secs()
    );
    Ok(stage.exec(OTHER_POD, &["bash", "-c", &connect]).await?.trim() == "yes")
}
