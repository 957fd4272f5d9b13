//! Secrets: the passwords for instances and routers, and what applications need to connect.

use std::collections::BTreeMap;

use k8s_openapi::{ByteString, api::core::v1::Secret};
use quartet_client::{additions, database::INTERNAL_USER, login::Login};
use quartet_console::fleet::ACTIVITY_USER;
use quartet_crds::sharded_database::User;

use super::{Observed, POSTGRES_PORT, validate::Valid};
use crate::{
    children::secrets::{generated, secret, text},
    console::access::USER,
    names,
    spec::secrets::{kept, value},
};

const PASSWORD: &str = "password";

/// The passwords of all users and of the internal superuser. If the Secret of a user no longer exists, its last
/// password is kept.
pub fn passwords(valid: &Valid, seen: &Observed, fresh: &str) -> Secret {
    let name = names::passwords(&valid.parent.name);
    let live = seen.own_secrets.get(&name);
    let internal = live.and_then(|live| kept(live, INTERNAL_USER));
    let internal = internal.unwrap_or_else(|| text(&generated(fresh, INTERNAL_USER)));
    let users = valid
        .spec
        .users
        .iter()
        .filter_map(|user| Some((user.name.clone(), of_user(valid, seen, user, fresh)?)));
    let console = valid
        .console
        .iter()
        .flat_map(|user| [USER, ACTIVITY_USER].map(|name| (name.to_owned(), text(&user.password))));
    let own = [(INTERNAL_USER.to_owned(), internal)].into_iter().chain(console).chain(settings(valid));
    let data: BTreeMap<String, ByteString> =
        users.chain(own).chain(super::import::file(valid, seen)).collect();
    secret(&valid.parent, name, data, live)
}

/// The file of settings that is in the Secret of passwords.
fn settings(valid: &Valid) -> Option<(String, ByteString)> {
    let mut added = super::users::rights(&valid.spec);
    added.import_accept = valid.spec.import.iter().flat_map(|import| import.accept.clone()).collect();
    added.keep_change_streams = valid.spec.replication.keep_change_streams;
    Some((additions::FILE.to_owned(), text(&added.text()?)))
}

/// A live password is kept. If somebody has made it invalid, the password that is in use replaces it.
fn of_user(valid: &Valid, seen: &Observed, user: &User, fresh: &str) -> Option<ByteString> {
    let name = &valid.parent.name;
    let own = seen.own_secrets.get(&names::database_user(name, &user.name));
    let in_use = || kept(seen.own_secrets.get(&names::passwords(name))?, &user.name);
    match &user.password_secret_ref {
        Some(named) => value(&seen.user_secrets, &named.name, &named.key).ok().or_else(in_use),
        None => own
            .and_then(|own| kept(own, PASSWORD).or_else(in_use))
            .or_else(|| Some(text(&generated(fresh, &user.name)))),
    }
}

/// Whether the name is free for the connection Secret of a user with `passwordSecretRef`.
fn is_free(valid: &Valid, seen: &Observed, name: &str) -> bool {
    let mut sources = valid.spec.users.iter().filter_map(|user| user.password_secret_ref.as_ref());
    let reserved = [names::ca(&valid.parent.name), names::ca_key(&valid.parent.name)];
    (seen.own_secrets.contains_key(name) || !seen.user_secrets.contains_key(name))
        && sources.all(|source| source.name != name)
        && reserved.iter().all(|other| other != name)
}

/// The Secrets for applications, one for each user.
pub fn of_users(valid: &Valid, seen: &Observed, fresh: &str) -> Vec<Secret> {
    let parent = &valid.parent;
    let users = valid.spec.users.iter().map(|user| (user, names::database_user(&parent.name, &user.name)));
    users
        .filter(|(user, name)| user.password_secret_ref.is_none() || is_free(valid, seen, name))
        .filter_map(|(user, name)| {
            let mut password = of_user(valid, seen, user, fresh)?;
            if user.password_secret_ref.is_some() {
                password = text(quartet_input::text::line(&String::from_utf8_lossy(&password.0)));
            }
            let host = format!("{}.{}.svc", parent.name, parent.namespace);
            let written = String::from_utf8_lossy(&password.0).into_owned();
            let login = Login {
                user: &user.name,
                password: quartet_input::text::line(&written),
                host: &host,
                port: POSTGRES_PORT,
                database: &user.database,
            };
            let data = [
                ("username", text(&user.name)),
                (PASSWORD, password),
                ("host", text(&host)),
                ("port", text(&POSTGRES_PORT.to_string())),
                ("database", text(&user.database)),
                ("uri", text(&login.postgres_uri())),
                ("jdbc-uri", text(&login.postgres_jdbc_uri())),
            ];
            let data = data.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
            Some(secret(parent, name.clone(), data, seen.own_secrets.get(&name)))
        })
        .collect()
}
