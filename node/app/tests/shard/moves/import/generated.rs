//! Generated roles, grants, policies and settings. Each user runs the same statements on the source and on its copy, and
//! each answer that differs must have been named.

use std::collections::BTreeSet;

use fastrand::Rng;
use quartet_client::import::{Difference, Phase};
use quartet_client::rights::Access;
use quartet_test_support::{random, sized, until};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::Import;
use crate::shard::cluster::connect_as;
use crate::shard::users::session;

const TABLES: usize = 5;
/// `{MAIN}` is the role that owns the database.
const SETUP: &str = "CREATE ROLE web LOGIN PASSWORD 'secret'; CREATE ROLE ann LOGIN PASSWORD 'secret'; \
    CREATE ROLE bob LOGIN PASSWORD 'secret'; CREATE ROLE staff; CREATE ROLE viewer; CREATE ROLE service BYPASSRLS; \
    CREATE SCHEMA {MAIN} AUTHORIZATION {MAIN}; GRANT USAGE ON SCHEMA {MAIN} TO web, staff; \
    CREATE TABLE {MAIN}.own AS SELECT 1 AS id; ALTER TABLE {MAIN}.own OWNER TO {MAIN}, ADD PRIMARY KEY (id); \
    GRANT SELECT ON {MAIN}.own TO PUBLIC";
/// The ways to read the user's name, each with the functions that it needs.
const OWN_NAMES: [(&str, &str); 3] = [
    ("tenant = current_user", ""),
    ("tenant = USER", ""),
    (
        "tenant = who()",
        "CREATE FUNCTION own_name() RETURNS text RETURN current_role; \
         CREATE FUNCTION who() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN public.own_name(); END'",
    ),
];
/// Only a superuser could have attached this function, and created the event trigger.
const AUDIT: &str = "CREATE SCHEMA logs AUTHORIZATION viewer CREATE TABLE journal (id serial PRIMARY KEY); \
    CREATE FUNCTION public.audit() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'; \
    REVOKE ALL ON FUNCTION public.audit FROM PUBLIC; ALTER FUNCTION public.audit OWNER TO viewer; \
    CREATE TRIGGER audit BEFORE INSERT ON public.t0 FOR EACH ROW EXECUTE FUNCTION public.audit(); \
    CREATE FUNCTION public.log_ddl() RETURNS event_trigger SECURITY DEFINER LANGUAGE plpgsql \
    AS 'BEGIN INSERT INTO logs.journal DEFAULT VALUES; END'; ALTER FUNCTION public.log_ddl OWNER TO viewer; \
    CREATE EVENT TRIGGER logged ON ddl_command_end EXECUTE FUNCTION public.log_ddl()";
/// A table and those that refer to it: in its stream, in partitions, in another stream, and in none.
const FAMILY: &str = "CREATE SCHEMA family AUTHORIZATION {MAIN}; SET ROLE {MAIN}; \
    CREATE TABLE family.parent (id serial PRIMARY KEY); INSERT INTO family.parent VALUES (1); \
    CREATE TABLE family.near (id int PRIMARY KEY REFERENCES family.parent); INSERT INTO family.near VALUES (1); \
    CREATE TABLE family.split (id int PRIMARY KEY REFERENCES family.parent) PARTITION BY LIST (id); \
    CREATE TABLE family.part PARTITION OF family.split DEFAULT; INSERT INTO family.split VALUES (1); \
    CREATE TABLE family.keyless (id int REFERENCES family.parent); INSERT INTO family.keyless VALUES (1); \
    CREATE TABLE family.far (id int PRIMARY KEY REFERENCES family.parent); INSERT INTO family.far VALUES (1); \
    RESET ROLE; ALTER TABLE family.far OWNER TO viewer";
const FOREIGN_KEYS: &str = "SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'f'";
const GRANTEES: [&str; 8] = ["{MAIN}", "web", "ann", "bob", "staff", "viewer", "service", "PUBLIC"];
const OWNERS: [&str; 5] = ["{MAIN}", "{MAIN}", "ann", "viewer", "postgres"];
const SETTINGS: [(&str, [&str; 2]); 10] = [
    ("datestyle", ["'ISO, DMY'", "'German'"]),
    ("timezone", ["'Asia/Tokyo'", "'America/Lima'"]),
    ("intervalstyle", ["iso_8601", "sql_standard"]),
    ("default_text_search_config", ["'pg_catalog.simple'", "'pg_catalog.german'"]),
    ("search_path", ["public", "public, \"$user\""]),
    ("extra_float_digits", ["0", "-3"]),
    ("bytea_output", ["escape", "hex"]),
    ("array_nulls", ["off", "on"]),
    ("statement_timeout", ["'5min'", "'7min'"]),
    ("app.tenant", ["web", "ann"]),
];
/// Each with the setting that decides its answer.
const EXPRESSIONS: [(&str, &str); 10] = [
    ("datestyle", "'03/04/2025'::date"),
    ("timezone", "extract(hour FROM '2025-01-01 00:00Z'::timestamptz)"),
    ("intervalstyle", "'1 day 2 hours'::interval"),
    ("default_text_search_config", "plainto_tsquery('crocodiles Häuser')"),
    ("search_path", "(TABLE own)"),
    ("extra_float_digits", "pi()"),
    ("bytea_output", "'\\x41'::bytea"),
    ("array_nulls", "('{NULL}'::text[])[1] IS NULL"),
    ("statement_timeout", "current_setting('statement_timeout')"),
    ("app.tenant", "current_setting('app.tenant', true)"),
];

/// A statement, and whose rights and which setting decide its answer beside those of the user.
struct Probe {
    sql: String,
    owner: &'static str,
    setting: &'static str,
}

struct Case {
    rng: Rng,
    /// The source's name for `app`.
    main: &'static str,
    bob: Access,
    /// `postgres` owns a table, and so becomes `app`.
    is_merged: bool,
    /// The roles whose rights cannot be the same here.
    special: BTreeSet<&'static str>,
    probes: Vec<Probe>,
}

type Answer = Result<BTreeSet<String>, String>;

impl Case {
    fn new(mut rng: Rng) -> Self {
        let main = if rng.bool() { "shop" } else { "app" };
        let bob = rng
            .choice([Access::Granted, Access::Granted, Access::Owner, Access::ReadWrite, Access::ReadOnly])
            .unwrap();
        let probes =
            EXPRESSIONS.map(|(setting, value)| Probe { sql: format!("SELECT {value}"), owner: "", setting });
        let mut special = BTreeSet::from(["postgres", "service"]);
        if bob != Access::Granted {
            special.insert("bob");
        }
        Self { rng, main, bob, is_merged: false, special, probes: probes.into() }
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.rng.usize(..choices.len())]
    }

    fn probe(&mut self, owner: &'static str, sql: String) {
        self.probes.push(Probe {
            sql,
            owner: if owner == "{MAIN}" { "app" } else { owner },
            setting: "app.tenant",
        });
    }

    fn objects(&mut self) -> Vec<String> {
        let (is_own, functions) = self.rng.choice(OWN_NAMES).unwrap();
        let mut all = vec![SETUP.to_owned(), functions.to_owned()];
        for number in 0..TABLES {
            // Most tables are those of the role that may get another name.
            let owner = if number < 2 { "{MAIN}" } else { self.pick(&OWNERS) };
            self.is_merged |= owner == "postgres";
            let table = format!("public.t{number}");
            let security = self.pick(&["DISABLE", "ENABLE", "ENABLE", "ENABLE ROW LEVEL SECURITY, FORCE"]);
            let mut partitions = String::new();
            if number == 1 {
                partitions = format!(
                    "PARTITION BY LIST (id); CREATE TABLE {table}_all PARTITION OF {table} DEFAULT; ALTER TABLE {table}_all OWNER TO {owner}"
                );
                self.probe("", format!("TABLE {table}_all"));
            }
            all.push(format!(
                "CREATE TABLE {table} (id serial PRIMARY KEY, tenant text) {partitions}; \
                 INSERT INTO {table} (tenant) SELECT unnest('{{app,shop,web,ann,bob,viewer}}'::text[]); \
                 ALTER TABLE {table} OWNER TO {owner}, {security} ROW LEVEL SECURITY"
            ));
            for policy in 0..self.rng.usize(1..4) {
                let kind = self.pick(&["PERMISSIVE", "PERMISSIVE", "RESTRICTIVE"]);
                let command = self.pick(&["ALL", "SELECT", "DELETE"]);
                let condition =
                    self.pick(&[is_own, "tenant = current_setting('app.tenant', true)", "id % 2 = 0"]);
                let role = self.pick(&GRANTEES);
                all.push(format!(
                    "CREATE POLICY p{policy} ON {table} AS {kind} FOR {command} TO {role} USING ({condition})"
                ));
            }
            for statement in [
                "TABLE {}",
                "SELECT id FROM {}",
                "DELETE FROM {} RETURNING 1",
                "INSERT INTO {} VALUES (99)",
                "TRUNCATE {}",
            ] {
                self.probe("", statement.replace("{}", &table));
            }
            for role in ["staff", "service"] {
                self.probe(role, format!("SET LOCAL ROLE {role}; TABLE {table}"));
            }
            self.probe("", format!("SELECT last_value FROM {table}_id_seq"));

            let (owner, invoker) = (self.pick(&OWNERS), self.rng.u8(..4) == 0);
            all.push(format!(
                "CREATE VIEW public.v{number} WITH (security_invoker = {invoker}) AS TABLE {table}; \
                 ALTER VIEW public.v{number} OWNER TO {owner}; GRANT SELECT ON public.v{number} TO PUBLIC"
            ));
            self.probe(owner, format!("TABLE public.v{number}"));

            let (owner, security) = (self.pick(&OWNERS), self.pick(&["DEFINER", "DEFINER", "INVOKER"]));
            all.push(format!(
                "CREATE FUNCTION public.f{number}() RETURNS SETOF int LANGUAGE sql SECURITY {security} AS 'SELECT id FROM {table}'; \
                 ALTER FUNCTION public.f{number} OWNER TO {owner}"
            ));
            self.probe(owner, format!("SELECT public.f{number}()"));
        }

        if self.is_merged {
            self.special.extend(["app", "team"]);
        }
        all.extend([FAMILY, AUDIT].map(str::to_owned));
        all
    }

    /// Something that needs no new copy.
    fn change(&mut self) -> String {
        let (number, grantee) = (self.rng.usize(..TABLES), self.pick(&GRANTEES));
        let privilege = self.pick(&["SELECT", "SELECT", "SELECT (id)", "INSERT", "DELETE", "ALL"]);
        let (group, member) = (
            self.pick(&["staff", "staff", "viewer", "service", "{MAIN}"]),
            self.pick(&["web", "ann", "bob"]),
        );
        let (setting, values) = self.rng.choice(SETTINGS).unwrap();
        let holder = self.pick(&[
            "DATABASE app",
            "ROLE {MAIN}",
            "ROLE web",
            "ROLE web IN DATABASE app",
            "ROLE bob",
            "ROLE ALL",
        ]);
        let value = self.pick(&values);
        let choice = self.rng.u8(..30);
        if self.is_merged && group == "{MAIN}" && matches!(choice, 12 | 13 | 26) {
            self.special.insert(member);
        }
        match choice {
            0..7 => format!("GRANT {privilege} ON public.t{number} TO {grantee}"),
            7 | 8 => format!("REVOKE {privilege} ON public.t{number} FROM {grantee} CASCADE"),
            9 => format!("GRANT SELECT ON SEQUENCE public.t{number}_id_seq TO {grantee}"),
            10 | 11 => format!(
                "REVOKE ALL ON FUNCTION public.f{number} FROM PUBLIC; GRANT ALL ON FUNCTION public.f{number} TO {grantee}"
            ),
            12 | 13 => format!("GRANT {group} TO {member}"),
            14 => format!("REVOKE {group} FROM {member}"),
            15 => format!("ALTER ROLE {member} {}", self.pick(&["NOINHERIT", "INHERIT"])),
            16 => {
                self.special.insert("bob");
                self.pick(&["ALTER ROLE bob BYPASSRLS", "GRANT pg_read_all_data TO bob"]).to_owned()
            }
            17 => format!("ALTER TABLE public.t0 SET (fillfactor = {})", self.rng.u8(50..100)),
            18 => format!("ALTER {holder} RESET {setting}"),
            19 | 20 if !setting.contains('.') => format!("ALTER SYSTEM SET {setting} = {value}"),
            21 => format!(
                "GRANT {privilege} ON public.t{number} TO web WITH GRANT OPTION; \
                 SET ROLE web; GRANT {privilege} ON public.t{number} TO {grantee}; RESET ROLE"
            ),
            22 => format!(
                "REVOKE USAGE ON SCHEMA public FROM PUBLIC; GRANT USAGE ON SCHEMA public TO web, {grantee}"
            ),
            23 => format!(
                "GRANT USAGE ON SCHEMA public TO PUBLIC; GRANT {privilege} ON public.t1_all TO {grantee}"
            ),
            24 => self.pick(&["GRANT staff TO viewer", "REVOKE staff FROM viewer"]).to_owned(),
            25 => self.pick(&["ALTER ROLE ann SET role = staff", "ALTER ROLE ann RESET role"]).to_owned(),
            26 => format!("DROP ROLE IF EXISTS team; CREATE ROLE team IN ROLE {group} ROLE {member}"),
            _ => format!("ALTER {holder} SET {setting} = {value}"),
        }
    }

    async fn run(&self, superuser: &Client, statements: &[String]) {
        for statement in statements.iter().map(|text| text.replace("{MAIN}", self.main)) {
            println!("{statement};");
            superuser.batch_execute(&statement).await.unwrap();
        }
        superuser.batch_execute("SELECT pg_reload_conf()").await.unwrap();
    }

    /// Whether a difference names the cause of another answer.
    fn explains(&self, difference: &Difference, user: &str, probe: &Probe) -> bool {
        let (kind, object) = difference.name.split_once('/').unwrap();
        let here =
            |role| if role == self.main || self.is_merged && role == "postgres" { "app" } else { role };
        let role = here(object);
        match kind {
            "setting" => object == probe.setting,
            "access" | "row-security" | "privileges-of" | "role-name" => {
                role == user || role == here(probe.owner)
            }
            _ => false,
        }
    }
}

async fn answer(session: &Client, sql: &str) -> Answer {
    session.batch_execute("BEGIN").await.unwrap();
    let messages = session.simple_query(sql).await;
    session.batch_execute("ROLLBACK").await.unwrap();

    let text = |message| match message {
        SimpleQueryMessage::Row(row) => {
            Some(format!("{:?}", (0..row.len()).map(|at| row.get(at)).collect::<Vec<_>>()))
        }
        SimpleQueryMessage::CommandComplete(count) => Some(format!("{count} rows")),
        _ => None,
    };
    Ok(messages
        .map_err(|error| error.code().unwrap().code().to_owned())?
        .into_iter()
        .filter_map(text)
        .collect())
}

async fn truncate(import: &Import, superuser: &Client) {
    let shown = session(&import.cluster, "app").await.query(FOREIGN_KEYS, &[]).await.unwrap();
    assert!(shown.iter().any(|row| row.get::<_, &str>(0) == "near_id_fkey"));

    let files = import.recorded("files").await;
    let again = "TRUNCATE family.parent RESTART IDENTITY CASCADE; INSERT INTO family.parent VALUES (2)";
    superuser.batch_execute(again).await.unwrap();
    // Together with a grant on a column, new files would look like a change of its type.
    until("the import has seen the new files", async || {
        (import.recorded("files").await != files).then_some(())
    })
    .await;
}

async fn check(mut case: Case) {
    let mut import = Import::new("", 1).await;
    let superuser = import.as_superuser().await;
    if case.main != "app" {
        superuser.batch_execute("ALTER ROLE app RENAME TO shop").await.unwrap();
    }
    let mut before = case.objects();
    before.extend((0..40).map(|_| case.change()));
    case.run(&superuser, &before).await;

    import.set_users(&[("web", Access::Granted), ("ann", Access::Granted), ("bob", case.bob)]);
    import.accept(&["tables/without-key", "role-name/postgres"]);
    import.cluster.start_all().await;
    import.until(|it| it.phase == Phase::Following).await;
    truncate(&import, &superuser).await;
    let meanwhile: Vec<_> = (0..20).map(|_| case.change()).collect();
    case.run(&superuser, &meanwhile).await;

    let named = import.finish_accepting_all().await;
    assert_eq!(import.copies().await, 1, "{named:#?}");
    for Difference { name, .. } in named.iter().filter(|difference| difference.blocking) {
        let (kind, role) = name.split_once('/').unwrap();
        assert!(matches!(kind, "role-name" | "tables") || case.special.contains(role), "{named:#?}");
    }

    import
        .has_same_as(
            case.main,
            &format!("{FOREIGN_KEYS}; TABLE family.parent; TABLE family.split; TABLE family.keyless"),
        )
        .await;

    let mut different = 0;
    for user in ["app", "web", "ann", "bob"] {
        let name_there = if user == "app" { case.main } else { user };
        let source = connect_as(name_there, "secret", &[import.source.port]).await.unwrap();
        let copy = session(&import.cluster, user).await;
        for probe in &case.probes {
            let (theirs, ours) = (answer(&source, &probe.sql).await, answer(&copy, &probe.sql).await);
            // An error here shows no row, and hides none silently.
            let must_block =
                ours.is_ok() && probe.sql.contains("public.") && !probe.sql.contains("last_value");
            let mut causes = named.iter().filter(|difference| case.explains(difference, user, probe));
            assert!(
                theirs == ours || causes.any(|difference| difference.blocking || !must_block),
                "{user}: {}: {theirs:?} there, {ours:?} here. {named:#?}",
                probe.sql
            );
            different += usize::from(theirs != ours);
        }
    }
    let listed: Vec<_> = named.iter().map(|difference| &difference.name).collect();
    println!("{different} of {} answers differ, with {listed:?}", 4 * case.probes.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_user_gets_the_same_answers_or_the_difference_is_named() {
    let mut rng = random();
    for _ in 0..sized(1, 10) {
        Box::pin(check(Case::new(rng.fork()))).await;
    }
}
