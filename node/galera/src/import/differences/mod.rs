//! Names all that decides an answer or an access on the source, and is not carried over.
//!
//! Both sides are compared as a whole. Only what is listed as harmless is ignored.

mod objects;
mod settings;
mod users;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use quartet_client::import::Difference;

use super::catalog::Catalog;

pub(super) use objects::of_objects;

/// Settings, accounts and XA. `user`: the import's user on the source. `catalog`: that of the source.
pub(super) async fn of_servers(
    source: &mut Conn,
    copy: &mut Conn,
    user: &str,
    catalog: &Catalog,
) -> Result<Vec<Difference>, Error> {
    let mut found = settings::compare(source, copy).await?;
    found.extend(users::compare(source, copy, user, catalog).await?);

    let prepared: Option<(String, u64)> =
        source.query_first("SHOW GLOBAL STATUS LIKE 'Com_xa_prepare'").await?;
    if prepared.is_some_and(|(_, count)| count > 0) {
        found.push(xa());
    }
    Ok(found)
}

/// An XA transaction that writes to the database ends the import. The source counts them only for the whole server.
pub(super) fn xa() -> Difference {
    let message = "The source has run XA transactions since its start. Galera can neither run nor import them. If none \
        writes to this database from now on, add transactions/xa to import.accept.";
    Difference::new("transactions", "xa", message, true)
}
