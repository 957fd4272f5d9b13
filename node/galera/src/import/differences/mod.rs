//! Names all that decides an answer or an access on the source, and is not carried over.
//!
//! Both sides are compared as a whole. Only what is listed as harmless is ignored.

mod objects;
mod settings;
mod users;

use mysql_async::{Conn, Error};
use quartet_client::import::Difference;

pub(super) use objects::of_objects;

/// Settings and accounts. `user`: the import's user on the source.
pub(super) async fn of_servers(
    source: &mut Conn,
    copy: &mut Conn,
    user: &str,
) -> Result<Vec<Difference>, Error> {
    let mut found = settings::compare(source, copy).await?;
    found.extend(users::compare(source, copy, user).await?);
    Ok(found)
}
