//! The queues of a SyncCluster, with their rates and how full they are.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::future::join_all;
use maud::{Html, html};
use quartet_client::queue::{DEAD_LETTER_ENDING, QueueStatus};
use serde::{Deserialize, Serialize};

use super::lists::ReadList;
use super::{ROWS, contains};
use crate::api::{Api, Failure, TIMEOUT, detail};
use crate::fleet::{Member, Members};
use crate::live::View;
use crate::page::{self, TableRow, number, table};

/// A rate is the mean between two samples that are so far apart.
const SPAN: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(1));

/// `GET /queues/traffic` of a member.
#[derive(Deserialize)]
struct Counted {
    max_bytes: u64,
    queues: ByQueue,
}

type ByQueue = BTreeMap<String, Messages>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Messages {
    published: f64,
    delivered: f64,
}

/// The last sample of each member, by its URL.
#[derive(Default)]
pub(crate) struct QueueSamples(Mutex<HashMap<String, QueueSample>>);

struct QueueSample {
    at: Instant,
    counts: ByQueue,
    rates: Option<ByQueue>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct QueueLoad {
    /// Per second. None until a member has answered twice.
    queue_rates: Option<ByQueue>,
    /// The size limit of all queues of a partition. Earlier versions do not report it.
    queue_max_bytes: Option<u64>,
}

impl QueueSamples {
    fn rates(&self, url: &str, counts: ByQueue, now: Instant) -> Option<ByQueue> {
        let mut samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        samples.retain(|_, sample| now - sample.at <= SPAN.1);
        if let Some(recent) = samples.get(url).filter(|sample| now - sample.at < SPAN.0) {
            return recent.rates.clone();
        }
        let rates: Option<ByQueue> = samples.get(url).map(|last| {
            // A count that has fallen has begun again.
            let rate = |count: f64, was: f64| {
                (if count < was { count } else { count - was }) / (now - last.at).as_secs_f64()
            };
            let each = counts.iter().map(|(queue, it)| {
                let was = last.counts.get(queue).copied().unwrap_or_default();
                let (published, delivered) =
                    (rate(it.published, was.published), rate(it.delivered, was.delivered));
                (queue.clone(), Messages { published, delivered })
            });
            each.filter(|(_, rates)| *rates != Messages::default()).collect()
        });
        samples.insert(url.to_owned(), QueueSample { at: now, counts, rates: rates.clone() });
        rates
    }
}

pub(super) async fn load(api: &Api, cluster: &Members) -> QueueLoad {
    let Ok(http) = &api.http_of(cluster) else { return QueueLoad::default() };
    let each = cluster.members.iter().map(|Member { url, .. }| async move {
        let answer = http.get(format!("{url}/queues/traffic")).timeout(TIMEOUT).send().await.ok()?;
        let Counted { max_bytes, queues } = answer.json().await.ok()?;
        Some((max_bytes, api.queue_samples.rates(url, queues, Instant::now())))
    });
    let mut load = QueueLoad::default();
    for (max_bytes, rates) in join_all(each).await.into_iter().flatten() {
        load.queue_max_bytes = Some(max_bytes.max(1));
        let Some(rates) = rates else { continue };
        let sums = load.queue_rates.get_or_insert_default();
        for (queue, Messages { published, delivered }) in rates {
            let sum = sums.entry(queue).or_default();
            sum.published += published;
            sum.delivered += delivered;
        }
    }
    load
}

/// The queues with the most dead messages come first, and then those with the longest backlog.
pub(super) async fn read(
    api: &Api,
    cluster: &Members,
    wanted: &str,
) -> Result<ReadList<QueueStatus>, Failure> {
    let mut queues = ReadList::<QueueStatus>::read(api, cluster, wanted).await?;

    // Members do not list a queue whose messages are all dead, only its dead-letter queue.
    let listed = names(&queues.items);
    let mut all_dead = Vec::new();
    for dead in &queues.items {
        if let Some(name) = dead.queue.strip_suffix(DEAD_LETTER_ENDING).filter(|name| !listed.contains(name))
        {
            let dead_lettered = dead.ready + dead.in_flight + dead.delayed;
            all_dead.push(QueueStatus { queue: name.to_owned(), dead_lettered, ..QueueStatus::default() });
        }
    }
    queues.items.extend(all_dead.into_iter().filter(|queue| queue.dead_lettered > 0));

    queues.items.sort_by_key(|queue| std::cmp::Reverse((queue.dead_lettered, queue.ready)));
    Ok(queues)
}

fn names(queues: &[QueueStatus]) -> BTreeSet<&str> {
    queues.iter().map(|queue| queue.queue.as_str()).collect()
}

pub(super) async fn section(view: View) -> Result<Html, Failure> {
    let cluster = detail!(view.resource, SyncCluster);
    let wanted = view.search.q.trim();
    let (queues, load) = tokio::join!(read(&view.api, cluster, wanted), load(&view.api, cluster));
    Ok(content(&queues?, &load, wanted))
}

fn content(list: &ReadList<QueueStatus>, load: &QueueLoad, wanted: &str) -> Html {
    let queues = &list.items;
    let listed = names(queues);
    // A queue whose consumers keep up is often empty.
    let busy = load.queue_rates.iter().flat_map(BTreeMap::keys);
    let empty = busy.filter(|name| list.is_whole && !listed.contains(name.as_str()));
    let empty: Vec<_> =
        empty.map(|name| QueueStatus { queue: name.clone(), ..QueueStatus::default() }).collect();
    let found: Vec<_> = queues.iter().chain(&empty).filter(|queue| contains(&queue.queue, wanted)).collect();
    let row = |queue: &&QueueStatus| {
        let rates = load.queue_rates.as_ref().map(|all| all.get(&queue.queue).copied().unwrap_or_default());
        let cells = html! {
            td { b { (queue.queue) } }
            td.number { (number(queue.ready)) }
            td.number { (number(queue.in_flight)) }
            td.number { (number(queue.delayed)) }
            td.number.bad[queue.dead_lettered > 0] { (number(queue.dead_lettered)) }
            td.number { (rates.map_or("–".into(), |it| format!("{:.1}", it.published))) }
            td.number { (rates.map_or("–".into(), |it| format!("{:.1}", it.delivered))) }
            td.number { (page::bytes(queue.bytes)) }
            td.number title="The queues of a partition share queue.maxBytes" {
                @if let Some(max) = load.queue_max_bytes {
                    meter value=(queue.bytes) max=(max) high=(max / 10 * 8) optimum="0" {}
                    " " (queue.bytes * 100 / max) " % of " (page::bytes(max))
                }
            }
        };
        TableRow::new(&queue.queue, cells)
    };
    let rows: Vec<_> = found.iter().take(ROWS).map(row).collect();
    let heads =
        ["Queue", "Ready", "In flight", "Delayed", "Dead", "Published/s", "Delivered/s", "Size", "Full"];
    html! {
        section #queues {
            h2 { "Queues" }
            (table(&heads, &rows, &page::nothing("queues with messages", wanted)))
            (list.remainder(rows.len(), found.len()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_need_two_recent_samples_and_survive_a_restart() {
        let (samples, start) = (QueueSamples::default(), Instant::now());
        let rates =
            [(0, 100.0), (2000, 120.0), (2001, 121.0), (4000, 6.0), (99_000, 50.0)].map(|(ms, published)| {
                let counts = [("jobs".to_owned(), Messages { published, delivered: 0.0 })].into();
                samples
                    .rates("member", counts, start + Duration::from_millis(ms))
                    .map(|it| it["jobs"].published)
            });
        assert_eq!(rates, [None, Some(10.0), Some(10.0), Some(3.0), None]);
    }

    #[test]
    fn a_queue_shows_how_full_it_is_and_an_empty_one_its_rates() {
        let rates = [("busy".to_owned(), Messages { published: 2.5, delivered: 7.0 })].into();
        let load = QueueLoad { queue_rates: Some(rates), queue_max_bytes: Some(200) };
        let items = vec![QueueStatus { queue: "idle".into(), bytes: 50, ..QueueStatus::default() }];
        let page = content(&ReadList { items, is_whole: true }, &load, "").into_string();
        assert!([">busy<", ">2.5<", ">7.0<", "25 % of 200 B"].iter().all(|it| page.contains(it)), "{page}");
    }
}
