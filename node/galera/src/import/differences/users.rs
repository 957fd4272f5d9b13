//! Compares what accounts may do in the database. Accounts are not imported, and here each user reads all of it.

use std::collections::{BTreeMap, BTreeSet};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use quartet_client::import::Difference;

/// The columns of `mysql.user` and `mysql.db`, without `_priv`. A set of privileges has one bit for each.
const PRIVILEGES: [&str; 18] = [
    "Select",
    "Insert",
    "Update",
    "Delete",
    "Create",
    "Drop",
    "References",
    "Index",
    "Alter",
    "Create_tmp_table",
    "Lock_tables",
    "Create_view",
    "Show_view",
    "Create_routine",
    "Alter_routine",
    "Execute",
    "Event",
    "Trigger",
];
const SELECT: u32 = 1;
const ALL: u32 = (1 << PRIVILEGES.len()) - 1;
/// A further bit: privileges on single tables, columns or routines.
const SOME_OBJECTS: u32 = ALL + 1;

const ON_OBJECTS: &str = "SELECT User, Host FROM mysql.tables_priv WHERE Db = DATABASE() \
    UNION SELECT User, Host FROM mysql.procs_priv WHERE Db = DATABASE()";
const ROLES: &str = "SELECT User, Host, Role FROM mysql.roles_mapping";
const OUR_USERS: &str = "SELECT User FROM mysql.db JOIN mysql.global_priv USING (User, Host) \
    WHERE Host = '%' AND DATABASE() LIKE Db AND NOT JSON_CONTAINS(Priv, JSON_OBJECT('account_locked', TRUE))";
/// Access to a database, a table or a column is denied.
const DENIED: [u16; 3] = [1044, 1142, 1143];
/// Every server has these.
const BUILT_IN: [&str; 3] = ["root", "mysql", "mariadb.sys"];

/// A user and a host. A role has an empty host.
type Grantee = (String, String);

/// `importer`: the import's user on the source.
pub(super) async fn compare(
    source: &mut Conn,
    copy: &mut Conn,
    importer: &str,
) -> Result<Vec<Difference>, Error> {
    let accounts = match read(source).await {
        Err(Error::Server(error)) if DENIED.contains(&error.code) => {
            let message = "The source's grants cannot be read, so a user may see more here than there. To compare them, \
                grant SELECT on mysql.* to the import's user.";
            return Ok(vec![Difference::new("grants", "unknown", message, false)]);
        }
        read => read?,
    };
    let ours: Vec<String> = copy.query(OUR_USERS).await?;

    let mut found = Vec::new();
    for (name, of_hosts) in accounts {
        let least = of_hosts.iter().fold(ALL, |least, granted| least & granted);
        let has_access = of_hosts.iter().any(|granted| *granted != 0);
        let is_for_server =
            BUILT_IN.contains(&name.as_str()) || name.starts_with("quartet ") || name == importer;

        let (message, blocking) = match (ours.contains(&name), least) {
            (true, ALL) => continue,
            (true, _) if least & SELECT == 0 => {
                let message = "On the source, an account of this name cannot read the whole database. Here it can. If it \
                    must not, remove it from spec.users.";
                (message.to_owned(), true)
            }
            (true, _) => {
                let granted = PRIVILEGES.iter().enumerate().filter(|(bit, _)| least & (1 << bit) != 0);
                let granted: Vec<_> =
                    granted.map(|(_, name)| name.to_uppercase().replace('_', " ")).collect();
                let advice = "Here its access in spec.users decides, and the default allows everything.";
                (
                    format!(
                        "On the whole database, the source grants it only {}. {advice}",
                        granted.join(", ")
                    ),
                    false,
                )
            }
            (false, _) if is_for_server || !has_access => continue,
            (false, _) => {
                let message = "It has privileges in the source's database, and none here. If it is needed, add it to \
                    spec.users.";
                (message.to_owned(), false)
            }
        };
        found.push(Difference::new("user", &name, &message, blocking));
    }
    Ok(found)
}

/// The privileges in the database, by user name: one set for each host, with those of its roles.
async fn read(source: &mut Conn) -> Result<BTreeMap<String, Vec<u32>>, Error> {
    let bits =
        PRIVILEGES.iter().enumerate().map(|(bit, name)| format!("(BINARY {name}_priv = 'Y') << {bit}"));
    let bits = bits.collect::<Vec<_>>().join(" | ");
    let global = format!("SELECT User, Host, {bits} FROM mysql.user");
    // Of several patterns that match, the server uses only one.
    let of_database = format!(
        "SELECT User, Host, BIT_AND({bits}) FROM mysql.db WHERE DATABASE() LIKE Db GROUP BY User, Host"
    );

    let mut granted: BTreeMap<Grantee, u32> = BTreeMap::new();
    for query in [global, of_database] {
        for (user, host, privileges) in source.query::<(String, String, u32), _>(query).await? {
            *granted.entry((user, host)).or_default() |= privileges;
        }
    }
    for grantee in source.query::<Grantee, _>(ON_OBJECTS).await? {
        *granted.entry(grantee).or_default() |= SOME_OBJECTS;
    }
    let mut roles: BTreeMap<Grantee, Vec<Grantee>> = BTreeMap::new();
    for (user, host, role) in source.query(ROLES).await? {
        roles.entry((user, host)).or_default().push((role, String::new()));
    }

    let public = ("PUBLIC".to_owned(), String::new());
    let mut accounts: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for account in granted.keys().filter(|(_, host)| !host.is_empty()) {
        let mut reached = BTreeSet::new();
        let mut next = vec![account, &public];
        while let Some(grantee) = next.pop() {
            if reached.insert(grantee) {
                next.extend(roles.get(grantee).into_iter().flatten());
            }
        }
        let privileges = reached.into_iter().filter_map(|grantee| granted.get(grantee));
        accounts.entry(account.0.clone()).or_default().push(privileges.fold(0, |all, more| all | more));
    }
    Ok(accounts)
}
