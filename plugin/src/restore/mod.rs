//! `restore`: creates a new resource from the spec and the backups of an existing one, which is only read.

mod copy;
mod moment;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use quartet_crds::common::CommonSpec;
use quartet_crds::conditions::Reason;
use quartet_input::{amount, terminal};
use serde_json::{Value, json};

use crate::args;
use crate::connect::quoted;
use crate::dialog::{Dialog, Step, step};
use crate::kubectl::{is_forbidden, text};
use crate::objects::label;
use crate::progress;
use crate::resource::Resource;
use copy::CopySpec;

pub(crate) use moment::parse_time;

pub(crate) async fn run(source: &Resource, options: &args::Restore, dialog: &Dialog) -> Result<()> {
    let moment = moment::choose(source, options.time, options.backup.as_deref())?;
    let namespace = options.to.namespace.as_deref().unwrap_or(source.namespace());
    let spec = CopySpec::of(source, namespace, &moment, largest_volume(source).await?);

    // No labels or annotations: with those of Helm or Argo CD, that tool could delete the copy.
    let manifest = json!({
        "apiVersion": source.object["apiVersion"],
        "kind": source.object["kind"],
        "metadata": {"name": options.to.name, "namespace": namespace},
        "spec": spec.fields,
    });
    let copy = Resource::read(&source.kubectl.in_namespace(namespace), source.kind, manifest)?;
    if !options.print {
        ensure_new(&copy).await?;
        ensure_needed_objects(&copy).await?;
    }

    let changes =
        format!("{copy} gets the spec of {source}, with these changes:\n  {}", spec.changes.join("\n  "));
    for paragraph in [changes].iter().chain(&spec.warnings) {
        eprintln!("{}", terminal::lines(paragraph));
    }
    if options.print {
        print!("{}", serde_saphyr::to_string(&copy.object)?);
        return Ok(());
    }

    let copy = copy.create().await?;
    eprintln!("{}", terminal::lines(&how_to_back_up(source, &copy)));
    dialog.wait(&copy, async |now: &Resource| restore_step(now)).await
}

/// The requested size of the largest volume with data, in bytes. Volumes can grow beyond the size in the spec.
async fn largest_volume(source: &Resource) -> Result<Option<u64>> {
    let size = |claim: &PersistentVolumeClaim| {
        let requests = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?;
        amount::size(&requests.get("storage")?.0).ok()
    };
    let mut claims: Vec<PersistentVolumeClaim> = source.children("pvc").await?;
    claims.retain(|claim| label(claim, "app.kubernetes.io/component") != Some("router"));
    Ok(claims.iter().filter_map(size).max())
}

async fn ensure_new(copy: &Resource) -> Result<()> {
    ensure!(
        !copy.exists().await?,
        "{copy} already exists, and a restore replaces no data; give --to a new name"
    );

    let claims: Vec<PersistentVolumeClaim> = copy.children("pvc").await?;
    ensure!(
        claims.is_empty(),
        "the volumes of an earlier {copy} still exist. Give --to another name, or delete them and their data with \
         `kubectl delete pvc --namespace={} {}`",
        copy.namespace(),
        copy.selector()
    );
    Ok(())
}

async fn ensure_needed_objects(copy: &Resource) -> Result<()> {
    let mut missing = Vec::new();
    for (kind, name) in copy::needed_objects(&copy.object["spec"]) {
        match copy.kubectl.find::<Value>(kind, name).await {
            Ok(None) => missing.push(format!("{kind}/{name}")),
            // The operator may read what this user may not, and reports in the status what is missing.
            Err(error) if !is_forbidden(&error) => return Err(error),
            Ok(Some(_)) | Err(_) => {}
        }
    }
    ensure!(
        missing.is_empty(),
        "the copy needs {} in the namespace {}. Create what is missing first: the plugin copies no Secret, because \
         a key for the bucket may be able to delete the source's backups",
        missing.join(" and "),
        copy.namespace()
    );
    Ok(())
}

/// With a prefix of its own, because a second folder in the source's prefix would make `latest` ambiguous.
fn how_to_back_up(source: &Resource, copy: &Resource) -> String {
    let mut backup = source.object["spec"]["backup"].clone();
    let source_prefix = text(&backup["s3"]["prefix"]).trim_matches(['/', ' ']);
    let own_prefix = format!("{source_prefix}-{}", copy.name());
    backup["s3"]["prefix"] = json!(own_prefix.trim_start_matches('-'));

    let patch = quoted(&json!({"spec": {"backup": backup}}).to_string());
    format!(
        "Created {copy}. It takes no backups. To turn them on:\n  \
         kubectl patch {} --namespace={} --type=merge --patch={patch}",
        copy.path(),
        copy.namespace()
    )
}

fn restore_step(copy: &Resource) -> Result<Step> {
    let wanted = copy.spec::<CommonSpec>()?.restore.and_then(|restore| restore.time).map(|time| time.0);
    let restored = copy.status.backup.restore.as_ref().filter(|restore| restore.completed_at.is_some());
    let done = restored.map(|restored| format!("{copy} is Ready. {}", moment::describe(restored, wanted)));

    let rows = progress::rows(&copy.object["status"]);
    let work = rows
        .iter()
        .map(|row| format!("\n{} {} {}", text(&row["task"]), text(&row["pod"]), text(&row["progress"])));
    let mut work: String = work.collect();
    if copy.explain("Ready").starts_with(Reason::RestoreFailed.as_str()) {
        work += "\nThe members keep trying. Unless you can remove the cause, delete the copy and its volumes. See \
                 \"When a restore fails\" in docs/backups.md.";
    }
    Ok(step(copy, copy.is_ready() && done.is_some(), done.unwrap_or_default())
        .map_continue(|why| why + &work))
}
