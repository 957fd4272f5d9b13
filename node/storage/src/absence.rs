//! Members that are down. Their copies are still listed, because they usually return with them.

use std::time::Duration;

use crate::names::NamingError;
use crate::naming::NodeSet;
use crate::naming::message::{ABSENT_LEVEL, Arrange, command, query};
use crate::storage::Storage;

const COUNT_INTERVAL: Duration = Duration::from_secs(2);

/// Counts, for the metrics, the files that have too few copies on the members that are up.
pub(crate) async fn keep_counting(storage: &Storage) {
    loop {
        tokio::time::sleep(COUNT_INTERVAL).await;

        let nodes = storage.view.nodes();
        let down: NodeSet = nodes
            .iter()
            .map(|node| node.ordinal)
            .filter(|node| storage.peers.health.is_down(*node))
            .collect();
        if down.count() == 0 {
            storage.metrics.set_short_files(0);
        } else if let Ok(Some(files)) = storage.names.count(query::Kind::ShortWithout(down.0)).await {
            storage.metrics.set_short_files(files);
        }
    }
}

/// The leader lists the members that have been down for `replace_after`, until they answer again.
pub(crate) async fn announce(storage: &Storage) -> Result<(), NamingError> {
    let layout = storage.view.layout();
    if layout.level < ABSENT_LEVEL || layout.restoring {
        return Ok(());
    }

    let of_operator = storage.settings.additions.borrow().replace_after_seconds;
    let replace_after = of_operator.map(Duration::from_secs).or(storage.settings.replace_after);
    let is_absent = |node: &u16| {
        let Some(limit) = replace_after else { return false };
        let seen = storage.peers.health.of(*node).unwrap_or_default();
        if NodeSet(layout.absent).contains(*node) {
            !seen.was_reached || seen.silent_since.is_some()
        } else {
            seen.silent_since.is_some_and(|since| since.elapsed() >= limit)
        }
    };
    let staying = layout.staying(storage.view.nodes().iter().map(|node| node.ordinal));
    let absent: NodeSet = staying.iter().filter(is_absent).collect();
    if absent.0 == layout.absent {
        return Ok(());
    }

    let arrange = Arrange { expected: Some(layout.version), absent: Some(absent.0), ..Arrange::default() };
    storage.names.execute(command::Kind::Arrange(arrange)).await?;
    let nodes: Vec<u16> = absent.iter().map(|node| node + 1).collect();
    tracing::info!(?nodes, "changed the members whose files get further copies");
    Ok(())
}
