//! Restricted users, connection Secrets, and routers that cannot serve.

use quartet_client::additions::{self, Additions};
use quartet_client::rights::{self, Level, UserRights};

use super::*;
use crate::sharded_database::settings::config_map;

#[test]
fn older_members_get_no_restricted_user_and_no_unknown_field() {
    let users = json!([{"name": "analyst", "database": "app", "access": "READONLY"}, {"name": "app", "database": "app"}]);
    let store = store(&json!({"users": users, "failover": {"leaseDuration": "10 s"}}));
    let files = config_map(&ShardedDatabases::restore(&store, &inputs(0)).unwrap(), None).data.unwrap();
    assert!(files.values().all(|file| !file.contains("analyst")));
    let settings: quartet_client::database::Settings = serde_json::from_str(&files["settings.json"]).unwrap();
    assert_eq!(settings.parameters["quartet.lease_ms"], "10000");
    let passwords = secret(&planned(&store, &nothing(2)), "store-passwords");
    let all: UserRights = serde_json::from_str(&text(&passwords, rights::FILE)).unwrap();
    assert_eq!((all.len(), all["analyst"].access), (1, Level::ReadOnly));
}

#[test]
fn a_granted_user_is_in_no_file_that_older_members_read() {
    let users = json!([{"name": "visitor", "database": "app", "access": "granted", "replication": true}, {"name": "app", "database": "app"}]);
    let store = store(&json!({"users": users}));
    let files = config_map(&ShardedDatabases::restore(&store, &inputs(0)).unwrap(), None).data.unwrap();
    assert!(files.values().all(|file| !file.contains("visitor")));

    let passwords = secret(&planned(&store, &nothing(2)), "store-passwords");
    assert!(!passwords.data.as_ref().unwrap().contains_key(rights::FILE));
    let added = Additions::parse(&text(&passwords, additions::FILE)).unwrap();
    assert_eq!(
        added.users["visitor"].known(),
        Some(&rights::UserAccess::new("app", rights::Access::Granted, true))
    );
}

#[test]
fn a_given_password_gets_a_connection_secret_unless_its_name_is_taken() {
    let store =
        store(&json!({"users": [{"name": "app", "database": "app", "passwordSecretRef": {"name": "mine"}}]}));
    let data = [("password".to_owned(), crate::children::secrets::text("p@ss\n"))];
    let mut seen = nothing(2);
    seen.user_secrets.insert("mine".into(), Secret { data: Some(data.into()), ..Secret::default() });
    let app = secret(&planned(&store, &seen), "store-app");
    assert_eq!(text(&app, "password"), "p@ss");
    assert_eq!(text(&app, "uri"), "postgresql://app:p%40ss@store.default.svc:5432/app");
    seen.user_secrets.insert("store-app".into(), Secret::default());
    assert!(!children(&planned(&store, &seen), ObjectKind::Secret).contains(&"store-app"));
}

#[test]
fn a_router_that_cannot_reach_a_primary_ends_ready() {
    let (store, mut seen) = running();
    seen.router_problems.insert(2, "shard 0 has no primary".into());
    let status = status(&store, &seen, 100);
    let ready = conditions::find(&status.conditions, Type::Ready).unwrap();
    assert_eq!((ready.status.as_str(), ready.reason.as_str()), ("False", "ShardUnreachable"));
    assert!(ready.message.contains("store-router-2") && ready.message.contains("shard 0 has no primary"));
}
