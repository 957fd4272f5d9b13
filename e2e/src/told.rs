//! Checks what `kubectl describe` tells the user about a fault.
//!
//! Events stay. A scenario that asks for them after its recovery therefore does not wait.

use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::api::events::v1::Event;
use kube::ResourceExt;
use kube::api::ListParams;

use crate::subject::{CommonStatus, Kind, Subject};
use crate::wait::until;

/// Kubernetes needs up to a minute to notice a lost host.
const DEADLINE: Duration = Duration::from_mins(2);

/// Where the user reads it.
#[derive(Clone, Copy, Debug)]
pub enum Told<'a> {
    /// The message of Ready, while the fault lasts.
    Ready,
    /// The message of Degraded, for a fault that leaves the resource Ready.
    Degraded,
    /// An event of the resource with this reason.
    Event(&'a str),
}

impl<K: Kind> Subject<K> {
    /// Waits until one message has all `parts`, and prints it.
    pub async fn tells(&self, place: Told<'_>, parts: &[&str]) -> Result<()> {
        until(&format!("{place:?} of {} to say {parts:?}", self.name), DEADLINE, async || {
            let messages = self.messages(place).await?;
            let found = messages.iter().rfind(|message| parts.iter().all(|part| message.contains(part)));
            println!("    told: {}", found.with_context(|| format!("it says {messages:?}"))?);
            Ok(())
        })
        .await
    }

    /// After SIGKILL to all processes of the pod's container.
    pub async fn tells_of_kill(&self, pod: &str) -> Result<()> {
        self.tells(Told::Event("ServerCrashed"), &[pod, "exited with code 137"]).await
    }

    async fn messages(&self, place: Told<'_>) -> Result<Vec<String>> {
        let condition = match place {
            Told::Ready => "Ready",
            Told::Degraded => "Degraded",
            Told::Event(reason) => return self.notes(reason).await,
        };
        Ok(vec![CommonStatus::of(&self.status().await?)?.condition(condition)?.message.clone()])
    }

    async fn notes(&self, reason: &str) -> Result<Vec<String>> {
        let uid = self.api().get(&self.name).await?.uid();
        let mut events = self.stage.api::<Event>().list(&ListParams::default()).await?.items;
        events.retain(|event| {
            event.reason.as_deref() == Some(reason)
                && event.regarding.as_ref().is_some_and(|about| about.uid == uid)
        });
        Ok(events.into_iter().filter_map(|event| event.note).collect())
    }
}
