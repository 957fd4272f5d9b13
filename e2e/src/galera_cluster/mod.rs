//! The tested GaleraCluster. [`ask`] has the queries to single members.

mod ask;
mod joined;
pub mod stand;

pub use ask::Server;
pub use joined::StateTransfer;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use quartet_crds::galera_cluster::GaleraCluster;
use serde_json::{Value, json};

use crate::load::bank::Account;
use crate::subject::{Kind, Subject};

/// Maximum time from creation to Ready, when the images are loaded. The data is copied to one member after the other.
pub const READY_DEADLINE: Duration = Duration::from_mins(5);
pub const DATABASE: &str = "beauty";
pub const USER: &str = "app";
const MYSQL_PORT: u16 = 3306;
const BALANCED_PORT: u16 = 3300;

pub type Cluster = Subject<GaleraCluster>;

impl Kind for GaleraCluster {
    const READY_DEADLINE: Duration = READY_DEADLINE;
}

impl Subject<GaleraCluster> {
    /// A small cluster with a database and a user for the load.
    pub fn spec(replicas: u16) -> Value {
        json!({
            "replicas": replicas,
            "storage": {"size": "1Gi"},
            "databases": [{"name": DATABASE}],
            "users": [{"name": USER, "database": DATABASE}],
        })
    }

    fn labels_of(&self, component: &str) -> String {
        format!("{},app.kubernetes.io/component={component}", self.labels())
    }

    pub async fn member_pods(&self) -> Result<Vec<Pod>> {
        self.stage.pods(&self.labels_of("member")).await
    }

    pub async fn proxy_pods(&self) -> Result<Vec<Pod>> {
        self.stage.pods(&self.labels_of("proxy")).await
    }

    /// UIDs and restart counts of the members' pods, by name.
    pub async fn member_restarts(&self) -> Result<BTreeMap<String, (Option<String>, i32)>> {
        let restarts = |pod: &Pod| {
            let containers = pod.status.as_ref().and_then(|status| status.container_statuses.as_deref());
            let restarts =
                containers.unwrap_or_default().iter().map(|container| container.restart_count).sum();
            (pod.name_any(), (pod.uid(), restarts))
        };
        Ok(self.member_pods().await?.iter().map(restarts).collect())
    }

    /// The load's account at the usual port of the main Service, which leads to the writer.
    pub async fn account(&self) -> Result<Account> {
        self.account_at(&self.name).await
    }

    /// The same account at the port that distributes connections to all members.
    pub async fn balanced_account(&self) -> Result<Account> {
        Ok(Account { port: BALANCED_PORT, ..self.account().await? })
    }

    /// The same account at the Service that has only the writer.
    pub async fn writer_account(&self) -> Result<Account> {
        self.account_at(&format!("{}-writer", self.name)).await
    }

    /// The same account at a member's address, without a proxy.
    pub async fn direct_account(&self, member: u16) -> Result<Account> {
        Ok(Account { host: self.target(member).await?.address, ..self.account().await? })
    }

    /// Another account at the main Service.
    pub async fn account_with(&self, user: &str, password: &str) -> Result<Account> {
        let (user, password, database) = (user.to_owned(), password.to_owned(), DATABASE.to_owned());
        let host = self.stage.service_address(&self.name).await?;
        Ok(Account { host, port: MYSQL_PORT, user, password, database, application: self.application() })
    }

    async fn account_at(&self, service: &str) -> Result<Account> {
        let password = self.secret_value(&format!("{}-user-{USER}", self.name), "password").await?;
        let host = self.stage.service_address(service).await?;
        Ok(Account { host, ..self.account_with(USER, &password).await? })
    }
}
