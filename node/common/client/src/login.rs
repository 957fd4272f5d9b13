//! The URLs with which applications connect to a database.
//!
//! They say nothing about TLS, because an option in a URL would override a stricter setting of the client.

use quartet_input::text::in_url;

#[derive(Clone, Copy)]
pub struct Login<'a> {
    pub user: &'a str,
    pub password: &'a str,
    pub host: &'a str,
    pub port: u16,
    pub database: &'a str,
}

impl Login<'_> {
    /// For libpq, and the drivers that read its form.
    pub fn postgres_uri(&self) -> String {
        let Self { host, port, .. } = self;
        let [user, password, database] = [self.user, self.password, self.database].map(in_url);
        format!("postgresql://{user}:{password}@{host}:{port}/{database}")
    }

    /// The JDBC driver takes the user and the password only from the query.
    pub fn postgres_jdbc_uri(&self) -> String {
        let Self { host, port, .. } = self;
        let [user, password, database] = [self.user, self.password, self.database].map(in_url);
        format!("jdbc:postgresql://{host}:{port}/{database}?user={user}&password={password}")
    }

    pub fn mariadb_uri(&self) -> String {
        let Self { host, port, .. } = self;
        let [user, password, database] = [self.user, self.password, self.database].map(in_url);
        format!("mysql://{user}:{password}@{host}:{port}/{database}")
    }

    /// MariaDB's JDBC driver does not decode a URL, so there is none for a password with `&`.
    pub fn mariadb_jdbc_uri(&self) -> Option<String> {
        let Self { user, password, host, port, database } = self;
        let uri = format!("jdbc:mariadb://{host}:{port}/{database}?user={user}&password={password}");
        (!password.contains('&')).then_some(uri)
    }
}
