//! Restores triggers whose function is `SECURITY DEFINER`, and which the table's owner may not execute.
//!
//! Only the creation of a trigger needs that privilege. With it, the owner's code could also attach the function to another
//! table, or give it other arguments. So the function has no rights of its own while the privilege is lent, and gets them back
//! only if all its triggers are those of the dump.

use postgres_protocol::escape::escape_literal;
use serde::Deserialize;

use super::run::{Stop, rows};
use crate::shards::connection::{QueryError, ServerConnection};

/// All triggers. `key` has what a function can learn about its trigger, in the same form in each version.
const TRIGGERS: &str = "SELECT tgfoid, tgname, tgrelid, relowner, json_build_array(pronamespace::regnamespace, proname, \
    relnamespace::regnamespace, relname, tgname, tgtype, encode(tgargs, 'hex'))::text AS key \
    FROM pg_trigger JOIN pg_class ON pg_class.oid = tgrelid JOIN pg_proc ON pg_proc.oid = tgfoid";
/// An extension outlives a copy that is interrupted, so its functions are never changed.
const CLOSED: &str = "SELECT oid FROM pg_proc WHERE oid >= 16384 AND prosecdef AND NOT has_function_privilege('public', oid, 'EXECUTE') \
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (pg_proc.tableoid, pg_proc.oid, 'e'))";

/// A row of [`triggers`].
#[derive(Deserialize)]
pub(super) struct Trigger {
    key: String,
    function: String,
    /// The table's owner, if it may not execute the function.
    denied_owner: Option<String>,
}

/// The functions that have lost their rights for one restorer, by their OIDs.
#[derive(Default)]
pub(super) struct Lent(Vec<String>);

/// The query for the side that is dumped.
pub(super) fn triggers() -> String {
    format!(
        "SELECT key, tgfoid::regprocedure AS function, CASE WHEN NOT has_function_privilege(relowner, tgfoid, 'EXECUTE') \
         THEN pg_get_userbyid(relowner) END AS denied_owner FROM ({TRIGGERS}) AS triggers WHERE tgfoid IN ({CLOSED})"
    )
}

impl Lent {
    /// Lets `grantee`, a quoted name, create the triggers of an owner, as far as their functions exist yet.
    pub(super) async fn lend(
        &mut self,
        admin: &mut ServerConnection,
        dumped: &[Trigger],
        owner: &str,
        grantee: &str,
    ) -> Result<(), QueryError> {
        let denied = dumped.iter().filter(|trigger| trigger.denied_owner.as_deref() == Some(owner));
        let found: Vec<_> =
            denied.map(|trigger| format!("to_regprocedure({})", escape_literal(&trigger.function))).collect();
        if found.is_empty() {
            return Ok(());
        }

        let functions = format!("oid IN ({})", found.join(", "));
        let disarm =
            format!("UPDATE pg_proc SET prosecdef = false WHERE prosecdef AND {functions} RETURNING oid");
        self.0.extend(admin.query(&disarm).await?.concat());

        let names =
            admin.query(&format!("SELECT oid::regprocedure FROM pg_proc WHERE {functions}")).await?.concat();
        if !names.is_empty() {
            admin.query(&format!("GRANT EXECUTE ON FUNCTION {} TO {grantee}", names.join(", "))).await?;
        }
        Ok(())
    }

    /// Gives the functions their rights back. No code of users may run between this and the end of the privilege.
    pub(super) async fn give_back(
        self,
        admin: &mut ServerConnection,
        dumped: &[Trigger],
    ) -> Result<(), Stop> {
        if self.0.is_empty() {
            return Ok(());
        }
        let oids = self.0.join(", ");

        let created = format!(
            "SELECT key, format('%I on %s', tgname, tgrelid::regclass) FROM ({TRIGGERS}) AS triggers WHERE tgfoid IN ({oids})"
        );
        for [key, name] in rows(admin, &created).await? {
            if dumped.iter().all(|trigger| trigger.key != key) {
                return Err(Stop::error(format!(
                    "Cannot copy the schema: code that runs when it is restored has created the trigger {name}."
                )));
            }
        }

        admin.query(&format!("UPDATE pg_proc SET prosecdef = true WHERE oid IN ({oids})")).await?;
        Ok(())
    }
}
