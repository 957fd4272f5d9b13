//! Reports what a move would do. One router checks the databases, and each plans the statements of its own clients.

mod statements;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quartet_archive::superuser::LOCK_KEY;
use quartet_client::moves::Layout;
use quartet_client::preview::{ENTRIES_MAX, Preview, Report};
use tokio::sync::watch;
use tokio::time::sleep;

use self::statements::Planner;
use super::Mover;
use super::check::{Purpose, check};
use super::rules::new_catalog;
use super::run::{is_true, rows};
use crate::control::samples::Sample;
use crate::shards::connection::{QueryError, ServerConnection};

/// The router that has this advisory lock checks the databases.
const LOCK: i32 = -2;
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Each new report changes the status of the resource.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
const IDLE: Duration = Duration::from_millis(100);
/// After each piece of work, the preview rests this many times as long.
const REST: u32 = 19;
const TEXT_BYTES_MAX: usize = 1000;

impl Mover {
    /// This router's part of the preview. None while there is none.
    pub fn preview(&self) -> Option<Report> {
        self.preview.borrow().clone()
    }

    /// Runs as long as the router.
    pub(super) async fn run_previews(self: Arc<Self>) {
        let mut requests = self.requests.clone();
        let samples = self.router.shared().samples.clone();
        loop {
            let wanted = requests.borrow().moves.preview.clone();
            samples.reset(wanted.is_some());
            self.preview.send_replace(None);

            let work = async {
                let Some(layout) = &wanted else { return std::future::pending().await };
                let checked = watch::Sender::<Preview>::default();
                let report = async {
                    loop {
                        let preview = checked.borrow().clone().merge(samples.report());
                        self.preview.send_replace(Some(Report { of: layout.clone(), preview }));
                        sleep(REPORT_INTERVAL).await;
                    }
                };
                tokio::join!(report, self.repeat_checks(layout, &checked), self.plan_samples(layout));
            };
            tokio::select! {
                () = Box::pin(work) => {}
                Ok(_) = requests.wait_for(|now| now.moves.preview != wanted) => {}
            }
        }
    }

    async fn repeat_checks(&self, layout: &Layout, checked: &watch::Sender<Preview>) {
        let mut lock = None;
        loop {
            if !matches!(self.takes_lock(&mut lock).await, Ok(true)) {
                sleep(REPORT_INTERVAL).await;
                continue;
            }

            let began = Instant::now();
            let shards = self.router.shards();
            let new = layout.settings(&shards.settings.borrow());
            let volume = self.inputs.borrow().generations.volume_bytes;
            let mut found =
                Box::pin(check(&shards, &new, volume, Purpose::Preview)).await.unwrap_or_else(|error| {
                    Preview {
                        obstacles: vec![format!("The databases cannot be checked: {}.", error.describe())],
                        ..Preview::default()
                    }
                });

            for list in [&mut found.obstacles, &mut found.refused_code] {
                if list.len() > ENTRIES_MAX {
                    let more = list.split_off(ENTRIES_MAX - 1).len();
                    list.push(format!("There are {more} more."));
                }
                list.iter_mut().for_each(shorten);
            }
            found.tables.sort_by_key(|table| std::cmp::Reverse(table.rows.iter().sum::<u64>()));
            found.tables.truncate(ENTRIES_MAX);

            found.checked_at = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second()).ok();
            checked.send_replace(found);
            sleep(CHECK_INTERVAL.max(REST * began.elapsed())).await;
        }
    }

    async fn takes_lock(&self, lock: &mut Option<ServerConnection>) -> Result<bool, QueryError> {
        let mut server = match lock.take() {
            Some(server) => server,
            None => self.router.shards().admin("postgres", 0).await?.detach(),
        };
        let has_lock =
            is_true(&mut server, &format!("SELECT pg_try_advisory_lock({LOCK_KEY}, {LOCK})")).await?;
        *lock = Some(server);
        Ok(has_lock)
    }

    async fn plan_samples(&self, layout: &Layout) {
        let samples = self.router.shared().samples.clone();
        let mut planners = HashMap::new();
        loop {
            let Some(sample) = samples.take() else {
                sleep(IDLE).await;
                continue;
            };
            // After an error, the statement counts as skipped.
            let Ok(planner) = self.planner(layout, &sample, &mut planners).await else {
                sleep(IDLE).await;
                continue;
            };

            let samples = samples.clone();
            let plan = tokio::task::spawn_blocking(move || {
                let began = Instant::now();
                samples.planned(sample.id, planner.finding(&sample));
                began.elapsed()
            });
            sleep(REST * plan.await.unwrap_or(IDLE)).await;
        }
    }

    /// `known`: by database, with the fingerprint of the catalog that each was made for.
    async fn planner(
        &self,
        layout: &Layout,
        Sample { database, .. }: &Sample,
        known: &mut HashMap<String, (u64, Arc<Planner>)>,
    ) -> Result<Arc<Planner>, QueryError> {
        let shared = self.router.shared();
        let current = shared.catalogs.get(database).await?.snapshot.fingerprint;
        if let Some((_, planner)) = known.get(database).filter(|(fingerprint, _)| *fingerprint == current) {
            return Ok(planner.clone());
        }

        let mut admin = shared.shards.admin(database, 0).await?;
        let old = shared.shards.settings.borrow().clone();
        let (catalog, _) =
            new_catalog(crate::schema::guard::snapshot(&mut admin).await?, &old, &layout.settings(&old));
        let views = "SELECT relname, rtrim(pg_get_viewdef(oid), ';') FROM pg_class \
            WHERE oid >= 16384 AND relkind = 'v' AND relpersistence <> 't'";
        let views = rows::<2>(&mut admin, views).await?.into_iter().map(Into::into).collect();

        let planner = Arc::new(Planner { schema: catalog.schema, views });
        known.insert(database.clone(), (current, planner.clone()));
        Ok(planner)
    }
}

fn shorten(text: &mut String) {
    if text.len() > TEXT_BYTES_MAX {
        text.replace_range(text.floor_char_boundary(TEXT_BYTES_MAX).., "…");
        text.shrink_to_fit();
    }
}
