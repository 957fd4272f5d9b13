//! Runs `pg_dump`, `pg_restore` and `psql` through the servers. So each side uses the programs of its own version, and they
//! end with the driver's connection.
//!
//! A program's input may contain passwords, so it is never a part of a statement. See [`set_config`].

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{BufMut, Bytes, BytesMut};
use postgres_protocol::escape::escape_literal;
use quartet_client::database::INTERNAL_USER;
use quartet_pgwire::{Frontend, SqlState, put_list, put_value};

use super::run::{Stop, rows};
use crate::shards::OPTIONS;
use crate::shards::connection::{QueryError, ServerConnection};

/// The OID of the function `set_config`, in all versions.
const SET_CONFIG: u32 = 2078;

/// Options that give a program's sessions the built-in value of each setting that can change what a statement means. They
/// override what a database's owner has set. The three settings whose values have spaces need options of their own.
pub(super) const NEUTRAL_OPTIONS: &str = "SELECT string_agg(format('-c %s=%s', name, boot_val), ' ') FROM pg_settings \
    WHERE context = 'user' AND boot_val ~ '^[[:alnum:]_.-]*$' AND name !~ '[.]|^transaction_(read_only|deferrable)$' \
    AND category !~ '^(Autovacuum|Connections|Developer|Query Tuning|Replication|Reporting|Resource|Statistics|Vacuuming|Write-Ahead)'";

/// How long a setting lasts.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    Session,
    Transaction,
}

/// Changes a setting by the protocol's function call. That has no text, no plan and no parameters that a server could log.
pub(super) async fn set_config(
    session: &mut ServerConnection,
    name: &str,
    value: &str,
    scope: Scope,
) -> Result<(), QueryError> {
    let is_local = match scope {
        Scope::Session => "false",
        Scope::Transaction => "true",
    };
    let arguments = [name, value, is_local].map(|text| Bytes::copy_from_slice(text.as_bytes()));

    let mut request = BytesMut::new();
    Frontend::FunctionCall.write_with(&mut request, |out| {
        out.put_u32(SET_CONFIG);
        // The two zeros choose text for the arguments and for the result.
        out.put_u16(0);
        put_list(out, &arguments, |out, argument| put_value(out, Some(argument)));
        out.put_u16(0);
    });
    session.send(&request).await?;
    session.skip_responses().await
}

/// Like [`run`], for a command that copies a part of the schema.
pub(super) async fn copy_step(
    server: &mut ServerConnection,
    command: &str,
    input: &str,
) -> Result<String, Stop> {
    run(server, command, input).await?.map_err(|why| Stop::error(format!("Cannot copy the schema: {why}")))
}

/// Like [`run`], with plain text as input and output.
pub(super) async fn run_with_text(
    server: &mut ServerConnection,
    command: &str,
    input: &str,
) -> Result<Result<String, String>, QueryError> {
    Ok(match run(server, command, &encoded(input)).await? {
        Ok(output) => Ok(decoded(&output)?),
        failed => failed,
    })
}

pub(super) fn encoded(input: &str) -> String {
    STANDARD.encode(input)
}

pub(super) fn decoded(output: &str) -> Result<String, QueryError> {
    Ok(String::from_utf8_lossy(&STANDARD.decode(output).map_err(std::io::Error::other)?).into_owned())
}

/// Quotes a word for the shell.
pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Runs a shell command beside the server, for the connection's database. Its input and output are in Base64. The inner
/// error is what a failed command has printed.
async fn run(
    server: &mut ServerConnection,
    command: &str,
    input: &str,
) -> Result<Result<String, String>, QueryError> {
    let facts = format!(
        "SELECT setting, current_setting('unix_socket_directories'), current_setting('port'), current_database(), \
         current_setting('application_name'), ({NEUTRAL_OPTIONS}) FROM pg_config WHERE name = 'BINDIR'"
    );
    let [programs, folder, port, database, application, neutral] =
        rows(server, &facts).await?.pop().unwrap_or_default();

    let options = format!("{neutral} {OPTIONS} -c quartet.moving=on -c synchronous_commit=off");
    let environment = [
        ("PGHOST", &folder[..]),
        ("PGPORT", &port),
        ("PGUSER", INTERNAL_USER),
        ("PGDATABASE", &database),
        ("PGOPTIONS", &options),
        ("PGAPPNAME", &application),
    ]
    .map(|(name, value)| format!("{name}={}", quoted(value)));
    // A command of an earlier driver may still write to the old files.
    let script = format!(
        "cd {} && rm -f move.out move.log && export PATH={}:\"$PATH\" {} && base64 -d | ({command}) >move.out 2>move.log",
        quoted(&folder),
        quoted(&programs),
        environment.join(" "),
    );

    set_config(server, "quartet.input", input, Scope::Session).await?;
    let copy =
        format!("COPY (SELECT current_setting('quartet.input')) TO PROGRAM {}", escape_literal(&script));
    match server.query(&copy).await {
        Ok(_) => read(server, &format!("{folder}/move.out"), "").await.map(Ok),
        Err(error) if error.code() == SqlState::EXTERNAL_ROUTINE_EXCEPTION => {
            let why = decoded(&read(server, &format!("{folder}/move.log"), ", 0, 1000").await?)?;
            Ok(Err(why.split_whitespace().collect::<Vec<_>>().join(" ")))
        }
        Err(error) => Err(error),
    }
}

/// A file in Base64. `range`: more arguments of `pg_read_binary_file`.
async fn read(server: &mut ServerConnection, file: &str, range: &str) -> Result<String, QueryError> {
    let sql = format!("SELECT encode(pg_read_binary_file({}{range}), 'base64')", escape_literal(file));
    Ok(server.value(&sql).await?.replace('\n', ""))
}
