//! Creates the extensions of a database. Most need a superuser.

use postgres_protocol::escape::escape_literal;

use crate::sql::{Local, SqlError};

/// Earlier versions created extensions in the routers' schema if it existed, because it has the superuser's name.
const MOVE_EXTENSIONS: &str = "DO $$ DECLARE name name; BEGIN
    FOR name IN SELECT extname FROM pg_extension WHERE extrelocatable AND extnamespace = to_regnamespace('quartet') LOOP
        EXECUTE format('ALTER EXTENSION %I SET SCHEMA public', name);
    END LOOP; END $$";
/// A restore sets the comments of extensions, so it needs to own them. No statement changes their owner.
const GIVE_TO_OWNER: &str = "UPDATE pg_extension SET extowner = (SELECT oid FROM pg_roles WHERE rolname = $1) \
    WHERE extname <> 'plpgsql' AND pg_get_userbyid(extowner) = current_user";

pub(super) async fn ensure(local: &Local, database: &str, name: &str, owner: &str) -> Result<(), SqlError> {
    let session = local.connect(database).await?;
    if session.query_opt("SELECT FROM pg_extension WHERE extname = $1", &[&name]).await?.is_none() {
        session.execute("SELECT set_config('quartet.extension', $1, false)", &[&name]).await?;
        session.batch_execute(&format!("DO {}", escape_literal(include_str!("extensions.sql")))).await?;
    }

    session.batch_execute(MOVE_EXTENSIONS).await?;
    session.execute(GIVE_TO_OWNER, &[&owner]).await?;
    Ok(())
}
