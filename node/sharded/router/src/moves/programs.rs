//! Runs `pg_dump` and `pg_restore` through the servers. So each side uses the programs of its own version, and they end with
//! the driver's connection.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use postgres_protocol::escape::escape_literal;
use quartet_client::database::INTERNAL_USER;
use quartet_pgwire::SqlState;

use super::run::{Run, Stop, rows};
use super::streams;
use crate::instance::{Instance, QueryError};
use crate::shards::OPTIONS;
use crate::unprivileged;

/// While a database is restored, its owners are members of this role. Only who may create in a schema can be given its objects.
const CREATORS: &str = "\"quartet move schemas\"";
/// Catalogs whose objects have no expressions of users, and may need a superuser.
pub(super) const INERT: &str = "SELECT unnest('{pg_am,pg_cast,pg_foreign_data_wrapper,pg_foreign_server,pg_language,pg_opclass,pg_opfamily,\
    pg_publication,pg_publication_namespace,pg_publication_rel,pg_transform,pg_ts_parser,pg_ts_template}'::regclass[])::oid";

/// Who restores an entry of a dump, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// The superuser, before a user's code can run.
    First,
    Superuser,
    Unprivileged,
    /// The superuser, when the unprivileged role needs no more privileges.
    Last,
}

/// The turn for a line of `pg_restore --list`: `ID; CATALOG OID KIND SCHEMA NAME OWNER`. Users choose all that is between kind and owner.
pub(super) fn turn(line: &str, inert: &[String]) -> Turn {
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
    /// Creates a database on a new shard from a dump in Base64. `owners`: the roles that own its objects.
    pub(super) async fn restore(
        &self,
        server: &mut Instance,
        name: &str,
        dump: &str,
        owners: &[String],
    ) -> Result<(), Stop> {
        let (list, inert) = (
            list(server, "cat >move.dump && pg_restore --create", dump).await?,
            server.query(INERT).await?.concat(),
        );
        let mut entries: Vec<_> = list
            .lines()
            .filter(|line| !line.starts_with(';'))
            .map(|line| (turn(line, &inert), line))
            .collect();
        entries.sort_by_key(|(turn, _)| (*turn != Turn::First, *turn == Turn::Last));
        let (first, others) = entries.split_at(entries.partition_point(|(turn, _)| *turn == Turn::First));
        restore_entries(server, "--create --dbname=postgres", first).await?;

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
        for part in others.chunk_by(|one, next| one.0 == next.0) {
            let user = if part[0].0 == Turn::Unprivileged { &unprivileged } else { INTERNAL_USER };
            restore_entries(server, &target(admin, user, name).await?, part).await?;
        }
        // A dump names no owner for some parts of types.
        if let Some(owner) = owners.first() {
            admin.query(&format!("REASSIGN OWNED BY \"{unprivileged}\" TO {owner}")).await?;
        }
        admin.query(&format!("DROP OWNED BY {CREATORS}; DROP ROLE {CREATORS}")).await?;
        Ok(())
    }
}

/// The entries of the file `move.dump`, one on each line. `command` ends with `pg_restore` and its options.
pub(super) async fn list(server: &mut Instance, command: &str, input: &str) -> Result<String, Stop> {
    Ok(decoded(&copy_step(server, &format!("{command} --list move.dump"), input).await?)?)
}

/// The option with which `pg_restore` logs in to this server.
pub(super) async fn target(server: &mut Instance, user: &str, database: &str) -> Result<String, QueryError> {
    let (login, address) =
        (streams::login(server, user, database).await?, streams::service(&server.target.address));
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    Ok(format!("--dbname={}", quoted(&format!("host={host} port={port} {login}"))))
}

pub(super) async fn restore_entries(
    server: &mut Instance,
    options: &str,
    entries: &[(Turn, &str)],
) -> Result<(), Stop> {
    let list = entries.iter().map(|(_, line)| *line).collect::<Vec<_>>().join("\n");
    let command = format!("pg_restore --exit-on-error --use-list=/dev/stdin {options} move.dump");
    copy_step(server, &command, &STANDARD.encode(list)).await.map(drop)
}

/// Like [`run`], for a command that copies a part of the schema.
pub(super) async fn copy_step(server: &mut Instance, command: &str, input: &str) -> Result<String, Stop> {
    run(server, command, input).await?.map_err(|why| Stop::error(format!("Cannot copy the schema: {why}")))
}

/// Like [`run`], with plain text as input and output.
pub(super) async fn run_with_text(
    server: &mut Instance,
    command: &str,
    input: &str,
) -> Result<Result<String, String>, QueryError> {
    Ok(match run(server, command, &STANDARD.encode(input)).await? {
        Ok(output) => Ok(decoded(&output)?),
        failed => failed,
    })
}

fn decoded(output: &str) -> Result<String, QueryError> {
    Ok(String::from_utf8_lossy(&STANDARD.decode(output).map_err(std::io::Error::other)?).into_owned())
}

/// Runs a shell command beside the server, for the connection's database. Its input and output are in Base64. The inner
/// error is what a failed command has printed.
async fn run(
    server: &mut Instance,
    command: &str,
    input: &str,
) -> Result<Result<String, String>, QueryError> {
    let facts = "SELECT setting, current_setting('unix_socket_directories'), current_setting('port'), current_database(), \
        current_setting('application_name') FROM pg_config WHERE name = 'BINDIR'";
    let [programs, folder, port, database, application] =
        rows(server, facts).await?.pop().unwrap_or_default();
    let options = format!("{OPTIONS} -c quartet.moving=on -c synchronous_commit=off");
    let environment = [
        ("PGHOST", &folder[..]),
        ("PGPORT", &port),
        ("PGUSER", INTERNAL_USER),
        ("PGDATABASE", &database),
        ("PGOPTIONS", &options),
        ("PGAPPNAME", &application),
    ]
    .map(|(name, value)| format!("{name}={}", quoted(value)));
    let [output, errors] = ["out", "log"].map(|name| format!("{folder}/move.{name}"));
    // A command of an earlier driver may still write to the old files.
    let script = format!(
        "cd {} && rm -f move.out move.log && export PATH={}:\"$PATH\" {} && base64 -d | ({command}) >move.out 2>move.log",
        quoted(&folder),
        quoted(&programs),
        environment.join(" "),
    );
    match server
        .query(&format!("COPY (SELECT {}) TO PROGRAM {}", escape_literal(input), escape_literal(&script)))
        .await
    {
        Err(error) if error.code() == SqlState::EXTERNAL_ROUTINE_EXCEPTION => {
            let why = decoded(&read(server, &errors, ", 0, 1000").await?)?;
            return Ok(Err(why.split_whitespace().collect::<Vec<_>>().join(" ")));
        }
        ran => ran?,
    };
    read(server, &output, "").await.map(Ok)
}

/// A file in Base64. `range`: more arguments of `pg_read_binary_file`.
async fn read(server: &mut Instance, file: &str, range: &str) -> Result<String, QueryError> {
    let sql = format!("SELECT encode(pg_read_binary_file({}{range}), 'base64')", escape_literal(file));
    Ok(server.value(&sql).await?.replace('\n', ""))
}

/// Quotes a word for the shell.
pub(super) fn quoted(text: &str) -> String {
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
