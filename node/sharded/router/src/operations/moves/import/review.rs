//! Whatever decides an answer or an access is carried over from the source, or is named as a difference.
//!
//! A *review* does both. The first one follows the schema, before any row is copied. Later ones follow each change in the
//! catalogs of either side, and the last one decides about `finish`.

use std::time::{Duration, Instant};

use quartet_client::additions::Additions;
use quartet_client::import::{Accepted, Difference, Progress};
use serde::Deserialize;
use tokio::time::sleep;

use super::carried::Fact;
use super::names::Names;
use super::objects::Catalogs;
use super::{INTERVAL, Import};
use crate::operations::moves::Mover;
use crate::operations::moves::run::{Stop, rows};
use crate::operations::moves::views;

/// Reviews take at most one part in this many of the time.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_mins(1);

/// A row of `left_out.sql`.
#[derive(Deserialize)]
struct LeftOut {
    kind: String,
    object: String,
    message: String,
    blocking: bool,
}

/// When the next review is needed.
pub(super) struct Reviews {
    catalogs: Catalogs,
    /// The fingerprint and `import.accept` from before the last review.
    fingerprint: String,
    accepted: Accepted,
    not_before: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Schema {
    Same,
    /// The source's schema has changed, and our side has the same change now.
    Followed,
    /// Only a new copy can follow the change.
    Changed,
}

impl Mover {
    /// [`Self::import`] with the differences from the source.
    pub fn import_report(&self) -> Option<Progress> {
        let progress = self.import()?;
        let all = self.import_differences.borrow().clone();
        Some(Progress { differences: all.map(|all| self.import_accepted().listed(&all)), ..progress })
    }

    /// `import.accept`. Nothing is accepted while its file cannot be read.
    pub fn import_accepted(&self) -> Accepted {
        let additions = Additions::read(&self.options.passwords);
        additions.map_or_default(|additions| additions.import_accept.iter().collect())
    }

    pub(super) async fn until_accepted_changes(&self, before: &Accepted) {
        while self.import_accepted() == *before {
            sleep(INTERVAL).await;
        }
    }
}

impl Import<'_> {
    pub(super) async fn reviews(&mut self) -> Result<Reviews, Stop> {
        Ok(Reviews {
            catalogs: self.catalogs().await?,
            fingerprint: String::new(),
            accepted: Accepted::default(),
            not_before: Instant::now(),
        })
    }

    pub(super) async fn review_if_due(&mut self, reviews: &mut Reviews) -> Result<Schema, Stop> {
        let began = Instant::now();
        if began < reviews.not_before {
            return Ok(Schema::Same);
        }

        let fingerprint = self.fingerprint(&reviews.catalogs).await?;
        let accepted = self.mover.import_accepted();
        let clock = self.clock;
        let schema = if fingerprint == reviews.fingerprint && accepted == reviews.accepted {
            Schema::Same
        } else {
            clock.beside(self.review()).await?
        };
        reviews.fingerprint = fingerprint;
        reviews.accepted = accepted;
        reviews.not_before = Instant::now() + PAUSE_MAX.min(began.elapsed() * (PAUSE_FACTOR - 1));
        Ok(schema)
    }

    pub(super) async fn review(&mut self) -> Result<Schema, Stop> {
        let mut names = self.names().await?;
        let dumped = self.dump(&names).await?;
        if dumped.digest != self.record.dump || !names.obstacles().is_empty() {
            return Ok(Schema::Changed);
        }

        self.create_roles(&mut names).await?;
        let schema = Box::pin(self.follow_definitions(&dumped.definitions, &names)).await?;
        if schema == Schema::Changed {
            return Ok(schema);
        }
        Box::pin(self.carry_and_compare(&names, &dumped.facts)).await?;

        // The change may have given a function its own search path. Saving the record leads to another review.
        if schema == Schema::Followed && !self.record.changed_views.is_empty() {
            self.refresh_views().await?;
            self.save(self.record.phase).await?;
        }
        Ok(schema)
    }

    pub(super) async fn carry_and_compare(&mut self, names: &Names, facts: &[Fact]) -> Result<(), Stop> {
        let carried = self.carry(names, facts).await?;
        if carried.has_changed {
            self.renew_receivers().await?;
            self.mover.router.shared().catalogs.announce_change(&self.database).await;
        }

        // Of two with the same name, the first is shown.
        let mut all = self.record.refused.clone();
        let changed_view =
            |path: &String| Difference::new("materialized-view", path, &views::describe_change(path), true);
        all.extend(self.record.changed_views.iter().map(changed_view));
        all.extend(self.left_out().await?);
        all.extend(self.extension_tables().await?.differences);
        all.extend(self.undumped_tables().await?);
        all.extend(self.bypassing_code().await?);
        let catalogs = self.catalogs().await?;
        all.extend(self.missing_objects(&catalogs).await?);
        all.extend(self.difference_of_merger(names).await?);
        all.extend(self.differences_of_names(names).await?);
        all.extend(self.difference_of_database_name().await?);
        all.extend(self.differences_of_logins(names).await?);
        all.extend(carried.differences);
        all.extend(self.differences_of_access(names).await?);
        all.extend(Box::pin(self.carry_settings(names)).await?);
        all.extend(self.differences_of_text().await?);
        self.mover.import_differences.send_replace(Some(all));
        Ok(())
    }

    /// The differences that the source alone shows. The copy waits for those that are blocking.
    pub(super) async fn left_out(&mut self) -> Result<Vec<Difference>, Stop> {
        let found: Vec<LeftOut> = self.ask_typed(&self.sql(include_str!("left_out.sql"))).await?;
        let difference = |row: LeftOut| Difference::new(&row.kind, &row.object, &row.message, row.blocking);
        Ok(self.unfollowed_tables().await?.into_iter().chain(found.into_iter().map(difference)).collect())
    }

    /// The owners whose code could bypass row security. The copy waits until they are accepted.
    pub(super) async fn bypassing_code(&mut self) -> Result<Vec<Difference>, Stop> {
        let query = self.sql(include_str!("bypass.sql"));
        let difference = |[owner, table]: [String; 2]| {
            let message = format!(
                "The tables of {owner} force row security, so they are copied with BYPASSRLS. Meanwhile, code in their checks \
                 and indexes could read all rows of {table}."
            );
            Difference::new("code", &owner, &message, true)
        };
        Ok(rows(&mut self.admin, &query).await?.into_iter().map(difference).collect())
    }

    /// A sentence for each of these differences that is blocking, and not accepted.
    pub(super) fn unaccepted(&self, differences: &[Difference]) -> Vec<String> {
        let pending = self.mover.import_accepted().pending(differences);
        let sentence = |Difference { name, message, .. }: &Difference| {
            format!("{message} To start the copy, add \"{name}\" to spec.import.accept.")
        };
        pending.into_iter().map(sentence).collect()
    }

    /// What `finish` waits for, by the last review.
    pub(super) fn holds_finish(&self) -> Option<String> {
        let all = self.mover.import_differences.borrow().clone();
        let is_free = all.is_some_and(|all| self.mover.import_accepted().pending(&all).is_empty());
        (!is_free).then(|| "Read status.import.differences before you stop the source's writers.".to_owned())
    }
}
