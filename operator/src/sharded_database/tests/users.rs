//! Restricted users, connection Secrets, and routers that cannot serve.

use quartet_client::additions::{self, Additions};
use quartet_client::rights::{self, Access, UserAccess};

use super::*;
use crate::sharded_database::settings::config_map;

#[test]
fn only_the_additions_have_the_users_who_are_no_plain_owners() {
    let users = json!([{"name": "analyst", "database": "app", "access": "READONLY"}, {"name": "app", "database": "app"},
        {"name": "cdc", "database": "app", "replication": true}]);
    let store = store(&json!({"users": users, "failover": {"leaseDuration": "10 s"}}));
    let files = config_map(&ShardedDatabases::restore(&store, &inputs(0)).unwrap(), None).data.unwrap();
    assert!(files.values().all(|file| !file.contains("analyst")));
    let settings: quartet_client::database::Settings = serde_json::from_str(&files["settings.json"]).unwrap();
    assert_eq!(settings.parameters["quartet.lease_ms"], "10000");
    let passwords = secret(&planned(&store, &nothing(2)), "store-passwords");
    let all = Additions::parse(&text(&passwords, additions::FILE)).unwrap().users;
    assert!(all.keys().eq(["analyst", "cdc"]));
    assert_eq!(all["analyst"].known(), Some(&UserAccess::new("app", Access::ReadOnly, false)));
    assert_eq!(all["cdc"].known(), Some(&UserAccess::new("app", Access::Owner, true)));
}

#[test]
fn extra_rights_leave_the_entries_that_a_released_router_reads_as_they_are() {
    let passwords =
        |users| secret(&planned(&store(&json!({"users": users})), &nothing(2)), "store-passwords");
    let plain = json!([
        {"name": "app", "database": "app"},
        {"name": "oncall", "database": "app", "access": "readOnly"},
        {"name": "web", "database": "app", "access": "granted"},
    ]);
    let mut extended = plain.clone();
    for (index, user) in extended.as_array_mut().unwrap().iter_mut().enumerate() {
        (user["alsoDatabases"], user["monitor"]) = (json!(["test", "app", "test"]), json!(index > 0));
    }

    let files = ShardedDatabases::restore(&store(&json!({"users": extended})), &inputs(0)).unwrap();
    let files = config_map(&files, None).data.unwrap();
    let settings: quartet_client::database::Settings = serde_json::from_str(&files["settings.json"]).unwrap();
    let owned: Vec<_> =
        settings.users.iter().map(|user| (&user.name[..], user.database.as_deref())).collect();
    assert_eq!(owned, [("app", Some("app")), ("app", Some("test"))]);

    let (before, after) = (passwords(plain), passwords(extended));
    let [before, after] = [before, after].map(|it| Additions::parse(&text(&it, additions::FILE)).unwrap());
    assert_eq!(after.users, before.users);
    assert_eq!(after.extra_rights_of("web"), rights::ExtraRights::new("app", &["test".into()], true));
}

#[test]
fn owners_who_share_a_database_have_the_same_databases() {
    let fault = |first: &[&str], second: &[&str], access| {
        let users = json!([
            {"name": "one", "database": first[0], "alsoDatabases": first[1..]},
            {"name": "two", "database": second[0], "alsoDatabases": second[1..], "access": access},
        ]);
        let faults =
            ShardedDatabases::validate(&store(&json!({"users": users})), &nothing(2), &inputs(0)).err();
        faults.map(|faults| faults[0].field.clone())
    };

    assert_eq!(fault(&["a", "b", "c"], &["a", "c", "b"], "owner"), None);
    assert_eq!(fault(&["a", "b"], &["c", "d"], "owner"), None);
    for second in [&["a"][..], &["b"], &["b", "a"], &["c", "b"]] {
        assert_eq!(fault(&["a", "b"], second, "owner").as_deref(), Some("spec.users[1].alsoDatabases"));
        assert_eq!(fault(&["a", "b"], second, "readWrite"), None);
    }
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
    assert_eq!(
        text(&app, "jdbc-uri"),
        "jdbc:postgresql://store.default.svc:5432/app?user=app&password=p%40ss"
    );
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
