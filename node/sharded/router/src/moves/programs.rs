//! Runs `pg_dump` and `pg_restore` through the servers. So each side uses the programs of its own version, and they end with
//! the driver's connection.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use postgres_protocol::escape::escape_literal;
use quartet_client::database::INTERNAL_USER;
use quartet_pgwire::SqlState;

use super::run::{Run, Stop, rows};
use crate::instance::Instance;
use crate::shards::OPTIONS;
use crate::unprivileged;

/// While a database is restored, its owners are members of this role. Only who may create in a schema can be given its objects.
const CREATORS: &str = "\"quartet move schemas\"";
/// Catalogs whose objects have no expressions of users, and may need a superuser.
const INERT: &str = "SELECT unnest('{pg_am,pg_cast,pg_foreign_data_wrapper,pg_foreign_server,pg_language,pg_opclass,pg_opfamily,\
    pg_publication,pg_publication_namespace,pg_publication_rel,pg_transform,pg_ts_parser,pg_ts_template}'::regclass[])::oid";

/// Who restores an entry of a dump, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    /// The superuser, before a user's code can run.
    First,
    Superuser,
    Unprivileged,
    /// The superuser, when the unprivileged role needs no more privileges.
    Last,
}

/// For a line of `pg_restore --list`: `ID; CATALOG OID KIND SCHEMA NAME OWNER`. Users choose all that is between kind and owner.
fn turn(line: &str, inert: &[String]) -> Turn {
    let words: Vec<_> = line.split(' ').skip(1).collect();
    match words[..] {
        // Databases, schemas and extensions.
        ["1262" | "2615" | "3079", ..]
        | ["0", _, "DATABASE", ..]
        | ["0", _, "ACL" | "COMMENT", "-", "DATABASE", ..] => Turn::First,
        // Default privileges and event triggers.
        ["826" | "3466", ..] | ["0", _, "COMMENT", ..] | ["0", _, "USER", "MAPPING", ..] => Turn::Last,
        [.., INTERNAL_USER] => Turn::Superuser,
        ["0", _, "ACL", ..] => Turn::Last,
        [catalog, ..] if inert.iter().any(|it| it == catalog) => Turn::Superuser,
        _ => Turn::Unprivileged,
    }
}

impl Run<'_> {
    /// Creates a database on a new shard from a dump in Base64. `owners`: of its objects.
    pub(super) async fn restore(
        &self,
        server: &mut Instance,
        name: &str,
        dump: &str,
        owners: &[String],
    ) -> Result<(), Stop> {
        let list =
            self.program(server, "cat >move.dump && pg_restore --create --list move.dump", dump).await?;
        let list =
            STANDARD.decode(list).map_err(|error| Stop::error(format!("Cannot read the dump: {error}.")))?;
        let (list, inert) = (String::from_utf8_lossy(&list), server.query(INERT).await?.concat());
        let mut entries: Vec<_> = list
            .lines()
            .filter(|line| !line.starts_with(';'))
            .map(|line| (turn(line, &inert), line))
            .collect();
        entries.sort_by_key(|(turn, _)| (*turn != Turn::First, *turn == Turn::Last));
        let (first, others) = entries.split_at(entries.partition_point(|(turn, _)| *turn == Turn::First));
        self.restore_entries(server, "--create --dbname=postgres", first).await?;

        let admin = &mut self.connect(&self.new, name, server.target.shard).await?;
        let schemas = "SELECT oid::regnamespace FROM pg_namespace WHERE nspname !~ '^(pg_|quartet$|information_schema$)'";
        let schemas = admin
            .query(schemas)
            .await?
            .concat()
            .into_iter()
            .map(|it| format!("GRANT ALL ON SCHEMA {it} TO {CREATORS}"));
        let grants: Vec<_> =
            schemas.chain(owners.iter().map(|it| format!("GRANT {CREATORS} TO {it}"))).collect();
        admin.query(&format!("CREATE ROLE {CREATORS}; {}", grants.join(";"))).await?;
        let unprivileged = unprivileged::create_role(admin, "move restorer", "", owners).await?;
        let (address, application) = (admin.target.address.clone(), self.application_name());
        for part in others.chunk_by(|one, next| one.0 == next.0) {
            let user = if part[0].0 == Turn::Unprivileged { &unprivileged } else { INTERNAL_USER };
            let connection = super::streams::connection(admin, [&address, user, name, &application]).await?;
            self.restore_entries(server, &format!("--dbname={}", quoted(&connection)), part).await?;
        }
        // A dump names no owner for some parts of types.
        if let Some(owner) = owners.first() {
            admin.query(&format!("REASSIGN OWNED BY \"{unprivileged}\" TO {owner}")).await?;
        }
        admin.query(&format!("DROP OWNED BY {CREATORS}; DROP ROLE {CREATORS}")).await?;
        Ok(())
    }

    async fn restore_entries(
        &self,
        server: &mut Instance,
        target: &str,
        entries: &[(Turn, &str)],
    ) -> Result<(), Stop> {
        let list = entries.iter().map(|(_, line)| *line).collect::<Vec<_>>().join("\n");
        let command = format!("pg_restore --exit-on-error --use-list=/dev/stdin {target} move.dump");
        self.program(server, &command, &STANDARD.encode(list)).await.map(drop)
    }

    /// Runs a shell command beside the server, for the connection's database. Its input and output are in Base64.
    pub(super) async fn program(
        &self,
        server: &mut Instance,
        command: &str,
        input: &str,
    ) -> Result<String, Stop> {
        let facts = "SELECT setting, current_setting('unix_socket_directories'), current_setting('port'), current_database() \
            FROM pg_config WHERE name = 'BINDIR'";
        let [programs, folder, port, database] = rows(server, facts).await?.pop().unwrap_or_default();
        let options = format!("{OPTIONS} -c quartet.moving=on -c synchronous_commit=off");
        let environment = [
            ("PGHOST", &folder[..]),
            ("PGPORT", &port),
            ("PGUSER", INTERNAL_USER),
            ("PGDATABASE", &database),
            ("PGOPTIONS", &options),
            ("PGAPPNAME", &self.application_name()),
        ]
        .map(|(name, value)| format!("{name}={}", quoted(value)));
        let [output, errors] = ["out", "log"].map(|name| format!("{folder}/move.{name}"));
        let script = format!(
            "cd {}; export PATH={}:\"$PATH\" {}; base64 -d | {command} >{} 2>{}",
            quoted(&folder),
            quoted(&programs),
            environment.join(" "),
            quoted(&output),
            quoted(&errors)
        );
        match server
            .query(&format!("COPY (SELECT {}) TO PROGRAM {}", escape_literal(input), escape_literal(&script)))
            .await
        {
            Err(error) if error.code() == SqlState::EXTERNAL_ROUTINE_EXCEPTION => {
                let why = server
                    .value(&format!("SELECT left(pg_read_file({}), 1000)", escape_literal(&errors)))
                    .await?;
                return Err(Stop::error(format!(
                    "Cannot copy the schema: {}",
                    why.split_whitespace().collect::<Vec<_>>().join(" ")
                )));
            }
            ran => ran?,
        };
        let read = format!("SELECT encode(pg_read_binary_file({}), 'base64')", escape_literal(&output));
        Ok(server.value(&read).await?.replace('\n', ""))
    }
}

/// For the shell.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_makes_the_superuser_restore_an_expression() {
        for line in [
            "7; 1259 16390 TABLE public t quartet app",
            "7; 2604 16390 DEFAULT ACL - DATABASE app",
            "7; 0 0 TABLE ATTACH COMMENT quartet ",
            "7; 9999 16390 UNKNOWN - t app",
        ] {
            assert_eq!(turn(line, &["2605".into()]), Turn::Unprivileged, "{line}");
        }
    }
}
