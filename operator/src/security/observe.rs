//! Reads the Secrets for TLS and tokens, and asks the members which files they have.

use std::collections::BTreeMap;

use futures::future;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use quartet_client::security::{Mode, REVISION};
use quartet_crds::common::DEFAULT_TOKEN;

use super::{Secured, tokens};
use crate::{
    console::access::USER,
    failure::Failure,
    kube::Context,
    members::observe::{ask_all, secrets},
    names,
};

#[derive(Default)]
pub struct Seen {
    /// The key of the CA and generated tokens.
    pub(super) own: BTreeMap<String, Secret>,
    /// Secrets that the spec refers to.
    pub(super) named: BTreeMap<String, Secret>,
    /// The pods that do not report the current revision. None if they were not asked.
    pub(super) behind: Option<Vec<String>>,
}

/// Makes no request for a resource without TLS and tokens.
pub async fn observe(ctx: &Context, secured: &Secured<'_>) -> Result<Seen, Failure> {
    let parent = &secured.parent;
    let live = secured.live().unwrap_or_default();
    let wanted = tokens::wanted(secured);
    let in_use = tokens::in_use(secured);

    let mut of_tokens: Vec<&str> = wanted.iter().map(|token| token.name.as_str()).collect();
    of_tokens.extend(in_use.iter().map(|token| token.name.as_str()).filter(|name| *name != USER));
    // Open members have no tokens, but this one may have a Secret.
    if secured.is_open() {
        of_tokens.push(DEFAULT_TOKEN);
    }

    let own = of_tokens.into_iter().map(|name| names::token(&parent.name, name));
    let has_ca = secured.tls.enabled || live.mode() > Mode::Off;
    let own = own.chain(has_ca.then(|| names::ca_key(&parent.name))).collect();
    let named = wanted.iter().filter_map(|token| Some(token.secret_ref.as_ref()?.name.clone()));
    let named = named.chain(secured.tls.secret_name.clone()).collect();
    let (own, named) = Box::pin(future::try_join(
        secrets(ctx, &parent.namespace, own, Some(parent)),
        secrets(ctx, &parent.namespace, named, None),
    ))
    .await?;
    Ok(Seen { own, named, behind: None })
}

impl Seen {
    /// Call it only while the members are settled: one that does not answer would delay its own repair.
    pub async fn ask(&mut self, ctx: &Context, secured: &Secured<'_>) {
        let live = secured.live().unwrap_or_default();
        let Some(revision) = live.get(REVISION) else { return };
        let mut behind = Vec::new();
        for members in &secured.members {
            let answers = ask_all(ctx, members, |member| async move { member.security().await }).await;
            let set = members.stateful_set.as_ref().map_or_default(ResourceExt::name_any);
            let count = members.pods.keys().map(|last| last + 1).chain(members.live_replicas()).max();
            let is_behind = |ordinal: &u16| answers.get(ordinal).is_none_or(|it| it.revision != revision);
            behind.extend(
                (0..count.unwrap_or(0)).filter(is_behind).map(|ordinal| names::member(&set, ordinal)),
            );
        }
        self.behind = Some(behind);
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.behind.as_ref().is_some_and(Vec::is_empty)
    }
}
