//! Whether all members know a setting that must wait for that.

use std::collections::BTreeMap;

use futures::future;
use kube::ResourceExt;
use quartet_client::about::About;

use super::{Members, observe::ask_all};
use crate::kube::Context;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Support {
    /// They were not asked, or some have not answered.
    #[default]
    Unknown,
    All,
    /// The pod of a member that does not.
    Lacking(String),
}

/// The answers of the members of each StatefulSet, by ordinal.
pub(crate) async fn ask(ctx: &Context, all: &[&Members]) -> Vec<BTreeMap<u16, About>> {
    let mut asked = Vec::new();
    for members in all {
        asked.push(ask_all(ctx, members, |member| async move { member.about().await }));
    }
    future::join_all(asked).await
}

impl Support {
    pub(crate) fn of(level: u32, all: &[&Members], answers: &[BTreeMap<u16, About>]) -> Self {
        let mut is_complete = answers.iter().any(|answers| !answers.is_empty());
        for (members, answers) in all.iter().zip(answers) {
            let is_old = |ordinal: &u16| answers.get(ordinal).is_some_and(|about| about.level < level);
            if let Some((_, pod)) = members.pods.iter().find(|(ordinal, _)| is_old(ordinal)) {
                return Self::Lacking(pod.name_any());
            }
            let mut expected = (0..members.live_replicas().unwrap_or(0)).chain(members.pods.keys().copied());
            is_complete &= expected.all(|ordinal| answers.contains_key(&ordinal));
        }
        if is_complete { Self::All } else { Self::Unknown }
    }

    /// Whether an option may be on. A member that does not answer changes nothing.
    pub(crate) fn allows(&self, was_on: bool) -> bool {
        match self {
            Self::All => true,
            Self::Unknown => was_on,
            Self::Lacking(_) => false,
        }
    }
}
