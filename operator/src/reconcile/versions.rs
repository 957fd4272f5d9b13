//! Only members of the last release can run beside new ones. Older ones stop all changes of their resource, because a
//! restarted member could not join them, and they may misread new settings.

use futures::future;
use quartet_client::about::About;
use quartet_crds::conditions::{self, Reason, Type};

use super::{Kind, status_of};
use crate::{
    controller::slots,
    health::PodHealth,
    kube::Context,
    members::observe::member_client,
    plan::{IDLE, Plan, list},
    status,
};

/// What the members of one resource say about their programs.
pub(super) struct Versions {
    /// The name of each pod that has answered, with its answer.
    answers: Vec<(String, About)>,
    /// The pods that exist, but have not answered.
    silent: Vec<String>,
}

impl Versions {
    /// Does not wait a second time for a member that has not answered.
    pub(super) async fn ask<K: Kind>(ctx: &Context, obj: &K::Resource, seen: &K::Observed) -> Self {
        let mut pods = K::health(obj, seen);
        pods.retain(|pod| pod.member.is_some() && pod.pod.is_some());
        let mut questions = Vec::new();
        for pod in &pods {
            questions.push(ask_member(ctx, pod));
        }
        let answers = slots::wait_for_members(future::join_all(questions)).await;

        let mut versions = Self { answers: Vec::new(), silent: Vec::new() };
        for (pod, answer) in pods.into_iter().zip(answers) {
            match answer {
                Some(about) => versions.answers.push((pod.name, about)),
                None => versions.silent.push(pod.name),
            }
        }
        versions
    }

    /// The plan that replaces all others while a member is too old.
    pub(super) fn hold<K: Kind>(&self, obj: &K::Resource) -> Option<Plan<K::Call>> {
        let message = match self.answers.iter().find(|(_, about)| about.is_too_old()) {
            Some((pod, _)) => too_old(pod),
            None => self.last_refusal::<K>(obj)?,
        };
        Some(Plan::idle(Reason::ImageTooOld, message).after(IDLE))
    }

    /// A resource is not Ready while a member ignores one of its settings.
    pub(super) fn report_unknown_settings<Call>(&self, plan: &mut Plan<Call>) {
        if let Some((pod, about)) = self.answers.iter().find(|(_, about)| !about.unknown_settings.is_empty())
        {
            let ignored = list(about.unknown_settings.iter().map(|path| format!("the setting {path}")));
            plan.reason = Reason::ImageTooOld;
            plan.set_message(format!(
                "{pod} runs an older version of Quartet, which ignores {ignored}. Update its image."
            ));
        }
    }

    /// The message of the last status, if the member that it names is silent now. Silence does not make a member newer.
    fn last_refusal<K: Kind>(&self, obj: &K::Resource) -> Option<String> {
        if self.silent.is_empty() {
            return None;
        }

        let last = status::conditions::read(&status_of::<K>(obj));
        let progressing = conditions::find(&last, Type::Progressing)?;
        self.silent.iter().map(|pod| too_old(pod)).find(|message| progressing.message == *message)
    }
}

async fn ask_member(ctx: &Context, pod: &PodHealth<'_>) -> Option<About> {
    if !pod.has_answered() {
        return None;
    }
    let (members, ordinal) = pod.member?;
    let member = member_client(ctx, members, ordinal).ok()?;
    // An old member must not get new settings because one answer was lost.
    match member.about().await {
        Ok(about) => Some(about),
        Err(_) => member.about().await.ok(),
    }
}

fn too_old(pod: &str) -> String {
    format!(
        "{pod} runs a version of Quartet before 0.7.0, which cannot run beside this one. The operator changes no pods and no \
         settings, so backups and the renewal of certificates have stopped. Older releases must first be upgraded to 0.7.0 \
         (commit 10a591e6), with the manual of that release. If you have skipped that, remove the old image from spec.image, \
         spec.router.image or the chart's image.node. Then set spec.hibernated to true, wait for the reason Hibernated, and \
         set it to false. Clients are not served meanwhile."
    )
}
