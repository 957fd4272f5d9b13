//! Builds the Secrets: the passwords file that members mount, and generated credentials.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use quartet_client::{
    additions,
    galera::{Privileges, passwords},
    import::FILE,
    login::Login,
};
use quartet_crds::galera_cluster::User;
use serde_json::json;

use super::{
    super::{
        CLIENT_PORT, LiveCluster, import,
        user_secrets::{self, PASSWORD, USERNAME},
        validate::Valid,
    },
    settings,
};
use crate::{children::secrets, console::access::USER, names};

/// Contains the passwords of all users, so that a new user needs no restart. If a user's own Secret is missing or
/// invalid, the last valid password stays.
pub fn passwords(valid: &Valid, seen: &LiveCluster, fresh: &str, now: Timestamp) -> Secret {
    let name = names::passwords(&valid.parent.name);
    let live = seen.own_secrets.get(&name);
    let mut data: BTreeMap<String, ByteString> = valid
        .spec
        .users
        .iter()
        .filter_map(|user| Some((user.name.clone(), password(valid, seen, user, fresh)?)))
        .collect();
    data.extend(valid.console.as_ref().map(|user| (USER.to_owned(), secrets::text(&user.password))));
    data.insert(passwords::SCHEMA.to_owned(), secrets::text(&settings::schema(valid)));
    let privileges = Privileges { schema: settings::schema(valid), users: settings::privileges(valid) };
    if !privileges.users.is_empty() {
        data.insert(Privileges::FILE.to_owned(), secrets::text(&json!(privileges).to_string()));
    }
    let mut additions = settings::extra_rights(valid);
    if let Some(import) = &valid.spec.import {
        additions.import_accept.clone_from(&import.accept);
        data.insert(FILE.to_owned(), secrets::text(&json!(import::request(valid, seen)).to_string()));
    }
    data.extend(additions.text().map(|text| (additions::FILE.to_owned(), secrets::text(&text))));
    let revision = revision(live, &data, now);
    data.insert(passwords::REVISION.to_owned(), secrets::text(&revision.to_string()));
    secrets::secret(&valid.parent, name, data, live)
}

/// Increases whenever other data of the Secret changes. It is based on the clock, so that it also increases if the
/// Secret is created again, or the resource is created again and uses existing volumes.
fn revision(live: Option<&Secret>, data: &BTreeMap<String, ByteString>, now: Timestamp) -> i64 {
    let known = live.and_then(|live| secrets::value(live, passwords::REVISION));
    let known = known.and_then(|known| std::str::from_utf8(&known.0).ok()?.parse::<i64>().ok());
    let is_same = live
        .and_then(|live| live.data.as_ref())
        .is_some_and(|live| live.iter().filter(|(key, _)| *key != passwords::REVISION).eq(data));
    match known {
        Some(known) if is_same => known,
        Some(known) => now.as_second().max(known.saturating_add(1)),
        None => now.as_second(),
    }
}

fn password(valid: &Valid, seen: &LiveCluster, user: &User, fresh: &str) -> Option<ByteString> {
    let Some(secret) = &user.password_secret_ref else { return Some(generated(valid, seen, user, fresh)) };
    let last =
        || user_secrets::kept(seen.own_secrets.get(&names::passwords(&valid.parent.name))?, &user.name);
    user_secrets::value(&seen.user_secrets, &secret.name, &secret.key).ok().or_else(last)
}

/// An existing password is never replaced. If its Secret was changed to an invalid value, the password in effect is
/// restored.
fn generated(valid: &Valid, seen: &LiveCluster, user: &User, fresh: &str) -> ByteString {
    let live = user_secret(valid, seen, user).filter(|live| secrets::value(live, PASSWORD).is_some());
    let in_effect =
        || user_secrets::kept(seen.own_secrets.get(&names::passwords(&valid.parent.name))?, &user.name);
    live.and_then(|live| user_secrets::kept(live, PASSWORD).or_else(in_effect))
        .unwrap_or_else(|| secrets::text(&secrets::generated(fresh, &user.name)))
}

fn user_secret<'a>(valid: &Valid, seen: &'a LiveCluster, user: &User) -> Option<&'a Secret> {
    seen.own_secrets.get(&names::user(&valid.parent.name, &user.name))
}

/// Generated Secrets of users that were removed from the spec.
pub fn obsolete<'a>(valid: &Valid, seen: &'a LiveCluster) -> impl Iterator<Item = &'a Secret> {
    let (prefix, users) = (names::user(&valid.parent.name, ""), &valid.spec.users);
    let wanted: BTreeSet<_> = users.iter().map(|user| names::user(&valid.parent.name, &user.name)).collect();
    let left = move |(name, _): &(&String, &Secret)| name.starts_with(&prefix) && !wanted.contains(*name);
    seen.own_secrets.iter().filter(left).map(|(_, secret)| secret)
}

/// One Secret per user, with all that an application needs to connect. A user with a `passwordSecretRef` gets none if
/// the name is in use for another Secret.
pub fn user_credentials(valid: &Valid, seen: &LiveCluster, fresh: &str) -> Vec<Secret> {
    let parent = &valid.parent;
    let is_free = |name: &String| {
        let mut references = valid.spec.users.iter().filter_map(|user| user.password_secret_ref.as_ref());
        references.all(|secret| secret.name != *name)
            && (seen.own_secrets.contains_key(name) || !seen.user_secrets.contains_key(name))
    };
    let host = format!("{}.{}.svc", parent.name, parent.namespace);

    let users = valid.spec.users.iter();
    users
        .filter(|user| user.password_secret_ref.is_none() || is_free(&names::user(&parent.name, &user.name)))
        .filter_map(|user| {
            let password = password(valid, seen, user, fresh)?;
            let password = quartet_input::text::line(std::str::from_utf8(&password.0).ok()?);
            let database = user.database.as_deref().unwrap_or_default();
            let login = Login { user: &user.name, password, host: &host, port: CLIENT_PORT, database };

            let data = login_data(login);
            let live = user_secret(valid, seen, user);
            Some(secrets::secret(parent, names::user(&parent.name, &user.name), data, live))
        })
        .collect()
}

fn login_data(login: Login<'_>) -> BTreeMap<String, ByteString> {
    let mut data = vec![
        (USERNAME, login.user.to_owned()),
        (PASSWORD, login.password.to_owned()),
        ("host", login.host.to_owned()),
        ("port", login.port.to_string()),
        ("database", login.database.to_owned()),
        ("uri", login.mariadb_uri()),
    ];
    data.extend(login.mariadb_jdbc_uri().map(|uri| ("jdbc-uri", uri)));
    data.into_iter().map(|(key, value)| (key.to_owned(), secrets::text(&value))).collect()
}

/// Credentials of the proxies' statistics page: from the Secret that the spec names if it is valid, otherwise the
/// existing or generated ones. Proxies mount only this Secret. They could not start if they mounted the user's Secret
/// and it was missing.
pub fn stats(valid: &Valid, seen: &LiveCluster, fresh: &str) -> Secret {
    let name = names::proxy_stats(&valid.parent.name);
    let live = seen.own_secrets.get(&name);
    let named = valid.spec.proxy.stats.credentials_secret_ref.as_ref().and_then(|secret| {
        let value = |key| user_secrets::value(&seen.user_secrets, &secret.name, key).ok();
        Some([value(USERNAME)?, value(PASSWORD)?])
    });
    let kept = |key: &str| user_secrets::kept(live?, key);
    let [username, password] = named.unwrap_or_else(|| {
        [
            kept(USERNAME).unwrap_or_else(|| secrets::text("stats")),
            kept(PASSWORD).unwrap_or_else(|| secrets::text(&secrets::generated(fresh, &name))),
        ]
    });
    let data = [(USERNAME.to_owned(), username), (PASSWORD.to_owned(), password)];
    secrets::secret(&valid.parent, name, data.into(), live)
}
