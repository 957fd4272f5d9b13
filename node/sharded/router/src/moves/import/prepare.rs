//! Checks the source, copies its schema, and subscribes to its tables.

use base64::Engine;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::database::INTERNAL_USER;
use quartet_client::import::Phase;
use sha2::{Digest, Sha256};

use super::source::{CONNECTION, OPTIONS};
use super::{CHECK_PAUSE, Import};
use crate::instance::QueryError;
use crate::moves::check::{lacks_room, replication_obstacles};
use crate::moves::programs::{Scope, quoted, set_config};
use crate::moves::restore::{self, INERT, Turn, restore_entries};
use crate::moves::roles::{self, Job};
use crate::moves::run::{Stop, number};
use crate::moves::subscriptions::{self, Subscription};
use crate::moves::user_code::DATABASE_OWNER;
use crate::moves::{publications, user_code};

const OLDEST_VERSION: u32 = 12;
pub(super) const TIMELINE: &str = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)";
/// A setting that servers have since August 2024.
const RESTRICT_KINDS: &str = "restrict_nonsystem_relation_kind";
/// The libraries of the database's extensions. A session knows their settings only after it has loaded them.
const LOAD_LIBRARIES: &str = "SELECT DISTINCT format('LOAD %L', probin) FROM pg_proc WHERE probin IS NOT NULL \
    AND oid IN (SELECT objid FROM pg_depend WHERE classid = 'pg_proc'::regclass AND deptype = 'e')";
const POLICY_ROLES: &str =
    "SELECT DISTINCT pg_get_userbyid(role) FROM pg_policy, unnest(polroles) AS role WHERE role <> 0";
/// The database's order of text, without its encoding. The names of the columns depend on the version.
const LOCALE: &str = "SELECT replace(split_part(coalesce(it ->> 'datlocale', it ->> 'daticulocale', it ->> 'datcollate'), '.', 1), '_', '-') \
    FROM pg_database, to_jsonb(pg_database) AS it WHERE datname = current_database()";
/// The settings of the database, and then those of the user, which override them.
const SETTINGS: &str = "SELECT lower(split_part(setting, '=', 1)), substr(setting, strpos(setting, '=') + 1) \
    FROM pg_db_role_setting, unnest(setconfig) AS setting WHERE (setrole = 0 OR pg_get_userbyid(setrole) = session_user) \
    AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) ORDER BY setrole, setdatabase";
/// Privileges are not copied, but no function may become public by that.
const REVOCATIONS: &str = "SELECT 'REVOKE ALL ON ROUTINE ' || oid::regprocedure || ' FROM PUBLIC' FROM pg_proc \
    WHERE oid >= 16384 AND NOT has_function_privilege('public', oid, 'EXECUTE') AND NOT pg_is_other_temp_schema(pronamespace) \
    AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = pg_proc.oid AND deptype IN ('e', 'i'))";
/// One table in each transaction, so that none of the source's transactions can get into a deadlock with it.
const PUBLISH: &str = "DO $$ DECLARE one regclass; BEGIN \
    FOR one IN SELECT name FROM ({RELATIONS}) AS tables WHERE relkind = 'r' AND relpersistence = 'p' AND identified LOOP \
    EXECUTE format('ALTER PUBLICATION {NAME} ADD TABLE ONLY %s', one); COMMIT; END LOOP; END $$";

impl Import<'_> {
    /// Returns when the copy has begun.
    pub(super) async fn prepare(&mut self) -> Result<(), Stop> {
        self.unsubscribe().await?;
        self.check_version().await?;
        self.clean_source().await?;
        self.check().await?;

        self.enter(Phase::Preparing).await?;
        self.record.catalog = self.source_state().await?.catalog;
        // The schema may have changed before its digest was taken.
        self.check().await?;
        self.record.dump = self.dump().await?;

        self.clear().await?;
        self.record.notes.clear();
        self.restore().await?;
        self.copy_settings().await?;
        self.note_differences().await?;

        self.record.undo.clear();
        for change in publications::changes_for_receiving(&mut self.admin).await? {
            self.admin.query(&change.apply).await?;
            self.record.undo.push(change.undo);
            self.clock.note_work();
        }
        self.mover.router.shared().catalogs.announce_change(&self.database).await;

        self.subscribe().await?;
        self.record.timeline = self.admin.value(TIMELINE).await?;
        self.record.copies += 1;
        self.enter(Phase::Copying).await
    }

    async fn subscribe(&mut self) -> Result<(), Stop> {
        self.show(
            Phase::Preparing,
            "Creating the slot. That waits for the source's open transactions.".into(),
        );
        self.start_watchdog("CREATE PUBLICATION {NAME}").await?;
        self.list(&self.sql(PUBLISH)).await?;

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

        let owner = self.admin.value(DATABASE_OWNER).await?;
        let subscription = Subscription {
            name: self.name(),
            connection: format!("{CONNECTION} options='{options}'"),
            publication: self.name(),
            receiver: roles::create(&mut self.admin, Job::Receiver, &owner).await?,
        };
        let created = subscriptions::create(&mut self.admin, &subscription).await;
        created.map_err(|error| Stop::Interrupted(format!("Cannot subscribe: {}.", error.describe())))
    }

    async fn check_version(&mut self) -> Result<(), Stop> {
        let theirs = self.on_source(&format!("psql -XwAt {CONNECTION}"), "SHOW server_version_num").await?;
        let (theirs, ours) =
            (number::<u32>(theirs.trim())? / 10_000, subscriptions::version(&mut self.admin).await?);
        let why = format!(
            "The source has PostgreSQL {theirs}. It must have at least {OLDEST_VERSION}, and at most spec.version ({ours})."
        );
        if (OLDEST_VERSION..=ours).contains(&theirs) { Ok(()) } else { Err(Stop::error(why)) }
    }

    async fn check(&mut self) -> Result<(), Stop> {
        let mut found = self.list(&self.sql(include_str!("obstacles.sql"))).await?;
        // This check needs the privileges that the first one names.
        if !found.iter().any(|obstacle| obstacle.contains("GRANT TEMPORARY")) {
            found.extend(self.inlined_functions().await?);
        }
        found.extend(self.list(&replication_obstacles()).await?);

        let roles = self.admin.query("SELECT rolname FROM pg_roles").await?.concat();
        for role in self.list(POLICY_ROLES).await?.iter().filter(|role| !roles.contains(role)) {
            found.push(format!("A policy names the role {role}. Add it to spec.users."));
        }
        found.extend(self.try_replication().await?);
        let bytes = self.list("SELECT pg_database_size(current_database())").await?.concat();
        found.extend(lacks_room(self.request.volume_bytes, number(&bytes)?));
        if self.admin.value(DATABASE_OWNER).await? == INTERNAL_USER {
            found.push("The database has no owner. Add one to spec.users.".into());
        }
        if found.is_empty() { Ok(()) } else { Err(Stop::Blocked(found.join(" "), CHECK_PAUSE)) }
    }

    /// Writes the source's schema to `move.dump`, and returns its digest.
    pub(super) async fn dump(&mut self) -> Result<String, Stop> {
        // It gives up a lock before the source would look for a deadlock, and perhaps end one of its own transactions.
        let command = format!(
            "cat; pg_dump -w --format=custom --schema-only --no-privileges --no-publications --no-subscriptions --no-security-labels \
             --encoding=UTF8 --lock-wait-timeout=500 --file=move.dump {CONNECTION} && pg_restore --no-owner --file=- move.dump"
        );
        let clock = self.clock;
        let text = clock.during(self.on_source(&command, "")).await?;

        let varies =
            |line: &str| ["\\restrict ", "\\unrestrict ", "-- Dumped "].iter().any(|it| line.starts_with(it));
        let lines: Vec<_> = text.lines().filter(|line| !varies(line)).collect();
        Ok(base64::engine::general_purpose::STANDARD.encode(Sha256::digest(lines.join("\n"))))
    }

    /// All objects go to the owner of our database.
    async fn restore(&mut self) -> Result<(), Stop> {
        let admin = &mut self.admin;
        let list = restore::list(admin, "cat; pg_restore", "").await?;
        let inert = admin.query(INERT).await?.concat();
        let available = admin.query("SELECT name FROM pg_available_extensions").await?.concat();

        let (mut entries, mut skipped) = (Vec::new(), Vec::new());
        for line in list.iter().map(String::as_str) {
            match line.split(' ').skip(1).collect::<Vec<_>>()[..] {
                ["3079", _, _, _, name, ..] if !available.iter().any(|it| it == name) => {
                    skipped.push(format!("extension {name}"));
                }
                ["3466", _, _, _, _, name, ..] => skipped.push(format!("event trigger {name}")),
                ["0", _, "USER", "MAPPING", _, _, _, name, ..] => {
                    skipped.push(format!("user mapping for {name}"));
                }
                ["0", _, "COMMENT", "-", "EXTENSION" | "EVENT", ..] => {}
                ["2615", ..] => entries.push((Turn::Unprivileged, line)),
                // The name of the source's owner means nothing here.
                _ => entries.push((restore::turn(&format!("{line} -"), &inert), line)),
            }
        }
        entries.sort_by_key(|(turn, _)| *turn == Turn::Last);

        let owner = admin.value(DATABASE_OWNER).await?;
        let restorer = roles::create(admin, Job::Restorer, &owner).await?;
        let as_owner =
            format!("--role={} {}", quoted(&owner), restore::target(admin, &restorer, &self.database).await?);
        let as_superuser = restore::target(admin, INTERNAL_USER, &self.database).await?;
        for series in entries.chunk_by(|(turn, _), (next, _)| turn == next) {
            let (turns, lines): (Vec<_>, Vec<_>) = series.iter().copied().unzip();
            let login = if turns[0] == Turn::Unprivileged { &as_owner } else { &as_superuser };
            restore_entries(admin, &format!("--no-owner --no-tablespaces {login}"), &lines).await?;
            self.clock.note_work();
        }
        roles::forbid_login(admin, &restorer).await?;

        let own_extensions = "UPDATE pg_extension SET extowner = datdba FROM pg_database WHERE datname = current_database() AND extname <> 'plpgsql'";
        admin.query(own_extensions).await?;
        let mut writer = self.log_in(Job::Writer).await?;
        writer.query(&self.list(REVOCATIONS).await?.join(";")).await?;

        if !skipped.is_empty() {
            self.note(&format!("Not imported: {}.", skipped.join(", ")));
        }
        Ok(())
    }

    /// Copies the settings that any user can change, and those of the application.
    async fn copy_settings(&mut self) -> Result<(), Stop> {
        let libraries = self.admin.query(LOAD_LIBRARIES).await?.concat();
        for load in libraries {
            self.admin.query(&load).await?;
        }

        for [name, value] in self.ask(SETTINGS).await? {
            let literal = escape_literal(&name);
            let is_allowed = format!(
                "SELECT coalesce((SELECT context = 'user' FROM pg_settings WHERE lower(name) = {literal}), {literal} ~ '[.]') \
                 AND {literal} !~ '^quartet[.]|read_only$|tablespaces?$|^synchronous_commit$'"
            );
            if self.admin.value(&is_allowed).await? != "t" || self.copy_setting(&name, &value).await.is_err()
            {
                self.roll_back().await?;
                self.note(&format!("The setting {name} is not imported."));
            }
        }
        Ok(())
    }

    /// The value may be a secret. While the session has it, it runs only a command that evaluates nothing.
    async fn copy_setting(&mut self, name: &str, value: &str) -> Result<(), QueryError> {
        self.admin.query("BEGIN").await?;
        set_config(&mut self.admin, name, value, Scope::Transaction).await?;
        let (database, name) = (escape_identifier(&self.database), escape_identifier(name));
        self.admin
            .query(&format!("ALTER DATABASE {database} SET {name} FROM CURRENT; COMMIT"))
            .await
            .map(drop)
    }

    /// Notes if the source sorts text in another order, or has another time zone.
    async fn note_differences(&mut self) -> Result<(), Stop> {
        let (theirs, ours) = (self.list(LOCALE).await?.concat(), self.admin.value(LOCALE).await?);
        if !theirs.eq_ignore_ascii_case(&ours) {
            self.note(&format!(
                "The source sorts text as {theirs}, and this database as {ours} (databases[].locale)."
            ));
        }
        let zone = self.on_source(&format!("psql -XwAt {CONNECTION}"), "SHOW TimeZone").await?;
        let [theirs, ours] = [zone, user_code::setting(&mut self.admin, "timezone").await?]
            .map(|it| it.trim().trim_start_matches("Etc/").replace("GMT", "UTC"));
        if theirs != ours {
            self.note(&format!(
                "The source has the time zone {theirs}, and this database {ours} (parameters.timezone)."
            ));
        }
        Ok(())
    }

    fn note(&mut self, sentence: &str) {
        self.record.notes.extend([sentence, " "]);
    }
}
