//! The page of a database during the preview of a move, and after the move.

use anyhow::Result;
use serde_json::json;

use super::with_database;
use crate::browser::Window;
use crate::paths::Paths;

pub(super) async fn check(window: &Window, paths: &Paths, profile: &str) -> Result<()> {
    let data = tempfile::tempdir()?;
    let dev = (paths, profile);
    with_database(window, dev, data.path(), json!({"shards": 1}), async { Ok(()) }).await?;

    let preview = async {
        window.shows("#preview", "New shard 1").await?;
        window.shows("#health", "members 2/2").await?;
        window.shows("#health .state", "Ready").await?;
        window.shows("#data", "There are no rows").await?;
        window.shows("#preview", "0 were checked").await
    };
    with_database(window, dev, data.path(), json!({"moves": {"preview": true}}), preview).await?;

    let moved = async {
        window.shows("#shards", "store-g1-1-0").await?;
        window.shows("#health", "members 4/4").await?;
        window.click("#write-data").await?;
        window.shows("form.write output", "was written to store-g1-").await
    };
    with_database(window, dev, data.path(), json!({"moves": {"enabled": true}}), moved).await
}
