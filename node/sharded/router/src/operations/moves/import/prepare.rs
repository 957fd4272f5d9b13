//! Checks the source, copies all but its rows, and subscribes to its tables.
//!
//! As in a move, the tables of each owner have a *stream* of their own, because storing a row runs that owner's code.

use std::collections::BTreeMap;
use std::time::Duration;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::database::INTERNAL_USER;
use quartet_client::import::Phase;

use super::carried::Fact;
use super::names::{Names, Side};
use super::source::{CONNECTION, OPTIONS};
use super::{CHECK_PAUSE, Import};
use crate::operations::moves::check::{PARENTS, lacks_room};
use crate::operations::moves::publications;
use crate::operations::moves::roles::{self, Job};
use crate::operations::moves::run::{Stop, number, rows, typed_rows};
use crate::operations::moves::subscriptions::{self, Subscription};

const OLDEST_VERSION: u32 = 12;
pub(super) const TIMELINE: &str = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)";
/// A setting that servers have since August 2024.
const RESTRICT_KINDS: &str = "restrict_nonsystem_relation_kind";
/// The pause after a refused schema. Each attempt dumps the source's schema, and restores it.
const REHEARSAL_PAUSE: Duration = Duration::from_mins(1);
/// Our tables that a subscription can fill, with their owners.
const TABLES: &str = "SELECT pg_get_userbyid(relowner), name FROM ({RELATIONS}) AS own WHERE relkind = 'r' \
    AND relpersistence = 'p' AND relnamespace <> 'quartet'::regnamespace AND name NOT IN (SELECT name FROM ({INCOMPARABLE}) AS columns)";
/// Publishes one table in each transaction, so that none of the source's transactions can get into a deadlock with it.
const PUBLISH: &str = "DECLARE one regclass; BEGIN FOR one IN SELECT name FROM ({RELATIONS}) AS tables \
    WHERE relkind = 'r' AND relpersistence = 'p' AND identified AND oid = ANY ({TABLES}::regclass[]) LOOP \
    EXECUTE format('ALTER PUBLICATION {STREAM} ADD TABLE ONLY %s', one); COMMIT; END LOOP; END";

impl Import<'_> {
    /// Returns when the copy has begun.
    pub(super) async fn prepare(&mut self) -> Result<(), Stop> {
        self.unsubscribe().await?;
        self.check_version().await?;
        self.clean_source().await?;
        self.check().await?;
        if let Some(why) = self.find_invalid_text().await? {
            return Err(Stop::error(why));
        }

        // Without owners, no copy of this version exists.
        if self.record.owners.is_empty() {
            self.record.barriers = self.barriers().await?;
        }
        self.update_advice().await?;
        self.enter(Phase::Preparing).await?;

        let source = self.source_state().await?;
        self.record.catalog = source.catalog;
        self.record.columns = source.columns;
        self.record.files = source.files;

        // The schema may have changed before its digest was taken.
        let mut names = self.check().await?;
        let dumped = self.dump(&names).await?;
        self.record.dump = dumped.digest;
        Box::pin(self.copy_schema(&mut names, &dumped.facts)).await?;
        self.note_definitions(&dumped.definitions).await?;

        let streams = self.streams().await?;
        let mut changes = publications::changes_for_receiving(&mut self.admin).await?;
        let lenient = self.sql(include_str!("lenient.sql"));
        changes.extend(typed_rows(&mut self.admin, &lenient).await?);
        self.record.undo.clear();
        for change in changes {
            self.admin.query(&change.apply).await?;
            self.record.undo.push(change.undo);
            self.clock.note_work();
        }
        self.mover.router.shared().catalogs.announce_change(&self.database).await;

        self.subscribe(&streams).await?;
        self.record.owners = streams.into_keys().collect();
        self.record.timeline = self.admin.value(TIMELINE).await?;
        self.record.copies += 1;
        self.enter(Phase::Copying).await
    }

    async fn copy_schema(&mut self, names: &mut Names, facts: &[Fact]) -> Result<(), Stop> {
        self.record.owners.clear();
        self.record.changed_views.clear();
        self.clear().await?;
        self.undo_carried(names).await?;

        self.create_roles(names).await?;
        // The owner of a partition needs the rights of its parent's owner.
        self.carry_memberships(facts).await?;
        self.record.refused = Box::pin(self.restore(names)).await?;
        self.copy_extension_tables().await?;
        Box::pin(self.carry_and_compare(names, facts)).await?;
        for old in names.replaced().filter(|old| names.is_free(old)) {
            self.attempt(&format!("DROP ROLE {}", escape_identifier(old))).await?;
        }

        let mut obstacles = self.unaccepted(&self.record.refused);
        let code = self.bypassing_code().await?;
        obstacles.extend(self.unaccepted(&code));
        if obstacles.is_empty() { Ok(()) } else { Err(Stop::Blocked(obstacles.join(" "), REHEARSAL_PAUSE)) }
    }

    /// The paths of each owner's tables. Without tables, one stream still shows the source's position.
    async fn streams(&mut self) -> Result<BTreeMap<String, Vec<String>>, Stop> {
        let query = self.sql(TABLES);
        let mut streams: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for [owner, table] in rows(&mut self.admin, &query).await? {
            streams.entry(owner).or_default().push(table);
        }
        if streams.is_empty() {
            streams.insert(INTERNAL_USER.to_owned(), Vec::new());
        }
        Ok(streams)
    }

    async fn subscribe(&mut self, streams: &BTreeMap<String, Vec<String>>) -> Result<(), Stop> {
        self.show(
            Phase::Preparing,
            "Creating the slot. That waits for the source's open transactions.".into(),
        );
        let mut create: Vec<_> =
            (0..streams.len()).map(|stream| format!("CREATE PUBLICATION {}", self.stream(stream))).collect();
        create.push(include_str!("unpublish.sql").to_owned());
        self.start_watchdog(&create.join("; ")).await?;

        // A subscription ignores the options of a service.
        let mut options = OPTIONS.to_owned();
        // It finds a table by its name, and would also copy a view that has that name by then.
        if !self
            .list(&format!("SELECT name FROM pg_settings WHERE name = '{RESTRICT_KINDS}'"))
            .await?
            .is_empty()
        {
            options = format!("{options} -c {RESTRICT_KINDS}=view,foreign-table");
        }

        for (stream, (owner, tables)) in streams.iter().enumerate() {
            let name = self.stream(stream);
            let tables: Vec<_> = tables.iter().map(|path| escape_literal(path)).collect();
            let publish = self
                .sql(PUBLISH)
                .replace("{STREAM}", &name)
                .replace("{TABLES}", &format!("ARRAY[{}]", tables.join(", ")));
            self.list(&format!("DO {}", escape_literal(&publish))).await?;

            let subscription = Subscription {
                name: name.clone(),
                connection: format!("{CONNECTION} options='{options}'"),
                publication: name,
                receiver: self.create_receiver(owner).await?,
            };
            let created = subscriptions::create(&mut self.admin, &subscription).await;
            created.map_err(|error| Stop::Interrupted(format!("Cannot subscribe: {}.", error.describe())))?;
        }
        Ok(())
    }

    /// Grants the receivers what they lack. An owner may have lost privileges on its own tables.
    pub(super) async fn renew_receivers(&mut self) -> Result<(), Stop> {
        for (stream, owner) in self.record.owners.clone().iter().enumerate() {
            let receiver = format!(
                "SELECT pg_get_userbyid(subowner) FROM pg_subscription WHERE subname = '{}'",
                self.stream(stream)
            );
            let receiver = self.admin.value(&receiver).await?;
            roles::grant_missing(&mut self.admin, Job::Receiver, owner, &receiver).await?;
        }
        Ok(())
    }

    async fn create_receiver(&mut self, owner: &str) -> Result<String, Stop> {
        let name = roles::create(&mut self.admin, Job::Receiver, owner).await?;
        // The source writes money in this form, whatever the database's setting is.
        self.change(&format!("ALTER ROLE {} SET lc_monetary = 'C'", escape_identifier(&name))).await?;
        Ok(name)
    }

    async fn check_version(&mut self) -> Result<(), Stop> {
        let theirs = self.source_version().await?;
        let ours = subscriptions::version(&mut self.admin).await?;
        let why = format!(
            "The source has PostgreSQL {theirs}. It must have at least {OLDEST_VERSION}, and at most spec.version ({ours})."
        );
        if (OLDEST_VERSION..=ours).contains(&theirs) { Ok(()) } else { Err(Stop::error(why)) }
    }

    async fn check(&mut self) -> Result<Names, Stop> {
        let obstacles = self.ask::<2>(&self.sql(include_str!("obstacles.sql"))).await?;
        let lacks_temporary = obstacles.iter().any(|[_, lacks_temporary]| lacks_temporary == "t");
        let mut found: Vec<String> = obstacles.into_iter().map(|[message, _]| message).collect();
        // This check needs the privileges that the first one names.
        if !lacks_temporary {
            found.extend(self.inlined_functions().await?);
        }
        if found.is_empty() {
            found.extend(self.writing_event_triggers().await?);
        }
        found.extend(self.try_replication().await?);
        let bytes = self.list("SELECT pg_database_size(current_database())").await?.concat();
        found.extend(lacks_room(self.request.volume_bytes, number(&bytes)?));

        let names = self.names().await?;
        found.extend(names.obstacles());
        found.extend(self.list(&(names.prelude(Side::Source) + PARENTS)).await?);
        // One more worker starts the subscriptions, and one copies a table.
        let workers = names.owners_of_tables() + 2;
        if number::<usize>(&self.admin.value("SHOW max_worker_processes").await?)? < workers {
            found.push(format!(
                "Each owner of tables needs a worker. Set spec.parameters.max_worker_processes to {workers}."
            ));
        }
        if names.owner == INTERNAL_USER {
            found.push("The database has no owner. Add one to spec.users.".into());
        }

        let mut left_out = self.left_out().await?;
        if names.merges_code() {
            left_out.extend(self.difference_of_merger(&names).await?);
        }
        found.extend(self.unaccepted(&left_out));
        if found.is_empty() {
            return Ok(names);
        }
        self.mover.import_differences.send_replace(Some(left_out));
        Err(Stop::Blocked(found.join(" "), CHECK_PAUSE))
    }
}
