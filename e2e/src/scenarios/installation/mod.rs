//! What a new user meets first: the chart, the CRDs, the defaults, the examples, the quickstart and the console.

pub(super) mod admission;

mod chart;
#[cfg(feature = "long")]
mod console;
#[cfg(feature = "long")]
mod console_outages;
mod examples;
mod quickstart;
mod safe_defaults;

use std::time::Duration;

use super::Scenario;

pub(super) const SCENARIOS: &[Scenario] = scenarios! {
    #[cfg(feature = "long")]
    "console" = console::used, on_kind:
        "two users with separate browsers change the same table, see a blocker and a hanging member, and run a curl command";
    #[cfg(feature = "long")]
    "console-outages" = console_outages::run, on_kind:
        "the console shows a killed primary and a member that is down; a read-only one refuses changes, and a new token ends its sessions";
    "quickstart" = quickstart::first_kind:
        "the commands for a SyncCluster in docs/quickstart.md print what the page shows";
    "quickstart-other-kinds" = quickstart::other_kinds:
        "the same for the other three kinds";
    "tutorial" = quickstart::tutorial, exclusive, within_mins(20):
        "with the commands of docs/tutorial.md, Wagtail keeps its documents through a failover and a restore";
    "safe-defaults" = safe_defaults::run, on_kind, core, no_faults:
        "the shortest manifests refuse strangers and plain peers, and their Secrets work unchanged; auth.open opens";
    "admission-rules" = admission::rules:
        "each validation rule of the CRDs rejects what it should, and nothing else";
    "examples" = examples::accepted:
        "the API server and the operator accept every manifest in examples/";
    "admission-kubectl" = admission::kubectl_applies:
        "kubectl apply -f crds/ installs the CRDs";
    "chart-defaults" = chart::installs_by_default, on_kind:
        "the chart installs without values beside another release, and is uninstalled completely";
};
