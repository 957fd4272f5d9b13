//! The top of each resource's page: its health and what to do, how full it is, its last backup, and how to connect.

use futures::future::join_all;
use maud::{Html, html};

use crate::api::{Api, Failure, TIMEOUT};
use crate::fleet::{Backups, Detail, Endpoint, LongWork, Member, Members, Notice, Resource, Usage};
use crate::live::View;
use crate::{history, page};

/// What can become full, with the metrics of its use and of its limit.
type Limit = (&'static str, &'static str, &'static str);

const SYNC_LIMITS: &[Limit] = &[("Messages and locks", "state_bytes", "state_capacity_bytes")];
const STORAGE_LIMITS: &[Limit] = &[
    ("Volume", "storage_volume_used_bytes", "storage_volume_limit_bytes"),
    ("Inodes", "storage_volume_used_inodes", "storage_volume_limit_inodes"),
    ("Memory for names", "storage_records_bytes", "storage_records_limit_bytes"),
];
/// The alerts fire at this use.
const HIGH_PERCENT: u64 = 80;

/// The state of a resource, and each problem with what to do.
pub(crate) fn health(resource: &Resource, stale: Option<&str>) -> Html {
    html! {
        div #health {
            @if let Some(stale) = stale { p.notice.warn.outdated { "The state of the resource may be outdated: " (stale) } }
            p.summary {
                (page::condition(resource))
                @if !resource.members.is_empty() { span { "members " b { (resource.members) } } }
                @if !resource.version.is_empty() { span { "version " b { (resource.version) } } }
                @if let Some(age) = page::age(resource.created_at) { span { "age " b { (age) } } }
            }
            @for outage in &resource.summary.outages { (history::outage(outage)) }
            @for Notice { reason, message, advice } in &resource.notices() {
                p.notice.warn {
                    b { (reason) } " " (message)
                    @if !advice.is_empty() { br; b { "What to do: " } (markdown(advice)) }
                }
            }
            @for task in &resource.summary.progress { (running(task)) }
        }
    }
}

fn running(task: &LongWork) -> Html {
    html! {
        p {
            b { (task.task) } " on " (task.pod) " "
            @if let Some(bytes) = task.bytes {
                @if let Some(total) = task.total_bytes.filter(|total| *total > 0) {
                    progress value=(bytes) max=(total) aria-label=(task.task) {}
                    " " (page::bytes(bytes)) " of about " (page::bytes(total))
                } @else { (page::bytes(bytes)) " so far" }
            }
            @if let Some(age) = page::age(task.started_at) { " " span.quiet { "started " (age) " ago" } }
        }
    }
}

pub(crate) async fn cards(view: &View) -> Html {
    let resource = &view.resource;
    let fullness = view.section("fullness", "How full", fullness(view.clone())).await;
    html! {
        div.cards #summary {
            (fullness)
            section #last-backup { h2 { "Last backup" } (last_backup(resource.backups.as_ref())) }
            section #connect {
                h2 { "Connect" }
                @for Endpoint { protocol, address, secrets } in &resource.summary.endpoints {
                    p {
                        (protocol) " " code.address { (address) }
                        @if !secrets.is_empty() { br; span.quiet { "Secrets: " (secrets.join(", ")) } }
                    }
                }
            }
        }
    }
}

async fn fullness(View { api, resource, .. }: View) -> Result<Html, Failure> {
    let usage = match &resource.detail {
        Detail::SyncCluster(cluster) => measure(&api, cluster, SYNC_LIMITS).await,
        Detail::StorageCluster(cluster) => measure(&api, cluster, STORAGE_LIMITS).await,
        Detail::GaleraCluster(_) | Detail::ShardedDatabase(_) => resource.summary.volumes.clone(),
    };
    Ok(html! { section #fullness { h2 { "How full" } (fullest(&usage)) } })
}

/// Asks all members. Those that do not answer are left out.
async fn measure(api: &Api, cluster: &Members, limits: &[Limit]) -> Vec<Usage> {
    let Ok(http) = api.http_of(cluster) else { return Vec::new() };
    let ask = async |member: &Member| {
        let answer = http.get(format!("{}/metrics", member.url)).timeout(TIMEOUT).send().await.ok()?;
        Some(usage(limits, &member.name, &answer.text().await.ok()?))
    };
    join_all(cluster.members.iter().map(ask)).await.into_iter().flatten().flatten().collect()
}

fn usage(limits: &[Limit], member: &str, metrics: &str) -> Vec<Usage> {
    let value = |name: &str| {
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<u64>().ok())
    };
    let usage = |(what, used, limit): Limit| {
        let percent = value(used)?.saturating_mul(100).checked_div(value(limit)?)?;
        Some(Usage { what: what.to_owned(), member: member.to_owned(), percent })
    };
    limits.iter().copied().filter_map(usage).collect()
}

/// Shows the member that is closest to each limit.
fn fullest(usage: &[Usage]) -> Html {
    let mut fullest: Vec<&Usage> = Vec::new();
    for one in usage {
        match fullest.iter_mut().find(|known| known.what == one.what) {
            Some(known) if known.percent < one.percent => *known = one,
            Some(_) => {}
            None => fullest.push(one),
        }
    }
    html! {
        @if fullest.is_empty() { p.quiet { "Unknown: no member has reported it." } }
        @for Usage { what, member, percent } in fullest {
            p {
                meter value=(percent) max="100" high=(HIGH_PERCENT) optimum="0" aria-label=(what) {}
                " " b { (percent) " %" } " " (what) " " span.quiet { "on " (member) }
            }
        }
    }
}

fn last_backup(backups: Option<&Backups>) -> Html {
    let Some(backups) = backups else {
        return html! { p { "None: " code { "spec.backup" } " is not set." } };
    };
    html! {
        p {
            (page::state(backups.backed_up, if backups.backed_up { "BackedUp" } else { &backups.reason })) " "
            @match page::age(backups.stored.first().map(|backup| backup.started_at)) {
                Some(age) => { a href="#backups" { "started " b { (age) } " ago" } }
                None => { "No backup can be restored." }
            }
        }
        @if let Some(until) = backups.restorable_until { p { "Restorable until " (until) } }
    }
}

/// Renders code, and names the page behind each link. The console does not know where the manual is published.
fn markdown(text: &str) -> Html {
    let mut pieces = text.split("](");
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        if let Some(bracket) = plain.rfind('[') {
            plain.remove(bracket);
        }
        plain.extend([" (docs/", piece]);
    }
    html! { @for (at, piece) in plain.split('`').enumerate() { @if at % 2 == 1 { code { (piece) } } @else { (piece) } } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fullest_member_is_shown_and_a_silent_one_is_not_empty() {
        let of = |member, used| {
            usage(SYNC_LIMITS, member, &format!("state_bytes {used}\nstate_capacity_bytes 200\n"))
        };
        let shown = fullest(&[of("a", 20), of("b", 170), of("c", 40)].concat()).into_string();
        assert!(shown.contains("85 %") && shown.contains("on b") && !shown.contains("on a"), "{shown}");
        assert!(fullest(&usage(SYNC_LIMITS, "a", "")).into_string().contains("Unknown"));
    }

    #[test]
    fn only_work_with_a_total_has_a_bar() {
        let shown = |total_bytes| {
            running(&LongWork {
                task: "Restore".into(),
                pod: "shop-0".into(),
                started_at: None,
                bytes: Some(5),
                total_bytes,
            })
            .into_string()
        };
        assert!(shown(Some(20)).contains(r#"on shop-0 <progress value="5" max="20""#));
        assert!(shown(None).contains("so far") && !shown(None).contains("<progress"));
    }

    #[test]
    fn advice_names_the_pages_of_the_manual() {
        let shown = markdown("Set `a[].<b>`, or see [Ports](security.md#ports).").into_string();
        assert_eq!(shown, "Set <code>a[].&lt;b&gt;</code>, or see Ports (docs/security.md#ports).");
    }
}
