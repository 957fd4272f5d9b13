//! Compares all objects of both sides by their names. Catalogs are not listed here, so those of a later version count too.

use std::collections::HashSet;

use quartet_client::import::Difference;
use serde::Deserialize;

use super::Import;
use crate::operations::moves::run::{Stop, typed_row, typed_rows};

/// The catalogs that the session can read, without those that change with the data.
const CATALOGS: &str = "SELECT relname AS name, relname !~ '^pg_(enum|default_acl|amop|amproc|user_mapping)$' \
    AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = pg_class.oid AND attname = 'oid') AS has_objects \
    FROM pg_class WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r' AND NOT relisshared \
    AND relname !~ '^pg_(statistic|statistic_ext_data|largeobject.*|subscription_rel)$' AND has_table_privilege(oid, 'SELECT')";
/// What belongs to the whole server, as texts.
const SHARED: &str = "SELECT pg_roles::text FROM pg_roles WHERE rolname !~ '^quartet ' \
    UNION ALL SELECT pg_auth_members::text FROM pg_auth_members WHERE pg_get_userbyid(member) !~ '^quartet ' \
    UNION ALL SELECT pg_db_role_setting::text FROM pg_db_role_setting \
    UNION ALL SELECT (datdba, datacl)::text FROM pg_database WHERE datname = current_database() \
    UNION ALL SELECT (umid, srvid)::text FROM pg_user_mappings UNION ALL SELECT subname FROM pg_subscription \
    UNION ALL SELECT EXISTS (SELECT FROM pg_largeobject_metadata)::text \
    UNION ALL SELECT pg_conf_load_time()::text";

/// A row of [`CATALOGS`].
#[derive(Deserialize)]
struct Catalog {
    name: String,
    has_objects: bool,
}

/// A row of `objects.sql`.
#[derive(Deserialize, PartialEq, Eq, Hash)]
struct Object {
    kind: String,
    name: String,
    extension: Option<String>,
}

/// The row of `database.sql`.
#[derive(Deserialize)]
struct TextRules {
    encoding: String,
    collation: String,
    letters: String,
}

/// The catalogs of both sides.
pub(super) struct Catalogs {
    theirs: Vec<Catalog>,
    ours: Vec<Catalog>,
}

impl Import<'_> {
    pub(super) async fn catalogs(&mut self) -> Result<Catalogs, Stop> {
        Ok(Catalogs {
            theirs: self.ask_typed(CATALOGS).await?,
            ours: typed_rows(&mut self.admin, CATALOGS).await?,
        })
    }

    /// A text that changes with any definition, privilege, role or setting of either side.
    pub(super) async fn fingerprint(&mut self, catalogs: &Catalogs) -> Result<String, Stop> {
        let theirs = self.list(&fingerprint(&catalogs.theirs)).await?.concat();
        Ok(theirs + " " + &self.admin.value(&fingerprint(&catalogs.ours)).await?)
    }

    pub(super) async fn missing_objects(&mut self, catalogs: &Catalogs) -> Result<Vec<Difference>, Stop> {
        let theirs: Vec<Object> = self.ask_typed(&objects(&catalogs.theirs)).await?;
        let ours: Vec<Object> = typed_rows(&mut self.admin, &objects(&catalogs.ours)).await?;
        let ours: HashSet<_> =
            ours.iter().map(|object| (object.kind.as_str(), object.name.as_str())).collect();

        let missing = theirs.iter().filter(|Object { kind, name, extension }| {
            let is_named_already =
                extension.as_deref().is_some_and(|name| !ours.contains(&("extension", name)));
            !is_named_already && !ours.contains(&(kind.as_str(), name.as_str()))
        });
        let difference = |Object { kind, name, .. }: &Object| {
            let message = format!("The {} {name} is not imported.", kind.replace('-', " "));
            Difference::new(kind, name, &message, matches!(kind.as_str(), "table" | "policy"))
        };
        Ok(missing.map(difference).collect())
    }

    pub(super) async fn differences_of_text(&mut self) -> Result<Vec<Difference>, Stop> {
        let query = include_str!("database.sql");
        let theirs: Vec<TextRules> = self.ask_typed(query).await?;
        let ours: TextRules = typed_row(&mut self.admin, query).await?;

        let mut found = Vec::new();
        let mut compare = |name: &str, there: &str, here: &str, effect: &str| {
            if there != here {
                let message = format!("{effect}: the source uses {there}, and this database {here}.");
                found.push(Difference::new("database", name, &message, false));
            }
        };

        for theirs in theirs {
            let order = "ORDER BY and comparisons of text can give other results";
            compare("collation", &theirs.collation, &ours.collation, order);

            let case = "upper(), lower() and patterns can treat letters outside of ASCII differently";
            compare("letters", &theirs.letters, &ours.letters, case);

            let clients = "Clients that do not set client_encoding get text in another encoding";
            compare("encoding", &theirs.encoding, &ours.encoding, clients);
        }
        Ok(found)
    }
}

/// Each change of a row gives it another `xmin`. Statistics are updated without that.
fn fingerprint(catalogs: &[Catalog]) -> String {
    let versions: Vec<_> = catalogs
        .iter()
        .map(|Catalog { name, .. }| {
            format!("SELECT ('{name}', count(*), sum(xmin::text::int8))::text FROM {name}")
        })
        .collect();
    format!(
        "SELECT sum(hashtextextended(item COLLATE \"C\", 0)) FROM ({SHARED} UNION ALL {}) AS items (item)",
        versions.join(" UNION ALL ")
    )
}

fn objects(catalogs: &[Catalog]) -> String {
    let with_objects = catalogs.iter().filter(|catalog| catalog.has_objects);
    let each: Vec<_> =
        with_objects.map(|Catalog { name, .. }| format!("SELECT tableoid, oid FROM {name}")).collect();
    format!("WITH objects (class, id) AS ({})\n{}", each.join(" UNION ALL "), include_str!("objects.sql"))
}
