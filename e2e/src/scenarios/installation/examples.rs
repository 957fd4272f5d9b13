//! The manifests in `examples/`.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use kube::ResourceExt;
use kube::api::{DynamicObject, Patch, PatchParams};
use serde_json::json;

use crate::objects;
use crate::paths::Paths;
use crate::stage::Stage;
use crate::subject::is;
use crate::wait::until;

const OF_ALL_KINDS: [&str; 3] = ["minimal", "production", "samples"];
const OF_ONE_KIND: [&str; 3] = ["postgresql", "postgis", "standby"];
const SOON: Duration = Duration::from_mins(1);
/// The standby is accepted only with this Secret.
const SOURCE_BUCKET: &str = "
apiVersion: v1
kind: Secret
metadata: {name: source-bucket}
stringData: {AWS_ENDPOINT_URL: 'http://127.0.0.1:9000', AWS_ACCESS_KEY_ID: reader, AWS_SECRET_ACCESS_KEY: unused}
";

/// Each is created hibernated: the operator checks the spec and creates all objects, but no pod runs.
pub(super) async fn accepted(stage: Stage) -> Result<()> {
    stage.apply(SOURCE_BUCKET).await?;

    let examples = Paths::find()?.checkout().join("examples");
    let ours: BTreeSet<_> = quartet_crds::all().into_iter().map(|(_, crd)| crd.spec.names.kind).collect();
    for folder in OF_ALL_KINDS.into_iter().chain(OF_ONE_KIND) {
        let all = manifests(&examples.join(folder))?;
        let kinds: BTreeSet<_> = all.iter().filter_map(|it| Some(it.types.as_ref()?.kind.clone())).collect();
        ensure!(kinds == ours || OF_ONE_KIND.contains(&folder), "examples/{folder} has {kinds:?}");
        let checks = all.into_iter().map(|example| is_accepted(&stage, folder, example));
        try_join_all(checks).await.with_context(|| format!("examples/{folder}"))?;
    }
    Ok(())
}

fn manifests(folder: &Path) -> Result<Vec<DynamicObject>> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(|| format!("read {}", folder.display()))? {
        all.extend(objects::documents(&std::fs::read_to_string(entry?.path())?)?);
    }
    Ok(all)
}

async fn is_accepted(stage: &Stage, folder: &str, mut example: DynamicObject) -> Result<()> {
    let api = objects::api_of(&stage.client, &example, &stage.namespace).await?;
    let (title, strict) =
        (objects::title(&example), PatchParams::apply(objects::MANAGER).validation_strict());
    let unchanged = api.patch(&example.name_any(), &strict.clone().dry_run(), &Patch::Apply(&example)).await;
    unchanged.with_context(|| title.clone())?;
    let name = format!("{}-{folder}", example.name_any());
    example.metadata.name = Some(name.clone());
    example.data["spec"]["hibernated"] = json!(true);
    api.patch(&name, &strict, &Patch::Apply(&example)).await?;
    until(&format!("{title} to be accepted"), SOON, async || {
        is(&api.get(&name).await?.data["status"], "Accepted", "True", "SpecAccepted").map(drop)
    })
    .await
}
