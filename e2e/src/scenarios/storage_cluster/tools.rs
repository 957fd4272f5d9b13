//! Follows the manual's commands for rclone and restic on the user's machine.

use anyhow::Result;
use serde_json::json;

use crate::kubectl::Kubectl;
use crate::machine::packages;
use crate::manual;
use crate::paths::Paths;
use crate::stage::Stage;
use crate::storage_cluster::Cluster;

/// The plugin ends its variables with a comment.
const PREPARE: &str = "kubectl quartet connect storage/files --print >variables &
until grep -q '^#' variables; do kill -0 $!; sleep 0.1; done
source ./variables
export RESTIC_PASSWORD=test
mkdir reports && echo figures >reports/january";
const COMPARE: &str = r#"rclone --ca-cert "$QUARTET_CA_FILE" copy ":s3,provider=Other,env_auth,endpoint='$AWS_ENDPOINT_URL':media" copy
diff -r reports copy/reports
test -s copy/restic/config"#;

pub(super) async fn with_tls(stage: Stage) -> Result<()> {
    let paths = Paths::find()?;
    packages::install(&paths, packages::STORAGE_TOOLS).await?;
    let spec = json!({
        "replicas": 1, "storage": {"size": "1Gi"}, "tls": {"required": true},
        "s3": {"buckets": [{"name": "media"}], "keys": [{"name": "app", "buckets": ["media"]}]},
    });
    Cluster::create(&stage, "files", spec).await?;

    let commands = manual::block_after(&paths, "docs/storage-cluster/s3.md", "For other tools")?;
    let folder = tempfile::tempdir()?;
    let script = format!("cd '{}'\n{PREPARE}\n{commands}\n{COMPARE}", folder.path().display());
    Kubectl::for_stage(&paths, &stage).await?.shell(&script).await.map(drop)
}
