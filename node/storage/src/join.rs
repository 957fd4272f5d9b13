//! Registers this member's incarnation, block address and settings in the naming service, again after each change.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use crate::blocks::blocking;
use crate::names::now_ms;
use crate::naming::KnownNode;
use crate::naming::message::{Arrange, Join, command};
use crate::storage::Storage;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Identifies this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster: Uuid,
    pub(crate) incarnation: Uuid,
}

pub(crate) async fn keep_registered(storage: Arc<Storage>) {
    let mut reported = String::new();
    loop {
        if let Err(why) = register_if_changed(&storage).await
            && why != reported
        {
            tracing::warn!("this member cannot store files yet: {why}");
            reported = why;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn register_if_changed(storage: &Storage) -> Result<(), String> {
    let report = storage.shell.report().await;
    let Some(cluster) = report.cluster.map(Uuid::from_u128) else {
        storage.identity.send_replace(None);
        return Ok(());
    };
    let own = Identity { cluster, incarnation: Uuid::from_u128(report.id.incarnation) };
    if *storage.identity.borrow() != Some(own) {
        claim(storage, cluster).await?;
        storage.identity.send_replace(Some(own));
    }
    // The host is that of the Raft address. Only the port differs.
    let configuration = report.groups.first().map(|group| &group.configuration);
    let Some(host) = configuration
        .and_then(|known| known.addresses.get(&report.id))
        .and_then(|address| address.rsplit_once(':'))
        .map(|(host, _)| host)
    else {
        return Ok(());
    };
    let address = format!("{host}:{}", storage.blocks_port);
    let node = KnownNode { ordinal: report.id.ordinal, incarnation: own.incarnation, address };
    let nodes = storage.view.nodes();
    if nodes.contains(&node) {
        return announce_settings(storage).await;
    }
    if storage.view.layout().is_leaving(node.ordinal) && nodes.iter().all(|it| it.ordinal != node.ordinal) {
        return Ok(());
    }
    let join = command::Kind::Join(Join { node: Some(node.message()), at_ms: now_ms() });
    match storage.names.execute(join).await {
        Ok(_) => {
            tracing::info!(address = node.address, "registered with the naming service");
            Ok(())
        }
        // There is no leader. The next attempt follows soon, so there is nothing to report.
        Err(error) if error.reason().is_none() => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

/// Adds this member's number of copies and its zone to the layout.
async fn announce_settings(storage: &Storage) -> Result<(), String> {
    let (layout, own, settings) = (storage.view.layout(), storage.view.node, &storage.settings);
    let zone = settings.zone.clone().filter(|zone| layout.zone(own) != Some(zone));
    if !layout.is_upgraded() || (zone.is_none() && layout.copies.get(&own.into()) == Some(&settings.copies)) {
        return Ok(());
    }
    let (zones, copies) =
        (zone.map(|zone| (own.into(), zone)).into_iter().collect(), [(own.into(), settings.copies)].into());
    match storage.names.execute(command::Kind::Arrange(Arrange { zones, copies, ..Arrange::default() })).await
    {
        Err(error) if error.reason().is_some() => Err(error.to_string()),
        _ => Ok(()),
    }
}

async fn claim(storage: &Storage, cluster: Uuid) -> Result<(), String> {
    let store = storage.store.clone();
    let claimed = blocking(move || Ok(store.claim(cluster))).await.map_err(|error| error.to_string())?;
    claimed.map_err(|error| format!("cannot check the owner of the blocks directory: {error}"))?.map_err(
        |other| {
            format!("the blocks directory belongs to cluster {other}, not to {cluster}; move or delete it")
        },
    )
}
