//! The text of findings. The pods and the cause take at most half of a message, so that the first remedy has room.

use std::collections::{BTreeMap, BTreeSet};

use quartet_client::findings::FindingKind;

use super::advice::{Advice, section};
use crate::{health::PodHealth, plan::list};

const NAMES_LENGTH: usize = 200;
const CAUSE_LENGTH: usize = 280;
const FAULTS_SHOWN: usize = 4;

/// The same finding of one or more pods.
pub(super) struct Fault<'a> {
    pub(super) kind: FindingKind,
    cause: &'a str,
    advice: Advice,
    pods: Vec<&'a str>,
}

/// The most telling one comes first.
pub(super) fn faults<'a>(pods: &'a [PodHealth<'a>]) -> Vec<Fault<'a>> {
    let mut all = BTreeMap::<_, Vec<&str>>::new();
    for pod in pods {
        for finding in pod.findings.iter().flat_map(|report| &report.findings) {
            let key = (finding.kind, finding.cause.as_str(), Advice::of(finding, pod, pods));
            all.entry(key).or_default().push(&pod.name);
        }
    }
    all.into_iter().map(|((kind, cause, advice), pods)| Fault { kind, cause, advice, pods }).collect()
}

/// Describes as many faults as fit into `room` characters, and names the pods of the others.
pub(super) fn describe(faults: &[&Fault<'_>], room: usize) -> String {
    let mut text = String::new();
    for count in (1..=faults.len().min(FAULTS_SHOWN)).rev() {
        let (shown, others) = faults.split_at(count);
        let sentences: Vec<String> = shown.iter().map(|fault| fault.text()).chain(summary(others)).collect();
        text = sentences.join(" ");
        if text.chars().count() <= room {
            break;
        }
    }
    cut(&text, room)
}

impl Fault<'_> {
    fn text(&self) -> String {
        format!(
            "{}: {}. {} See \"{}\" in docs/operations.md.",
            names(&self.pods),
            cut(self.cause, CAUSE_LENGTH),
            self.advice.text(self.pods.first().copied().unwrap_or_default()),
            section(self.kind)
        )
    }
}

fn summary(faults: &[&Fault<'_>]) -> Option<String> {
    let mut pods = BTreeMap::<FindingKind, BTreeSet<&str>>::new();
    for fault in faults {
        pods.entry(fault.kind).or_default().extend(&fault.pods);
    }

    let parts: Vec<String> = pods
        .into_iter()
        .map(|(kind, pods)| format!("{} on {}", kind.as_str(), names(&Vec::from_iter(pods))))
        .collect();
    (!parts.is_empty()).then(|| format!("Also: {}.", parts.join("; ")))
}

fn names(pods: &[&str]) -> String {
    let mut shown = Vec::new();
    let mut length = 0;
    for pod in pods {
        length += pod.len() + ", ".len();
        if length > NAMES_LENGTH {
            shown.push(format!("{} more", pods.len() - shown.len()));
            break;
        }
        shown.push((*pod).to_owned());
    }
    list(shown)
}

pub(super) fn cut(text: &str, length: usize) -> String {
    if text.chars().count() <= length {
        return text.to_owned();
    }
    text.chars().take(length.saturating_sub(1)).chain(['…']).take(length).collect()
}
