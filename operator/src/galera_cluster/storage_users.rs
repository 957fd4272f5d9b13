//! A StorageCluster with `metadata.mysql.galeraClusterRef` gets a user and its database, as if the spec listed them.

use std::collections::BTreeMap;

use kube::{ResourceExt, api::DynamicObject};
use quartet_crds::galera_cluster::{Database, User};

use super::Valid;
use crate::names;

/// The databases of those StorageClusters that refer to this GaleraCluster, by the names of the StorageClusters.
pub(super) fn databases(galera: &str, storage: &[DynamicObject]) -> BTreeMap<String, String> {
    let database = |storage: &DynamicObject| {
        let mysql = storage.data.pointer("/spec/metadata/mysql")?;
        let database = mysql["database"].as_str().filter(|_| mysql["galeraClusterRef"]["name"] == galera)?;
        Some((storage.name_any(), database.to_owned()))
    };
    storage.iter().filter_map(database).collect()
}

/// Users and databases that the spec already has stay as they are.
pub(super) fn added(valid: &Valid, storage_databases: &BTreeMap<String, String>) -> Valid {
    let mut valid = valid.clone();
    let (users, databases) = (&mut valid.spec.users, &mut valid.spec.databases);
    for (storage, database) in storage_databases {
        if !databases.iter().any(|listed| listed.name == *database) {
            databases.push(Database { name: database.clone(), init_sql: None });
        }
        let name = names::storage_user(storage);
        // The names of Secrets have `-` for `_`.
        if !users.iter().any(|listed| listed.name.replace('_', "-") == name) {
            users.push(User { name, database: Some(database.clone()), ..User::default() });
        }
    }
    valid
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{children::secrets, galera_cluster::fixture::cluster};

    #[test]
    fn only_storage_clusters_that_name_this_cluster_get_a_database() {
        let storage = |name: &str, mysql| {
            let object = json!({"metadata": {"name": name}, "spec": {"metadata": {"mysql": mysql}}});
            serde_json::from_value(object).unwrap()
        };
        let all = [
            storage("files", json!({"galeraClusterRef": {"name": "shop"}, "database": "a"})),
            storage("other", json!({"galeraClusterRef": {"name": "blog"}, "database": "b"})),
            storage("url", json!({"urlSecretRef": {"name": "shop"}})),
            storage("none", json!(null)),
        ];
        assert_eq!(databases("shop", &all), [("files".to_owned(), "a".to_owned())].into());
    }

    #[test]
    fn the_user_exists_as_long_as_the_reference() {
        let mut cluster = cluster().settled();
        cluster.own.storage_databases.insert("files".to_owned(), "names".to_owned());
        let spec = added(&cluster.valid(), &cluster.own.storage_databases).spec;
        assert_eq!(spec.users.last().unwrap().database.as_deref(), Some("names"));
        assert_eq!(spec.databases.last().unwrap().name, "names");
        cluster.settle();
        assert!(
            cluster.is_of(3) && secrets::value(&cluster.secrets["shop-passwords"], "storage-files").is_some()
        );
        cluster.own.storage_databases.clear();
        cluster.settle();
        assert_eq!(secrets::value(&cluster.secrets["shop-passwords"], "storage-files"), None);
        assert!(!cluster.secrets.contains_key("shop-user-storage-files"));
    }
}
