//! Lets an instance compare the version of its definitions with that of a plan, inside of another request.
//!
//! The check is a prepared statement that is only bound. PostgreSQL runs its code when it plans it, and plans it again
//! when the version changes: see `version.sql` in `quartet_plan`.

use std::io;
use std::sync::LazyLock;

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use quartet_pgwire::{Backend, Bind, Delivery, Field, Frame, Subject, field_of};

use super::ServerConnection;

/// The numbers of the prepared checks: the one that only reports, and the one that stops its request.
const NUMBERS: [u64; 2] = [u64::MAX, u64::MAX - 1];
const PORTAL: &str = "quartet_catalog";
/// The Bind message for each of [`NUMBERS`].
static BINDS: LazyLock<[BytesMut; 2]> = LazyLock::new(|| {
    NUMBERS.map(|number| {
        let mut bind = Bind::default();
        bind.delivery = Delivery::Portal(PORTAL.into());
        let mut message = BytesMut::new();
        bind.write(&mut message, &format!("q{number}"));
        message
    })
});

#[derive(Clone, Copy)]
pub(crate) struct CatalogCheck {
    /// The version that the statement was planned for.
    pub(crate) version: u64,
    /// A newer version is an error, so that the rest of the request does not run.
    pub(crate) stops: bool,
}

impl ServerConnection {
    /// Adds the check to a request. The messages before it must have locked the statement's tables.
    pub(crate) fn put_check(&mut self, check: CatalogCheck, out: &mut BytesMut) -> io::Result<()> {
        let CatalogCheck { version, stops } = check;
        if std::mem::replace(&mut self.checked_version, version) != version {
            self.forget_checks();
        }

        let number = NUMBERS[usize::from(stops)];

        if self.prepared.insert(number) {
            let sql = format!("SELECT quartet.check_catalog({version}, quartet.catalog_version(), {stops})");
            frontend::parse(&format!("q{number}"), &sql, [], out)?;
        }

        out.extend_from_slice(&BINDS[usize::from(stops)]);
        frontend::close(Subject::Portal.into(), PORTAL, out)
    }

    /// Before the next request: locks the tables of `sql` as that statement would, and then compares the version.
    ///
    /// A check that stops becomes the start of the next request. The other kind ends with Sync, so the next request would
    /// run even if a queued BEGIN has failed. That request must change nothing.
    pub(crate) fn queue_check(&mut self, sql: &str, types: Vec<u32>, check: CatalogCheck) -> io::Result<()> {
        let mut request = BytesMut::new();
        frontend::parse("", sql, types, &mut request)?;
        self.put_check(check, &mut request)?;
        self.queued.extend_from_slice(&request);

        if !check.stops {
            frontend::sync(&mut self.queued);
            self.unread += 1;
        }
        Ok(())
    }

    /// They are prepared again when they are needed.
    pub(crate) fn forget_checks(&mut self) {
        for number in NUMBERS {
            self.close(number);
        }
    }

    /// Looks at an error or a notice. Returns whether it is the notice of a check.
    pub(super) fn note_report(&mut self, frame: &Frame) -> bool {
        let is_of_check = field_of(&frame.body, Field::Constraint) == PORTAL;
        let version: Option<u64> =
            is_of_check.then(|| field_of(&frame.body, Field::Detail).parse().ok()).flatten();
        self.newer_version = self.newer_version.max(version);

        // A check reports only once. An error may have kept it from being prepared.
        let is_error = frame.tag == Backend::ErrorResponse;
        if is_error || version.is_some() {
            self.forget_checks();
        }
        version.is_some() && !is_error
    }
}
