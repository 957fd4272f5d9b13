//! `promote`: a switchover, or a recovery that gives up writes. The latter needs `--accept-loss`, so that a script's
//! switchover cannot turn into one.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use k8s_openapi::api::core::v1::Pod;
use quartet_client::security::Mode;
use quartet_security::State;
use serde_json::json;

use crate::dialog::{Dialog, step};
use crate::forward::Forward;
use crate::kubectl::Kubectl;
use crate::objects::{is_ready, is_running, label, name};
use crate::resource::{Kind, Resource};
use crate::status;

const TOPOLOGY_PORT: u16 = 8300;

pub(crate) async fn run(kubectl: &Kubectl, dialog: &Dialog, pod: &str, accept_loss: bool) -> Result<()> {
    let object = format!("pod/{pod}");
    let resource = Resource::of(kubectl, &kubectl.json::<Pod>(&["get", &object]).await?).await?;
    resource.ensure_active()?;
    if resource.kind != Kind::Sharded {
        return recover(&resource, dialog, pod, accept_loss).await;
    }

    ensure!(
        !resource.is_standby(),
        "{resource} is a standby, whose shards are promoted together: set spec.restore.follow to false"
    );
    let (number, shard) =
        resource.shard_of(pod).with_context(|| format!("{pod} is not an instance of a serving shard"))?;
    match &shard.primary {
        Some(primary) if primary == pod => {
            println!("{pod} is already the primary.");
            return Ok(());
        }
        Some(primary) => {
            dialog.confirm(&format!(
                "{pod} replaces {primary} as a primary of {resource}. Open transactions on this shard can fail. No \
                 confirmed write is lost."
            ))?;
            kubectl
                .patch(&object, &json!({"metadata": {"annotations": {"quartet.dev/promote": "true"}}}))
                .await?;
        }
        None => {
            confirm_loss(&resource, dialog, pod, accept_loss)?;
            choose_primary(&resource, number, pod).await?;
        }
    }

    let check = async |now: &Resource| {
        let is_done = now.has_primary(pod) && (now.is_settled() || !resource.is_settled());
        Ok(step(now, is_done, format!("{pod} is the primary.")))
    };
    dialog.wait(&resource, check).await
}

/// The operator acts only if the member is still at the position that the user has seen.
async fn recover(resource: &Resource, dialog: &Dialog, pod: &str, accept_loss: bool) -> Result<()> {
    ensure!(
        !resource.has_quorum(),
        "{resource} has a quorum and chooses its leaders itself; promote is for a lost quorum"
    );

    let member = resource.status.members.iter().find(|member| member.name == pod);
    let position = member
        .and_then(|member| member.position.as_ref())
        .with_context(|| format!("{pod} reports no data to continue from. {}", resource.explain("Ready")))?;
    confirm_loss(resource, dialog, pod, accept_loss)?;

    resource
        .patch(json!({"spec": {"recovery": {"bootstrapFrom": {"member": pod, "position": position}}}}))
        .await?;
    dialog
        .wait(resource, async |now| Ok(step(now, now.has_quorum(), format!("{now} serves clients again."))))
        .await
}

fn confirm_loss(resource: &Resource, dialog: &Dialog, pod: &str, accept_loss: bool) -> Result<()> {
    eprintln!("{}\n\n{}", resource.explain("Ready"), status::members(resource));
    let more = match resource.kind {
        Kind::Sync => " All locks end: stop the programs that hold them.",
        Kind::Sharded => " If the old primary's volume returns, it is overwritten.",
        Kind::Storage | Kind::Galera => "",
    };
    let warning = format!(
        "If {resource} continues from {pod}, writes that {pod} has not received are LOST, even confirmed ones. Make sure \
         that members that do not answer are off.{more}"
    );
    ensure!(accept_loss, "nothing was changed. {warning} To continue, add --accept-loss");
    dialog.confirm(&warning)
}

/// The routers refuse this if the shard has a primary by now.
async fn choose_primary(resource: &Resource, shard: usize, pod: &str) -> Result<()> {
    let ordinal: u16 = pod.rsplit('-').next().unwrap_or_default().parse()?;
    let mut routers = resource.members().await?;
    routers.retain(|pod| label(pod, "app.kubernetes.io/component") == Some("router") && is_running(pod));
    let router = routers.iter().min_by_key(|pod| !is_ready(pod)).context("no router is running")?;

    let files = resource.kubectl.secret(&format!("{}-admin", resource.name())).await?;
    let token = files.get("token").context("the members' Secret has no token")?;
    let tls = State::read(Mode::Off, |file| Ok(files.get(file).cloned())).map_err(|why| anyhow!(why))?;
    let (client, scheme) = tls.http();

    let forward =
        Forward::start(&resource.kubectl, format!("pod/{}", name(router)), TOPOLOGY_PORT, None).await?;
    let request = client.build()?.post(format!("{scheme}://127.0.0.1:{}/topology/accept-loss", forward.port));
    let request = request.bearer_auth(token.trim()).json(&json!({"shard": shard, "ordinal": ordinal}));
    let response = request.timeout(Duration::from_mins(1)).send().await?;
    ensure!(response.status().is_success(), "the routers answer: {}", response.text().await?);
    Ok(())
}
