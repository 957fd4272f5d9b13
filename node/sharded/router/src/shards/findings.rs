//! Tells the router's findings which of its clients' requests have failed through no fault of theirs.
//!
//! Stored code can raise any SQLSTATE, but cannot choose the source file that PostgreSQL names in the error.

use std::sync::OnceLock;

use quartet_findings::Findings;
use quartet_pgwire::{Field, SqlState, code_of, field_of};

use crate::shards::Shards;
use crate::shards::connection::QueryError;
use crate::shards::metrics::Reach;

const LOGINS: &str = "logins";
/// The field of an error that has the file of PostgreSQL's source code.
const SOURCE_FILE: Field = Field::Unknown(b'F');
/// They read and write the server's files, or give out transaction IDs.
const STORAGE_FILES: [&str; 11] = [
    "buffile.c",
    "bufmgr.c",
    "fd.c",
    "md.c",
    "multixact.c",
    "relmapper.c",
    "slru.c",
    "smgr.c",
    "twophase.c",
    "varsup.c",
    "xlog.c",
];

/// The findings of this router. Its member of the topology starts later, and then brings its own.
#[derive(Default)]
pub(crate) struct Reporter(OnceLock<Findings>);

impl Reporter {
    pub(crate) fn report_to(&self, findings: &Findings) {
        self.0.get_or_init(|| findings.clone());
    }

    pub(crate) fn findings(&self) -> &Findings {
        self.0.get_or_init(Findings::default)
    }

    pub(crate) fn statement_failed(&self, shard: u16, error: &QueryError) {
        if let Some(class) = class_of_fault(error) {
            self.findings().request_failed(&statements_on(shard), &class);
        }
    }

    /// The shard's primary has its lease, and still accepts no connection. A shard without a primary has another reason.
    pub(crate) fn primary_unreachable(&self, shard: u16) {
        self.findings().request_failed(&statements_on(shard), "cannot_connect_now (SQLSTATE 57P03)");
    }

    pub(crate) fn statement_succeeded(&self, reach: Reach, shards: &Shards) {
        let reached = match reach {
            Reach::None => return,
            Reach::One(shard, _) => shard..shard + 1,
            Reach::Several => 0..shards.count(),
        };
        for shard in reached {
            self.findings().request_succeeded(|| statements_on(shard));
        }
    }

    pub(crate) fn login_failed(&self, error: &QueryError) {
        if let Some(class) = class_of_fault(error) {
            self.findings().request_failed(LOGINS, &class);
        }
    }

    pub(crate) fn login_succeeded(&self) {
        self.findings().request_succeeded(|| LOGINS);
    }
}

fn statements_on(shard: u16) -> String {
    format!("statements on shard {shard}")
}

/// None for a client's own mistake, and for what a failover or a full pool causes.
fn class_of_fault(error: &QueryError) -> Option<String> {
    let name = match error {
        QueryError::Postgres(body) => name_of_fault(&code_of(body), &field_of(body, SOURCE_FILE))?,
        QueryError::Router(error) if error.code == SqlState::INTERNAL_ERROR => "internal_error",
        QueryError::Router(error) if error.code == SqlState::CONFIG_FILE_ERROR => "config_file_error",
        _ => return None,
    };
    Some(format!("{name} (SQLSTATE {})", error.code().code()))
}

/// PostgreSQL's name of the error, if it is a fault of the server. `file`: where PostgreSQL has raised it.
fn name_of_fault(code: &SqlState, file: &str) -> Option<&'static str> {
    // Procedural languages raise what their code says. `dblink` and `postgres_fdw` repeat what another server says.
    if file.starts_with("pl") || ["dblink.c", "connection.c"].contains(&file) {
        return None;
    }

    let is_storage = STORAGE_FILES.contains(&file);
    Some(match *code {
        SqlState::INSUFFICIENT_RESOURCES => "insufficient_resources",
        SqlState::DISK_FULL => "disk_full",
        // One transaction can need too many locks. The manager reports a table of locks that stays full.
        SqlState::OUT_OF_MEMORY if file != "lock.c" => "out_of_memory",
        SqlState::TOO_MANY_CONNECTIONS => "too_many_connections",
        SqlState::SYSTEM_ERROR => "system_error",
        SqlState::IO_ERROR => "io_error",
        SqlState::DATA_CORRUPTED => "data_corrupted",
        SqlState::INDEX_CORRUPTED => "index_corrupted",
        // Elsewhere, wrong statements and arguments have these codes.
        SqlState::UNDEFINED_FILE if is_storage => "undefined_file",
        SqlState::INSUFFICIENT_PRIVILEGE if is_storage => "insufficient_privilege for a file of the server",
        SqlState::PROGRAM_LIMIT_EXCEEDED if is_storage => "program_limit_exceeded",
        SqlState::WRONG_OBJECT_TYPE if is_storage => "wrong_object_type for a file of the server",
        SqlState::INTERNAL_ERROR if is_storage => "internal_error",
        _ => return None,
    })
}
