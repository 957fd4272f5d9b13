//! Creates the source's objects in the copy, and keeps those up to date that the replication does not.
//!
//! - A *tracked* table is created and filled once. The replication does the rest.
//! - An *untracked* table is left out of the replication, because it has no snapshot or could not be created. It is copied
//!   again when its definition changes, and at the end if its rows have changed.
//! - Code is created again whenever either side has changed. The replication would keep the source's definers, misses some
//!   changes of routines, and fails on code that needs other databases.
//!
//! What the copy's server refuses is *left out*, and becomes a difference. The replication must be paused meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, OptsBuilder, ServerError};

use super::catalog::{self, Catalog, Definition, Details, Kind, Object};
use super::definers::{self, Definer};
use super::rows::{self, CopyError};
use super::{Stop, source};
use crate::schema::accounts::{self, Account};
use crate::schema::statement::identifier;
use crate::server::config::SOCKET;
use crate::server::sql::disconnect;
use crate::server::table_names::TableNames;
use crate::unreplicated::Unreplicated;

/// Engines whose tables have their own rows. They become InnoDB tables.
const ENGINES: [&str; 6] = ["InnoDB", "MyISAM", "Aria", "MEMORY", "CSV", "ARCHIVE"];
/// For the rows as they are, whatever rules the source had when they were written.
const FOR_TABLES: &str = "sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', foreign_key_checks = OFF, \
    check_constraint_checks = OFF, innodb_strict_mode = OFF";
const FOREIGN_KEYS: &str = "SELECT DISTINCT TABLE_NAME, CONSTRAINT_NAME, REFERENCED_TABLE_NAME \
    FROM information_schema.KEY_COLUMN_USAGE WHERE TABLE_SCHEMA = DATABASE() AND REFERENCED_TABLE_NAME IS NOT NULL";
const COUNTERS: &str = "SELECT TABLE_NAME, AUTO_INCREMENT FROM information_schema.TABLES \
    WHERE TABLE_SCHEMA = DATABASE() AND AUTO_INCREMENT IS NOT NULL";
/// Errors that say nothing about the object: a full volume, a member outside of the cluster, a lock, an ended statement.
const TRANSIENT: [u16; 9] = [1021, 1047, 1053, 1114, 1205, 1213, 1290, 1317, 1927];
/// With this code, Galera's own errors begin with "Got error". Others are refusals of DDL.
const DURING_COMMIT: u16 = 1180;

/// Why an object is not in the copy.
#[derive(Clone, Debug)]
pub(super) struct Refusal {
    /// The number of the server's error.
    pub(super) code: Option<u16>,
    pub(super) message: String,
}

pub(super) struct Schema<'a> {
    members: &'a Unreplicated,
    pub(super) database: &'a str,
    pub(super) names: TableNames,
    /// Both sides after the last update.
    pub(super) source: Catalog,
    pub(super) copy: Catalog,
    pub(super) untracked: BTreeSet<String>,
    pub(super) left_out: BTreeMap<Object, Refusal>,
    /// The definers, by user and host.
    pub(super) definers: BTreeMap<(String, String), Definer>,
}

impl<'a> Schema<'a> {
    /// Creates all objects in an empty database, so that what fails is known before any row is read.
    pub(super) async fn rehearse(
        members: &'a Unreplicated,
        database: &'a str,
        source: &Catalog,
    ) -> Result<Self, Stop> {
        Account::Loader(database).create(&members.sql).await?;
        let mut schema = Self {
            members,
            database,
            names: members.volume.table_names()?,
            source: Catalog::new(),
            copy: Catalog::new(),
            untracked: BTreeSet::new(),
            left_out: BTreeMap::new(),
            definers: BTreeMap::new(),
        };

        let loader = &mut schema.loader().await?;
        for (table, definition) in source.iter().filter(|(object, _)| object.kind == Kind::Table) {
            if !schema.create_table(loader, table, definition).await? || definition.other_engine().is_some() {
                schema.untracked.insert(table.name.clone());
            }
        }
        schema.update_code(source).await?;
        Ok(schema)
    }

    /// Fills all tables from the source's snapshot. `count` gets the bytes of each part.
    pub(super) async fn fill(&mut self, source: &mut Conn, count: impl Fn(u64)) -> Result<(), Stop> {
        let loader = &mut self.loader().await?;
        for trigger in self.copy.keys().filter(|object| object.kind == Kind::Trigger) {
            loader.query_drop(format!("DROP {}", trigger.sql())).await?;
        }

        let catalog = self.source.clone();
        for (table, definition) in catalog.iter().filter(|(object, _)| object.kind == Kind::Table) {
            if !self.left_out.contains_key(table) {
                self.fill_table(source, loader, table, definition, &count).await?;
            }
        }
        self.update_code(&catalog).await
    }

    /// Brings code and untracked tables to this catalog of the source. `outdated`: untracked tables with other rows.
    pub(super) async fn update(
        &mut self,
        source: &mut Conn,
        catalog: &Catalog,
        outdated: &[String],
    ) -> Result<(), Stop> {
        let loader = &mut self.loader().await?;
        for name in self.untracked.clone() {
            let table = Object::table(&name);
            let is_missing = catalog.contains_key(&table) && !self.copy.contains_key(&table);
            let is_changed = catalog.get(&table) != self.source.get(&table);
            if !(is_changed
                || outdated.contains(&name)
                || (is_missing && !self.left_out.contains_key(&table)))
            {
                continue;
            }

            // If this is interrupted, the table counts as missing.
            self.copy.remove(&table);
            self.left_out.remove(&table);
            loader.query_drop(format!("DROP TABLE IF EXISTS {}", identifier(&name))).await?;
            if let Some(definition) = catalog.get(&table)
                && self.create_table(loader, &table, definition).await?
            {
                self.fill_table(source, loader, &table, definition, drop).await?;
            }
        }
        self.update_code(catalog).await
    }

    /// The last step: sets the counters of `AUTO_INCREMENT`, and lets events run.
    pub(super) async fn complete(&mut self, source_counters: &BTreeMap<String, u64>) -> Result<(), Stop> {
        let loader = &mut self.loader().await?;
        for (table, own) in counters(loader).await? {
            if let Some(next) = source_counters.get(&table).filter(|next| **next > own) {
                loader
                    .query_drop(format!("ALTER TABLE {} AUTO_INCREMENT = {next}", identifier(&table)))
                    .await?;
            }
        }

        for (event, definition) in self.source.clone().iter().filter(|(object, _)| object.kind == Kind::Event)
        {
            if self.copy.contains_key(event) {
                drop_code(loader, event).await?;
                self.create_code(loader, event, definition, None).await?;
            }
        }
        Ok(Account::Loader(self.database).remove(&self.members.sql).await?)
    }

    async fn update_code(&mut self, source: &Catalog) -> Result<(), Stop> {
        let loader = &mut self.loader().await?;
        self.drop_dangling_keys(loader).await?;

        let reader = &mut rows::reader(&self.members.sql, self.database).await?;
        let copy = catalog::read(reader).await?;
        let outdated = self.outdated_code(source, &copy);
        for object in &outdated {
            self.left_out.remove(object);
            // If this is interrupted, the object counts as changed.
            self.source.remove(object);
            if copy.contains_key(object) {
                drop_code(loader, object).await?;
            }
        }

        // A new trigger fires last. A view can need views that come later, so failed ones are repeated.
        let mut missing: Vec<_> = source.iter().filter(|(object, _)| outdated.contains(object)).collect();
        missing.sort_by_key(|(object, definition)| (object.kind, definition.trigger()));
        while !missing.is_empty() {
            let tried = missing.len();
            for (object, definition) in &missing {
                self.create_code(loader, object, definition, Some("DISABLE")).await?;
            }
            missing.retain(|(object, _)| object.kind == Kind::View && self.left_out.contains_key(object));
            if missing.len() == tried {
                break;
            }
        }

        self.copy = catalog::read(reader).await?;
        self.source.clone_from(source);
        self.left_out.retain(|object, _| source.contains_key(object));
        Ok(())
    }

    /// A foreign key whose parent is left out would refuse every row.
    async fn drop_dangling_keys(&self, loader: &mut Conn) -> Result<(), Error> {
        for (table, key, parent) in loader.query::<(String, String, String), _>(FOREIGN_KEYS).await? {
            if self.left_out.contains_key(&Object::table(&parent)) {
                loader
                    .query_drop(format!(
                        "ALTER TABLE {} DROP FOREIGN KEY {}",
                        identifier(&table),
                        identifier(&key)
                    ))
                    .await?;
            }
        }
        Ok(())
    }

    /// The code that has changed on either side, and the other triggers of the same tables.
    fn outdated_code(&self, source: &Catalog, copy: &Catalog) -> BTreeSet<Object> {
        let has_source_changed = *source != self.source;
        let is_outdated = |object: &Object| {
            source.get(object) != self.source.get(object)
                || copy.get(object) != self.copy.get(object)
                || (has_source_changed && self.left_out.contains_key(object))
        };
        let code = || source.iter().chain(copy).filter(|(object, _)| object.kind.is_code());

        let changed = code().filter(|(object, _)| is_outdated(object));
        let tables: BTreeSet<_> =
            changed.filter_map(|(_, definition)| Some(definition.trigger()?.0)).collect();
        let is_affected =
            |definition: &Definition| definition.trigger().is_some_and(|(table, _)| tables.contains(table));
        code()
            .filter(|(object, definition)| is_outdated(object) || is_affected(definition))
            .map(|(object, _)| object.clone())
            .collect()
    }

    /// `event_status` replaces the status that an event has on the source.
    async fn create_code(
        &mut self,
        loader: &mut Conn,
        object: &Object,
        definition: &Definition,
        event_status: Option<&str>,
    ) -> Result<(), Stop> {
        let mut text = match &definition.text {
            Ok(text) => text.clone(),
            Err(why) => {
                self.leave_out(object, None, format!("The source does not show its definition: {why}"));
                return Ok(());
            }
        };
        if let Some(status) = event_status.filter(|_| object.kind == Kind::Event) {
            text = definition.parse(&text).with_status(status);
        }

        let account = definition.parse(&text).definer();
        if self.definer(account.unwrap_or_default()).await? == Definer::Replaced {
            let owner = format!("{}@localhost", identifier(&Account::Owner(self.database).user()));
            let Some(replaced) = definition.parse(&text).with_definer(&owner) else {
                self.leave_out(object, None, "It has no definer".into());
                return Ok(());
            };
            text = replaced;
        }

        let settings = ["sql_mode", "time_zone", "character_set_client", "collation_connection"]
            .into_iter()
            .filter_map(|name| Some((format!("{name} = ?"), definition.setting(name)?)));
        let (names, values): (Vec<_>, Vec<_>) = settings.unzip();
        let creating = async {
            loader.exec_drop(format!("SET {}", names.join(", ")), values).await?;
            loader.query_drop(text).await
        };
        let created = creating.await;
        self.note(object, created)?;
        Ok(reset(loader).await?)
    }

    async fn definer(&mut self, account: (String, String)) -> Result<Definer, Stop> {
        if let Some(known) = self.definers.get(&account) {
            return Ok(*known);
        }
        let definer = definers::provide(&self.members.sql, self.database, &account.0, &account.1).await?;
        self.definers.insert(account, definer);
        Ok(definer)
    }

    /// Returns whether the table exists now.
    async fn create_table(
        &mut self,
        loader: &mut Conn,
        table: &Object,
        definition: &Definition,
    ) -> Result<bool, Stop> {
        let why = match (&definition.text, &definition.details) {
            (Err(why), _) => format!("The source does not show its definition: {why}"),
            (_, Details::Table { form, .. }) if form != "BASE TABLE" => {
                format!("A table of the type {form} cannot be imported")
            }
            (_, Details::Table { engine, .. }) if !ENGINES.contains(&engine.as_str()) => {
                format!("A table with the engine {engine} cannot be imported")
            }
            (Ok(text), _) => {
                let text = definition.parse(text).without_outside_keys();
                let created = loader.query_drop(definition.parse(&text).with_innodb()).await;
                return self.note(table, created);
            }
        };
        self.leave_out(table, None, why);
        Ok(false)
    }

    async fn fill_table(
        &mut self,
        source: &mut Conn,
        loader: &mut Conn,
        table: &Object,
        definition: &Definition,
        count: impl Fn(u64),
    ) -> Result<(), Stop> {
        let copied = match rows::copy(source, loader, &table.name, definition.other_engine().is_some(), count)
            .await
        {
            Ok(()) => Ok(()),
            Err(CopyError::Loader(error)) => Err(error),
            Err(CopyError::Source(error)) => {
                return Err(Stop::Error(format!("Cannot read the source's table {}: {error}", table.name)));
            }
        };
        source::release_tables(source).await?;

        if !self.note(table, copied)? {
            self.untracked.insert(table.name.clone());
            loader.query_drop(format!("DROP {}", table.sql())).await?;
        }
        Ok(())
    }

    /// Leaves the object out if the server has refused it. Returns whether it has not.
    fn note(&mut self, object: &Object, result: Result<(), Error>) -> Result<bool, Stop> {
        match result {
            Ok(()) => {
                self.left_out.remove(object);
                Ok(true)
            }
            Err(Error::Server(error)) if !is_transient(&error) => {
                self.leave_out(object, Some(error.code), format!("Error {}: {}", error.code, error.message));
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    fn leave_out(&mut self, object: &Object, code: Option<u16>, message: String) {
        self.left_out.insert(object.clone(), Refusal { code, message });
    }

    /// A session of [`Account::Loader`] that takes any row. A session gets the limit for packets when it connects.
    async fn loader(&self) -> Result<Conn, Stop> {
        let options = OptsBuilder::default()
            .socket(Some(self.members.options.run_dir.join(SOCKET).to_string_lossy()))
            .max_allowed_packet(Some(source::PACKET_BYTES_MAX))
            .user(Some(Account::Loader(self.database).user()))
            .pass(Some(accounts::password(&self.members.sql).await?))
            .db_name(Some(self.database));

        let mut own = self.members.sql.connect().await?;
        let raise = format!(
            "SET @usual = @@global.max_allowed_packet, GLOBAL max_allowed_packet = {}",
            source::PACKET_BYTES_MAX
        );
        own.query_drop(raise).await?;
        let connected = Conn::new(options).await;
        own.query_drop("SET GLOBAL max_allowed_packet = @usual").await?;
        disconnect(own).await;

        let mut loader = connected?;
        reset(&mut loader).await?;
        Ok(loader)
    }
}

/// The next value of `AUTO_INCREMENT`, by table.
pub(super) async fn counters(connection: &mut Conn) -> Result<BTreeMap<String, u64>, Error> {
    Ok(connection.query::<(String, u64), _>(COUNTERS).await?.into_iter().collect())
}

async fn drop_code(loader: &mut Conn, object: &Object) -> Result<(), Error> {
    loader.exec_drop("SET sql_mode = ?", (object.kind.sql_mode(),)).await?;
    loader
        .query_drop(format!("DROP {} IF EXISTS {}", object.kind.keyword(), identifier(&object.name)))
        .await?;
    reset(loader).await
}

async fn reset(loader: &mut Conn) -> Result<(), Error> {
    loader.query_drop(format!("{}, {FOR_TABLES}", source::SESSION)).await
}

fn is_transient(error: &ServerError) -> bool {
    TRANSIENT.contains(&error.code) || (error.code == DURING_COMMIT && error.message.starts_with("Got error"))
}
