//! Chooses the privileges of the superuser's stored code. Pure.
//!
//! The code gets what its text needs, but no privilege that code of a user could then use:
//!
//! - A user's routine can use any privilege. So an account with more than an owner has cannot `EXECUTE` in a database
//!   whose routines users can replace.
//! - A user's view names only what that user may read, but `information_schema` and `LOAD_FILE` follow the invoker. So an
//!   account that reads the server's secrets has no privileges on tables that users can replace.
//! - Dynamic SQL can be its caller's code. If users can call it, it gets only the tables that its quoted parts name.
//!
//! The server enforces the first two, so a wrong reading of the text gives a user nothing.

use std::collections::BTreeSet;

use super::control::{Catalog, Code, Control, SYSTEM_DATABASES};
use super::reach::{Need, Reach};
use super::statement::{identifier, pattern};

const TABLE: &str =
    "SELECT, INSERT, UPDATE, DELETE, DELETE HISTORY, CREATE, ALTER, DROP, INDEX, REFERENCES, SHOW VIEW";
const DATABASE: &str = "CREATE TEMPORARY TABLES, LOCK TABLES";
/// With these, an account creates its own code again.
const OWN_CODE: &str = "CREATE VIEW, DROP, CREATE ROUTINE, ALTER ROUTINE, TRIGGER, EVENT";
/// Only statements use these, never an expression.
const COMMANDS: &str = "RELOAD, SHUTDOWN, SUPER, CREATE USER, GRANT OPTION, CREATE, ALTER, DROP, BINLOG ADMIN, BINLOG MONITOR, \
    BINLOG REPLAY, CONNECTION ADMIN, FEDERATED ADMIN, READ_ONLY ADMIN, REPLICATION MASTER ADMIN, REPLICATION SLAVE ADMIN, \
    SLAVE MONITOR ON *.*";
const SECRETS: [&str; 2] = ["PROCESS, FILE ON *.*", "ALL PRIVILEGES ON `mysql`.*"];
const STATISTICS: [&str; 2] =
    ["SELECT, INSERT, UPDATE, DELETE, DROP ON `performance_schema`.*", "SELECT, EXECUTE ON `sys`.*"];
const LISTS: &str = "REFERENCES ON *.*";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Rights {
    /// It meets nothing of ordinary users, and they have no privileges on its database's code.
    Superuser,
    Owner,
    /// `grants`: as `GRANT` takes them. `withheld`: what the code cannot do anymore.
    Limited {
        grants: Vec<String>,
        withheld: Option<&'static str>,
    },
    /// The same, but a user's text may run with them: as dynamic SQL, or as the body of an event that the code alters.
    Callers {
        grants: Vec<String>,
        withheld: Option<&'static str>,
    },
}

/// `tables`: the names of the tables and views in the code's database.
pub(super) fn rights(code: &Code, reach: &Reach, tables: &[String], catalog: &Catalog) -> Rights {
    let own = code.database.as_str();
    let is_private =
        |database: &str| catalog.control(database) == Control::Nothing && !catalog.has_invokers(database);
    let mut others =
        catalog.databases.keys().filter(|other| reach.meets_unnamed() || reach.mentioned.contains(*other));
    if is_private(own) && others.all(|other| is_private(other)) {
        return Rights::Superuser;
    }

    let demotion = Demotion { code, reach, tables, catalog };
    let only_lists = reach.named.is_empty() && reach.needs.iter().all(|need| *need == Need::Lists);
    // An owner's lists show its own database, which such code usually asks about.
    if only_lists && !demotion.computes_names() && (reach.needs.is_empty() || demotion.runs_users_code()) {
        return Rights::Owner;
    }

    let grants = demotion.grants().into_iter().collect();
    let withheld = demotion.withheld();
    if demotion.is_callers_sql() || demotion.adopts_events() {
        return Rights::Callers { grants, withheld };
    }
    Rights::Limited { grants, withheld }
}

struct Demotion<'a> {
    code: &'a Code,
    reach: &'a Reach,
    tables: &'a [String],
    catalog: &'a Catalog,
}

impl Demotion<'_> {
    fn grants(&self) -> BTreeSet<String> {
        let Code { database: own, kind, name, .. } = self.code;
        let mut grants = BTreeSet::from([format!("{OWN_CODE}, {DATABASE} ON {}.*", pattern(own))]);
        if self.code.is_routine() {
            grants.insert(format!("EXECUTE ON {kind} {}.{}", identifier(own), identifier(name)));
        }
        if !self.gets_secrets() || !self.is_replaceable(own) {
            grants.insert(self.on_database(own));
        }
        if self.adopts_events() {
            return grants;
        }

        for (database, table) in &self.reach.named {
            match table {
                _ if self.is_callers_sql() && SYSTEM_DATABASES.contains(&database.as_str()) => continue,
                Some(table) => {
                    grants.insert(format!("{TABLE} ON {}.{}", identifier(database), identifier(table)))
                }
                None => grants.insert(self.on_database(database)),
            };
        }
        for need in &self.reach.needs {
            let privileges: &[&str] = match need {
                Need::Lists => &[LISTS],
                Need::Commands | Need::FullGrant if !self.is_callers_sql() => &[COMMANDS],
                Need::Statistics if !self.is_callers_sql() => &STATISTICS,
                Need::Secrets if self.gets_secrets() => &SECRETS,
                _ => &[],
            };
            grants.extend(privileges.iter().copied().map(String::from));
        }
        if self.computes_names() {
            grants.insert(format!("{TABLE}, {DATABASE} ON *.*"));
        }
        grants
    }

    /// A routine for invokers could pass a caller's text to dynamic SQL.
    fn may_call(&self, database: &str) -> bool {
        let has_callers = self.catalog.control(&self.code.database) != Control::Nothing;
        !(self.is_replaceable(database)
            || self.is_callers_sql()
            || (has_callers && self.catalog.has_invokers(database)))
    }

    fn on_database(&self, database: &str) -> String {
        let may_call = self.may_call(database);
        format!("{TABLE}, {DATABASE}{} ON {}.*", if may_call { ", EXECUTE" } else { "" }, pattern(database))
    }

    fn withheld(&self) -> Option<&'static str> {
        let needs = |need| self.reach.needs.contains(&need);
        let needs_server = self.reach.needs.iter().any(|need| *need != Need::Lists)
            || self.reach.named.iter().any(|(database, _)| SYSTEM_DATABASES.contains(&database.as_str()));

        if self.adopts_events() {
            Some("cannot leave its database, because it alters an event that a user can replace")
        } else if self.is_callers_sql() && needs_server {
            Some("cannot manage the server, because it has dynamic SQL and users can call it")
        } else if self.runs_users_code() {
            Some("cannot call other routines, because code of a user could get its privileges that way")
        } else if self.reach.alters_events
            && self.reach.named.iter().any(|(other, _)| self.is_replaceable(other))
        {
            Some("cannot alter an event that a user can replace")
        } else if needs(Need::Secrets) && !self.gets_secrets() {
            Some("cannot read sessions, accounts or files, because it can use tables that a user can replace")
        } else {
            needs(Need::FullGrant)
                .then_some("cannot grant ALL or EXECUTE, because it does not have them itself")
        }
    }

    fn is_replaceable(&self, database: &str) -> bool {
        !SYSTEM_DATABASES.contains(&database) && self.catalog.control(database) == Control::Replace
    }

    fn is_callers_sql(&self) -> bool {
        self.reach.is_dynamic && self.catalog.control(&self.code.database) != Control::Nothing
    }

    /// Dynamic SQL that users cannot call may name any table.
    fn computes_names(&self) -> bool {
        self.reach.is_dynamic && !self.is_callers_sql()
    }

    fn gets_secrets(&self) -> bool {
        let uses_own =
            self.code.kind == "TRIGGER" || self.tables.iter().any(|name| self.reach.tables.contains(name));
        let uses_replaceable = (uses_own && self.is_replaceable(&self.code.database))
            || self.reach.named.iter().any(|(database, _)| self.is_replaceable(database));
        self.reach.needs.contains(&Need::Secrets) && !self.reach.is_dynamic && !uses_replaceable
    }

    /// `ALTER EVENT` makes its account the definer of the body that it finds.
    fn adopts_events(&self) -> bool {
        self.reach.alters_events && self.is_replaceable(&self.code.database)
    }

    /// Routines of users do not count: with their names, they could cause false reports.
    fn runs_users_code(&self) -> bool {
        let is_called = |other: &Code| {
            let is_itself = (&other.database, &other.name) == (&self.code.database, &self.code.name);
            !is_itself
                && self.reach.calls.contains(&(other.database.to_uppercase(), other.name.to_uppercase()))
        };
        let mut routines =
            self.catalog.code.iter().filter(|other| other.is_routine() && other.has_our_definer());
        self.adopts_events() || routines.any(|other| !self.may_call(&other.database) && is_called(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::table_names::TableNames;

    fn rights_of(database: &str, body: &str) -> Rights {
        let procedure = |database: &str, name: &str| Code {
            database: database.into(),
            kind: "PROCEDURE".into(),
            name: name.into(),
            definer: "root@localhost".into(),
            ..Code::default()
        };
        let databases = [("shop", Control::Replace), ("my_other", Control::Nothing)];
        let catalog = Catalog {
            databases: databases.map(|(name, control)| (name.to_owned(), control)).into(),
            code: vec![procedure("shop", "helper")],
            names: TableNames::CaseSensitive,
        };
        let reach = Reach::of(&format!("CREATE PROCEDURE p() BEGIN {body}; END"), database, &catalog);
        rights(&procedure(database, "p"), &reach, &["t".to_owned()], &catalog)
    }

    #[test]
    fn code_that_stays_in_its_database_is_not_limited() {
        for body in [
            "SHOW FULL COLUMNS FROM t; EXECUTE IMMEDIATE CONCAT('DROP TABLE ', name)",
            "SELECT my_other.id, `grant`, binlog_file FROM t AS my_other",
            "SELECT 'my_other.Log', 'KILL'",
            "SELECT 1 FROM information_schema.columns; CALL helper",
        ] {
            assert_eq!(rights_of("shop", body), Rights::Owner, "{body}");
        }
        assert_eq!(rights_of("my_other", "GRANT ALL ON shop.* TO a; DELETE FROM t"), Rights::Superuser);
    }

    #[test]
    fn code_gets_what_it_names_unless_users_code_could_use_that() {
        for (database, body, privilege, is_granted) in [
            ("shop", "INSERT INTO my_other.Log (n) SELECT n FROM t", "ON `my_other`.`Log`", true),
            (
                "shop",
                "EXECUTE IMMEDIATE CONCAT('DELETE FROM my_other.log_', year)",
                "ON `my\\_other`.*",
                true,
            ),
            ("shop", "DO my_other.f(1)", "EXECUTE ON `my\\_other`.*", true),
            ("shop", "SELECT 1 FROM information_schema.columns", LISTS, true),
            ("shop", "DELETE FROM mysql.db; FLUSH PRIVILEGES; DELETE FROM t", "RELOAD", true),
            ("shop", "SHOW FULL PROCESSLIST", "PROCESS,", true),
            ("shop", "INSERT INTO t SELECT id FROM information_schema.processlist", "PROCESS,", false),
            ("shop", "PREPARE s FROM CONCAT(\"CREATE USER \", name)", "CREATE USER", false),
            ("shop", "FLUSH STATUS; CALL helper", "EXECUTE ON `shop`.*", false),
            ("shop", "FLUSH STATUS; ALTER EVENT e ENABLE", "RELOAD", false),
            ("my_other", "CALL shop.helper()", "EXECUTE ON `shop`.*", false),
            ("my_other", "EXECUTE IMMEDIATE CONCAT('ANALYZE TABLE ', name)", "LOCK TABLES ON *.*", true),
        ] {
            let (Rights::Limited { grants, withheld } | Rights::Callers { grants, withheld }) =
                rights_of(database, body)
            else {
                panic!("{body}")
            };
            assert_eq!(grants.concat().contains(privilege), is_granted, "{body}: {grants:?}");
            assert_eq!(withheld.is_none(), is_granted, "{body}");
        }
    }
}
