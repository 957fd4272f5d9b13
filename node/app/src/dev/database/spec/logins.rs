//! How the users of a spec connect.

use quartet_input::terminal;
use quartet_input::text::in_url;

use super::{Spec, User};

pub(in crate::dev::database) struct Login {
    pub(in crate::dev::database) uri: String,
    /// The command that is shown to the user. It has no password of a Secret.
    pub(in crate::dev::database) command: String,
    pub(in crate::dev::database) has_init_sql: bool,
}

impl Spec {
    /// User, password and database.
    pub(in crate::dev) fn first_login(&self) -> Option<(String, String, String)> {
        let user = self.owners().next().or(self.users.first())?;
        Some((user.name.clone(), user.password.clone(), user.database().to_owned()))
    }

    /// URI of each user's database.
    pub(in crate::dev::database) fn logins(&self, address: &str) -> Vec<Login> {
        let login = |user: &User| {
            let name = in_url(&user.name);
            let password = in_url(&user.password);
            let database = user.database();
            let has_init_sql =
                self.databases.iter().any(|known| known.name == database && known.init_sql.is_some());

            let uri = format!("postgresql://{name}:{password}@{address}/{database}");
            let command = match &user.password_secret_ref {
                None => format!("psql {uri}"),
                Some(secret) => format!(
                    "psql postgresql://{name}@{address}/{database}  # the password is in the Secret {}",
                    terminal::line(&secret.name)
                ),
            };
            Login { uri, command, has_init_sql }
        };
        self.users.iter().map(login).collect()
    }
}
